{{- /* Each step changes nothing if it was done before: by this Job, by another chart, or in a restored cluster. */}}
{{- if include "keel.hasRoot" . }}
{{- $rbac := .Values.auth.rbac }}
{{- $tls := include "keel.tls" (list . "client") | fromYaml }}
{{- $hook := dict "helm.sh/hook" "post-install,post-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $steps := list
    (list "add" "user" "add" "root" "--if-missing" "--new-user-password=$(ETCDCTL_PASSWORD)")
    (list "grant" "user" "grant-role" "root" "root")
    (list "enable" "auth" "enable") -}}
apiVersion: batch/v1
kind: Job
metadata: {{- include "keel.metadata" (dict "root" . "suffix" "-root" "annotations" $hook) | nindent 2 }}
spec:
  backoffLimit: 6
  template:
    metadata:
      {{- /* Not the selector's: this pod is no member. */}}
      labels: {{- include "keel.merged" (list . (dict "app.kubernetes.io/name" "etcdctl" "app.kubernetes.io/instance" .Release.Name) .Values.commonLabels) | nindent 8 }}
    spec:
      {{- include "keel.pod" . | nindent 6 }}
      restartPolicy: OnFailure
      {{- range $n, $step := $steps }}
      {{- if eq $n 0 }}
      initContainers:
      {{- else if eq $n 2 }}
      containers:
      {{- end }}
        - name: {{ first $step }}
          {{- include "keel.container" $ | nindent 10 }}
          command: [/usr/local/bin/etcdctl, --user=root, --dial-timeout=60s, --command-timeout=30s]
          args: {{ rest $step | toJson }}
          env:
            - {name: ETCDCTL_ENDPOINTS, value: {{ include "keel.serviceUrl" $ | quote }}}
            - name: ETCDCTL_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ tpl $rbac.existingSecret $ | default (include "keel.name" $) | quote }}
                  key: {{ and $rbac.existingSecret $rbac.existingSecretPasswordKey | default "etcd-root-password" | quote }}
            {{- with include "keel.etcdctlTls" $ | trim }}
            {{- . | nindent 12 }}
            {{- end }}
          {{- if $tls.secret }}
          volumeMounts: [{name: tls, mountPath: /tls/client, readOnly: true}]
          {{- end }}
      {{- end }}
      {{- with $tls.secret }}
      volumes: [{name: tls, secret: {secretName: {{ quote . }}}}]
      {{- end }}
{{- end }}
