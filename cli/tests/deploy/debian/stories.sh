# shellcheck shell=bash
# What an operator does with the package. suite.sh runs `stories.sh STORY` on a scratch machine.
set -euxo pipefail
grep --quiet --null-data --line-regexp container=test /proc/1/environ
export DEBIAN_FRONTEND=noninteractive
settings=/etc/default/etcd written=0

apt() { apt-get --yes --quiet -o Dpkg::Use-Pty=0 "$@"; }
pid() { systemctl show --value --property MainPID etcd; }
state_is() { [ "$(systemctl is-active etcd)" = "$1" ]; }

# settings_are 'OWNER:GROUP MODE' [FILE]
settings_are() { [ "$(stat --format '%U:%G %a' "${2:-$settings}")" = "$1" ]; }

eventually() {
  local end=$((SECONDS + 60))
  until "$@"; do
    ((SECONDS < end))
    sleep 0.3
  done
}

drop_in() {
  mkdir --parents /etc/systemd/system/etcd.service.d
  printf '%s\n' '[Service]' "$@" >/etc/systemd/system/etcd.service.d/override.conf
  systemctl daemon-reload
}

# serves keel|VERSION: that server runs, has all earlier writes, and takes one more
serves() {
  state_is active
  [[ $("/proc/$(pid)/exe" --version) == *"$1"* ]]
  [ "$(etcdctl get --prefix key/ --print-value-only | sort --numeric-sort)" = "$(seq $written)" ]
  written=$((written + 1))
  etcdctl put key/$written $written
}

# The server's process, and all that the maintainer scripts may change.
fingerprint() {
  pid
  dpkg-divert --list | sort
  cksum /usr/bin/etcd* /lib/systemd/system/etcd* $settings* /var/lib/dpkg/info/etcd-*
}

# install_fails MESSAGE
install_fails() {
  local said
  if said=$(apt install /mnt/keel.deb 2>&1); then false; fi
  [[ $said == *"keel: $1"* ]]
}

# refused MESSAGE: the installation fails, and changes nothing
refused() {
  local before
  before=$(fingerprint)
  install_fails "$1"
  [ "$(fingerprint)" = "$before" ]
}

# intact PACKAGE...: no file is missing or differs, except for the settings
intact() { [ -z "$(dpkg --verify "$@" 2>&1 | sed "\, c $settings$,d")" ]; }

no_diversions() {
  [ -z "$(dpkg-divert --list keel)" ]
  [ -z "$(find /etc /usr -name 'etcd*.distrib*')" ]
}

# Installs the package where nothing asks for a service, and then does what its message says.
install_and_enable() {
  [[ $(apt install /mnt/keel.deb 2>&1) == *'systemctl enable --now etcd'* ]]
  state_is inactive
  systemctl enable --now etcd
}

story_fresh() {
  install_and_enable
  serves keel
  intact keel
  systemctl is-enabled etcd
  [ "$(stat --format '%U:%G %a' /var/lib/etcd)" = 'etcd:etcd 700' ]
  settings_are 'root:etcd 640'
  bash -c '. /usr/share/bash-completion/completions/etcdctl && complete -p etcdctl'

  local before
  before=$(pid)
  # As earlier packages have left it.
  chown root:root $settings && chmod 644 $settings
  apt install /mnt/next.deb
  [ "$(pid)" != "$before" ]
  serves keel
  settings_are 'root:etcd 640'

  dpkg-statoverride --update --add root root 644 $settings
  dpkg --install /mnt/next.deb
  settings_are 'root:root 644'
  dpkg-statoverride --remove $settings

  apt purge keel
  state_is inactive
  no_diversions
  [ -z "$(find /etc -name 'etcd*')" ]
  apt install /mnt/keel.deb
  serves keel

  # Without rollback mode etcd must not start, least of all empty.
  apt install /mnt/trixie/etcd-server*
  serves keel
  before=$(pid)
  if apt remove keel 2>/tmp/said; then false; fi
  grep 'keel: etcd could not start' /tmp/said
  [ "$(pid)" = "$before" ]
  serves keel

  # It has rollback mode now, but for a newer etcd.
  echo ETCD_ETCD_ROLLBACK=3.7 >>$settings
  systemctl restart etcd
  if apt remove keel 2>/tmp/said; then false; fi
  grep 'keel: etcd did not start' /tmp/said
  dpkg --install /mnt/keel.deb
  serves keel
}

# As after most installers, etcd has a unit of its own, and its program is elsewhere.
story_beside_a_foreign_unit() {
  dpkg-deb --extract /mnt/trixie/etcd-server* /opt
  printf '%s\n' '[Service]' Type=notify 'ExecStart=/opt/usr/bin/etcd --data-dir /var/lib/etcd' \
    '[Install]' WantedBy=multi-user.target >/lib/systemd/system/etcd.service
  install_fails '/lib/systemd/system/etcd.service runs another program'
  mv /lib/systemd/system/etcd.service /etc/systemd/system
  systemctl enable --now etcd
  local before
  before=$(pid)
  [[ $(apt install /mnt/keel.deb 2>&1) == *'nothing was migrated'* ]]
  apt install /mnt/next.deb
  serves 3.5.
  apt purge keel
  [ "$(pid)" = "$before" ]
  [ "$(systemctl is-enabled etcd) $(stat --format %U /var/lib/etcd)" = 'enabled root' ]

  systemctl stop etcd
  cp /opt/usr/bin/etcd /usr/bin
  systemd-run --property Type=notify /usr/bin/etcd --data-dir /var/lib/etcd
  install_fails 'process '
}

# The unit does not say what its script runs.
story_unit_with_a_wrapper() {
  apt install /mnt/trixie/*
  printf '%s\n' '#!/bin/sh' ". $settings" 'exec /usr/bin/etcd' >/opt/run-etcd
  chmod +x /opt/run-etcd
  drop_in ExecStart= ExecStart=/opt/run-etcd
  systemctl restart etcd
  serves 3.5.
  apt install /mnt/keel.deb
  serves keel
  apt purge keel
  serves 3.5.
}

# As under the kubelet, etcd runs as root and without etcd.service. The host has had etcd-server before.
story_beside_another_etcd() {
  apt install /mnt/trixie/*
  cp /usr/bin/etcd /opt/etcd
  echo ETCD_NAME=earlier >>$settings
  apt remove etcd-server
  rm -r /var/lib/etcd
  systemd-run --unit other --property Type=notify /opt/etcd --data-dir /var/lib/etcd
  etcdctl put key value
  local package
  for package in keel next; do
    apt install /mnt/$package.deb
    state_is inactive
    [ "$(systemctl is-enabled etcd)" = disabled ]
    [ "$(stat --format %U /var/lib/etcd)" = root ]
  done
  systemctl restart other
  [ "$(etcdctl get key --print-value-only)" = value ]
}

# keel is tried as a service and removed. Later the host runs another etcd, and gets the package again for its tools.
story_return_beside_another_etcd() {
  install_and_enable
  serves keel
  apt remove keel
  apt install /mnt/keel.deb
  serves keel
  apt remove keel

  dpkg-deb --extract /mnt/trixie/etcd-server* /opt
  systemd-run --unit other --property Type=notify /opt/usr/bin/etcd --data-dir /srv/other
  local package
  for package in keel next; do
    apt install /mnt/$package.deb
    state_is inactive
    [ "$(systemctl is-enabled etcd)" = disabled ]
  done

  # An upgrade starts nothing there either, but keeps what the operator has enabled.
  systemctl enable etcd
  dpkg --install /mnt/next.deb
  state_is inactive
  systemctl is-enabled etcd
  systemctl stop other
  systemctl start etcd
  serves keel
}

# The removal brings etcd-server's enabled unit back, but another etcd has taken its place.
story_removal_beside_another_etcd() {
  apt install /mnt/trixie/*
  cp /usr/bin/etcd /opt/etcd
  apt install /mnt/keel.deb
  systemctl stop etcd
  systemd-run --unit other --property Type=notify /opt/etcd --data-dir /srv/other
  apt remove keel
  state_is inactive
  systemctl is-enabled etcd
}

story_unit() {
  install_and_enable
  serves keel
  [ -z "$(systemd-analyze verify etcd.service 2>&1)" ]
  systemd-analyze security --threshold=25 etcd.service
  [ "$(grep -cE '^(Seccomp:\s2|NoNewPrivs:\s1|CapPrm:\s0+)$' "/proc/$(pid)/status")" = 3 ]
  [[ $(findmnt --task "$(pid)" --noheadings --output OPTIONS /etc) == ro,* ]]

  kill -KILL "$(pid)"
  eventually state_is activating
  eventually state_is active
  serves keel

  printf '%s\n' ETCD_RUNTIME=glommio ETCD_LOG_OUTPUTS=systemd/journal ETCD_PEER_AUTO_TLS=true \
    ETCD_LISTEN_PEER_URLS=https://0.0.0.0:2380 >$settings
  systemctl restart etcd
  serves keel
  etcdctl defrag
  etcdctl snapshot save /tmp/snapshot.db

  drop_in User=root
  systemctl restart etcd
  serves keel

  systemctl disable --now etcd
  apt install /mnt/next.deb
  state_is inactive
  [ "$(systemctl is-enabled etcd)" = disabled ]
}

story_over_etcd_and_back() {
  apt install /mnt/trixie/*
  install --directory --owner etcd /srv/etcd
  echo ETCD_DATA_DIR=/srv/etcd/data >>$settings
  systemctl restart etcd
  serves 3.5.
  apt install /mnt/keel.deb
  serves keel
  settings_are 'root:etcd 640'
  settings_are 'root:etcd 640' $settings.distrib
  apt purge keel
  serves 3.5.
  intact etcd-server etcd-client
  no_diversions
  systemctl is-enabled etcd

  echo DAEMON_ARGS=--enable-v2 >>$settings
  install_fails 'the server did not start'
  apt remove keel
  serves 3.5.
}

story_purge_of_etcd() {
  apt install /mnt/trixie/*
  echo ETCD_SNAPSHOT_COUNT=5000 >>$settings
  serves 3.5.
  apt install /mnt/keel.deb
  # Like a security update, this brings etcd-server's own scripts back.
  dpkg --install /mnt/trixie/etcd-server*
  serves keel

  local before
  before=$(pid && id etcd && cat $settings)
  apt purge etcd-server etcd-client
  [ "$(pid && id etcd && cat $settings)" = "$before" ]
  intact keel
  systemctl is-enabled etcd
  systemctl restart etcd
  serves keel

  apt install /mnt/trixie/*
  apt remove keel
  serves 3.5.
  grep ETCD_SNAPSHOT_COUNT $settings
  apt purge keel etcd-server
  apt install /mnt/keel.deb
  serves keel
}

story_purge_in_the_same_command() {
  apt install /mnt/trixie/*
  serves 3.5.
  apt install --purge /mnt/keel.deb etcd-server-
  serves keel
}

story_refusals() {
  apt install /mnt/bookworm/*
  serves 3.4.
  eventually grep --quiet clusterVersion3.4 /var/lib/etcd/default/member/snap/db
  refused '/var/lib/etcd/default has data of etcd 3.4'
  serves 3.4.

  local line too_old='/home/etcd has data of etcd 3.4'
  systemctl stop etcd
  mv /var/lib/etcd/default /home/etcd
  cp $settings /tmp/settings
  echo "data-dir: '/home/etcd' # moved" >/etc/etcd.yaml
  echo '{"name": "a", "data-dir": "/home/etcd"}' >/etc/etcd.json
  for line in 'ETCD_DATA_DIR="/home/etcd"' $'DAEMON_ARGS="--debug \\\n  --data-dir /home/etcd"' \
    ETCD_CONFIG_FILE=/etc/etcd.yaml DAEMON_ARGS=--config-file=/etc/etcd.json; do
    echo "$line" >$settings
    refused "$too_old"
  done
  cp /tmp/settings $settings
  drop_in Environment=ETCD_DATA_DIR=/home/etcd
  refused "$too_old"

  # The operator does what the messages say.
  apt install /mnt/trixie/*
  serves 3.5.
  eventually grep --quiet clusterVersion3.5 /home/etcd/member/snap/db
  refused 'the hardened unit could not write to /home/etcd'
  drop_in Environment=ETCD_DATA_DIR=/home/etcd ReadWritePaths=/home/etcd
  apt install /mnt/keel.deb
  serves keel
}

# etcd-server's unit moves from /lib to /usr/lib, and etcdutl appears.
story_upgrade_of_debian() {
  apt install /mnt/bookworm/etcd-server*
  systemctl stop etcd
  mv /var/lib/etcd/default /var/lib/etcd/old
  echo ETCD_ETCD_ROLLBACK=3.5 >>$settings
  apt install /mnt/keel.deb
  serves keel
  apt install /mnt/trixie/*
  intact keel
  serves keel
  apt remove keel
  serves 3.5.
  intact etcd-server etcd-client
  no_diversions
}

# As while an image is built.
story_without_systemd() {
  echo ETCD_NAME=image >$settings
  unshare --mount sh -ec 'mount -t tmpfs tmpfs /run; dpkg -i /mnt/keel.deb; dpkg --purge keel; dpkg -i /mnt/keel.deb'
  [ ! -e /var/lib/etcd/default ]
  systemctl daemon-reload
  systemctl start multi-user.target
  eventually state_is active
  serves keel
}

story_no_quorum() {
  printf '%s\n' ETCD_NAME=a ETCD_INITIAL_ADVERTISE_PEER_URLS=http://127.0.0.1:2380 \
    ETCD_INITIAL_CLUSTER=a=http://127.0.0.1:2380,b=http://127.0.0.1:2390 >$settings
  apt install /mnt/keel.deb
  state_is activating
  [[ $(systemctl show --property After multi-user.target) != *etcd* ]]
  systemd-run --property EnvironmentFile=$settings env ETCD_NAME=b \
    ETCD_{LISTEN,INITIAL_ADVERTISE}_PEER_URLS=http://127.0.0.1:2390 \
    ETCD_{LISTEN,ADVERTISE}_CLIENT_URLS=http://127.0.0.1:2389 etcd
  eventually state_is active
  serves keel
}

"story_$1"
