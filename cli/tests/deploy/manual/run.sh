#!/usr/bin/env bash
# Runs the `sh` blocks of the manual as they are printed, against the faults of stories.sh.
# In the tutorial and the runbooks, each must print what the `text` block after it shows, or nothing if there is none.
#
#   run.sh PROGRAMS [STORY...]      PROGRAMS is the folder of etcd, etcdctl and etcdutl
#
# Each story has its own network, mounts and processes, so the manual's ports and paths touch nothing outside.
# Without STORY, all run side by side, and then no block may be left that none has run or compared.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
root=$(realpath "$here/../../../..")
hosts=(etcd-0 etcd-1 etcd-2)

fail() {
  echo "FAILED: $*" >&2
  exit 1
}

# Lists the blocks of $page: the line of the opening fence, the language and the heading, with tabs between them.
blocks() {
  awk -v OFS='\t' 'sub(/^ *```/, "") { inside = !inside; if (inside) print NR, ($0 ? $0 : "none"), heading; next }
    !inside && sub(/^#+ /, "") { heading = $0 }' "$root/docs/$page.md"
}

# Prints the block of $page that opens at a line, and records that a story has used it.
take_block() {
  awk -v start="$1" 'NR > start { if (/^ *```/) exit; print }' "$root/docs/$page.md"
  echo "$page:$1" >>"$WORK/../covered"
}

# Puts the block that opens at a line into the file `commands`, and the output that the page gives for it into `shown`.
load() {
  local next
  take_block "$1" >"$WORK/commands"
  next=$(blocks | awk -v start="$1" 'previous == start && $2 == "text" { print $1 } { previous = $1 }')
  if [ "$next" ]; then take_block "$next"; fi >"$WORK/shown"
}

shows_output() { [[ $page != guides/* ]]; }
is_as_shown() { ! shows_output || "$WORK/compare.sh" "$WORK/shown" "$WORK/output" >"$WORK/difference"; }

# Tries again until the story's time is up.
eventually() { until "$@"; do sleep 0.5; done; }

# attempt OPTION: with +e, commands may fail, but not for their usage.
# A dead member costs a whole timeout, so that starts short, and grows for the sake of a busy machine.
attempt() {
  local limit=$((2 + (SECONDS - began_at) / 10))s
  ETCDCTL_COMMAND_TIMEOUT=$limit ETCDCTL_DIAL_TIMEOUT=$limit bash "$1" "$WORK/commands" >"$WORK/output" 2>&1 || [ "$1" = +e ] || return
  if grep --extended-regexp 'unknown (shorthand )?(flag|command)|: (command )?not found' "$WORK/output"; then fail "a command is wrong"; fi
  is_as_shown
}

# The three ways to run a block. One that changes something runs once, in this shell, and each command must succeed.
once() {
  # shellcheck source=/dev/null
  source "$WORK/commands" >"$WORK/output" 2>&1
  is_as_shown || fail "the page shows another output"
}

# One that only looks is repeated until the cluster has got there. So a page must show a state that lasts.
until_shown() { eventually attempt +e; }
until_successful() { eventually attempt -e; }

# follow HEADING WAY...: runs each block under a heading of $page in its way. The last way applies to all that remain.
follow() {
  local heading=$1 began_at=$SECONDS block_starts block_start
  block_starts=$(blocks | awk -F '\t' -v heading="$heading" '$2 == "sh" && $3 == heading { print $1 }')
  [ "$block_starts" ] || fail "$page has no commands under '$heading'"
  : >"$WORK/transcript"
  for block_start in $block_starts; do
    [ $# = 1 ] || shift
    echo "--- ${SECONDS}s $page.md:$block_start: $heading"
    load "$block_start"
    "$1"
    tee --append "$WORK/transcript" <"$WORK/output"
  done
}

diagnose() { follow "$1" until_shown; }
verify() { follow "$1" until_successful; }

# run HEADING [PATTERN...]: the patterns are for the guides, which show no output.
run() {
  local pattern
  follow "$1" once
  for pattern in "${@:2}"; do
    grep --quiet --extended-regexp -- "$pattern" "$WORK/transcript" || fail "the output lacks $pattern"
  done
}

# The hosts, on a bridge. Each has its own /etc and /var/lib, and all share /mnt.
create_hosts() {
  mkdir "$WORK/etc"
  cp --archive /etc/{alternatives,ld.so.cache} "$WORK/etc" 2>/dev/null || true
  cp --parents --dereference /etc/ssl/openssl.cnf "$WORK"
  mkdir --parents "$WORK/etc/systemd/system" "$WORK/etc/default"
  cp "$here/../../../../deploy/debian/etcd.service" "$WORK/etc/systemd/system"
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
  cp --recursive "$root/docs" "$here"/{compare.sh,varies.sed} "$WORK"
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
  { echo "FAILED: $2"; cat "$work/difference"; tail --lines 20 "$work/output" "$work"/*/*log; } >>"$work/log" 2>&1
  return 1
}

# The chart's commands need Kubernetes: see cli/tests/deploy/chart/suite.sh.
check_coverage() {
  cd "$root/docs"
  for file in getting-started/tutorial.md guides/{production-cluster,backup,changing-hosts}.md runbooks/*.md; do
    page=${file%.md}
    blocks | while read -r start language heading; do
      if [ "$language" = sh ]; then [ "$heading" != 'With the chart' ] || continue; else shows_output || continue; fi
      grep --quiet --line-regexp --fixed-strings "$page:$start" "$top/covered" || fail "no story checks the block at $file:$start"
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
[ $# -gt 1 ] || stories=(comparison tutorial with_autopilot without_autopilot either_way changing_hosts)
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
