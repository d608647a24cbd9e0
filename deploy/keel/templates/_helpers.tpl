{{/*
The name of the release's objects. APISIX's chart calls this template of its subchart, by this name, to find root's
Secret. Other subcharts of a parent may get it in place of their own, so it uses nothing that only this chart has.
*/}}
{{- define "common.names.fullname" -}}
{{- $name := .Values.nameOverride | default .Chart.Name -}}
{{- $joined := contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) -}}
{{- .Values.fullnameOverride | default $joined | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- define "keel.name" -}}{{ include "common.names.fullname" . }}{{- end -}}

{{/* The StatefulSet in the cluster, as JSON; {} before an install and under `helm template`. Fetched once. */}}
{{- define "keel.live" -}}
{{- if not .keelLive -}}
{{- $_ := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "keel.name" .) | toJson | set . "keelLive" -}}
{{- end -}}
{{- .keelLive -}}
{{- end -}}

{{/* A value that is a text or a whole number, as text. Helm would print 1e+07, and take 0 for none. */}}
{{- define "keel.text" -}}
{{ if kindIs "string" . }}{{ . }}{{ else if not (kindIs "invalid" .) }}{{ int64 . }}{{ end }}
{{- end -}}

{{/* (list $ MAP...): labels or annotations, which may hold templates, as YAML. Of equal keys the first counts. */}}
{{- define "keel.merged" -}}
{{- $merged := dict -}}
{{- range rest . | reverse -}}
{{- range $key, $value := . }}{{ $_ := set $merged $key (tpl $value (first $)) }}{{ end -}}
{{- end -}}
{{- with $merged }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{/* (list $ NAME): a value that is a list and may hold templates, as YAML */}}
{{- define "keel.extra" -}}
{{ tpl (get (first .).Values (last .) | default list | toYaml) (first .) }}
{{- end -}}

{{/*
(list KEY ENTRIES): a list as YAML, in which the last entry with a key replaces the others. Helm 4 applies objects on the
server, which refuses a repeated key. A variable sees only those before it. So an entry moves up to the place of the one
that it replaces, unless its value refers to a variable.
*/}}
{{- define "keel.overridden" -}}
{{- $keys := list -}}
{{- $entries := dict -}}
{{- range $entry := last . -}}
  {{- $key := get $entry (first $) | toString -}}
  {{- if contains "$(" (get $entry "value" | toString) -}}
    {{- $keys = without $keys $key -}}
    {{- with dig $key "value" "" $entries -}}
      {{- $_ := replace (printf "$(%s)" $key) . $entry.value | set $entry "value" -}}
    {{- end -}}
  {{- end -}}
  {{- $keys = append $keys $key | uniq -}}
  {{- $_ := set $entries $key $entry -}}
{{- end -}}
{{- $list := list -}}
{{- range $keys }}{{ $list = get $entries . | append $list }}{{ end -}}
{{- with $list }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{/* A pod's name and a dot before this is its host name. */}}
{{- define "keel.domain" -}}
{{ include "keel.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "keel.serviceHost" -}}
{{ include "keel.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* What admits a peer's certificate. The pods' names would not do: the clients' certificate has them too. */}}
{{- define "keel.peerName" -}}
{{ .Values.auth.peer.allowedHostname | default (printf "peer.%s" (include "keel.serviceHost" .)) }}
{{- end -}}

{{- define "keel.servicePort" -}}{{ .Values.service.port | default .Values.service.ports.client | int }}{{- end -}}

{{- define "keel.serviceUrl" -}}
{{ ternary "https" "http" .Values.auth.client.secureTransport }}://{{ include "keel.serviceHost" . }}:{{ include "keel.servicePort" . }}
{{- end -}}

{{/* (list $ SIDE HOST), where SIDE is "client" or "peer" */}}
{{- define "keel.url" -}}
{{- $values := (first .).Values -}}
{{- $side := index . 1 -}}
{{ include "keel.tls" (initial .) | empty | ternary "http" "https" }}://{{ last . }}:{{ get $values.containerPorts $side | int }}
{{- end -}}

{{/* (list $ SIDE): a pod's own URL, for its arguments and variables */}}
{{- define "keel.ownUrl" -}}
{{ include "keel.url" (append . (printf "$(MY_POD_NAME).%s" (include "keel.domain" (first .)))) }}
{{- end -}}

{{/* The desired number of members. */}}
{{- define "keel.size" -}}{{ .Values.shrinkTo | default .Values.replicaCount | int }}{{- end -}}

{{/* Not empty if a lone member may start empty. An upgrade that repairs a failed install keeps the opt-in. */}}
{{- define "keel.mayFoundAlone" -}}
{{- $name := include "keel.name" . -}}
{{- $isReady := include "keel.live" . | fromJson | dig "status" "readyReplicas" 0 -}}
{{- $isUnused := and (not $isReady) (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-consent" $name)) -}}
{{- if and (eq (int .Values.replicaCount) 1) (or .Release.IsInstall $isUnused .Values.foundAlone (not .Values.persistence.enabled)) -}}
true
{{- end -}}
{{- end -}}

{{/* A selector cannot be changed, and Bitnami's has a third label in some versions. So a live one stays. */}}
{{- define "keel.selector" -}}
{{- $live := include "keel.live" . | fromJson -}}
{{- $own := dict "app.kubernetes.io/name" (.Values.nameOverride | default .Chart.Name) "app.kubernetes.io/instance" .Release.Name -}}
{{- dig "spec" "selector" "matchLabels" $own $live | toYaml -}}
{{- end -}}

{{/* (dict "root" $ "suffix" TEXT "labels" MAP "annotations" MAP); all but the first are optional */}}
{{- define "keel.metadata" -}}
{{- $root := .root -}}
{{- $labels := include "keel.selector" $root | fromYaml -}}
{{- $_ := set $labels "app.kubernetes.io/managed-by" $root.Release.Service -}}
{{- $_ := set $labels "helm.sh/chart" (printf "keel-%s" $root.Chart.Version | replace "+" "_") -}}
name: {{ print (include "keel.name" $root) (.suffix | default "") | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels: {{- include "keel.merged" (list $root $labels .labels $root.Values.commonLabels) | nindent 2 }}
{{- with include "keel.merged" (list $root .annotations $root.Values.commonAnnotations) }}
annotations: {{- . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "keel.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (ternary (include "keel.name" .) "default" .Values.serviceAccount.create) }}
{{- end -}}

{{/* What the pods of the members and of the preflight Job have in common. */}}
{{- define "keel.pod" -}}
automountServiceAccountToken: false
# A Service named etcd would add variables that look like flags.
enableServiceLinks: false
{{- $secrets := list }}
{{- range concat ((.Values.global).imagePullSecrets | default list) .Values.image.pullSecrets }}
{{- $secrets = kindIs "string" . | ternary (dict "name" .) . | append $secrets }}
{{- end }}
{{- with $secrets }}
imagePullSecrets: {{ uniq . | toJson }}
{{- end }}
{{- /* An address may be listed only once, too. */}}
{{- $aliases := list }}
{{- range $alias := .Values.hostAliases }}
{{- $names := list }}
{{- range $.Values.hostAliases }}{{ if eq .ip $alias.ip }}{{ $names = .hostnames | default list | concat $names }}{{ end }}{{ end }}
{{- $aliases = dict "ip" $alias.ip "hostnames" $names | append $aliases }}
{{- end }}
{{- with $aliases }}
hostAliases: {{ uniq . | toJson }}
{{- end }}
{{- if .Values.podSecurityContext.enabled }}
securityContext: {{- omit .Values.podSecurityContext "enabled" | toYaml | nindent 2 }}
{{- end }}
{{- range $field := list "nodeSelector" "tolerations" "priorityClassName" "schedulerName" "runtimeClassName" "shareProcessNamespace" }}
{{- with get $.Values $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The same of their containers. */}}
{{- define "keel.container" -}}
{{- $image := .Values.image -}}
{{- $name := list ((.Values.global).imageRegistry | default $image.registry) $image.repository | compact | join "/" -}}
{{- if $image.digest -}}
image: {{ printf "%s@%s" $name $image.digest | quote }}
{{- else -}}
image: {{ printf "%s:%s" $name (include "keel.text" $image.tag | default .Chart.AppVersion) | quote }}
{{- end }}
imagePullPolicy: {{ $image.pullPolicy }}
{{- if .Values.containerSecurityContext.enabled }}
securityContext: {{- omit .Values.containerSecurityContext "enabled" | toYaml | nindent 2 }}
{{- end }}
{{- end -}}

{{/* Not empty if root is added. Older versions of Bitnami's chart say `enabled`. */}}
{{- define "keel.hasRoot" -}}{{ if or .Values.auth.rbac.create .Values.auth.rbac.enabled }}true{{ end }}{{- end -}}

{{/* The Secret with root's password, if root is added. */}}
{{- define "keel.rootSecret" -}}
{{ if include "keel.hasRoot" . }}{{ tpl .Values.auth.rbac.existingSecret . | default (include "keel.name" .) }}{{ end }}
{{- end -}}

{{/* The Secret with the key that signs tokens, if they are signed. */}}
{{- define "keel.tokenSecret" -}}
{{- $token := .Values.auth.token -}}
{{- if and $token.enabled (eq $token.type "jwt") (or (include "keel.hasRoot" .) $token.privateKey.existingSecret) -}}
{{ tpl $token.privateKey.existingSecret . | default (printf "%s-jwt-token" (include "keel.name" .)) }}
{{- end -}}
{{- end -}}

{{/* The snapshot or archive from which an empty cluster starts. */}}
{{- define "keel.restoreFrom" -}}
{{- if (.Values.startFromSnapshot).enabled -}}
/init-snapshot/{{ .Values.startFromSnapshot.snapshotFilename }}
{{- else -}}
{{ .Values.restoreFrom | default "" }}
{{- end -}}
{{- end -}}

{{/* (list $ PATH): not empty if the path is on a volume of extraVolumeMounts */}}
{{- define "keel.isMounted" -}}
{{- range include "keel.extra" (list (first .) "extraVolumeMounts") | fromYamlArray -}}
{{- if hasPrefix (printf "%s/" (clean .mountPath)) (printf "%s/" (last $)) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* (list $ KIND): a line for each value of that kind in unsupported.yaml that is set */}}
{{- define "keel.unsupported" -}}
{{- $root := first . -}}
{{- range $path, $reason := get ($root.Files.Get "unsupported.yaml" | fromYaml) (last .) -}}
{{- $value := $root.Values -}}
{{- range splitList "." $path -}}
{{- $value = and $value (index $value .) -}}
{{- end -}}
{{- if $value }}
  {{ $path }}: {{ $reason }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if there is a cluster to ask, and no earlier release has left a volume there. */}}
{{- define "keel.hasNoVolumes" -}}
{{- /* Even a list without items is not empty if there is a cluster to ask. */ -}}
{{- $claims := lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" -}}
{{- $isNew := not (empty $claims) -}}
{{- range $claims.items -}}
  {{- $isOwn := regexMatch (printf "^data-%s-[0-9]$" (include "keel.name" $)) .metadata.name -}}
  {{- if and $isOwn (not .metadata.deletionTimestamp) }}{{ $isNew = false }}{{ end -}}
{{- end -}}
{{- if $isNew }}true{{ end -}}
{{- end -}}
