#!/usr/bin/env bash
# A real Kubernetes of one node (kubeadm, kubelet, containerd, runc) in namespaces and cgroups of its own, with no route
# out. Nothing is installed on the machine, and no image is pulled.
#
#   node.sh up                      starts the node, without a cluster
#   node.sh etcd-image TAG DIR      makes localhost/etcd:TAG of the programs in DIR, laid out as etcd's image
#   node.sh init TAG                runs `kubeadm init` with that image
#   node.sh run COMMAND...          runs a command on the node, which has kubectl, kubeadm and ctr
#   node.sh down                    ends all of it; the logs stay in $WORK/log
#
#   WORK    the node's files
#   TOOLS   where Kubernetes and the container runtime are unpacked, once; nodes may share it
#
# It needs root, Debian 12 on x86-64, cgroup v1, micromamba, a C compiler and iproute2.
set -euo pipefail

kubernetes=1.34.3
node_ip=10.244.0.1 pods=10.244.0.0/24 services=10.96.0.0/24

self=$(realpath "$0")
WORK=$(realpath -m "${WORK:?names the folder for the files of the node}")
TOOLS=$(realpath -m "${TOOLS:?names the folder for Kubernetes}")
# Nothing of the caller's environment reaches the node, so no proxy does.
clean_env=(env -i HOME=/var/lib/home WORK="$WORK" TOOLS="$TOOLS" KUBECONFIG=/etc/kubernetes/admin.conf
  CONTAINERD_NAMESPACE=k8s.io LD_LIBRARY_PATH="$TOOLS/deb/usr/lib/x86_64-linux-gnu"
  PATH="$TOOLS/conda/bin:$TOOLS/deb/usr/bin:$TOOLS/deb/usr/sbin:/usr/sbin:/usr/bin:/sbin:/bin")

die() {
  echo "node.sh: $*" >&2
  exit 1
}

# wait_for SECONDS COMMAND...
wait_for() {
  local end=$((SECONDS + $1))
  shift
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || die "gave up waiting for: $*; see $WORK/log"
    sleep 0.3
  done
}

# The node's first process, if it runs. Its namespace is compared because process ids are used again.
node_pid() {
  local pid namespace
  [ -f "$WORK/pid" ] && read -r pid namespace <"$WORK/pid" &&
    [ "$(readlink "/proc/$pid/ns/pid")" = "$namespace" ] && echo "$pid"
}

run() {
  local pid
  pid=$(node_pid) || die "no node runs in $WORK"
  nsenter --target "$pid" --mount --net --pid --uts --ipc --cgroup --wdns=/ "${clean_env[@]}" "$@"
}

unpack_tools() {
  [ ! -e "$TOOLS/done" ] || return 0
  mkdir -p "$TOOLS/debs"
  micromamba create --quiet --yes --prefix "$TOOLS/conda" --channel conda-forge \
    "kubernetes-server=$kubernetes" "kubernetes-client=$kubernetes" >/dev/null
  apt-get -qq update
  (cd "$TOOLS/debs" &&
    apt-get -qq -o APT::Sandbox::User=root download containerd runc libseccomp2 containernetworking-plugins)
  for deb in "$TOOLS"/debs/*.deb; do dpkg -x "$deb" "$TOOLS/deb"; done
  cc -static -Os -o "$TOOLS/pause" -x c - <<'C'
#include <signal.h>
#include <unistd.h>
static void stop(int signal) { _exit(0); }
int main(int argc, char **argv) {
  if (argc > 1) return 0; /* kubeadm's health check runs `pause -v` */
  signal(SIGINT, stop);
  signal(SIGTERM, stop);
  signal(SIGCHLD, SIG_IGN); /* orphans leave no zombies */
  for (;;) pause();
}
C
  touch "$TOOLS/done"
}

# import_image NAME:TAG COMMAND: makes an image of $WORK/root, which is then removed
import_image() {
  local dir=$WORK/image layer
  mkdir "$dir"
  install -d -m 1777 "$WORK/root/tmp"
  tar -C "$WORK/root" --numeric-owner -cf "$dir/layer.tar" .
  layer=$(sha256sum <"$dir/layer.tar" | cut -d' ' -f1)
  cat >"$dir/config.json" <<JSON
{"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": ["sha256:$layer"]},
 "config": {"Entrypoint": ["$2"], "Env": ["PATH=/usr/local/bin"]}}
JSON
  echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$1\"], \"Layers\": [\"layer.tar\"]}]" >"$dir/manifest.json"
  tar -C "$dir" -c . | run ctr images import - >/dev/null
  rm -rf "$dir" "$WORK/root"
}

# add_program PROGRAM: puts it into $WORK/root, with its libraries if it has any
add_program() {
  local library
  install -D -t "$WORK/root/usr/local/bin" "$1"
  for library in $(ldd "$1" 2>/dev/null | grep -o '/[^ ]*'); do install -D "$library" "$WORK/root$library"; done
}

# program_image NAME:TAG PROGRAM
program_image() {
  add_program "$2"
  # conda-forge's programs need the loader even where ldd says "statically linked".
  install -D -t "$WORK/root/lib64" /lib64/ld-linux-x86-64.so.2
  import_image "$1" "/usr/local/bin/${2##*/}"
}

# The file /tag tells which image a process on the node was started from.
etcd_image() {
  local name
  for name in etcd etcdctl etcdutl; do add_program "$2/$name"; done
  echo "$1" >"$WORK/root/tag"
  import_image "localhost/etcd:$1" /usr/local/bin/etcd
}

configure_node() {
  mkdir -p "$WORK"/{etc/cni/net.d,etc/containerd,etc/patches,etc.work,lib/home,log,run,sysctl}
  echo "nameserver $node_ip" >"$WORK/etc/resolv.conf"
  printf '127.0.0.1 localhost\n%s node\n' $node_ip >"$WORK/etc/hosts"
  tr -d - </proc/sys/kernel/random/uuid >"$WORK/etc/machine-id"
  cat >"$WORK/etc/containerd/config.toml" <<TOML
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:3.10.1"
restrict_oom_score_adj = true # works without CAP_SYS_RESOURCE
disable_apparmor = true
cni.bin_dir = "$TOOLS/deb/usr/lib/cni"
TOML
  cat >"$WORK/etc/cni/net.d/10-pods.conflist" <<JSON
{"cniVersion": "1.0.0", "name": "pods",
 "plugins": [{"type": "bridge", "bridge": "pods", "ipam": {"type": "host-local", "subnet": "$pods", "gateway": "$node_ip"}}]}
JSON
}

# keep NAME FILE COMMAND...: runs a daemon whenever FILE exists, as an init system would
keep() {
  local name=$1 file=$2
  shift 2
  while :; do
    if [ -e "$file" ]; then "$@" || sleep 1; fi
    sleep 0.3
  done >>"/var/log/$name.log" 2>&1 &
}

kubelet_with_flags() {
  . /var/lib/kubelet/kubeadm-flags.env
  # shellcheck disable=SC2086
  kubelet --config /var/lib/kubelet/config.yaml --kubeconfig /etc/kubernetes/kubelet.conf $KUBELET_KUBEADM_ARGS
}

# The first process in the new namespaces. When it ends, the kernel ends all others, and mounts and network go with them.
first_process() {
  [ $$ = 1 ] || die "only \`up\` starts the node"
  local pid controllers name
  read -r pid _ </proc/self/stat # still the machine's /proc
  echo "$pid $(readlink /proc/self/ns/pid)" >"$WORK/pid"
  mount -t proc proc /proc
  hostname node

  # Only the sysctls of this network can be written. The kubelet insists on some of the machine's, so it gets files.
  mount --bind /proc/sys /proc/sys
  mount --bind /proc/sys/net /proc/sys/net
  mount -o remount,bind,ro /proc/sys
  for name in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_max{keys,bytes}; do
    cat "/proc/sys/$name" >"$WORK/sysctl/${name##*/}"
    mount --bind "$WORK/sysctl/${name##*/}" "/proc/sys/$name"
  done
  umount -R /sys
  mount -t sysfs -o ro sysfs /sys
  mount -t tmpfs tmpfs /sys/fs/cgroup
  while read -r controllers _; do
    mkdir "/sys/fs/cgroup/${controllers#name=}"
    mount -t cgroup -o "${controllers/#name=/none,name=}" cgroup "/sys/fs/cgroup/${controllers#name=}"
  done <"$WORK/cgroups"
  mount -t overlay -o "lowerdir=/etc,upperdir=$WORK/etc,workdir=$WORK/etc.work" overlay /etc
  mount --bind "$WORK/lib" /var/lib
  mount --bind "$WORK/log" /var/log
  mount --bind "$WORK/run" /run
  mount --make-rshared / # among this node's namespaces only: unshare has cut the tie to the machine's

  ip link set lo up
  ip link add pods address 02:00:00:00:00:01 type bridge
  ip address add "$node_ip/${pods#*/}" dev pods
  ip link set pods up
  ip route add default dev pods # leads nowhere; kubeadm looks for one
  echo 1 >/proc/sys/net/ipv4/ip_forward

  keep containerd /etc/containerd/config.toml containerd
  keep kubelet /var/lib/kubelet/config.yaml kubelet_with_flags
  touch /run/started
  exec "$TOOLS/pause"
}

# A new cgroup below the caller's in each hierarchy: the caller's limits hold, and the node sees nothing above it.
make_cgroups() {
  local controllers path dir
  while IFS=: read -r _ controllers path; do
    [ -n "$controllers" ] || continue
    dir=/sys/fs/cgroup/${controllers#name=}${path%/}/node-$$
    mkdir "$dir"
    echo "$controllers $dir" >>"$WORK/cgroups"
    # On a busy machine a cgroup weighs as much as one process; the node's dozen get the weight of four.
    if [ -e "$dir/cpu.shares" ]; then echo 4096 >"$dir/cpu.shares"; fi
    if [ "$controllers" = cpuset ]; then
      cat "$dir/../cpuset.cpus" >"$dir/cpuset.cpus"
      cat "$dir/../cpuset.mems" >"$dir/cpuset.mems"
    fi
  done </proc/self/cgroup
}

up() {
  local dir name
  ! node_pid >/dev/null || die "a node runs in $WORK"
  [ -d /sys/fs/cgroup/memory ] || die "this machine has no cgroup v1"
  down
  unpack_tools
  configure_node
  make_cgroups
  (
    while read -r _ dir; do echo $BASHPID >"$dir/cgroup.procs"; done <"$WORK/cgroups"
    cd /
    exec setsid -f unshare --mount --net --pid --uts --ipc --cgroup --fork --kill-child \
      "${clean_env[@]}" bash "$self" first-process
  ) </dev/null >"$WORK/log/node.log" 2>&1
  wait_for 20 test -e "$WORK/run/started"
  wait_for 30 run ctr version
  program_image localhost/pause:3.10.1 "$TOOLS/pause"
  for name in kube-apiserver kube-controller-manager kube-scheduler; do
    program_image "localhost/$name:v$kubernetes" "$TOOLS/conda/bin/$name"
  done
}

init() {
  run tee /etc/kubeadm.yaml >/dev/null <<YAML
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: $node_ip}
nodeRegistration:
  name: node
  criSocket: unix:///run/containerd/containerd.sock
  imagePullPolicy: Never
  taints: []
  ignorePreflightErrors: [SystemVerification, NumCPU]
  kubeletExtraArgs: [{name: node-ip, value: $node_ip}]
skipPhases: [addon]
timeouts: {controlPlaneComponentHealthCheck: 2m}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v$kubernetes
imageRepository: localhost
encryptionAlgorithm: ECDSA-P256 # its keys are made at once
networking: {serviceSubnet: $services}
dns: {disabled: true}
proxy: {disabled: true}
etcd: {local: {imageTag: "$1"}}
# Before the kubelet starts a new etcd, it waits for calls that the API server cannot answer without one.
apiServer: {extraArgs: [{name: request-timeout, value: 3s}]}
# Without elections these two outlast a pause of etcd, and need no restart.
controllerManager:
  extraArgs: [{name: flex-volume-plugin-dir, value: /var/lib/volume-plugins}, {name: leader-elect, value: "false"}]
scheduler: {extraArgs: [{name: leader-elect, value: "false"}]}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
failSwapOn: false
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
makeIPTablesUtilChains: false
volumePluginDir: /var/lib/volume-plugins
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 0%, nodefs.available: 0%, nodefs.inodesFree: 0%, imagefs.available: 0%}
YAML
  run kubeadm init --config /etc/kubeadm.yaml --skip-token-print >"$WORK/log/kubeadm-init.log" 2>&1 ||
    die "kubeadm init has failed; see $WORK/log"
  run kubectl wait --for condition=Ready node/node --timeout 2m >/dev/null
}

down() {
  local pid dir
  if pid=$(node_pid); then kill -KILL "$pid"; fi
  if [ -f "$WORK/cgroups" ]; then
    # A cgroup can only be removed when its last process is gone.
    while read -r _ dir; do
      [ ! -d "$dir" ] || wait_for 60 find "$dir" -depth -type d -delete
    done <"$WORK/cgroups"
  fi
  rm -rf "${WORK:?}"/{pid,cgroups,etc,etc.work,lib,run,sysctl,root,image}
}

case ${1:-} in
  up | etcd-image | init | run | down | first-process) "${1//-/_}" "${@:2}" ;;
  *)
    sed -n '2,/^set /s/^# \?//p' "$self" >&2
    exit 2
    ;;
esac
