{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "keel.metadata" (dict "root" $ "labels" .additionalLabels) | nindent 2 }}
spec:
  # The headless Service also has the members that are not ready.
  selector:
    matchLabels:
      keel/service: headless
      {{- include "keel.selector" $ | nindent 6 }}
  endpoints:
    - {port: metrics, interval: {{ quote .interval }}}
{{- end }}
{{- end }}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
{{- $members := printf "namespace=%q,job=\"%s-headless\"" $.Release.Namespace (include "keel.name" $) }}
{{- /* A healthy archive's age reaches eight intervals. */}}
{{- $interval := toDate "2006Z07" "1970Z" | mustDateModify ($.Values.archive.interval | default "10s") | unixEpoch }}
{{- $maxAge := mul 10 $interval | add 200 | toString }}
{{- $runbooks := .runbookUrl | default "docs/runbooks" | trimSuffix "/" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "keel.metadata" (dict "root" $ "labels" .additionalLabels) | nindent 2 }}
spec:
  groups:
    - name: keel
      rules:
        {{- $.Files.Get "alerts.yaml" | replace "MEMBERS" $members | replace "ARCHIVE_MAX_AGE" $maxAge | replace "RUNBOOKS" $runbooks | fromYamlArray | toYaml | nindent 8 }}
        {{- with .rules }}
        {{- tpl (toYaml .) $ | nindent 8 }}
        {{- end }}
{{- end }}
{{- end }}
