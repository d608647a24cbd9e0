{{- /* For a lone member it would keep its node from ever being drained. */}}
{{- if and .Values.pdb.create (gt (int .Values.replicaCount) 1) -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "keel.metadata" (dict "root" .) | nindent 2 }}
spec:
  {{- with include "keel.text" .Values.pdb.maxUnavailable }}
  maxUnavailable: {{ . }}
  {{- else }}
  {{- /* Not of shrinkTo: the members beyond it count for the quorum until they have left. */}}
  minAvailable: {{ include "keel.text" .Values.pdb.minAvailable | default (div (int .Values.replicaCount) 2 | add1) }}
  {{- end }}
  selector:
    matchLabels: {{- include "keel.selector" . | nindent 6 }}
{{- end }}
