# shellcheck shell=sh
# What the maintainer scripts share.
#
# The package diverts the files of etcd-server and etcd-client. If it conflicted with them, apt would stop and remove
# etcd before preinst could refuse its data, and a rollback would need a download.

# Not a conffile of this package, whose purge would take it from etcd-server.
# shellcheck disable=SC2034 # The scripts use it.
settings=/etc/default/etcd
own_unit=/etc/systemd/system/etcd.service

say() { echo "keel: $*" >&2; }

die() {
  say "$@"
  exit 1
}

has_systemd() { [ -d /run/systemd/system ]; }
is_packaged() { dpkg-query --search "$1" 2>/dev/null | grep --quiet '^etcd-server: '; }
is_diverted() { [ "$(dpkg-divert --listpackage "$1")" = keel ]; }

unit_property() {
  if has_systemd; then systemctl show --value --property "$1" etcd.service; fi
}

# last_value PATTERN: what follows the pattern in the last line that begins with it, without quotes
last_value() {
  tr -d "\"'\r" | sed -En "s/^\s*$1\s*//p" | sed 's/\s*$//' | tail -1
}

# variable NAME: its value for the service. The files have systemd's syntax, so the shell must not run them.
variable() {
  {
    unit_property Environment | xargs --max-args=1
    { echo "$settings" && unit_property EnvironmentFiles; } | while read -r file _; do
      [ ! -f "$file" ] || sed -e :join -e '/^[^#].*\\$/{N;s/\\\n//;b join' -e '}' "$file"
      echo
    done
  } | last_value "$1\s*="
}

# flag NAME: its value on the service's command line, or else that of its variable
flag() {
  {
    variable "ETCD_$(echo "$1" | tr a-z- A-Z_)"
    echo "$(unit_property ExecStart) $(variable DAEMON_ARGS)" | sed -En "s/.*\s--?$1[= ]+([^ \$]+).*/\1/p"
  } | tail -1
}

# setting NAME: as in etcd, a configuration file replaces all flags and variables
setting() {
  file=$(flag config-file)
  if [ -f "$file" ]; then
    sed -E 's/(^|\s)#.*//; s/[{,}]/\n/g' "$file" | last_value "$1\s*:"
  else
    flag "$1"
  fi
}

data_dir() { setting data-dir | grep . || echo /var/lib/etcd/default; }

# Whether etcd.service runs a program that this package does not provide, as after most installers.
has_foreign_unit() {
  # A script or a link may lead to the packaged program.
  if grep --files-with-matches --no-messages '/etcd\.service$' /proc/[0-9]*/cgroup | sed 's/cgroup$/exe/' |
    xargs --no-run-if-empty readlink | grep --quiet --extended-regexp '^/usr/bin/etcd([. ]|$)'; then
    return 1
  fi
  if has_systemd; then
    unit_property ExecStart
  else
    cat /lib/systemd/system/etcd.service /etc/systemd/system/etcd.service /etc/systemd/system/etcd.service.d/*.conf \
      2>/dev/null | grep '^ExecStart='
  fi | tail -1 | grep . | grep --quiet --invert-match --extended-regexp '[= ](/usr)?/bin/etcd( |$)'
}

# The directories in /proc of the etcds that run outside the unit, as under the kubelet.
other_etcds() {
  grep --files-with-matches --no-messages --line-regexp etcd /proc/[0-9]*/comm | sed 's/comm$/cgroup/' |
    xargs --no-run-if-empty grep --files-without-match --no-messages '/etcd\.service$' | sed 's,/cgroup$,,'
}

# The package may be wanted only for its tools. A service would then wait for the next restart of the host's etcd, and
# serve an empty store on its port. The answer must not depend on how dpkg calls a script: after a removal, it calls an
# installation like an upgrade.
is_service_wanted() {
  if has_systemd; then
    # A member is still starting while it waits for a quorum.
    if systemctl --quiet is-active etcd.service || [ "$(unit_property SubState)" = start ]; then return 0; fi
    [ -z "$(other_etcds)" ] || return 1
  fi
  is_packaged /usr/bin/etcd || [ -d /var/lib/etcd/default/member ] ||
    grep --quiet --no-messages '^\s*\w\+\s*=' "$settings" "$own_unit".d/*.conf ||
    grep --quiet --no-messages '^ExecStart=/usr/bin/etcd\b' "$own_unit"
}

# for_each_diversion COMMAND: calls it with a path, and the place for other packages' files of that path
for_each_diversion() {
  for path in /usr/bin/etcd /usr/bin/etcdctl /usr/bin/etcdutl /usr/share/bash-completion/completions/etcdctl; do
    "$1" $path $path.distrib
  done
  # Debian 12 has the unit in /lib, and Debian 13 in /usr/lib. dpkg does not know that these are one directory, so both
  # names are diverted. The first diversion moves the file.
  path=/lib/systemd/system/etcd.service
  if is_packaged $path; then
    "$1" $path $path.distrib-lib
    "$1" /usr$path /usr$path.distrib
  else
    "$1" /usr$path /usr$path.distrib
    "$1" $path $path.distrib-lib
  fi
}

# Removing etcd-server stops etcd.service, and purging it deletes /var/lib/etcd and its user. dpkg gives another package
# no say in that, so the installed scripts get early exits. That of the purge outlasts keel, as the data does.
# shellcheck disable=SC2016 # Those scripts expand the lines.
guard_against_etcd_server() {
  for name in prerm postrm; do
    script=$(dpkg-query --control-path etcd-server $name 2>/dev/null) || continue
    if [ -z "$script" ] || grep --quiet '^# Added by keel' "$script"; then continue; fi
    sed --in-place '1a\
# Added by keel, which shares the service, the user and the data.\
if [ "$1" = purge ]; then\
  rm -f /etc/default/etcd.distrib\
  update-rc.d etcd remove >/dev/null || true\
  [ -e /usr/bin/etcd ] || deb-systemd-helper purge etcd.service >/dev/null || true\
  exit 0\
fi\
[ "$(dpkg-divert --listpackage /usr/bin/etcd)" != keel ] || exit 0' "$script"
    sync "$script"
  done
}

# Restarts the service if it is wanted, and enabled or running. Fails if the server exits. No script starts it otherwise.
restart_service() {
  has_systemd || return 0
  systemctl daemon-reload
  is_service_wanted || return 0
  # Starts of the other server count towards systemd's limit, which would refuse the way back after a failure.
  systemctl reset-failed etcd.service 2>/dev/null || true
  # The quorum may depend on the next host's installation. The timeout ends only the wait.
  timeout 90 deb-systemd-invoke restart etcd.service </dev/null || {
    [ $? = 124 ] && say "etcd.service is still importing its data or waiting for a quorum: see \`journalctl -u etcd\`"
  }
}
