#!/usr/bin/env bash
# The node of ../kubeadm/node.sh with what a chart needs: helm, DNS, Services and volumes.
#
#   cluster.sh up ETCD                      starts it; ETCD is a directory with the control plane's etcd and its tools
#   cluster.sh image NAME:TAG PROGRAM...    makes an image of programs and their libraries, as the Dockerfile's
#                                           hardened one: user 65532, no shell
#   cluster.sh controller [VERSION]         runs the StatefulSet controller of that Kubernetes, or the node's own
#
#   DNS_CACHE   seconds for which names stay stale (default: 30)
#
# node.sh says what it needs, and runs commands on the node and ends it.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
node_ip=10.244.0.1 pods=10.244.0.0/24 services=10.96.0.0/24 dns_ip=10.96.0.10 volumes=96

node() { "$here/../kubeadm/node.sh" "$@"; }
run() { node run "$@"; }

wait_for() {
  local end=$((SECONDS + 180))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || { echo "cluster.sh: gave up waiting for: $*; see $WORK/log" >&2 && exit 1; }
    sleep 0.5
  done
}

unpack_tools() {
  local deb
  if [ ! -e "$TOOLS/conda/bin/helm" ] || [ ! -e "$TOOLS/conda/bin/coredns" ]; then
    micromamba install --quiet --yes --prefix "$TOOLS/conda" --channel conda-forge kubernetes-helm coredns >/dev/null
  fi
  [ ! -e "$TOOLS/deb/usr/sbin/nft" ] || return 0
  mkdir -p "$TOOLS/debs/nft"
  (cd "$TOOLS/debs/nft" && apt-get -qq -o APT::Sandbox::User=root download \
    nftables libnftables1 libnftnl11 libmnl0 libxtables12 libjansson4 libedit2)
  for deb in "$TOOLS"/debs/nft/*.deb; do dpkg -x "$deb" "$TOOLS/deb"; done
}

# daemon NAME ARGUMENT...: it ends with the node
daemon() { run setsid -f "$@" </dev/null >"$WORK/log/$1.log" 2>&1; }

route_services() {
  run tee /etc/cni/net.d/10-pods.conflist >/dev/null <<JSON
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods", "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "$pods", "gateway": "$node_ip",
           "routes": [{"dst": "$services", "gw": "$node_ip"}]}}]}
JSON
}

# It has no upstream: a name outside the cluster does not exist.
start_dns() {
  run ip address add $dns_ip/32 dev lo
  run tee /etc/Corefile >/dev/null <<COREFILE
. {
  bind $dns_ip
  kubernetes cluster.local in-addr.arpa {
    kubeconfig /etc/kubernetes/admin.conf kubernetes-admin@kubernetes
    ttl 30
  }
  cache ${DNS_CACHE:-30}
}
COREFILE
  daemon coredns -conf /etc/Corefile
}

# No volume is used twice, so a claim that is deleted has lost its data.
make_volumes() {
  local n
  run mkdir -p $(seq --format /var/lib/volumes/local-%g $volumes)
  {
    echo '{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner,
      metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}'
    for n in $(seq $volumes); do
      echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: local-$n}, spec: {storageClassName: local,
 capacity: {storage: 100Gi}, accessModes: [ReadWriteOnce], local: {path: /var/lib/volumes/local-$n},
 nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}}"
    done
  } | sed '1i ---' | run kubectl create --filename - >/dev/null
}

# The kubelet deletes the logs of a pod with it.
keep_pod_logs() {
  rm -rf "$WORK/log/members" && mkdir "$WORK/log/members"
  daemon sh -c 'while sleep 1; do cp --archive --link --no-clobber /var/log/pods/. /var/log/members 2>/dev/null; done'
}

up() {
  local tag
  tag=$("$1/etcd" --version | sed -n 's/^etcd Version: //p')-0
  node up
  unpack_tools
  route_services
  node etcd-image "$tag" "$1"
  node init "$tag"
  # The node's three seconds are too short for helm and for a report of the load.
  # With the gate, a StatefulSet gets the defaults of Kubernetes 1.37.
  run sed -i 's/--request-timeout=.*/--request-timeout=10m\n    - --feature-gates=MaxUnavailableStatefulSet=true/' \
    /etc/kubernetes/manifests/kube-apiserver.yaml
  run sed -i 's/--controllers=/&-statefulset,/' /etc/kubernetes/manifests/kube-controller-manager.yaml
  wait_for run pgrep --full -- '--controllers=-statefulse[t]'
  wait_for run pgrep --full -- '--request-timeout=10[m]'
  wait_for run kubectl get --raw /readyz
  start_dns
  daemon kube-proxy --kubeconfig /etc/kubernetes/admin.conf --proxy-mode nftables --conntrack-max-per-core 0 \
    --oom-score-adj 0
  make_volumes
  keep_pod_logs
  wait_for run kubectl get serviceaccount default
}

# build_controller VERSION DIR
build_controller() (
  mkdir -p "$2" && cd "$2" && cp "$here/controller.go" .
  printf 'module controller\ngo %s\n' "$(go env GOVERSION | cut -c3-)" >go.mod
  # Kubernetes' go.mod points to folders that its module lacks. They are published as modules of version 0.
  upstream=$(go list -m -f '{{.GoMod}}' "k8s.io/kubernetes@v$1")
  echo "require k8s.io/kubernetes v$1" >>go.mod
  sed -n "s|^\t\(k8s.io/[^ ]*\) => ./staging.*|replace \1 => \1 v0.${1#1.}|p" "$upstream" >>go.mod
  CGO_ENABLED=0 go build -mod=mod -gcflags='all=-N -l -dwarf=false' -ldflags=-s -o controller .
)

controller() {
  local dir=$TOOLS/controller-${1:-} program=kube-controller-manager
  case ${1:-} in
    '') ;;
    1.3[0-4].*)
      program=$dir/bin/$program
      [ -e "$program" ] || micromamba create --quiet --yes --prefix "$dir" --channel conda-forge "kubernetes-server=$1" >/dev/null
      ;;
    *)
      program=$dir/controller
      [ -e "$program" ] || build_controller "$1" "$dir"
      ;;
  esac
  run sh -c '[ ! -e /run/controller.pid ] || kill "$(cat /run/controller.pid)"'
  run setsid -f sh -c 'echo $$ >/run/controller.pid && exec "$@"' - "$program" --kubeconfig /etc/kubernetes/admin.conf \
    --controllers statefulset --leader-elect=false --secure-port 0 </dev/null >>"$WORK/log/controller.log" 2>&1
}

image() {
  local dir root program library layer
  dir=$(mktemp --directory "$WORK/image.XXXXXX") root=$dir/root
  for program in "${@:2}"; do
    install -D -t "$root/usr/local/bin" "$program"
    for library in /lib64/ld-linux-x86-64.so.2 $(ldd "$program" 2>/dev/null | grep -o '/[^ ]*'); do
      install -D "$library" "$root$library"
    done
  done
  install -d -m 1777 "$root/tmp"
  install -d -m 0700 -o 65532 -g 65532 "$root/etcd-data"
  tar -C "$root" --numeric-owner -cf "$dir/layer.tar" .
  layer=$(sha256sum <"$dir/layer.tar" | cut -d' ' -f1)
  cat >"$dir/config.json" <<JSON
{"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": ["sha256:$layer"]},
 "config": {"User": "65532:65532", "Cmd": ["/usr/local/bin/${2##*/}"], "Env": ["PATH=/usr/local/bin"]}}
JSON
  echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$1\"], \"Layers\": [\"layer.tar\"]}]" >"$dir/manifest.json"
  tar -C "$dir" -c manifest.json config.json layer.tar | run ctr images import - >/dev/null
  rm -rf "$dir"
}

case ${1:-} in
  up | image | controller) "$@" ;;
  *)
    sed -n '2,/^set /s/^# \?//p' "$0" >&2
    exit 2
    ;;
esac
