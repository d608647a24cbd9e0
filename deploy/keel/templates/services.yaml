apiVersion: v1
kind: Service
metadata: {{- include "keel.metadata" (dict "root" . "annotations" .Values.service.annotations) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  {{- range $field := list "clusterIP" "loadBalancerIP" "loadBalancerClass" "loadBalancerSourceRanges" "externalIPs" "sessionAffinity" "sessionAffinityConfig" }}
  {{- with get $.Values.service $field }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- if and .Values.service.externalTrafficPolicy (ne .Values.service.type "ClusterIP") }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  selector: {{- include "keel.selector" . | nindent 4 }}
  ports:
    - name: client
      port: {{ include "keel.servicePort" . }}
      targetPort: client
      {{- with and (ne .Values.service.type "ClusterIP") (.Values.service.nodePorts).client }}
      nodePort: {{ int . }}
      {{- end }}
---
apiVersion: v1
kind: Service
metadata: {{- include "keel.metadata" (dict "root" . "suffix" "-headless" "labels" (dict "keel/service" "headless")) | nindent 2 }}
spec:
  type: ClusterIP
  clusterIP: None
  # Members have to find each other in order to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "keel.selector" . | nindent 4 }}
  ports:
    {{- range $port, $number := .Values.containerPorts }}
    - {name: {{ $port }}, port: {{ int $number }}, targetPort: {{ $port }}}
    {{- end }}
