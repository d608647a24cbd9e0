{{- define "keel.strategy" -}}{{ (.Values.updateStrategy).type | default "RollingUpdate" }}{{- end -}}

{{/* Changes with everything that can start a rollout. */}}
{{- define "keel.rolloutHash" -}}
{{ list (include "keel.member" . | fromYaml) (include "keel.strategy" .) | toJson | sha256sum | trunc 16 }}
{{- end -}}

{{/* Empty if applying the chart is known to restart no member. */}}
{{- define "keel.rollsOut" -}}
{{- $live := include "keel.live" . | fromJson | dig "metadata" "annotations" "keel/rollout" "" -}}
{{- if ne $live (include "keel.rolloutHash" .) }}true{{ end -}}
{{- end -}}

{{/*
Not empty if the readiness probe's delay paces a rollout. The StatefulSet's minReadySeconds is a poor substitute:
Kubernetes 1.33 ignores it, and 1.37 deletes all pods at once that have been ready for less. But for a single member
the delay would prolong each outage.
*/}}
{{- define "keel.delaysReadiness" -}}
{{ if and .Values.readinessProbe.enabled (ne (include "keel.size" .) "1") }}true{{ end }}
{{- end -}}

{{/* POD: the Unix time at which it became ready; empty if it is not */}}
{{- define "keel.readySince" -}}
{{- range dig "status" "conditions" list . -}}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ toDate "2006-01-02T15:04:05Z07:00" .lastTransitionTime | unixEpoch }}{{ end -}}
{{- end -}}
{{- end -}}

{{/*
(list $ STATEFULSET): refuses a rollout that would stop a member which the quorum needs. The controller goes from the
last pod to the first and waits for each, so only pods that are down before the last available one are a danger. That
lets an upgrade through which corrects a stuck one.
*/}}
{{- define "keel.checkQuorum" -}}
{{- $root := first . -}}
{{- $live := last . -}}
{{- $minReady := include "keel.delaysReadiness" $root | empty | ternary (int $root.Values.minReadySeconds) 0 -}}
{{- $voters := dig "metadata" "annotations" "keel/size" $live.spec.replicas $live.spec.template | int -}}
{{- $down := list -}}
{{- $overlooked := list -}}
{{- $running := 0 -}}
{{- range $n := until (int $live.spec.replicas) -}}
  {{- $name := printf "%s-%d" $live.metadata.name $n -}}
  {{- $pod := lookup "v1" "Pod" $root.Release.Namespace $name -}}
  {{- $since := include "keel.readySince" $pod -}}
  {{- if eq (dig "status" "phase" "" $pod) "Running" }}{{ $running = add1 $running }}{{ end -}}
  {{- if or (not $since) $pod.metadata.deletionTimestamp -}}
    {{- $down = append $down $name -}}
  {{- else if and $n $minReady (lt (sub (now | unixEpoch) $since) $minReady) -}}
    {{- fail (printf "%s has only just become ready, and could be stopped together with another member: try again in %d seconds" $name $minReady) -}}
  {{- else -}}
    {{- $overlooked = $down -}}
    {{- $voters = max $voters (add1 $n) -}}
  {{- end -}}
{{- end -}}
{{- $advice := "wait, or set updateStrategy.type=OnDelete and restart the pods yourself" -}}
{{- if and $overlooked (le (sub $voters (len $overlooked | add1)) (div $voters 2)) -}}
  {{- fail (printf "a rollout would cost the quorum (not ready: %s): %s" (join ", " $overlooked) $advice) -}}
{{- else if and (not $live.spec.volumeClaimTemplates) $running (gt $voters 1) (eq (len $down) (int $live.spec.replicas)) -}}
  {{- fail (printf "no pod is ready, and without persistence a rollout would delete the last copies of the data: %s" $advice) -}}
{{- end -}}
{{- end -}}
