{{/* The command line of a member, as a YAML list. It is the same throughout the member's life. */}}
{{- define "keel.flags" -}}
{{- $anyPod := printf "%s-{n}.%s" (include "keel.name" .) (include "keel.domain" .) -}}
- --name=$(MY_POD_NAME)
- --data-dir=/etcd-data/data
- --autopilot-name={{ .Release.Namespace }}/{{ include "keel.name" . }}
- --autopilot-peers={{ include "keel.url" (list . "peer" $anyPod) }}
- --autopilot-size={{ include "keel.size" . }}
- --initial-advertise-peer-urls={{ include "keel.ownUrl" (list . "peer") }}
- --advertise-client-urls={{ include "keel.ownUrl" (list . "client") }},{{ include "keel.serviceUrl" . }}
- --listen-peer-urls={{ include "keel.url" (list . "peer" "0.0.0.0") }}
- --listen-client-urls={{ include "keel.url" (list . "client" "0.0.0.0") }}
- --listen-metrics-urls=http://0.0.0.0:{{ int .Values.containerPorts.metrics }}
{{- if ne .Values.logLevel "info" }}
- --log-level={{ .Values.logLevel }}
{{- end }}
{{- range $flag, $value := dict "--disconnect-clients" .Values.disconnectClients "--compact-at-quota" .Values.compactAtQuota }}
{{- if include "keel.hasSwitch" (list $ $flag $value) }}
- {{ $flag }}
{{- end }}
{{- end }}
{{- with .Values.autoCompactionMode }}
- --auto-compaction-mode={{ . }}
{{- end }}
{{- with include "keel.text" .Values.autoCompactionRetention }}
- --auto-compaction-retention={{ . }}
{{- end }}

{{- range $side, $prefix := dict "client" "--" "peer" "--peer-" }}
{{- $tls := include "keel.tls" (list $ $side) | fromYaml }}
{{- if $tls.auto }}
- {{ $prefix }}auto-tls
{{- else if $tls }}
- {{ $prefix }}cert-file={{ $tls.cert }}
- {{ $prefix }}key-file={{ $tls.key }}
{{- end }}
{{- if $tls.verified }}
- {{ $prefix }}trusted-ca-file={{ $tls.ca }}
- {{ $prefix }}client-cert-auth
{{- if eq $side "peer" }}
{{- /* DNS lags behind a pod's address. The name, which all pods share, keeps other certificates of the CA out. */}}
- --peer-skip-client-san-verification
- --peer-cert-allowed-hostname={{ include "keel.peerName" $ }}
{{- end }}
{{- end }}
{{- end }}

{{- if include "keel.hasRoot" . }}
{{- $key := and .Values.auth.rbac.existingSecret .Values.auth.rbac.existingSecretPasswordKey | default "etcd-root-password" }}
- {{ printf "--autopilot-root-password-file=/root-password/%s" $key | quote }}
{{- end }}
{{- if include "keel.tokenSecret" . }}
{{- with .Values.auth.token }}
- --auth-token=jwt,priv-key=/token/{{ .privateKey.filename }},sign-method={{ .signMethod }},ttl={{ .ttl }}
{{- end }}
{{- end }}

{{- with include "keel.restoreFrom" . }}
- {{ printf "--autopilot-restore-from=%s" . | quote }}
{{- end }}
{{- with .Values.archive }}
{{- range $flag, $value := dict "url" .url "interval" .interval "retention" .retention "recipients" (join "," .recipients) }}
{{- if $value }}
- {{ printf "--archive-%s=%s" $flag $value | quote }}
{{- end }}
{{- end }}
{{- if .restore }}
- --autopilot-restore
{{- end }}
{{- if .identitySecret }}
- --archive-identity=/identity/identity.txt
{{- end }}
{{- end }}
{{- end -}}

{{/*
Not empty if members get a flag whose value is true, false or "auto": (list ROOT FLAG VALUE). With "auto" an existing
cluster keeps what it has, since its clients may depend on that. A new one gets only --compact-at-quota.
*/}}
{{- define "keel.hasSwitch" -}}
{{- $root := index . 0 -}}
{{- $flag := index . 1 -}}
{{- $value := index . 2 -}}
{{- $live := include "keel.live" $root | fromJson -}}
{{- if ne (toString $value) "auto" -}}
  {{- if $value }}true{{ end -}}
{{- else if $live -}}
  {{- range dig "spec" "template" "spec" "containers" list $live -}}
    {{- if has $flag (.args | default list) }}true{{ end -}}
  {{- end -}}
{{- else if eq $flag "--compact-at-quota" -}}
  {{- /* It would delete history from the volumes of an earlier release. */ -}}
  {{- include "keel.hasNoVolumes" $root -}}
{{- end -}}
{{- end -}}
