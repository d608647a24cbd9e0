#!/usr/bin/env bash
# The chart on a real Kubernetes, in a namespace that enforces the standard "restricted", with mutual TLS,
# authentication and an encrypted archive. Only helm and kubectl act on it. Two clients write and watch throughout, one
# through the Service and one by the pods' names, and DNS keeps stale addresses for 30 seconds.
#
#   suite.sh KEEL ETCD [STEP...]
#
#   KEEL        a directory with keel's etcd and etcdctl
#   ETCD        a directory with etcd, etcdctl and etcdutl of a release of etcd
#   STEP        by default all; each installs what it needs:
#     consent       a lone member starts after a failed install, and after a lost volume only with foundAlone
#     install       one member; an upgrade takes the consent away and restarts nothing
#     resize        1, 3, 5, 3, 1, 3 members; to shrink in one step is refused
#     upgrade       another image
#     volumes       a follower loses its volume, then the leader
#     two-of-five   two of five members lose theirs at once
#     certificates  new certificates, without a restart
#     worst-order   all stop, the first loses its volume, and starts long before the others
#     recover       two of three lose their volumes; `etcdctl autopilot recover`
#     archive       everything is deleted, and comes back from MinIO
#     takeover      the volumes of three members of etcd, which another chart has installed
#
#   MINIO       the program; by default it is installed from conda-forge
#   BITNAMI     Bitnami's etcd chart, to take over a release of that instead of one of predecessor/
#   KEEP=1      leaves the node running, and uses one that runs
#
# It needs Go, openssl and what ../kubeadm/node.sh needs. TOOLS and WORK are below target/chart unless they are set.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
chart=$(realpath "$here/../../../deploy/keel") target=$(realpath -m "$here/../../../target/chart")
export TOOLS=${TOOLS:-$target/tools} WORK=${WORK:-$target/node}
steps=(consent install resize upgrade volumes two-of-five certificates worst-order recover archive takeover)
namespace=store domain=etcd-headless.store.svc.cluster.local minio=10.244.0.1:9000
members=app.kubernetes.io/name=etcd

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

make_secrets() {
  rm -rf "$WORK/keys" && mkdir "$WORK/keys"
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 2 -subj /CN=ca \
    -keyout "$WORK/keys/ca.key" -out "$WORK/keys/ca.crt" 2>/dev/null
  certify_members
  certify load DNS:load
  "$WORK/load/age-keygen" -o "$WORK/keys/identity.txt" 2>/dev/null
  kubectl create secret generic identity --from-file "$WORK/keys/identity.txt" >/dev/null
  kubectl create secret generic minio --from-literal AWS_ENDPOINT=http://$minio --from-literal AWS_ALLOW_HTTP=true \
    --from-literal AWS_ACCESS_KEY_ID=tester --from-literal AWS_SECRET_ACCESS_KEY=tester-password >/dev/null
}

start_node() {
  build_load
  if [ -z "${KEEP:-}" ] || ! run true 2>/dev/null; then
    node down
    "$here/cluster.sh" up "$etcd"
    start_minio
    kubectl create namespace $namespace >/dev/null
    kubectl label namespace $namespace pod-security.kubernetes.io/enforce=restricted >/dev/null
    wait_for "the namespace" kubectl get serviceaccount default
    make_secrets
    "$here/cluster.sh" image localhost/real-etcd:1 "$etcd/etcd"
  fi
  "$here/cluster.sh" image localhost/load:1 "$WORK/load/load"
  "$here/cluster.sh" image localhost/keel:1 "$keel/etcd" "$keel/etcdctl"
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
resources: {requests: {cpu: 150m}}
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
archive:
  url: s3://backups/$(date +%s)
  existingSecret: minio
  recipients: [$("$WORK/load/age-keygen" -y "$WORK/keys/identity.txt")]
YAML
}

install() { helm install etcd "$chart" --values "$WORK/values.yaml" "$@" >/dev/null; }
upgrade() { helm upgrade etcd "$chart" --reuse-values "$@" >/dev/null; }

delete_release() {
  helm uninstall etcd --ignore-not-found >/dev/null
  wait_for "the members to end" contains "No resources found" kubectl get pods --selector $members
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
    upgrade --set "shrinkTo=$1"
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

# The steps

step_consent() {
  start_anew
  common_values >"$WORK/values.yaml"
  install --set replicaCount=1,image.tag=missing
  wait_for "the install to fail" contains ErrImageNeverPull kubectl get pod etcd-0
  upgrade --set-string image.tag=1
  settle 1
  upgrade
  lose etcd-0
  stay_unready etcd-0
  upgrade --set foundAlone=true
  kubectl delete pod etcd-0 >/dev/null
  settle 1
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

step_upgrade() {
  local tag=$RANDOM
  need 3
  "$here/cluster.sh" image "localhost/keel:$tag" "$keel/etcd" "$keel/etcdctl" "$WORK/load/age-keygen"
  upgrade --set-string "image.tag=$tag"
  settle 3
  planned "the image is upgraded"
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
  install --no-hooks
  wait_for "the refusal to start empty" contains "the archive is not" kubectl logs etcd-0
  are_ready "" || fail "$(ready_pods) have started empty"
  delete_release
  install --set archive.restore=true,archive.identitySecret=identity
  settle 3
  # Members that stop archive their last entries.
  unplanned "everything was deleted, and is back from the archive"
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
resources: {requests: {cpu: 150m}}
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
for step in "$@"; do "step_$step"; done
[ ${#faults[@]} = 0 ] || fail "$(printf '\n  %s' "${faults[@]}")"
say "all steps have passed"
