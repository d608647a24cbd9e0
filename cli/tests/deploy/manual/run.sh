#!/usr/bin/env bash
# Runs the `sh` blocks of the manual as they are printed, against the faults of stories.sh.
#
#   run.sh PROGRAMS [STORY...]      PROGRAMS is the folder of etcd, etcdctl and etcdutl
#
# Each story has its own network, mounts and processes, so the manual's ports and paths touch nothing outside.
# Without STORY, all run side by side, and then no block may be left that none has run.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
root=$(realpath "$here/../../../..")
hosts=(etcd-0 etcd-1 etcd-2)

fail() {
  echo "FAILED: $*" >&2
  exit 1
}

# Prints HEADING, a tab and the line, for each line of a page's `sh` blocks.
commands() {
  awk '/^```/ { fence = fence ? "" : $0; next }
    !fence && sub(/^#+ /, "") { heading = $0 }
    fence == "```sh" { print heading "\t" $0 }' "$root/docs/$1.md"
}

# Puts the commands under a heading of $page into the file `section`.
load() {
  loaded_at=$SECONDS
  echo "--- ${SECONDS}s $page: $1"
  commands "$page" | sed -n "s/^$1\t//p" >"$WORK/section"
  [ -s "$WORK/section" ] || fail "$page has no commands under '$1'"
  echo "$page: $1" >>"$WORK/../covered"
}

printed() {
  local pattern
  for pattern; do grep --quiet --extended-regexp -- "$pattern" "$WORK/output" || return; done
}

# Tries again until the story's time is up.
eventually() { until "$@"; do sleep 0.5; done; }

# run HEADING [PATTERN...]: once, in this shell. Each command must succeed, and the output must have each pattern.
run() {
  load "$1"
  # shellcheck source=/dev/null
  source "$WORK/section" >"$WORK/output" 2>&1
  printed "${@:2}" || fail "the output lacks one of: ${*:2}"
  cat "$WORK/output"
}

# attempt OPTION [PATTERN...]: with +e, commands may fail, but not for their usage.
# A dead member costs a whole timeout, so that starts short, and grows for the sake of a busy machine.
attempt() {
  local limit=$((2 + (SECONDS - loaded_at) / 10))s
  ETCDCTL_COMMAND_TIMEOUT=$limit ETCDCTL_DIAL_TIMEOUT=$limit bash "$1" "$WORK/section" >"$WORK/output" 2>&1 || [ "$1" = +e ] || return
  if printed 'unknown (shorthand )?(flag|command)|: (command )?not found'; then fail "a command is wrong"; fi
  printed "${@:2}"
}

# diagnose HEADING PATTERN...: until the output shows the fault.
diagnose() { load "$1" && eventually attempt +e "${@:2}" && cat "$WORK/output"; }

# verify HEADING [PATTERN...]: until each command succeeds, too.
verify() { load "$1" && eventually attempt -e "${@:2}" && cat "$WORK/output"; }

# The hosts, on a bridge. Each has its own /etc and /var/lib, and all share /mnt.
create_hosts() {
  mkdir "$WORK/etc"
  cp --archive /etc/{alternatives,ld.so.cache} "$WORK/etc" 2>/dev/null || true
  cp --parents --dereference /etc/ssl/openssl.cnf "$WORK"
  mkdir --parents "$WORK/etc/systemd/system"
  printf '%s:x:0:0::/:/bin/sh\n' root etcd >"$WORK/etc/passwd"
  echo 'hosts: files' >"$WORK/etc/nsswitch.conf"
  for host in "${hosts[@]}"; do echo "192.0.2.1${host#etcd-} $host $host.example.net"; done >"$WORK/etc/hosts"
  echo '192.0.2.1 admin' >>"$WORK/etc/hosts"
  mount --bind "$WORK/etc" /etc
  mount --rbind "$WORK/bin" /usr/local/bin
  mount --types tmpfs backups /mnt
  mkdir --parents /mnt/backups/etcd
  ip link add lan up type bridge
  ip address add 192.0.2.1/24 dev lan
  for host in "${hosts[@]}"; do
    mkdir "$WORK/$host"
    cp --archive "$WORK/etc" "$WORK/$host"
    # shellcheck disable=SC2016
    unshare --mount --net --uts sh -c 'echo $$ >"$0" && exec sleep infinity' "$WORK/$host/holder" &
    eventually test -s "$WORK/$host/holder"
    ip link add "$host" up master lan type veth peer name eth0 netns "$(<"$WORK/$host/holder")"
    ssh "$host" "ip link set lo up && ip link set eth0 up && ip address add 192.0.2.1${host#etcd-}/24 dev eth0 &&
      mount --bind '$WORK/$host/etc' /etc && mount --types tmpfs --options size=1g disk /var/lib && mkdir /var/lib/etcd"
  done
}

# In the story's namespaces.
play() {
  ip link set lo up
  mkdir "$WORK/admin" "$WORK/bin"
  # Mounted, not linked: the originals may lie below a path that is about to be covered.
  for program in "$1"/{etcd,etcdctl,etcdutl} "$here"/bin/*; do
    touch "$WORK/bin/${program##*/}"
    mount --bind "$program" "$WORK/bin/${program##*/}"
  done
  cp --recursive "$root/docs" "$WORK"
  root=$WORK
  cd "$WORK/admin"
  export PATH=$WORK/bin:$PATH TMPDIR=$WORK ETCDCTL_COMMAND_TIMEOUT=30s ETCDCTL_DIAL_TIMEOUT=30s
  # shellcheck source=cli/tests/deploy/manual/stories.sh
  source "$here/stories.sh"
  "$2"
  echo "--- ${SECONDS}s passed"
}

isolate() {
  local work=$top/$2
  mkdir "$work"
  env --ignore-environment PATH="$PATH:/usr/sbin" WORK="$work" timeout --foreground --signal KILL "${KEEL_STORY_SECONDS:-900}" \
    unshare --map-root-user --net --mount-proc --pid --fork --kill-child "$0" --play "$@" >"$work/log" 2>&1 </dev/null && return
  { echo "FAILED: $2" && tail --lines 20 "$work/output" "$work"/*/*log; } >>"$work/log" 2>&1
  return 1
}

# The chart's commands need Kubernetes: see cli/tests/deploy/chart/suite.sh.
check_coverage() {
  cd "$root/docs"
  for file in getting-started/tutorial.md guides/{production-cluster,backup,changing-hosts}.md runbooks/*.md; do
    commands "${file%.md}" | cut --fields 1 | uniq | while read -r heading; do
      [ "$heading" = 'With the chart' ] || grep --quiet --line-regexp --fixed-strings "${file%.md}: $heading" "$top/covered" ||
        fail "no story runs '$heading' of $file"
    done
  done
}

# Each query's metric was exported, with the labels of its legend. Prometheus adds `instance`.
check_dashboard() {
  jq --raw-output '.panels[].targets[]? | (.expr | scan("keel_\\w+")) as $metric | "^\($metric)[ {]",
    (.legendFormat | scan("{{(\\w+)}}")[] | select(. != "instance") | "^\($metric){.*\\b\(.)=")' \
    "$root/deploy/grafana/keel.json" >"$top/series"
  [ -s "$top/series" ] || fail "the dashboard has no queries"
  while read -r series; do
    grep --quiet "$series" "$top"/*/metrics || fail "the dashboard shows $series, which no member exports"
  done <"$top/series"
}

if [ "$1" = --play ]; then
  [ $$ = 1 ] || fail "a story must not run outside its namespaces"
  play "$2" "$3"
  exit
fi
programs=$(realpath "$1")
stories=("${@:2}")
[ $# -gt 1 ] || stories=(tutorial with_autopilot without_autopilot either_way changing_hosts)
top=$(mktemp --directory)
trap 'rm -rf "$top"' EXIT
for story in "${stories[@]}"; do isolate "$programs" "$story" || touch "$top/failed" & done
wait
cat "$top"/*/log
[ ! -e "$top/failed" ] || fail "see above"
if [ $# = 1 ]; then
  check_coverage
  check_dashboard
fi
