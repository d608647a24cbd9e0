{{- if .Values.serviceAccount.create }}
{{- $metadata := include "keel.metadata" (dict "root" . "annotations" .Values.serviceAccount.annotations "labels" .Values.serviceAccount.labels) | fromYaml -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{- set $metadata "name" (include "keel.serviceAccount" .) | toYaml | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
