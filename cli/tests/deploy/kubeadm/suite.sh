#!/usr/bin/env bash
# keel under kubeadm on a real Kubernetes, while clients create objects. After each step every object exists whose
# creation was acknowledged.
#
#   suite.sh KEEL ETCD [STEP...]
#
#   KEEL        a directory with static etcd, etcdctl and etcdutl, as `.ci/release` makes it
#   ETCD        the same of a release of etcd, from 3.5.11 on
#   STEP        by default all; they run in this order:
#     init        `kubeadm init` with keel's image, on a node of its own
#     rollback    an upgrade from etcd to keel fails, and kubeadm goes back by itself
#     switch      the static pod's image is changed there and back three times, the last time back with `kill -9`
#     upgrade     `kubeadm upgrade apply` from etcd to keel
#
# node.sh says what it needs. TOOLS and WORK are below target/kubeadm unless they are set.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
target=$(realpath -m "$here/../../../../target/kubeadm")
export TOOLS=${TOOLS:-$target/tools} WORK=${WORK:-$target/node}
manifest=/etc/kubernetes/manifests/etcd.yaml

fail() {
  echo "FAILED after $SECONDS s: $*; the logs are in $WORK/log" >&2
  exit 1
}

node() { "$here/node.sh" "$@"; }
run() { node run "$@"; }
passed() { echo "$SECONDS s: $*"; }

# wait_for WHAT COMMAND...
wait_for() {
  local end=$((SECONDS + 180))
  until "${@:2}" >/dev/null 2>&1; do
    ((SECONDS < end)) || fail "gave up waiting for $1"
    sleep 0.3
  done
}

version_of() { "$1/etcd" --version | sed -n 's/^etcd Version: //p'; }

# The id, on the node, of the server that runs from the image with this tag.
pid_of() { run sh -c "grep -lxF '$1' /proc/[0-9]*/root/tag 2>/dev/null" | cut -d/ -f3 | grep -m1 .; }

# Creates config maps one after the other, and notes those that the API server has acknowledged. Runs on the node.
write_objects() {
  local n=0
  while sleep 0.05; do
    n=$((n + 1))
    curl --silent --fail --max-time 5 --output /dev/null --json "{\"metadata\": {\"name\": \"$1-$n\"}}" \
      http://127.0.0.1:8001/api/v1/namespaces/default/configmaps && echo "$1-$n" >>/run/acknowledged
  done
}

# The load ends with the node.
start_load() {
  : >"$WORK/run/acknowledged"
  run setsid -f kubectl proxy >/dev/null 2>&1
  for writer in a b; do
    run setsid -f bash -c "$(declare -f write_objects); write_objects $writer" >/dev/null 2>&1
  done
}

acknowledged() { wc -l <"$WORK/run/acknowledged"; }
has_acknowledged() { (($(acknowledged) >= $1)); }

# The API server has a connection to etcd for each resource, and after a restart each backs off by itself. So config
# maps may be written long before pods can, and kubeadm's health check waits only 15 s for its pod.
lists_every_resource() {
  local resources
  resources=$(run kubectl api-resources --verbs watch --output name | paste -sd,) &&
    run kubectl get "$resources" --all-namespaces --output name
}

# check TAG: that image serves, takes writes, and has lost nothing
check() {
  local lost
  wait_for "the image $1 to run" pid_of "$1"
  wait_for "writes to $1" has_acknowledged $(($(acknowledged) + 20))
  wait_for "the API server to list every resource from $1" lists_every_resource
  sort "$WORK/run/acknowledged" >"$WORK/run/expected"
  # Not through the API server, whose cache would hide a loss.
  run nsenter --target "$(pid_of "$1")" --mount --root /usr/local/bin/etcdctl --endpoints https://127.0.0.1:2379 \
    --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/healthcheck-client.crt \
    --key /etc/kubernetes/pki/etcd/healthcheck-client.key get --prefix --keys-only /registry/configmaps/default/ |
    sed -n 's|.*/||p' | sort >"$WORK/run/found" || fail "etcdctl does not work in the image $1"
  lost=$(comm -23 "$WORK/run/expected" "$WORK/run/found" | xargs)
  [ -z "$lost" ] || fail "$1 has lost $lost"
}

# start_cluster TAG
start_cluster() {
  node down
  node up
  node etcd-image "$keel_tag" "$keel"
  node etcd-image "$etcd_tag" "$etcd"
  node init "$1"
  start_load
  check "$1"
}

# upgrade_to_keel NAME TIMEOUT [PATCH]: as docs/guides/installers.md describes it
upgrade_to_keel() {
  run kubectl --namespace kube-system get configmap kubeadm-config --output yaml |
    sed "s/imageTag: $etcd_tag/imageTag: $keel_tag/" | run kubectl replace --filename - >/dev/null
  echo "${3:-[]}" | run tee /etc/patches/etcd+json.json >/dev/null
  run tee /etc/upgrade.yaml >/dev/null <<YAML
apiVersion: kubeadm.k8s.io/v1beta4
kind: UpgradeConfiguration
apply:
  kubernetesVersion: $(run kubeadm version --output short)
  certificateRenewal: false
  imagePullPolicy: Never
  ignorePreflightErrors: [SystemVerification, CoreDNSUnsupportedPlugins, CoreDNSMigration] # this node has no DNS
  patches: {directory: /etc/patches}
timeouts: {upgradeManifests: $2}
YAML
  run kubeadm upgrade apply --yes --config /etc/upgrade.yaml >"$WORK/log/kubeadm-$1.log" 2>&1
}

keel_is_ready() { pid_of "$keel_tag" && run curl --silent --fail --max-time 2 http://127.0.0.1:2381/readyz; }

step_rollback() {
  # keel takes over the directory and serves, but at a port where the API server does not look.
  local patch='[{"op": "add", "path": "/spec/containers/0/command/-", "value": "--listen-client-urls=https://127.0.0.1:2399"}]'
  upgrade_to_keel rollback 40s "$patch" &
  until keel_is_ready >/dev/null 2>&1; do
    kill -0 $! 2>/dev/null || fail "kubeadm has ended before keel served"
    sleep 0.3
  done
  ! wait $! || fail "the upgrade has not failed"
  grep -q 'Etcd was rolled back and is now available' "$WORK/log/kubeadm-rollback.log" || fail "kubeadm has not gone back"
  ! grep -q 'Rolling back etcd data' "$WORK/log/kubeadm-rollback.log" || fail "etcd needed kubeadm's copy of the data"
  check "$etcd_tag"
  passed "kubeadm has rolled back a failed upgrade"
}

# change_image TAG [PID]: that process is killed at the same moment
change_image() {
  run sh -ec "sed 's|\(image: localhost/etcd:\).*|\1$1|' $manifest >/etc/kubernetes/next.yaml
    ${2:+kill -KILL $2}
    mv /etc/kubernetes/next.yaml $manifest"
  check "$1"
}

step_switch() {
  local way killed=''
  for way in stop stop kill; do
    change_image "$keel_tag"
    [ $way = stop ] || killed=$(pid_of "$keel_tag")
    change_image "$etcd_tag" "$killed"
    passed "to keel, and back after a $way"
  done
}

# kubeadm upgrades only a control plane whose pods it sees running.
mirror_pod_runs() {
  run kubectl --namespace kube-system get pod etcd-node --output 'jsonpath={.spec.containers[0].image} {.status.phase}' |
    grep -xF "localhost/etcd:$etcd_tag Running"
}

step_upgrade() {
  upgrade_to_keel upgrade 3m || fail "kubeadm upgrade apply"
  check "$keel_tag"
  passed "kubeadm has upgraded from etcd to keel"
}

if [ $# -lt 2 ]; then
  sed -n '2,/^set /s/^# \?//p' "$0" >&2
  exit 2
fi
keel=$(realpath "$1") etcd=$(realpath "$2")
keel_tag=$(version_of "$keel")-keel.1 etcd_tag=$(version_of "$etcd")-0
shift 2
[ $# -gt 0 ] || set -- init rollback switch upgrade
for step in "$@"; do
  [[ $step =~ ^(init|rollback|switch|upgrade)$ ]] || fail "there is no step $step"
done

trap 'node down' EXIT
if [[ " $* " == *" init "* ]]; then
  start_cluster "$keel_tag"
  passed "kubeadm has made a cluster with keel"
fi
[ "$*" = init ] || start_cluster "$etcd_tag"
for step in rollback switch upgrade; do
  [[ " $* " == *" $step "* ]] || continue
  wait_for "the API server to show etcd's pod" mirror_pod_runs
  "step_$step"
done
passed "none of $(acknowledged) objects is lost"
