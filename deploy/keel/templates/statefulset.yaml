{{- include "keel.checkValues" . }}
{{- include "keel.checkChange" . }}
{{- $name := include "keel.name" . }}
{{- $selector := include "keel.selector" . | fromYaml }}
{{- $peerTls := include "keel.tls" (list . "peer") | fromYaml }}
{{- $secrets := dict }}
{{- range $path, $secret := dict
    "tls/client" (include "keel.tls" (list . "client") | fromYaml).secret
    "tls/peer" $peerTls.secret
    "token" (include "keel.tokenSecret" .)
    "identity" .Values.archive.identitySecret }}
{{- if $secret }}{{ $_ := set $secrets $path $secret }}{{ end }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "keel.metadata" (dict "root" .) | nindent 2 }}
spec:
  replicas: {{ int .Values.replicaCount }}
  serviceName: {{ $name }}-headless
  # No member is ready before a quorum runs.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  {{- /* A change below restarts the members. So nothing here tells the chart's version, or an install from an upgrade. */}}
  template:
    metadata:
      labels: {{- include "keel.merged" (list . $selector .Values.podLabels .Values.commonLabels) | nindent 8 }}
      {{- $size := dict "keel/size" (include "keel.size" .) }}
      {{- $scrape := dict "prometheus.io/scrape" "true" "prometheus.io/port" (include "keel.text" .Values.containerPorts.metrics) }}
      annotations: {{- include "keel.merged" (list . $size .Values.podAnnotations (ternary $scrape dict .Values.metrics.enabled)) | nindent 8 }}
    spec:
      {{- include "keel.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default 30 | int }}
      {{- if .Values.affinity }}
      affinity: {{- tpl (toYaml .Values.affinity) . | nindent 8 }}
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
      topologySpreadConstraints: {{- tpl (toYaml .) $ | nindent 8 }}
      {{- end }}
      containers:
        - name: etcd
          {{- include "keel.container" . | nindent 10 }}
          command: [/usr/local/bin/etcd]
          args: {{- include "keel.flags" . | nindent 12 }}
          env:
            - name: MY_POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: ETCD_AUTOPILOT_FOUND_ALONE
              valueFrom: {configMapKeyRef: {name: {{ $name }}-consent, key: found-alone, optional: true}}
            # For `kubectl exec POD -- etcdctl`.
            - {name: ETCDCTL_ENDPOINTS, value: {{ include "keel.ownUrl" (list . "client") | quote }}}
            {{- with include "keel.etcdctlTls" . | trim }}
            {{- . | nindent 12 }}
            {{- end }}
            {{- if $peerTls.verified }}
            - {name: ETCDCTL_PEER_CACERT, value: {{ quote $peerTls.ca }}}
            - {name: ETCDCTL_PEER_CERT, value: {{ quote $peerTls.cert }}}
            - {name: ETCDCTL_PEER_KEY, value: {{ quote $peerTls.key }}}
            {{- else if and $peerTls.auto (not .Values.auth.client.useAutoTLS) }}
            - {name: ETCDCTL_INSECURE_SKIP_TLS_VERIFY, value: "true"}
            {{- end }}
            {{- with .Values.extraEnvVars }}
            {{- tpl (toYaml .) $ | nindent 12 }}
            {{- end }}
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
          {{- range $probe, $path := dict "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
          {{- $times := get $.Values $probe }}
          {{- if $times.enabled }}
          {{ $probe }}:
            httpGet: {path: {{ $path }}, port: metrics}
            {{- omit $times "enabled" | toYaml | nindent 12 }}
          {{- end }}
          {{- end }}
          {{- if semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
          # The Service stops sending new connections before the member refuses them.
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /etcd-data}
            {{- range $path, $_ := $secrets }}
            - {name: {{ replace "/" "-" $path }}, mountPath: /{{ $path }}, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- tpl (toYaml .) $ | nindent 12 }}
            {{- end }}
      {{- if or $secrets .Values.extraVolumes (not .Values.persistence.enabled) }}
      volumes:
        {{- range $path, $secret := $secrets }}
        - {name: {{ replace "/" "-" $path }}, secret: {secretName: {{ quote $secret }}}}
        {{- end }}
        {{- if not .Values.persistence.enabled }}
        - {name: data, emptyDir: {}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- tpl (toYaml .) $ | nindent 8 }}
        {{- end }}
      {{- end }}
  {{- if .Values.persistentVolumeClaimRetentionPolicy.enabled }}
  persistentVolumeClaimRetentionPolicy: {{- omit .Values.persistentVolumeClaimRetentionPolicy "enabled" | toYaml | nindent 4 }}
  {{- end }}
  {{- if .Values.persistence.enabled }}
  {{- with .Values.persistence }}
  volumeClaimTemplates:
    - metadata:
        name: data
        {{- with .annotations }}
        annotations: {{- include "keel.merged" (list $ .) | nindent 10 }}
        {{- end }}
        {{- with .labels }}
        labels: {{- include "keel.merged" (list $ .) | nindent 10 }}
        {{- end }}
      spec:
        accessModes: {{ toJson .accessModes }}
        resources: {requests: {storage: {{ quote .size }}}}
        {{- with .selector }}
        selector: {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- with coalesce ($.Values.global).storageClass .storageClass ($.Values.global).defaultStorageClass }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
  {{- end }}
  {{- end }}
