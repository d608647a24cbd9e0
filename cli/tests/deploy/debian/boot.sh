#!/usr/bin/env bash
# Boots systemd on a throwaway copy of a root, with no network but loopback. Killing this process ends the machine.
#
#   boot.sh BASE PACKAGES SCRATCH CGROUP
#
#   BASE        the root, which stays unchanged
#   PACKAGES    a folder that the machine sees as /mnt
#   SCRATCH     an empty folder to mount on
#   CGROUP      the folder of an empty cgroup of version 2
set -euo pipefail
base=$1 packages=$2 scratch=$3 cgroup=$4

if [ $$ != 1 ]; then
  echo $$ >"$cgroup/cgroup.procs"
  exec unshare --mount --pid --net --uts --ipc --cgroup --kill-child "$0" "$@"
fi

mount -t tmpfs tmpfs "$scratch"
cd "$scratch"
mkdir upper work root
mount -t overlay overlay -o "lowerdir=$base,upperdir=upper,workdir=work" root
cd root
mount --bind --read-only "$packages" mnt
# systemd must reach neither the kernel's settings nor the host's devices.
mount -t proc proc proc
mount --bind --read-only proc/sys proc/sys
mount -t sysfs --read-only sysfs sys
mount --bind "$cgroup" sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
cp --archive /dev/{null,zero,full,random,urandom,tty} dev
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln --symbolic pts/ptmx dev/ptmx
echo localhost >etc/hostname
echo 127.0.0.1 localhost >etc/hosts
for unit in getty.target timers.target; do ln --symbolic /dev/null "etc/systemd/system/$unit"; done

pivot_root . media
hash -r
umount --lazy /media
mount --make-rshared /
exec env --ignore-environment container=test \
  setpriv --bounding-set=-sys_module,-sys_time,-sys_rawio,-sys_boot,-syslog,-audit_control,-audit_read \
  /lib/systemd/systemd --unit=multi-user.target
