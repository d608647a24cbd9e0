{{- /* All pods share each certificate, and its names do not depend on their number. */}}
{{- range $side := list "client" "peer" }}
{{- $tls := include "keel.tls" (list $ $side) | fromYaml }}
{{- if $tls.issued }}
{{- $name := include "keel.name" $ }}
{{- $hosts := list (printf "*.%s" (include "keel.domain" $)) }}
{{- if eq $side "client" }}
{{- $short := printf "%s.%s" $name $.Release.Namespace }}
{{- $hosts = concat $hosts (list (include "keel.serviceHost" $) (printf "%s.svc" $short) $short $name "localhost") $.Values.certManager.extraDnsNames }}
{{- else }}
{{- $hosts = append $hosts (include "keel.peerName" $) }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "keel.metadata" (dict "root" $ "suffix" (printf "-%s" $side)) | nindent 2 }}
spec:
  secretName: {{ $tls.secret }}
  issuerRef: {{- toYaml $.Values.certManager.issuerRef | nindent 4 }}
  dnsNames: {{- toYaml $hosts | nindent 4 }}
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
{{- end }}
{{- end }}
