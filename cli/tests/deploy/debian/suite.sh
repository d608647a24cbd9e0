#!/usr/bin/env bash
# The Debian package with apt, dpkg and systemd, over the etcd-server of Debian 12 (3.4) and 13 (3.5) and back. Each
# story gets a new scratch machine; nothing is installed on this one. Run it before a release.
#
#   suite.sh PROGRAMS [STORY...]
#
#   PROGRAMS    a folder with etcd, etcdctl and etcdutl for this machine
#   STORY       `packing`, or one of stories.sh; by default all
#
# It needs root, Debian 12 or later, debootstrap, binutils, a mounted cgroup2, and a mirror (MIRROR). RELEASE is the
# scratch machine's: bookworm, or by default trixie. Downloads and logs stay in WORK, by default target/debian.
set -euo pipefail
umask 022
here=$(dirname "$(realpath "$0")")
pack=$here/../../../../deploy/debian/pack
work=$(realpath -m "${WORK:-$here/../../../../target/debian}")
mirror=${MIRROR:-http://deb.debian.org/debian} release=${RELEASE:-trixie}
base=$work/$release packages=$work/packages machine=''

fail() {
  echo "FAILED after $SECONDS s: $*" >&2
  exit 1
}

bootstrap() {
  [ ! -d "$base" ] || return 0
  rm -rf "$base.new"
  unshare --mount --pid --fork debootstrap --variant=minbase --include=systemd-sysv,dbus,adduser \
    "$release" "$base.new" "$mirror" >"$work/debootstrap.log" || fail "see $work/debootstrap.log"
  # apt would parse them at every call.
  find "$base.new/var/lib/apt/lists" -type f -delete
  mv "$base.new" "$base"
}

# download_etcd RELEASE: Debian's packages, with lists apart from this machine's
download_etcd() (
  [ ! -d "$packages/$1" ] || return 0
  mkdir --parents "$work/apt/lists/partial" "$work/apt/$1"
  cd "$work/apt/$1"
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $1 main" >../sources.list
  local apt=(apt-get -qq -o "Dir::Etc::SourceList=$work/apt/sources.list" -o Dir::Etc::SourceParts=-
    -o "Dir::State::Lists=$work/apt/lists" -o "Dir::Cache=$work/apt" -o APT::Sandbox::User=root)
  "${apt[@]}" update
  "${apt[@]}" download etcd-server etcd-client
  mv "$PWD" "$packages"
)

inside() {
  local init
  init=$(pgrep --parent "$machine" --exact systemd) || return
  (
    # systemd answers only processes of its own cgroups.
    echo $BASHPID >"$cgroup/init.scope/cgroup.procs" &&
      exec nsenter --target "$init" --all env --ignore-environment PATH=/usr/sbin:/usr/bin "$@"
  )
}

boot() {
  local end=$((SECONDS + 60))
  mkdir "$cgroup"
  "$here/boot.sh" "$base" "$packages" "$work/scratch" "$cgroup" &
  machine=$!
  until inside systemctl is-active multi-user.target &>/dev/null; do
    ((SECONDS < end)) || fail "systemd did not boot"
    sleep 0.3
  done
}

power_off() {
  [ -n "$machine" ] || return 0
  { kill -KILL "$machine" && wait "$machine"; } 2>/dev/null || true
  machine=''
  while grep --quiet 'populated 1' "$cgroup/cgroup.events"; do sleep 0.1; done
  find "$cgroup" -type d -delete
}

play() {
  boot
  if ! inside timeout 600 bash /mnt/stories.sh "$1" </dev/null &>"$work/$1.log"; then
    inside journalctl >"$work/$1.journal"
    fail "$1: see $work/$1.log and $1.journal"
  fi
  power_off
}

# pack_refuses MESSAGE ARGUMENT...
pack_refuses() {
  local said
  if said=$("$pack" "${@:2}" "$work/other" 2>&1) || [[ $said != *"$1"* ]]; then fail "pack ${*:2}: $said"; fi
}

packing() {
  local name package other=$work/other
  rm -rf "$other"
  package=$(umask 077 && "$pack" --uncompressed "$programs" 3.7.5-keel.9 "$other")
  cmp "$package" "$packages/keel.deb" || fail "the package is not reproducible"
  pack_refuses 'not a Debian version' "$programs" v1
  pack_refuses 'not a Linux program' "$other" 1
  # Stand-ins that cannot run, with arm64 as the machine in their ELF headers.
  for name in etcd etcdctl etcdutl; do
    install --mode 644 /bin/true "$other/$name"
    printf '\267' | dd of="$other/$name" bs=1 seek=18 conv=notrunc status=none
  done
  pack_refuses --native= "$other" 1
  package=$("$pack" --uncompressed --native="$programs" "$other" 1 "$other")
  [ "$(dpkg-deb --field "$package" Architecture)" = arm64 ] || fail "$package is not for arm64"
  rm -r "$other"
}

[ $# -gt 0 ] || fail "usage: suite.sh PROGRAMS [STORY...]"
programs=$1 stories=("${@:2}")
[ $# -gt 1 ] || mapfile -t stories < <(echo packing && sed -n 's/^story_\(.*\)() {$/\1/p' "$here/stories.sh")
[ $UID = 0 ] || fail "run this as root"
command -v debootstrap >/dev/null || fail "install debootstrap"
cgroup=$(findmnt --types cgroup2 --first-only --noheadings --output TARGET) || fail "mount a cgroup2 file system"
cgroup+=$(sed -n 's/^0:://p' /proc/self/cgroup)/keel-debian-$$
trap power_off EXIT

mkdir --parents "$packages" "$work/scratch"
bootstrap
download_etcd bookworm
download_etcd trixie
cp "$here/stories.sh" "$packages"
mv "$("$pack" --uncompressed "$programs" 3.7.5-keel.9 "$packages")" "$packages/keel.deb"
mv "$("$pack" --uncompressed "$programs" 3.7.5-keel.10 "$packages")" "$packages/next.deb"
for story in "${stories[@]}"; do
  if [ "$story" = packing ]; then packing; else play "$story"; fi
  echo "$SECONDS s: $story"
done
