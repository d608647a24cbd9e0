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
{{- if (include "keel.tls" (list . "peer") | fromYaml).generated }}
{{- $hosts := list (printf "*.%s" (include "keel.domain" .)) (include "keel.peerName" .) }}
{{- $live := lookup "v1" "Secret" .Release.Namespace (include "keel.generatedSecret" .) }}
{{- $data := $live.data }}
{{- if not $data }}
  {{- /* The CA's key is discarded, so nobody can renew the certificate: it must outlast the cluster. */}}
  {{- $days := 36500 }}
  {{- $ca := genCAWithKey "keel peer CA" $days (genPrivateKey "ecdsa") }}
  {{- $peer := genSignedCertWithKey "keel peer" nil $hosts $days $ca (genPrivateKey "ecdsa") }}
  {{- $data = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $peer.Cert) "tls.key" (b64enc $peer.Key) }}
{{- else if ne (dig "metadata" "annotations" "keel/hosts" "" $live) (join "," $hosts) }}
  {{- fail (printf "the Secret %s certifies other names: keep clusterDomain and auth.peer.allowedHostname as they were, or delete it if no member runs" $live.metadata.name) }}
{{- end }}
---
apiVersion: v1
kind: Secret
{{- /* It is kept with the volumes, and tells the next install that their members use TLS. */}}
{{- $annotations := dict "helm.sh/resource-policy" "keep" "keel/hosts" (join "," $hosts) }}
metadata: {{- include "keel.metadata" (dict "root" . "suffix" "-peer-cert" "annotations" $annotations) | nindent 2 }}
type: kubernetes.io/tls
# Each `helm template` generates another CA, which would split a running cluster.
immutable: true
data: {{- toYaml $data | nindent 2 }}
{{- end }}
