{{/*
(list $ SIDE): where the certificate of a side comes from, as YAML. Empty without TLS; `auto`; or the `secret`, the
paths `cert` and `key`, the path `ca` if the Secret is known to have one, and whether the other side is `verified`.
The Secret is the user's, `issued` by cert-manager, or `generated` by the chart.
*/}}
{{- define "keel.tls" -}}
{{- $root := first . -}}
{{- $side := last . -}}
{{- $tls := get $root.Values.auth $side -}}
{{- /* Peers need their CA to dial each other, and a member that has one demands certificates. */ -}}
{{- $verified := or $tls.enableAuthentication (not (empty $tls.caFilename)) (eq $side "peer") -}}
{{- $isDefault := eq (toString $tls.secureTransport) "auto" -}}
{{- if or (not $tls.secureTransport) (and $isDefault (not (include "keel.defaultsToTls" $root))) -}}
{{- else if $tls.useAutoTLS -}}
auto: true
{{- else if $tls.existingSecret -}}
secret: {{ tpl $tls.existingSecret $root | quote }}
cert: /tls/{{ $side }}/{{ $tls.certFilename }}
key: /tls/{{ $side }}/{{ $tls.certKeyFilename }}
{{- if $verified }}
ca: /tls/{{ $side }}/{{ $tls.caFilename | default "ca.crt" }}
verified: true
{{- end }}
{{- else -}}
{{- if and (eq $side "peer") (or $isDefault (not $root.Values.certManager.issuerRef)) -}}
secret: {{ include "keel.generatedSecret" $root }}
generated: true
{{- else -}}
secret: {{ include "keel.name" $root }}-{{ $side }}-tls
issued: true
{{- end }}
cert: /tls/{{ $side }}/tls.crt
key: /tls/{{ $side }}/tls.key
ca: /tls/{{ $side }}/ca.crt
verified: {{ $verified }}
{{- end -}}
{{- end -}}

{{/* The variables with which etcdctl reaches the clients' port of its own release. */}}
{{- define "keel.etcdctlTls" -}}
{{- with include "keel.tls" (list . "client") | fromYaml }}
{{- if .ca }}
- {name: ETCDCTL_CACERT, value: {{ quote .ca }}}
{{- else if .cert }}
# Without a CA, the server is known by its own certificate.
- {name: ETCDCTL_CACERT, value: {{ quote .cert }}}
{{- else }}
- {name: ETCDCTL_INSECURE_SKIP_TLS_VERIFY, value: "true"}
{{- end }}
{{- if .verified }}
- {name: ETCDCTL_CERT, value: {{ quote .cert }}}
- {name: ETCDCTL_KEY, value: {{ quote .key }}}
{{- end }}
{{- end }}
{{- end -}}

{{- define "keel.generatedSecret" -}}{{ include "keel.name" . }}-peer-cert{{- end -}}

{{/* Not empty if the live pods mount the certificate that the chart has generated. */}}
{{- define "keel.usesGenerated" -}}
{{- range include "keel.live" . | fromJson | dig "spec" "template" "spec" "volumes" list -}}
{{- if eq (dig "secret" "secretName" "" .) (include "keel.generatedSecret" $) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/*
Not empty if `secureTransport: auto` means TLS. The scheme is part of the peer URLs on the volumes, so a cluster keeps
what it has. `helm template` cannot tell a new cluster from one without TLS.
*/}}
{{- define "keel.defaultsToTls" -}}
{{- if include "keel.live" . | fromJson -}}
  {{- include "keel.usesGenerated" . -}}
{{- else -}}
  {{- if not (hasKey . "keelDefaultsToTls") -}}
    {{- $_ := or (include "keel.hasNoVolumes" .) (lookup "v1" "Secret" .Release.Namespace (include "keel.generatedSecret" .)) | set . "keelDefaultsToTls" -}}
  {{- end -}}
  {{- if .keelDefaultsToTls }}true{{ end -}}
{{- end -}}
{{- end -}}
