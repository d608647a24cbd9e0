{{/* Refuses values that contradict each other, or that this chart cannot follow. The schema checks each by itself. */}}
{{- define "keel.checkValues" -}}
{{- with include "keel.unsupported" (list . "refused") -}}
  {{- fail (printf "remove these values of Bitnami's chart:%s" .) -}}
{{- end -}}
{{- if regexMatch "(^|/)(bitnami[a-z]*|milvusdb)/etcd$" .Values.image.repository -}}
  {{- fail (printf "the image %s has no autopilot: set image.registry, image.repository and image.tag to an image of keel" .Values.image.repository) -}}
{{- end -}}
{{- if gt (len (include "keel.name" .)) 52 -}}
  {{- fail "the name is too long for the labels of a StatefulSet's pods: set a fullnameOverride of at most 52 characters" -}}
{{- end -}}
{{- if ne (values .Values.containerPorts | toStrings | uniq | len) 3 -}}
  {{- fail "containerPorts.client, containerPorts.peer and containerPorts.metrics must differ" -}}
{{- end -}}
{{- if ge (int .Values.shrinkTo) (int .Values.replicaCount) -}}
  {{- fail "shrinkTo is not below replicaCount: set shrinkTo=0 when you lower replicaCount" -}}
{{- end -}}
{{- if and .Values.foundAlone (gt (int .Values.replicaCount) 1) -}}
  {{- fail "foundAlone is for a single member: set foundAlone=false" -}}
{{- end -}}

{{- range $side := list "client" "peer" -}}
  {{- $given := get $.Values.auth $side -}}
  {{- $tls := include "keel.tls" (list $ $side) | fromYaml -}}
  {{- if and $tls.issued (not $.Values.certManager.issuerRef) -}}
    {{- fail (printf "auth.%s.secureTransport needs a certificate: set auth.%s.existingSecret or certManager.issuerRef" $side $side) -}}
  {{- else if and (ne (toString $given.secureTransport) "true") (or $given.enableAuthentication $given.caFilename $given.existingSecret $given.useAutoTLS) -}}
    {{- fail (printf "auth.%s has TLS settings: set auth.%s.secureTransport=true" $side $side) -}}
  {{- else if and $tls.auto $given.existingSecret -}}
    {{- fail (printf "set only one of auth.%s.useAutoTLS and auth.%s.existingSecret" $side $side) -}}
  {{- else if and $tls.auto (or $given.enableAuthentication $given.caFilename) -}}
    {{- fail (printf "authentication in auth.%s needs a CA, which useAutoTLS lacks: set auth.%s.existingSecret in its place" $side $side) -}}
  {{- end -}}
{{- end -}}
{{- if and .Values.auth.peer.allowedHostname (not (include "keel.tls" (list . "peer") | fromYaml).verified) -}}
  {{- fail "auth.peer.allowedHostname needs certificates of a CA: set auth.peer.secureTransport=true, without useAutoTLS" -}}
{{- end -}}
{{- if and .Values.certManager.issuerRef (not (has true (list .Values.auth.client.secureTransport .Values.auth.peer.secureTransport))) -}}
  {{- fail "certManager.issuerRef is set, and TLS is off: set auth.client.secureTransport and auth.peer.secureTransport" -}}
{{- end -}}
{{- include "keel.checkPeerPort" . -}}
{{- if and .Values.networkPolicy (not (hasKey .Values.networkPolicy "enabled")) -}}
  {{- fail "the chart makes no NetworkPolicy, so networkPolicy would restrict nobody: put one into extraDeploy, and remove that value" -}}
{{- end -}}
{{- with .Values.auth -}}
  {{- if and (not (include "keel.hasRoot" $)) (eq (toString .rbac.allowNoneAuthentication) "false") -}}
    {{- fail "auth.rbac.allowNoneAuthentication is false, and authentication is off: set auth.rbac.create=true" -}}
  {{- end -}}
  {{- if and (not (include "keel.hasRoot" $)) (or .rbac.rootPassword .rbac.existingSecret) -}}
    {{- fail "root has a password, and authentication is off: set auth.rbac.create=true" -}}
  {{- end -}}
  {{- if and (include "keel.tokenSecret" $) (not .token.privateKey.existingSecret) (not (regexMatch "^[RP]S" .token.signMethod)) -}}
    {{- fail (printf "the chart generates only RSA keys: %s needs auth.token.privateKey.existingSecret" .token.signMethod) -}}
  {{- end -}}
{{- end -}}

{{- with .Values.startFromSnapshot -}}
  {{- if and .enabled $.Values.restoreFrom -}}
    {{- fail "set only one of restoreFrom and startFromSnapshot" -}}
  {{- else if and .enabled (not (and .existingClaim .snapshotFilename)) -}}
    {{- fail "startFromSnapshot needs existingClaim and snapshotFilename" -}}
  {{- end -}}
{{- end -}}
{{- $source := .Values.restoreFrom | default "" | splitList "?" | first | trimPrefix "file://" -}}
{{- if and (hasPrefix "/" $source) (not (include "keel.isMounted" (list . $source))) -}}
  {{- fail "restoreFrom names a path on no volume: add one to extraVolumes and extraVolumeMounts, or use startFromSnapshot" -}}
{{- end -}}
{{- with .Values.archive -}}
  {{- $hasIdleSecret := and (or .existingSecret .identitySecret) (not (include "keel.restoreFrom" $)) -}}
  {{- if and (not .url) (or .restore .recipients .interval .retention $hasIdleSecret) -}}
    {{- fail "the archive has settings but no URL: set archive.url" -}}
  {{- else if has "" (.recipients | default list) -}}
    {{- fail "archive.recipients has an empty entry: name a public key, or remove the list to archive without encryption" -}}
  {{- else if and .restore .recipients (not .identitySecret) -}}
    {{- fail "archive.restore needs the private key of an encrypted archive: set archive.identitySecret" -}}
  {{- else if and (hasPrefix "file://" .url) (not (include "keel.isMounted" (list $ (trimPrefix "file://" .url)))) -}}
    {{- fail "an archive of files needs a volume that all pods share: add it to extraVolumes and extraVolumeMounts" -}}
  {{- end -}}
{{- end -}}
{{- if and .Values.metrics.prometheusRule.enabled (not .Values.metrics.serviceMonitor.enabled) -}}
  {{- fail "the alerts would see no metrics: set metrics.serviceMonitor.enabled=true" -}}
{{- end -}}
{{- if and (include "keel.text" .Values.pdb.minAvailable) (include "keel.text" .Values.pdb.maxUnavailable) -}}
  {{- fail "set only one of pdb.minAvailable and pdb.maxUnavailable" -}}
{{- end -}}
{{- range include "keel.extra" (list . "extraVolumeMounts") | fromYamlArray -}}
  {{- if and $.Values.persistence.enabled (eq .mountPath "/etcd-data") (ne .name "data") -}}
    {{- fail "the members would start without their data: remove /etcd-data from extraVolumeMounts" -}}
  {{- end -}}
{{- end -}}

{{- /* The server refuses to start with a flag and its variable. */ -}}
{{- $taken := list "ETCD_CONFIG_FILE" -}}
{{- range include "keel.flags" . | fromYamlArray -}}
  {{- $taken = splitList "=" . | first | trimPrefix "--" | replace "-" "_" | upper | printf "ETCD_%s" | append $taken -}}
{{- end -}}
{{- range .Values.extraEnvVars -}}
  {{- if eq .name "ETCD_AUTOPILOT_FOUND_ALONE" -}}
    {{- fail (printf "remove %s from extraEnvVars: set foundAlone=true" .name) -}}
  {{- else if has .name $taken -}}
    {{- fail (printf "remove %s from extraEnvVars: the chart's own flags decide that" .name) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/*
Whoever can use the peer port has all keys, whatever clients must show. So beside their authentication, only a value that
the user has set leaves it open: secureTransport=false or useAutoTLS. The chart cannot turn TLS on instead, since the scheme
is part of the peer URLs on the volumes.
*/}}
{{- define "keel.checkPeerPort" -}}
{{- $checksClients := or (include "keel.hasRoot" .) (include "keel.tokenSecret" .) (include "keel.tls" (list . "client") | fromYaml).verified -}}
{{- range .Values.extraEnvVars -}}
  {{- $isOn := or .valueFrom (not (has (.value | default "" | toString | lower) (list "" "0" "f" "false"))) -}}
  {{- if and $isOn (has .name (list "ETCD_AUTOPILOT_ROOT_PASSWORD_FILE" "ETCD_CLIENT_CERT_AUTH" "ETCD_TRUSTED_CA_FILE")) -}}
    {{- $checksClients = true -}}
  {{- end -}}
{{- end -}}
{{- $isChosen := eq (toString .Values.auth.peer.secureTransport) "false" -}}
{{- if and $checksClients (not $isChosen) (not (include "keel.tls" (list . "peer"))) -}}
  {{- fail "clients must authenticate, but any pod could read all keys at the peer port: set auth.peer.secureTransport=true if the release is new or has peer TLS, or else auth.peer.secureTransport=false to leave that port open" -}}
{{- end -}}
{{- end -}}

{{/* Refuses changes of a live StatefulSet that would cost the cluster its quorum or its data. */}}
{{- define "keel.checkChange" -}}
{{- with $live := include "keel.live" . | fromJson -}}
  {{- if not (contains (include "keel.ownUrl" (list $ "peer")) (toJson $live.spec.template.spec.containers)) -}}
    {{- fail "the members' peer URLs would change: keep auth.peer.secureTransport, containerPorts.peer and clusterDomain as they are" -}}
  {{- end -}}
  {{- if not (dig "metadata" "annotations" "keel/size" "" $live.spec.template) -}}
    {{- include "keel.checkTakeover" (list $ $live) -}}
  {{- else if lt (int $.Values.replicaCount) (int $live.spec.replicas) -}}
    {{- include "keel.checkShrink" (list $ $live) -}}
  {{- end -}}
  {{- if eq (include "keel.strategy" $) "RollingUpdate" -}}
    {{- include "keel.checkPeerCa" $ -}}
    {{- if include "keel.rollsOut" $ }}{{ include "keel.checkQuorum" (list $ $live) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* A pod that restarted with another CA could not reach the others. */}}
{{- define "keel.checkPeerCa" -}}
{{- $tls := include "keel.tls" (list . "peer") | fromYaml -}}
{{- $wasGenerated := include "keel.usesGenerated" . -}}
{{- $isKept := and $wasGenerated (lookup "v1" "Secret" .Release.Namespace (include "keel.generatedSecret" .)) -}}
{{- if or (and $tls.generated (not $isKept)) (and $wasGenerated (or $tls.issued $tls.auto)) -}}
  {{- fail "the peers would get a new CA: keep their Secret, or set updateStrategy.type=OnDelete and then delete all pods at once" -}}
{{- end -}}
{{- end -}}

{{/* (list $ STATEFULSET), which another chart has made */}}
{{- define "keel.checkTakeover" -}}
{{- $root := first . -}}
{{- $live := last . -}}
{{- $container := first $live.spec.template.spec.containers -}}
{{- if ne (int (include "keel.size" $root)) (int $live.spec.replicas) -}}
  {{- fail (printf "take the cluster over as it is, and resize it afterwards: set replicaCount=%d" (int $live.spec.replicas)) -}}
{{- else if not $live.spec.volumeClaimTemplates -}}
  {{- fail "the release has no volumes to take over: move its data with `etcdctl make-mirror`" -}}
{{- else if dig "lifecycle" "preStop" "exec" "" $container -}}
  {{- fail "the present pods leave the cluster when they stop: first upgrade the release with its present chart and removeMemberOnContainerTermination=false" -}}
{{- else if and (contains "ETCD_ROOT_PASSWORD" (toJson $container)) (not (include "keel.hasRoot" $root)) -}}
  {{- fail "the release has a password for root, whose Secret would be deleted: set auth.rbac.create=true" -}}
{{- else if and $root.Values.auth.peer.existingSecret (not $root.Values.auth.peer.allowedHostname) -}}
  {{- fail (printf "peers are admitted by a name in their certificate: set auth.peer.allowedHostname to one that the present certificate has, such as %s-0.%s" $live.metadata.name (include "keel.domain" $root)) -}}
{{- end -}}
{{- end -}}

{{/*
(list $ STATEFULSET): a StatefulSet takes pods away at once, so their members must have left. They have, or count
for no quorum, when all that stay are ready with the smaller size, and the others are not ready.
*/}}
{{- define "keel.checkShrink" -}}
{{- $root := first . -}}
{{- $live := last . -}}
{{- $wanted := int $root.Values.replicaCount -}}
{{- $declared := get $live.spec.template.metadata.annotations "keel/size" -}}
{{- $obstacles := list -}}
{{- if gt (int $declared) $wanted -}}
  {{- $obstacles = list (printf "the cluster has %s members" $declared) -}}
{{- else -}}
  {{- range $n := until (int $live.spec.replicas) -}}
    {{- $name := printf "%s-%d" $live.metadata.name $n -}}
    {{- $pod := lookup "v1" "Pod" $root.Release.Namespace $name -}}
    {{- $isReady := include "keel.readySince" $pod -}}
    {{- if ge $n (int $declared) -}}
      {{- if and $isReady (ge $n $wanted) -}}
        {{- $obstacles = append $obstacles (printf "%s is still a member" $name) -}}
      {{- end -}}
    {{- else if or (ne (dig "metadata" "annotations" "keel/size" "" $pod) $declared) (dig "metadata" "deletionTimestamp" "" $pod) -}}
      {{- $obstacles = append $obstacles (printf "%s has not restarted with the smaller size" $name) -}}
    {{- else if not $isReady -}}
      {{- $obstacles = append $obstacles (printf "%s is not ready" $name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if $obstacles -}}
  {{- $prefix := $root.Chart.IsRoot | ternary "" (printf "%s." $root.Chart.Name) -}}
  {{- $upgrade := printf "helm upgrade %s CHART --namespace %s --reuse-values --set" $root.Release.Name $root.Release.Namespace -}}
  {{- fail (join "\n" (list
      (printf "no pod can be taken away yet: %s. Shrink in two steps, the second when the pods from %s-%d on are no longer ready:" (join ", " $obstacles) $live.metadata.name $wanted)
      (printf "  %s %sshrinkTo=%d" $upgrade $prefix $wanted)
      (printf "  %s %sreplicaCount=%d,%sshrinkTo=0" $upgrade $prefix $wanted $prefix))) -}}
{{- end -}}
{{- end -}}
