#!/usr/bin/env bash
# The chart on a real Kubernetes, in a namespace that enforces the standard "restricted", with mutual TLS,
# authentication and an encrypted archive. Only helm and kubectl act on it. Two clients write and watch throughout, one
# through the Service and one by the pods' names, and DNS keeps stale addresses for 30 seconds. A second release
# of the same name runs in another namespace, with default TLS, and writes its archive to the same URL.
#
#   suite.sh KEEL ETCD [STEP...]
#
#   KEEL        a directory with keel's etcd and etcdctl
#   ETCD        a directory with etcd, etcdctl and etcdutl of a release of etcd
#   STEP        by default all; each installs what it needs:
#     consent       a lone member starts after a failed install, and after a lost volume only with foundAlone and a password
#     install       one member; an upgrade takes the consent away and restarts nothing
#     resize        1, 3, 5, 3, 1, 3 members; to shrink in one step is refused
#     rollback      `helm rollback` from three members to one, and back
#     rollouts      a bad image, a bad flag, a member down, another image; without persistence
#     newest        the same, and 3, 1, 3 members, under the StatefulSet controller of Kubernetes 1.37
#     volumes       a follower loses its volume, then the leader
#     two-of-five   two of five members lose theirs at once
#     certificates  new certificates, without a restart
#     worst-order   all stop, the first loses its volume, and starts long before the others
#     recover       two of three lose their volumes; `etcdctl autopilot recover`
#     archive       everything is deleted, and comes back from MinIO
#     drill         a third release restores an earlier revision of the archive, once
#     snapshot      `snapshot save` and `put-back` in a pod; startFromSnapshot; a reinstall keeps the peers' TLS
#     released      a release of the chart 0.2.0 is upgraded, and reinstalled
#     takeover      the volumes of three members of etcd, which another chart has installed
#
#   MINIO       the program; by default it is installed from conda-forge
#   BITNAMI     Bitnami's etcd chart, to take over a release of that instead of one of predecessor/
#   CONTROLLER  a version of Kubernetes, such as 1.33.4, whose StatefulSet controller replaces the node's
#   KEEP=1      leaves the node running, and uses one that runs
#
# It needs Go, openssl and what ../kubeadm/node.sh needs. TOOLS and WORK are below target/chart unless they are set.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
chart=$(realpath "$here/../../../../deploy/keel") target=$(realpath -m "$here/../../../../target/chart")
export TOOLS=${TOOLS:-$target/tools} WORK=${WORK:-$target/node}
steps=(consent install resize rollback rollouts newest volumes two-of-five certificates worst-order recover archive drill
  snapshot released takeover)
newest_kubernetes=1.37.3 released_commit=1740ecb3
namespace=store domain=etcd-headless.store.svc.cluster.local minio=10.244.0.1:9000
members=app.kubernetes.io/name=etcd
archives=s3://backups/$(date +%s) installs=0

node() { "$here/../kubeadm/node.sh" "$@"; }
run() { node run "$@"; }
kubectl() { run kubectl --namespace $namespace "$@"; }
helm() { run helm --namespace $namespace "$@"; }
say() { echo "$SECONDS s: $*"; }

fail() {
  echo "FAILED after $SECONDS s: $*; the logs are in $WORK/log" >&2
  kubectl get pods --output wide >&2 || true
  exit 1
}

# wait_for WHAT COMMAND...
wait_for() {
  local end=$((SECONDS + 420))
  until "${@:2}" >/dev/null 2>&1; do
    ((SECONDS < end)) || fail "gave up waiting for $1"
    sleep 2
  done
}

# contains TEXT COMMAND...: whether the command prints that, whatever its exit code
contains() { [[ $("${@:2}" 2>&1) == *"$1"* ]]; }

# What surrounds the chart

build_load() {
  mkdir -p "$WORK/load"
  cp "$here/load.go" "$WORK/load"
  (
    cd "$WORK/load"
    [ -e go.mod ] || { go mod init load && go get go.etcd.io/etcd/client/v3@v3.7.5 filippo.io/age/cmd/age-keygen@v1.2.1; }
    CGO_ENABLED=0 go build -mod=mod -o . . filippo.io/age/cmd/age-keygen
  ) >"$WORK/load/build.log" 2>&1 || fail "the load cannot be built: $(tail -1 "$WORK/load/build.log")"
}

start_minio() {
  MINIO=${MINIO:-$TOOLS/minio/bin/minio}
  [ -e "$MINIO" ] || micromamba create --quiet --yes --prefix "$TOOLS/minio" --channel conda-forge minio-server >/dev/null
  run mkdir -p /var/lib/minio/backups # a directory is a bucket
  run env MINIO_ROOT_USER=tester MINIO_ROOT_PASSWORD=tester-password MINIO_BROWSER=off MINIO_UPDATE=off \
    setsid -f "$MINIO" server --quiet --address $minio /var/lib/minio </dev/null >"$WORK/log/minio.log" 2>&1
}

# certify SIDE NAMES: a new key and certificate in the Secret SIDE-tls
certify() {
  local files=$WORK/keys/$1
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 2 -subj /O=test \
    -CA "$WORK/keys/ca.crt" -CAkey "$WORK/keys/ca.key" -keyout "$files.key" -out "$files.crt" \
    -addext "subjectAltName=$2" -addext extendedKeyUsage=serverAuth,clientAuth -addext basicConstraints=CA:FALSE 2>/dev/null
  kubectl create secret generic "$1-tls" --from-file "tls.crt=$files.crt,tls.key=$files.key,ca.crt=$WORK/keys/ca.crt" \
    --dry-run=client --output yaml | kubectl apply --filename - >/dev/null
}

certify_members() {
  certify client "DNS:*.$domain,DNS:etcd.$namespace.svc.cluster.local"
  certify peer "DNS:*.$domain,DNS:peer.etcd.$namespace.svc.cluster.local"
}

make_keys() {
  rm -rf "$WORK/keys" && mkdir "$WORK/keys"
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 2 -subj /CN=ca \
    -keyout "$WORK/keys/ca.key" -out "$WORK/keys/ca.crt" 2>/dev/null
  "$WORK/load/age-keygen" -o "$WORK/keys/identity.txt" 2>/dev/null
}

make_namespace() {
  kubectl create namespace $namespace >/dev/null
  kubectl label namespace $namespace pod-security.kubernetes.io/enforce=restricted >/dev/null
  wait_for "the namespace" kubectl get serviceaccount default
  kubectl create secret generic identity --from-file "$WORK/keys/identity.txt" >/dev/null
  kubectl create secret generic minio --from-literal AWS_ENDPOINT=http://$minio --from-literal AWS_ALLOW_HTTP=true \
    --from-literal AWS_ACCESS_KEY_ID=tester --from-literal AWS_SECRET_ACCESS_KEY=tester-password >/dev/null
}

start_node() {
  local name
  build_load
  if [ -z "${KEEP:-}" ] || ! run true 2>/dev/null; then
    node down
    "$here/cluster.sh" up "$etcd"
    start_minio
    make_keys
    for name in store neighbour scratch; do namespace=$name make_namespace; done
    certify_members
    certify load DNS:load
    "$here/cluster.sh" image localhost/real-etcd:1 "$etcd/etcd"
  fi
  "$here/cluster.sh" image localhost/load:1 "$WORK/load/load"
  "$here/cluster.sh" image localhost/keel:1 "$keel/etcd" "$keel/etcdctl"
  "$here/cluster.sh" controller "${CONTROLLER:-}"
  say "Kubernetes runs"
}

# start_load SCHEME
start_load() {
  local pods='' n secure='[]'
  for n in 0 1 2 3 4; do pods+=,$1://etcd-$n.$domain:2379; done
  [ "$1" = http ] || secure='[{name: TLS_DIR, value: /tls},
      {name: ROOT_PASSWORD, valueFrom: {secretKeyRef: {name: etcd, key: etcd-root-password}}}]'
  kubectl create --filename - >/dev/null <<YAML
apiVersion: v1
kind: Pod
metadata: {name: load}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  volumes: [{name: tls, secret: {secretName: load-tls}}]
  containers:
  - name: load
    image: localhost/load:1
    imagePullPolicy: Never
    command: [load, "service=$1://etcd.$namespace.svc.cluster.local:2379", "pods=${pods#,}"]
    env: $secure
    resources: {requests: {cpu: 100m}}
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2}
    volumeMounts: [{name: tls, mountPath: /tls}]
YAML
  kubectl wait --for condition=Ready pod/load --timeout 3m >/dev/null || fail "the clients do not connect"
}

# check WHAT COUNT...: prints what the clients have seen since the last check; these counts have to be zero
check() {
  local report line count
  report=$(kubectl get --raw /api/v1/namespaces/$namespace/pods/load:8080/proxy/report)
  kubectl logs load >"$WORK/log/load.log"
  say "$1"
  while read -r line; do
    echo "    $line"
    for count in "${@:2}" unseen disordered; do
      [[ $line == *" $count=0 "* ]] || faults+=("$1: ${line%% *} has not $count=0")
    done
  done <<<"$report"
}
planned() { check "$1" lost failed; }
unplanned() { check "$1" lost; }

# The release

# The machine is busy, and its debug programs are slow.
common_values() {
  cat <<YAML
image: {repository: localhost/keel, tag: "1", pullPolicy: Never}
resources: {requests: {cpu: 100m}}
extraEnvVars:
- {name: ETCD_HEARTBEAT_INTERVAL, value: "200"}
- {name: ETCD_ELECTION_TIMEOUT, value: "2000"}
- {name: ETCD_BCRYPT_COST, value: "4"}
YAML
}

write_values() {
  local files='certFilename: tls.crt, certKeyFilename: tls.key'
  common_values >"$WORK/values.yaml"
  cat >>"$WORK/values.yaml" <<YAML
auth:
  rbac: {create: true}
  client: {secureTransport: true, enableAuthentication: true, existingSecret: client-tls, $files}
  peer: {secureTransport: true, existingSecret: peer-tls, $files}
YAML
  archive_values "$archives-$((installs++))" >>"$WORK/values.yaml"
}

# archive_values URL
archive_values() {
  cat <<YAML
archive:
  url: $1
  existingSecret: minio
  recipients: [$("$WORK/load/age-keygen" -y "$WORK/keys/identity.txt")]
YAML
}

install() { helm install etcd "$chart" --values "$WORK/values.yaml" "$@" >/dev/null; }
install_plain() { common_values | helm install etcd "$chart" --values - "$@" >/dev/null; }
upgrade() { helm upgrade etcd "$chart" --reuse-values "$@" >/dev/null; }

uninstall() {
  helm uninstall etcd --ignore-not-found >/dev/null
  wait_for "the members to end" contains "No resources found" kubectl get pods --selector $members
}

delete_release() {
  uninstall
  kubectl delete secret etcd-peer-cert --ignore-not-found >/dev/null
  kubectl delete jobs,persistentvolumeclaims --all >/dev/null
}

start_anew() {
  kubectl delete pod load --ignore-not-found >/dev/null
  delete_release
}

replicas() { kubectl get statefulset etcd --output 'jsonpath={.spec.replicas}'; }
ready_pods() { kubectl get pods --selector $members --no-headers | awk '$2 == "1/1" && $3 == "Running" { print $1 }' | xargs; }
are_ready() { [ "$(ready_pods)" = "$*" ]; }
pod_names() { seq --format etcd-%g 0 $(($1 - 1)) | xargs; }
containers() { kubectl get pods --selector $members --output 'jsonpath={.items[*].status.containerStatuses[0].containerID}'; }
metrics() { kubectl get --raw "/api/v1/namespaces/$namespace/pods/$1:9090/proxy/metrics"; }
has_metric() { metrics "$1" | grep -x "$2" >/dev/null; }
status() { kubectl exec "$1" -- etcdctl autopilot status; }
etcdctl() { kubectl exec etcd-0 -- etcdctl --command-timeout 30s "$@"; }
root() { echo "--user=root:$(kubectl get secret etcd --output 'jsonpath={.data.etcd-root-password}' | base64 --decode)"; }
compacts_at_quota() { contains --compact-at-quota kubectl get pod etcd-0 --output yaml; }
has_peer_tls() { contains --peer-client-cert-auth kubectl get pod etcd-0 --output yaml; }

# expect KEY VALUE [FLAG...]
expect() {
  local found
  found=$(etcdctl get "$1" --print-value-only "${@:3}")
  [ "$found" = "$2" ] || fail "$1 is '$found' in $namespace, and not '$2'"
}

# refused TEXT FLAG...: an upgrade
refused() {
  local said
  ! said=$(upgrade "${@:2}" 2>&1) && [[ $said == *"$1"* ]] || fail "${*:2} was not refused with '$1': $said"
}

is_rolled_out() {
  local generation observed replicas updated
  read -r generation observed replicas updated < <(kubectl get statefulset etcd --output \
    'jsonpath={.metadata.generation} {.status.observedGeneration} {.spec.replicas} {.status.updatedReplicas}{"\n"}')
  [ "$generation" = "$observed" ] && [ "$replicas" = "$updated" ]
}

is_at_rest() {
  is_rolled_out && are_ready "$(pod_names "$1")" &&
    has_metric etcd-0 "keel_autopilot_healthy_voters $1" && has_metric etcd-0 "keel_autopilot_voters $1"
}

settle() { wait_for "$1 healthy members" is_at_rest "$1"; }

resize() {
  local from
  from=$(replicas)
  if (($1 < from)); then
    contains "--set shrinkTo=$1" upgrade --set "replicaCount=$1" || fail "to shrink in one step was not refused"
    wait_for "the first step to be accepted" upgrade --set "shrinkTo=$1"
    contains "no pod can be taken away yet" upgrade --set "replicaCount=$1,shrinkTo=0" || fail "a hasty step was not refused"
    settle "$1"
    local before
    before=$(containers | cut -d' ' -f"1-$1")
    upgrade --set "replicaCount=$1,shrinkTo=0"
    kubectl wait --for delete "pod/etcd-$1" "pod/etcd-$((from - 1))" --timeout 2m >/dev/null
    [ "$(containers)" = "$before" ] || fail "the second step has restarted a member"
  else
    upgrade --set "replicaCount=$1"
  fi
  settle "$1"
  planned "from $from to $1 members"
}

# need SIZE: a release of that size under load
need() {
  if ! contains client-tls helm get values etcd; then
    start_anew
    write_values
    install --set "replicaCount=$1"
    settle "$1"
    start_load https
  fi
  [ "$(replicas)" = "$1" ] || resize "$1"
}

# lose POD...: with their volumes
lose() {
  kubectl delete persistentvolumeclaim "${@/#/data-}" --wait=false >/dev/null
  kubectl delete pod "$@" --grace-period 1 >/dev/null
}

# pod_that_leads 0|1
pod_that_leads() {
  local pod
  for pod in $(ready_pods); do
    if has_metric "$pod" "etcd_server_is_leader $1"; then echo "$pod" && return; fi
  done
  return 1
}

# stay_unready POD...: for many election timeouts
stay_unready() {
  local pod
  for pod in "$@"; do wait_for "$pod to run" metrics "$pod"; done
  sleep 30
  are_ready "" || fail "$(ready_pods) serve without a majority"
}

start_neighbour() {
  local namespace=neighbour
  ! helm status etcd >/dev/null 2>&1 || return 0
  archive_values "$archives-0" >"$WORK/neighbour.yaml"
  install_plain --values "$WORK/neighbour.yaml"
  settle 3
  has_peer_tls || fail "a new release has no TLS for peers"
  compacts_at_quota || fail "a new release does not compact at its quota"
  etcdctl put owner neighbour >/dev/null
}

check_neighbour() {
  local namespace=neighbour pod
  settle 3
  [ "$(etcdctl get '' --prefix | xargs)" = "owner neighbour" ] || fail "the neighbour's keys have changed"
  for pod in $(pod_names 3); do
    has_metric "$pod" "keel_autopilot_quarantined_copies 0" || fail "the neighbour's $pod has quarantined its files"
  done
  say "the neighbour is untouched"
}

# The steps

step_consent() {
  start_anew
  install_plain --set replicaCount=1,image.tag=missing,auth.rbac.create=true
  wait_for "the install to fail" contains ErrImageNeverPull kubectl get pod etcd-0
  upgrade --set-string image.tag=1
  settle 1
  upgrade
  lose etcd-0
  stay_unready etcd-0
  upgrade --set foundAlone=true
  kubectl delete pod etcd-0 >/dev/null
  settle 1
  contains "user name is empty" etcdctl get key || fail "authentication is off after a second bootstrap"
  upgrade --set foundAlone=false
  contains NotFound kubectl get configmap etcd-consent || fail "the consent cannot be taken back"
  say "a lone member has started with consent, and not without"
}

step_install() {
  local before
  start_anew
  need 1
  before=$(containers)
  kubectl get configmap etcd-consent >/dev/null
  upgrade
  contains NotFound kubectl get configmap etcd-consent || fail "the consent has outlived an upgrade"
  planned "one member is installed"
  is_rolled_out && [ "$(containers)" = "$before" ] || fail "an upgrade without changes has restarted the member"
  contains "permission denied" kubectl exec etcd-0 -- etcdctl get key || fail "authentication is off"
}

step_resize() {
  need 1
  for size in 3 5 3 1 3; do resize $size; done
  wait_for "the autopilot to rest" status etcd-0
  status etcd-0
}

step_rollback() {
  # The previous revision has to be that of one member.
  if [ "${previous_step:-}" != resize ]; then need 1; resize 3; fi
  helm rollback etcd >/dev/null
  kubectl wait --for delete pod/etcd-1 pod/etcd-2 --timeout 2m >/dev/null
  wait_for "the rollback" is_rolled_out
  wait_for "etcd-0 to run" metrics etcd-0
  helm rollback etcd >/dev/null
  settle 3
  unplanned "a rollback to one member is undone"
}

roll_out_mistakes() {
  local before
  before=$(containers)
  refused etcd-preflight --set image.tag=mistyped --timeout 10s
  refused etcd-preflight --set 'extraEnvVars[0].name=ETCD_QUOTA_BACKEND_BYTES,extraEnvVars[0].value=much'
  contains '"much"' kubectl logs --selector app.kubernetes.io/name=etcd-preflight --ignore-errors ||
    fail "the preflight does not name the bad value"
  kubectl delete jobs --all >/dev/null
  [ "$(containers)" = "$before" ] || fail "a refused upgrade has restarted a member"
  upgrade --set image.tag=mistyped --no-hooks
  wait_for "the rollout to stick" contains ErrImageNeverPull kubectl get pod etcd-2
  planned "a bad image and a bad flag are refused; without the preflight the rollout sticks"
  [[ $(containers) == "${before% *}"* ]] || fail "the bad image has spread"
  upgrade --set-string image.tag=1
  settle 3
}

roll_out_with_a_member_down() {
  local tag=$RANDOM
  run ctr images tag localhost/keel:1 "localhost/keel:$tag" >/dev/null
  kubectl cordon node >/dev/null
  kubectl delete pod etcd-0 >/dev/null
  refused "not ready: etcd-0" --set image.tag=mistyped
  upgrade --set "service.annotations.restarts=none-$tag"
  upgrade --set-string "image.tag=$tag,updateStrategy.type=OnDelete" --no-hooks
  refused "not ready: etcd-0" --set updateStrategy.type=RollingUpdate
  kubectl delete pod etcd-0 >/dev/null
  kubectl uncordon node >/dev/null
  wait_for "etcd-0 to return" are_ready "$(pod_names 3)"
  upgrade --set updateStrategy.type=RollingUpdate
  settle 3
  planned "a rollout is refused while a member is down, and then brings another image"
}

# At once after the install, when no pod has been ready for long.
roll_out_without_volumes() {
  local namespace=scratch
  delete_release
  install_plain --set persistence.enabled=false
  settle 3
  etcdctl put key kept >/dev/null
  upgrade --set podLabels.changed=yes
  settle 3
  expect key kept
  delete_release
  say "a rollout without persistence has kept the data"
}

step_rollouts() {
  need 3
  roll_out_without_volumes &
  local beside=$!
  roll_out_mistakes
  wait $beside
  roll_out_with_a_member_down
}

step_newest() {
  "$here/cluster.sh" controller $newest_kubernetes
  say "the StatefulSet controller is that of $newest_kubernetes"
  step_rollouts
  resize 1
  resize 3
  "$here/cluster.sh" controller "${CONTROLLER:-}"
}

step_volumes() {
  need 3
  lose "$(pod_that_leads 0)"
  settle 3
  unplanned "a follower has lost its volume"
  lose "$(pod_that_leads 1)"
  settle 3
  unplanned "the leader has lost its volume"
}

step_two-of-five() {
  need 5
  lose "$(pod_that_leads 0)" "$(pod_that_leads 1)"
  settle 5
  unplanned "two of five have lost their volumes, one of them the leader"
}

# shows_certificate POD PORT SIDE
shows_certificate() {
  local address
  address=$(kubectl get pod "$1" --output 'jsonpath={.status.podIP}')
  contains "$(sed -n 5p "$WORK/keys/$3.crt")" run openssl s_client -connect "$address:$2" </dev/null
}

step_certificates() {
  local before pod
  need 3
  before=$(containers)
  certify_members
  for pod in $(pod_names 3); do
    wait_for "$pod to show clients the new certificate" shows_certificate "$pod" 2379 client
    wait_for "$pod to show peers the new certificate" shows_certificate "$pod" 2380 peer
  done
  [ "$(containers)" = "$before" ] || fail "new certificates have restarted a member"
  # So that peers and clients shake hands again.
  kubectl delete pod "$(pod_that_leads 1)" >/dev/null
  settle 3
  planned "the certificates are renewed"
}

scale() { kubectl scale statefulset etcd --replicas "$1" >/dev/null; }

step_worst-order() {
  need 3
  scale 0
  kubectl wait --for delete pod --selector $members --timeout 2m >/dev/null
  kubectl delete persistentvolumeclaim data-etcd-0 >/dev/null
  scale 1
  stay_unready etcd-0
  scale 2
  stay_unready etcd-0 etcd-1
  scale 3
  settle 3
  unplanned "all have stopped, and the first has come back empty before the others"
}

step_recover() {
  need 3
  lose etcd-0 etcd-1
  stay_unready etcd-0 etcd-1
  status etcd-2 || true
  contains "does not answer" kubectl exec etcd-2 -- etcdctl autopilot recover --yes \
    --peer-cert /tls/client/tls.crt --peer-key /tls/client/tls.key || fail "the clients' certificate was not refused"
  kubectl exec etcd-2 -- etcdctl autopilot recover --yes
  settle 3
  check "two of three have lost their volumes, and the cluster is recovered"
}

step_archive() {
  need 3
  planned "the archive is written"
  delete_release
  install
  wait_for "the refusal to start empty" contains "the archive is not" kubectl logs etcd-0
  are_ready "" || fail "$(ready_pods) have started empty"
  delete_release
  namespace=neighbour etcdctl put owner neighbour >/dev/null # the newest data at the URL
  install --set archive.restore=true,archive.identitySecret=identity
  settle 3
  # Members that stop archive their last entries.
  unplanned "everything was deleted, and is back from the archive"
}

step_drill() {
  local root revision source
  need 3
  root=$(root) source=$(helm get values etcd | sed -n 's/^  url: //p')
  revision=$(etcdctl "$root" put moment early --write-out fields | sed -n 's/^"Revision" : //p')
  etcdctl "$root" put moment late >/dev/null
  (
    namespace=scratch
    delete_release
    install_plain --set archive.existingSecret=minio,archive.identitySecret=identity \
      --set-literal "restoreFrom=$source?deployment=store/etcd&revision=$revision"
    settle 3
    expect moment early "$root"
    etcdctl "$root" put moment drill >/dev/null
    kubectl delete persistentvolumeclaim data-etcd-0 --wait=false >/dev/null
    kubectl delete pods --selector $members >/dev/null
    settle 3
    expect moment drill "$root"
    delete_release
  )
  expect moment late "$root"
  planned "a copy was restored beside the cluster, once"
}

step_snapshot() {
  local namespace=neighbour volume
  etcdctl snapshot save /tmp/saved.db >/dev/null
  etcdctl snapshot save s3://backups/saved.db >/dev/null
  etcdctl del owner >/dev/null
  etcdctl put-back s3://backups/saved.db owner >/dev/null
  expect owner neighbour

  namespace=scratch
  delete_release
  kubectl create --filename - >/dev/null <<YAML
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
YAML
  wait_for "a volume" contains Bound kubectl get persistentvolumeclaim backups
  volume=$(kubectl get persistentvolumeclaim backups --output 'jsonpath={.spec.volumeName}')
  namespace=neighbour etcdctl snapshot save - | run tee "/var/lib/volumes/$volume/saved.db" >/dev/null
  local values=auth.rbac.create=true,startFromSnapshot.enabled=true
  values+=,startFromSnapshot.existingClaim=backups,startFromSnapshot.snapshotFilename=saved.db
  install_plain --set $values
  settle 3
  contains "user name is empty" etcdctl get owner || fail "authentication is off after a restore"
  expect owner neighbour "$(root)"
  etcdctl "$(root)" put owner copy >/dev/null
  refused "new CA" --set auth.peer.secureTransport=true,certManager.issuerRef.name=other
  uninstall
  install_plain --set $values
  settle 3
  expect owner copy "$(root)"
  has_peer_tls || fail "a reinstall has turned TLS off"
  delete_release
  say "a snapshot is restored once, with authentication"
}

step_released() {
  start_anew
  git -C "$chart/../.." archive $released_commit deploy/keel | tar -x -C "$WORK"
  "$here/cluster.sh" image localhost/keel:released "$keel"/{etcd,etcdctl}
  chart=$WORK/deploy/keel install_plain --set image.tag=released
  settle 3
  start_load http
  # With the old chart's defaults, which lack the new values; then with this chart's.
  upgrade --set-string image.tag=1
  settle 3
  common_values | helm upgrade etcd "$chart" --values - --set minReadySeconds=15 >/dev/null
  is_at_rest 3 || fail "this chart's defaults restart the members"
  ! compacts_at_quota || fail "an upgrade has turned compaction on"
  refused "any pod could read all keys" --set auth.rbac.create=true
  planned "a release of the chart 0.2.0 is upgraded"
  uninstall
  install_plain
  settle 3
  ! has_peer_tls || fail "a reinstall has changed the peer URLs"
  ! compacts_at_quota || fail "a reinstall has turned compaction on"
  unplanned "it is reinstalled on its volumes"
}

install_predecessor() {
  if [ -z "${BITNAMI:-}" ]; then
    helm install etcd "$here/predecessor" --wait >/dev/null
    return
  fi
  # Without the scripts of its image: etcd takes the same variables.
  helm install etcd "$BITNAMI" --wait --values - >/dev/null <<YAML
replicaCount: 3
global: {security: {allowInsecureImages: true}}
image: {registry: localhost, repository: real-etcd, tag: "1", pullPolicy: Never}
command: [etcd]
removeMemberOnContainerTermination: false
auth: {rbac: {create: false}}
livenessProbe: {enabled: false}
customReadinessProbe: {httpGet: {path: /health, port: client}, periodSeconds: 2, timeoutSeconds: 5}
resources: {requests: {cpu: 100m}}
containerSecurityContext: {capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}
$(common_values | sed -n '/^extraEnvVars/,$p')
YAML
}

step_takeover() {
  local volumes=(kubectl get persistentvolumeclaims --output 'jsonpath={.items[*].spec.volumeName}') before
  start_anew
  install_predecessor
  start_load http
  unplanned "three members of etcd run"
  before=$("${volumes[@]}")
  common_values >"$WORK/values.yaml"
  local take_over=(helm upgrade etcd "$chart" --reset-values --values "$WORK/values.yaml")
  contains "set replicaCount=3" "${take_over[@]}" --set replicaCount=5 || fail "to resize at once was not refused"
  "${take_over[@]}" >/dev/null
  settle 3
  [ "$("${volumes[@]}")" = "$before" ] || fail "the volumes are others"
  planned "the volumes of etcd are taken over"
  lose etcd-0
  settle 3
  unplanned "one of them is lost"
}

if [ $# -lt 2 ]; then
  sed -n '2,/^set /s/^# \?//p' "$0" >&2
  exit 2
fi
keel=$(realpath "$1") etcd=$(realpath "$2") faults=()
shift 2
[ $# -gt 0 ] || set -- "${steps[@]}"
for step in "$@"; do
  [[ " ${steps[*]} " == *" $step "* ]] || { echo "there is no step $step" >&2 && exit 2; }
done

[ -n "${KEEP:-}" ] || trap 'node down' EXIT
start_node
start_neighbour
for step in "$@"; do
  "step_$step"
  previous_step=$step
done
check_neighbour
[ ${#faults[@]} = 0 ] || fail "$(printf '\n  %s' "${faults[@]}")"
say "all steps have passed"
