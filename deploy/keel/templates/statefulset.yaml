{{- include "keel.checkValues" . }}
{{- include "keel.checkChange" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "keel.metadata" (dict "root" . "annotations" (dict "keel/rollout" (include "keel.rolloutHash" .))) | nindent 2 }}
spec:
  replicas: {{ int .Values.replicaCount }}
  serviceName: {{ include "keel.name" . }}-headless
  # No member is ready before a quorum runs.
  podManagementPolicy: Parallel
  {{- if eq (include "keel.strategy" .) "OnDelete" }}
  updateStrategy: {type: OnDelete}
  {{- else }}
  {{- /* Without a partition, Kubernetes 1.37 recreates an unready pod at the old revision and deletes it again, for ever. */}}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  {{- end }}
  {{- if not (include "keel.delaysReadiness" .) }}
  minReadySeconds: {{ int .Values.minReadySeconds }}
  {{- end }}
  selector:
    matchLabels: {{- include "keel.selector" . | nindent 6 }}
  template: {{- include "keel.member" . | nindent 4 }}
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
