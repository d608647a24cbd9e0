{{- /*
Nobody can tell a lone member that it has lost its volume, so it bootstraps a cluster only with this. It is no flag of the
pods: an upgrade takes it away without a restart.
*/}}
{{- if include "keel.mayFoundAlone" . -}}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "keel.metadata" (dict "root" . "suffix" "-consent") | nindent 2 }}
data:
  found-alone: "true"
{{- end }}
