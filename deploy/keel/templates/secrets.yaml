{{- $name := include "keel.name" . }}
{{- if and (include "keel.hasRoot" .) (not .Values.auth.rbac.existingSecret) }}
{{- $live := lookup "v1" "Secret" .Release.Namespace $name | dig "data" "etcd-root-password" "" }}
---
apiVersion: v1
kind: Secret
{{- /* The volumes and the archive outlive the release, and are of no use without it. */}}
metadata: {{- include "keel.metadata" (dict "root" . "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
type: Opaque
data:
  etcd-root-password: {{ coalesce (toString .Values.auth.rbac.rootPassword | b64enc) $live (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
{{- with .Values.auth.token.privateKey }}
{{- if and (include "keel.tokenSecret" $) (not .existingSecret) }}
{{- $live := lookup "v1" "Secret" $.Release.Namespace (include "keel.tokenSecret" $) | dig "data" .filename "" }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "keel.metadata" (dict "root" $ "suffix" "-jwt-token") | nindent 2 }}
type: Opaque
data:
  {{ quote .filename }}: {{ or $live (genPrivateKey "rsa" | b64enc) | quote }}
{{- end }}
{{- end }}
