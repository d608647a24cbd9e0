{{/* A member's pod. Any change restarts the members, so it depends neither on the chart's version nor on install or upgrade. */}}
{{- define "keel.member" -}}
{{- $name := include "keel.name" . }}
{{- $selector := include "keel.selector" . | fromYaml }}
{{- $peerTls := include "keel.tls" (list . "peer") | fromYaml }}
{{- $snapshot := .Values.startFromSnapshot | default dict }}
{{- $needsTmp := not (include "keel.isMounted" (list . "/tmp")) }}
{{- $secrets := dict }}
{{- range $path, $secret := dict
    "tls/client" (include "keel.tls" (list . "client") | fromYaml).secret
    "tls/peer" $peerTls.secret
    "root-password" (include "keel.rootSecret" .)
    "token" (include "keel.tokenSecret" .)
    "identity" .Values.archive.identitySecret }}
{{- if $secret }}{{ $_ := set $secrets $path $secret }}{{ end }}
{{- end -}}
metadata:
  labels: {{- include "keel.merged" (list . $selector .Values.podLabels .Values.commonLabels) | nindent 4 }}
  {{- $size := dict "keel/size" (include "keel.size" .) }}
  {{- $scrape := dict "prometheus.io/scrape" "true" "prometheus.io/port" (include "keel.text" .Values.containerPorts.metrics) }}
  {{- $evictable := dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "keel-tmp" }}
  annotations: {{- include "keel.merged" (list . $size .Values.podAnnotations $evictable (ternary $scrape dict .Values.metrics.enabled)) | nindent 4 }}
spec:
  serviceAccountName: {{ include "keel.serviceAccount" . | quote }}
  {{- include "keel.pod" . | nindent 2 }}
  terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default 30 | int }}
  {{- if .Values.affinity }}
  affinity: {{- tpl (toYaml .Values.affinity) . | nindent 4 }}
  {{- else if .Values.podAntiAffinityPreset }}
  affinity:
    podAntiAffinity:
      {{- if eq .Values.podAntiAffinityPreset "hard" }}
      requiredDuringSchedulingIgnoredDuringExecution:
        - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {{ toJson $selector }}}}
      {{- end }}
      preferredDuringSchedulingIgnoredDuringExecution:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - weight: 100
          podAffinityTerm: {topologyKey: {{ . }}, labelSelector: {matchLabels: {{ toJson $selector }}}}
        {{- end }}
  {{- end }}
  {{- with .Values.topologySpreadConstraints }}
  topologySpreadConstraints: {{- tpl (toYaml .) $ | nindent 4 }}
  {{- end }}
  containers:
    - name: etcd
      {{- include "keel.container" . | nindent 6 }}
      resources: {{- toYaml .Values.resources | nindent 8 }}
      workingDir: /tmp
      command: [/usr/local/bin/etcd]
      args: {{- include "keel.flags" . | nindent 8 }}
      {{- $variables := concat (include "keel.ownVariables" . | fromYamlArray) (include "keel.extra" (list . "extraEnvVars") | fromYamlArray) }}
      env: {{- include "keel.overridden" (list "name" $variables) | nindent 8 }}
      {{- if or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret .Values.archive.existingSecret }}
      envFrom:
        {{- with .Values.extraEnvVarsCM }}
        - configMapRef: {name: {{ tpl . $ | quote }}}
        {{- end }}
        {{- range list .Values.extraEnvVarsSecret .Values.archive.existingSecret | compact }}
        - secretRef: {name: {{ tpl . $ | quote }}}
        {{- end }}
      {{- end }}
      ports:
        {{- range $port, $number := .Values.containerPorts }}
        - {name: {{ $port }}, containerPort: {{ int $number }}, protocol: TCP}
        {{- end }}
      {{- range $probe, $path := dict "livenessProbe" "/livez" "readinessProbe" "/readyz?quorum" }}
      {{- $times := get $.Values $probe | deepCopy }}
      {{- if and (eq $probe "readinessProbe") (include "keel.delaysReadiness" $) }}
      {{- $_ := max $times.initialDelaySeconds $.Values.minReadySeconds | set $times "initialDelaySeconds" }}
      {{- end }}
      {{- if $times.enabled }}
      {{ $probe }}:
        httpGet: {path: {{ quote $path }}, port: metrics}
        {{- omit $times "enabled" | toYaml | nindent 8 }}
      {{- end }}
      {{- end }}
      {{- if semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
      # The Service stops sending new connections before the member refuses them.
      lifecycle: {preStop: {sleep: {seconds: 3}}}
      {{- end }}
      {{- $mounts := list (dict "name" "data" "mountPath" "/etcd-data") }}
      {{- $volumes := list }}
      {{- if $needsTmp }}
      {{- $mounts = dict "name" "keel-tmp" "mountPath" "/tmp" | append $mounts }}
      {{- $volumes = dict "name" "keel-tmp" "emptyDir" dict | append $volumes }}
      {{- end }}
      {{- if $snapshot.enabled }}
      {{- $claim := dict "claimName" (tpl $snapshot.existingClaim .) "readOnly" true }}
      {{- $mounts = dict "name" "init-snapshot" "mountPath" "/init-snapshot" "readOnly" true | append $mounts }}
      {{- $volumes = dict "name" "init-snapshot" "persistentVolumeClaim" $claim | append $volumes }}
      {{- end }}
      {{- range $path, $secret := $secrets }}
      {{- $mounts = dict "name" (replace "/" "-" $path) "mountPath" (print "/" $path) "readOnly" true | append $mounts }}
      {{- $volumes = dict "name" (replace "/" "-" $path) "secret" (dict "secretName" (toString $secret)) | append $volumes }}
      {{- end }}
      {{- if not .Values.persistence.enabled }}
      {{- $volumes = dict "name" "data" "emptyDir" dict | append $volumes }}
      {{- end }}
      {{- $mounts = include "keel.extra" (list . "extraVolumeMounts") | fromYamlArray | concat $mounts }}
      {{- $volumes = include "keel.extra" (list . "extraVolumes") | fromYamlArray | concat $volumes }}
      volumeMounts: {{- include "keel.overridden" (list "mountPath" $mounts) | nindent 8 }}
  volumes: {{- include "keel.overridden" (list "name" $volumes) | nindent 4 }}
{{- end -}}

{{/* The variables that the chart gives a member, as a YAML list. */}}
{{- define "keel.ownVariables" -}}
{{- $peerTls := include "keel.tls" (list . "peer") | fromYaml -}}
- name: MY_POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: ETCD_AUTOPILOT_FOUND_ALONE
  valueFrom: {configMapKeyRef: {name: {{ include "keel.name" . }}-consent, key: found-alone, optional: true}}
# For `kubectl exec POD -- etcdctl`.
- {name: ETCDCTL_ENDPOINTS, value: {{ include "keel.ownUrl" (list . "client") | quote }}}
{{- include "keel.etcdctlTls" . }}
{{- if $peerTls.verified }}
- {name: ETCDCTL_PEER_CACERT, value: {{ quote $peerTls.ca }}}
- {name: ETCDCTL_PEER_CERT, value: {{ quote $peerTls.cert }}}
- {name: ETCDCTL_PEER_KEY, value: {{ quote $peerTls.key }}}
{{- else if and $peerTls.auto (not .Values.auth.client.useAutoTLS) }}
- {name: ETCDCTL_INSECURE_SKIP_TLS_VERIFY, value: "true"}
{{- end }}
{{- end -}}
