# What run.sh plays: each step causes a fault, follows a page, and checks the result.
# shellcheck shell=bash disable=SC2034,SC2154

matches() { "$WORK/compare.sh" <(printf '%b' "$1") <(printf '%b' "$2") >/dev/null; }
accepts() { matches "$@" || fail "'$1' does not match '$2'"; }
refuses() { ! matches "$@" || fail "'$1' matches '$2'"; }

# The other stories would not notice a comparison that accepts too much.
comparison() {
  accepts 'Member f0f92d99677353f: 8.2 kB' 'Member 1a147ce6336081c1: 913 B'
  accepts '│ a │ 9 │\n│ b │ 9 │' '│ b │ 10 │\n│ a │  9 │'
  accepts '…\na … d\n…' 'first\nsecond\na b c d'
  refuses 'a…d' 'a\nd'
  refuses '…\nhealthy' unhealthy
  refuses … anything
  refuses '' Error
  refuses OK 'OK\nOK'
  refuses 'OK\nOK' OK
  refuses 'red\nblue' 'blue\nred'
  refuses 'Deleted.' 'Deleted?'
  refuses 'keys put back: 2' 'keys put back: 0'
  refuses '│ etcd-1 │ false │' '│ etcd-2 │ false │'
  refuses '│ etcd-1 │ false │' '│ etcd-1 │ true │'
}

tutorial() {
  page=getting-started/tutorial
  # The programs are built already.
  cargo() { [ "$*" = 'build --bin etcd --bin etcdctl --bin etcdutl' ]; }
  run Build
  follow 'Start a cluster' once until_successful
  run 'Write and read'
  run 'Lose a member'
  run 'Undo a deletion'
  run Stop
}

with_autopilot() {
  set_up 'With the autopilot' ETCD_ETCD_ROLLBACK=3.7
  back_up
  lost_member
  corruption
  full_disk
  restore
  lost_quorum
}

without_autopilot() {
  set_up 'Without the autopilot'
  back_up
  lost_member
  corruption
  full_disk
  restore
  lost_quorum
}

# The runbooks whose commands do not depend on the autopilot.
either_way() {
  set_up 'Without the autopilot' ETCD_QUOTA_BACKEND_BYTES=500000
  full_quota
  no_leader
  out_of_memory
  expired_certificate
  salvage
}

# Peers begin without TLS, since the guide ends with turning it on.
changing_hosts() {
  page=guides/production-cluster hosts=(etcd-{0..6})
  create_hosts
  run 'Create certificates'
  run 'Extend the unit'
  run 'With the autopilot'
  sed -i 's|peer-urls https:|peer-urls http:|g; s|PEERS=https:|PEERS=http:|' cluster.conf env
  run Start
  eventually etcdctl put /app/greeting hello
  page=guides/changing-hosts
  run Prepare
  scheme=http
  run 'Scale up' 'voters: 5 of 5'
  run 'Scale down' 'voters: 3 of 3'
  crash etcd-2
  run 'Replace a dead host'
  run 'Move to new hosts'
  run 'Rename hosts'
  run 'Turn the autopilot off'
  wipe etcd-4
  if ssh etcd-4 systemctl restart etcd; then fail "an empty member serves"; fi
  run 'Turn it on again'
  run 'Turn on peer TLS'
  [ "$(eventually etcdctl member list | grep --count 'https://etcd-[456].example.net:2380')" = 3 ] || fail "old URLs are listed"
  for host in $members; do eventually has_greeting "$host" && keeps_secrets "$host"; done
}

crash() { for host; do ssh "$host" systemctl kill --signal KILL etcd; done; }
wipe() { for host; do crash "$host" && ssh "$host" rm -r /var/lib/etcd/default; done; }
has_greeting() { [ "$(ETCDCTL_ENDPOINTS=https://$1:2379 etcdctl get /app/greeting --print-value-only)" = hello ]; }

# exports HOST PATTERN. The dashboard is checked against all that this has seen.
exports() { curl --silent "http://$1:2381/metrics" | grep ^keel_ | tee --append "$WORK/metrics" | grep "$2" >/dev/null; }

# recovered [WAY...]: the page's verification passes, and rightly so. The ways are for its first blocks.
recovered() {
  follow Verify "$@" until_successful
  eventually etcdctl put /probe "$page"
  for host in "${hosts[@]}"; do eventually has_greeting "$host"; done
  eventually exports etcd-0 ^keel_member_health
  # The next runbook must not depend on it.
  ssh etcd-2 sed -i /SELF_REPAIR/d /etc/default/etcd
}

# Whether this common name gets to the peer port. The certificate names the caller's host, as peers demand.
is_peer() {
  sh issue.sh admin "$1"
  curl --silent --cacert ca.crt --cert admin.crt --key admin.key https://etcd-0:2380/version >/dev/null
}

# set_up HEADING [VARIABLE]
set_up() {
  page=guides/production-cluster mode=$1
  create_hosts
  run 'Create certificates'
  run 'Extend the unit'
  run "$mode"
  # A story that sets a quota is about history that fills it.
  if [[ $* == *QUOTA* ]]; then sed -i 's/ --compact-at-quota//' cluster.conf; fi
  [ $# = 1 ] || printf '%s\n' "${@:2}" >>env
  run Start
  run 'Enable authentication'
  if ETCDCTL_CERT=app.crt ETCDCTL_KEY=app.key etcdctl get /other; then fail "app reads outside its prefix"; fi
  is_peer member
  if is_peer app; then fail "a client's certificate opens the peer port"; fi
  keeps_secrets "${hosts[@]}"
}

# Other users of these hosts can read neither the keys nor the settings.
keeps_secrets() {
  local host open
  for host; do
    open=$(ssh "$host" 'find /etc/default/etcd /etc/etcd/*.key -perm /077')
    [ -z "$open" ] || fail "other users of $host can read $open"
  done
}

back_up() {
  page=guides/backup
  run 'Take a snapshot' REVISION
  echo ETCD_ARCHIVE_INTERVAL=1s >interval
  for host in "${hosts[@]}"; do ssh "$host" 'cat >>/etc/default/etcd' <interval; done
  run 'Archive continuously'
}

# A member redirects its clients while its peers are silent, but not once it knows that they are dead.
redirect_clients() {
  for host in etcd-1 etcd-2; do ssh $host systemctl kill --signal STOP etcd; done
  until exports etcd-0 '^keel_redirected_total.* [1-9]'; do
    # A call is refused only if its client has another endpoint to try.
    ETCDCTL_ENDPOINTS=https://etcd-0:2379,https://etcd-0.example.net:2379 ETCDCTL_COMMAND_TIMEOUT=1s \
      etcdctl get /probe &>/dev/null || true
  done
  for host in etcd-1 etcd-2; do ssh $host systemctl kill --signal CONT etcd; done
  eventually etcdctl endpoint health
}

# Without a leader these pile up.
pile_up_writes() (
  for _ in {1..6}; do printf '%1000000s' x | ETCDCTL_COMMAND_TIMEOUT=5s etcdctl put /big 2>/dev/null & done
  wait
  exports etcd-0 '^keel_held_back_total.* [1-9]'
)

no_leader() {
  page=runbooks/no-leader
  redirect_clients
  crash etcd-1 etcd-2
  diagnose Check
  eventually pile_up_writes
  run Fix
  recovered
}

lost_quorum() {
  page=runbooks/lost-quorum
  wipe etcd-1 etcd-2
  diagnose Check
  run "$mode"
  recovered
}

lost_member() {
  page=runbooks/sick-member
  wipe etcd-2
  diagnose Check
  run "$mode"
  recovered
}

# Only the JSON gateway raises an alarm on request, and it refuses a user's certificate.
raise_corrupt_alarm() {
  local id
  id=$(etcdctl member list | awk -F, '/etcd-2/ { print $1 }')
  etcdctl auth disable
  eventually curl --silent --fail --cacert ca.crt --cert root.crt --key root.key https://etcd-2:2379/v3/maintenance/alarm \
    --data "$(printf '{"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": "%u"}' "0x$id")"
  etcdctl auth enable
}

corruption() {
  page=runbooks/corruption
  ssh etcd-2 'rm -rf /var/lib/etcd/default/member.damaged-*'
  raise_corrupt_alarm
  diagnose Check
  run "$mode"
  eventually ssh etcd-2 test -d /var/lib/etcd/default/member.damaged-1
  verify Verify
  verify 'Check the health'
  # Under a leader of etcd, the repair would have left the alarm.
  raise_corrupt_alarm
  run 'Disarm the alarm'
  verify 'Check the health'
  recovered
}

salvage() {
  page=runbooks/corruption
  ssh etcd-2 'systemctl stop etcd && rm /var/lib/etcd/default/member/log/*.segment'
  if ssh etcd-2 systemctl restart etcd; then fail "a member starts without its log"; fi
  run Salvage
  ssh etcd-2 etcdutl inspect history /var/lib/etcd/salvaged.db /app/greeting | grep hello
}

# Succeeds once the member has nothing left to free.
shrink_disk() {
  # shellcheck disable=SC2016
  ssh etcd-2 'mount --options-mode ignore --options remount,size=$(($(df --output=used /var/lib | tail -1)))k /var/lib'
  exports etcd-2 '^keel_member_health.*disk_full.* 1$'
}

# The copy that `corruption` has left takes the room.
full_disk() {
  page=runbooks/full-disk
  ssh etcd-2 fallocate --length 100M /var/lib/etcd/default/member.damaged-1/filler
  eventually shrink_disk
  diagnose Check
  if [ "$mode" = 'With the autopilot' ]; then follow "$mode" until_successful once; else run "$mode"; fi
  recovered
  ssh etcd-2 mount --options-mode ignore --options remount,size=1g /var/lib
}

# Succeeds once the write is refused.
overfill() { [[ $(printf '%50000s' x | etcdctl put /big 2>&1) == *'database space exceeded'* ]]; }

full_quota() {
  page=runbooks/full-quota
  for fix in Compact 'Or raise the quota'; do
    until overfill; do :; done
    diagnose Check
    run "$fix"
    recovered
  done
  if overfill; then fail "the quota is as before"; fi
}

# To the member, an OOM kill is a SIGKILL.
out_of_memory() {
  page=runbooks/out-of-memory
  diagnose Check
  crash etcd-2
  run Fix
  recovered
}

expired_certificate() {
  page=runbooks/expired-certificate
  openssl req -new -key etcd-2.key -subj /CN=member -addext subjectAltName=DNS:etcd-2 |
    openssl x509 -req -copy_extensions copy -CA ca.crt -CAkey ca.key -days 0 | ssh etcd-2 'cat >/etc/etcd/etcd-2.crt'
  diagnose Check
  while ETCDCTL_COMMAND_TIMEOUT=2s ETCDCTL_DIAL_TIMEOUT=2s has_greeting etcd-2; do sleep 0.5; done
  run Fix
  recovered
}

restore() {
  page=runbooks/point-in-time-restore
  export archive=file:///mnt/backups/etcd
  verify 'The archive is behind'
  etcdctl del /app/ --prefix
  verify Check
  read -r line revision < <(tail -1 "$WORK/output" | sed -E 's/.*--line=(\S+) --revision=(\S+).*/\1 \2/')
  run 'Put keys back'
  recovered
  etcdctl del /app/ --prefix
  run 'Restore the cluster'
  run "$mode"
  recovered
}
