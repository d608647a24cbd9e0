{{- /*
Tries the image and the flags before the StatefulSet gets them: Kubernetes 1.37 spreads a bad revision to every pod that
is unready for a moment. It changes nothing, and uses no other object of the release, since it runs before those exist.
*/}}
{{- if and (not .Values.skipPreflight) (include "keel.rollsOut" .) }}
{{- $name := include "keel.name" . }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $metadata := include "keel.metadata" (dict "root" . "annotations" $hook) | fromYaml }}
{{- /* A Job is immutable, and `kubectl apply` does not delete the previous one. */}}
{{- $_ := printf "%s-preflight-%s" (trunc 46 $name) (include "keel.rolloutHash" . | trunc 6) | set $metadata "name" -}}
apiVersion: batch/v1
kind: Job
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240
  ttlSecondsAfterFinished: 600
  template:
    metadata:
      {{- /* Not the selector's labels: this pod is no member. A mesh's sidecar would keep it from finishing. */}}
      {{- $labels := dict "app.kubernetes.io/name" "etcd-preflight" "app.kubernetes.io/instance" .Release.Name "sidecar.istio.io/inject" "false" }}
      labels: {{- include "keel.merged" (list . $labels .Values.commonLabels) | nindent 8 }}
      annotations: {linkerd.io/inject: disabled}
    spec:
      {{- /* The members' account may hold the registry's credentials. */}}
      {{- $account := include "keel.serviceAccount" . }}
      {{- if or (not .Values.serviceAccount.create) (lookup "v1" "ServiceAccount" .Release.Namespace $account) }}
      serviceAccountName: {{ quote $account }}
      {{- end }}
      {{- include "keel.pod" . | nindent 6 }}
      {{- with (tpl (toYaml .Values.affinity) . | fromYaml).nodeAffinity }}
      affinity: {nodeAffinity: {{ toJson . }}}
      {{- end }}
      restartPolicy: Never
      containers:
        - name: preflight
          {{- include "keel.container" . | nindent 10 }}
          resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {cpu: 500m, memory: 128Mi}}
          # The image's own belongs to its own user.
          workingDir: /
          command: [/usr/local/bin/etcd, check-flags]
          args: {{- include "keel.flags" . | nindent 12 }}
          {{- /* A flag may need another. So the Job gets none of the extra variables if it cannot get all that are flags. */}}
          {{- $extra := list }}
          {{- $isPartial := or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret }}
          {{- range include "keel.extra" (list . "extraEnvVars") | fromYamlArray | list "name" | include "keel.overridden" | fromYamlArray }}
          {{- if or .valueFrom (.value | default "" | replace "$(MY_POD_NAME)" "" | contains "$(") }}
          {{- $isPartial = or $isPartial (hasPrefix "ETCD_" .name) }}
          {{- else if .value }}{{ $extra = append $extra . }}{{ end }}
          {{- end }}
          {{- $variables := list (dict "name" "MY_POD_NAME" "value" (print $name "-0")) }}
          {{- if not $isPartial }}{{ $variables = concat $variables $extra }}{{ end }}
          env: {{- include "keel.overridden" (list "name" $variables) | nindent 12 }}
{{- end }}
