# The rules of the PrometheusRule. The chart puts the labels of the release's pods in the place of MEMBERS,
# seconds that follow from archive.interval in that of ARCHIVE_MAX_AGE, and runbookUrl in that of RUNBOOKS.
- alert: EtcdNoQuorum
  expr: max by (namespace, job) (keel_autopilot_failure_tolerance{MEMBERS}) < 0 or max by (namespace, job) (up{MEMBERS}) == 0 or absent(up{MEMBERS})
  for: 1m
  labels: {severity: critical}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.job }} has no quorum and takes no writes."
    description: "`etcdctl autopilot status` shows the survivors. A lost majority needs a manual recovery."
    runbook_url: RUNBOOKS/no-leader.md
- alert: EtcdNoFailureTolerance
  expr: max by (namespace, job) (keel_autopilot_failure_tolerance{MEMBERS}) == 0 and max by (namespace, job) (keel_autopilot_declared_members{MEMBERS}) >= 3
  for: 10m
  labels: {severity: critical}
  annotations:
    summary: "One more failure stops {{ $labels.namespace }}/{{ $labels.job }}."
    description: "`etcdctl autopilot status` names the members that are missing or sick."
    runbook_url: RUNBOOKS/sick-member.md
- alert: EtcdAlarm
  expr: max by (namespace, job, alarm_type) (etcd_debugging_server_alarms{MEMBERS}) > 0
  for: 1m
  labels: {severity: critical}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.job }} refuses writes: the alarm {{ $labels.alarm_type }} is raised."
    description: "NOSPACE: compact, delete keys or raise ETCD_QUOTA_BACKEND_BYTES. CORRUPT: repair the member that `etcdctl alarm list` names."
    runbook_url: RUNBOOKS/full-quota.md
- alert: EtcdOldCopyVoted
  expr: max by (namespace, job) (etcd_debugging_server_alarms{MEMBERS,alarm_type="CORRUPT",server_id="0"}) > 0 and max by (namespace, job) (keel_autopilot_quarantined_unique_copies{MEMBERS}) > 0
  for: 1m
  labels: {severity: critical}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.job }} may have lost acknowledged writes to an old copy of a volume."
    description: "`etcdctl autopilot quarantine list` shows the files that have them. Delete no volume."
    runbook_url: RUNBOOKS/corruption.md#quarantined-writes
- alert: EtcdQuarantinedWrites
  expr: max by (namespace, job, pod) (keel_autopilot_quarantined_unique_copies{MEMBERS}) > 0
  for: 10m
  labels: {severity: warning}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.pod }} keeps quarantined files that may hold writes which the cluster lacks."
    description: "`etcdctl autopilot quarantine list` shows them. They take space until you delete them."
    runbook_url: RUNBOOKS/corruption.md#quarantined-writes
- alert: EtcdForeignMember
  expr: max by (namespace, job) (keel_autopilot_strangers{MEMBERS}) > 0
  for: 10m
  labels: {severity: warning}
  annotations:
    summary: "Another deployment answers at a peer URL of {{ $labels.namespace }}/{{ $labels.job }}."
    description: "`etcdctl autopilot status` names the URL. Check its DNS record."
    runbook_url: RUNBOOKS/sick-member.md
- alert: EtcdMemberUnhealthy
  expr: max by (namespace, job, pod) (keel_member_health{MEMBERS,state="unavailable"} or keel_member_health{MEMBERS,cause=~"disk_full|disk_stalled|leader_unreachable"}) > 0
  for: 1m
  labels: {severity: critical}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.pod }} does not serve, or cannot help to commit writes."
    description: "`etcdctl endpoint status --cluster` names the cause. Stop no other member meanwhile."
    runbook_url: RUNBOOKS/sick-member.md
- alert: EtcdMemberDegraded
  expr: max by (namespace, job, pod) (keel_member_health{MEMBERS,state="degraded",cause=~"lagging|cpu_starved|slow_disk|slow_network"}) > 0
  for: 10m
  labels: {severity: warning}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.pod }} is slow."
    description: "`etcdctl endpoint status --cluster` names the cause."
    runbook_url: RUNBOOKS/sick-member.md
- alert: EtcdRollbackSuspended
  expr: max by (namespace, job, pod) (keel_rollback_suspended{MEMBERS}) > 0
  for: 1m
  labels: {severity: warning}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.pod }} is short of disk space, and etcd cannot start on its volume."
    description: Enlarge the volume, or delete keys and compact. Rollback resumes by itself.
    runbook_url: RUNBOOKS/full-disk.md
- alert: EtcdOverloaded
  expr: sum by (namespace, job, pod) (rate(keel_held_back_total{MEMBERS,outcome="refused"}[5m])) > 0
  for: 10m
  labels: {severity: warning}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.pod }} is overloaded and keeps refusing calls."
    description: "`etcdctl top` shows the throttled clients and the exhausted resource."
    runbook_url: RUNBOOKS/out-of-memory.md
- alert: EtcdCertificateExpires
  expr: min by (namespace, job, file) (keel_certificate_expiry_timestamp_seconds{MEMBERS}) - time() < 21 * 86400
  for: 10m
  labels: {severity: warning}
  annotations:
    summary: "The certificate {{ $labels.file }} of {{ $labels.namespace }}/{{ $labels.job }} has less than three weeks left."
    description: Renew its Secret. The members need no restart.
    runbook_url: RUNBOOKS/expired-certificate.md
- alert: EtcdNotAsDeclared
  expr: max by (namespace, job) (keel_autopilot_at_rest{MEMBERS}) == 0
  for: 30m
  labels: {severity: warning}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.job }} does not have its desired membership."
    description: "`etcdctl autopilot status` says what it waits for."
    runbook_url: RUNBOOKS/sick-member.md
- alert: EtcdFrequentLeaderChanges
  expr: max by (namespace, job) (increase(etcd_server_leader_changes_seen_total{MEMBERS}[15m])) > 5
  for: 5m
  labels: {severity: warning}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.job }} keeps changing its leader."
    description: Members lack processor time, a fast disk or a steady network.
    runbook_url: RUNBOOKS/no-leader.md
- alert: EtcdSlowDisk
  expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{MEMBERS}[5m])) > 0.5
  for: 10m
  labels: {severity: warning}
  annotations:
    summary: "Commits of {{ $labels.namespace }}/{{ $labels.pod }} wait more than half a second for the disk."
    description: Look for other writers on the device, or use a faster storage class.
    runbook_url: RUNBOOKS/sick-member.md
- alert: EtcdNearQuota
  # With --compact-at-quota, history alone takes up to 90%.
  expr: >-
    max by (namespace, job) (etcd_mvcc_db_total_size_in_use_in_bytes{MEMBERS} / etcd_server_quota_backend_bytes{MEMBERS}) > 0.9
    or max by (namespace, job) (etcd_mvcc_db_total_size_in_use_in_bytes{MEMBERS} / etcd_server_quota_backend_bytes{MEMBERS}) > 0.8
    unless on (namespace, job) keel_flag_enabled{MEMBERS,name="compact-at-quota"} == 1
  for: 10m
  labels: {severity: warning}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.job }} has used more than 80% of its quota."
    description: "`etcdctl usage` shows what takes the space. Compact, or raise ETCD_QUOTA_BACKEND_BYTES."
    runbook_url: RUNBOOKS/full-quota.md
- alert: EtcdArchiveNotRestorable
  expr: min by (namespace, job) (keel_archive_restorable_age_seconds{MEMBERS}) > ARCHIVE_MAX_AGE
  for: 5m
  labels: {severity: critical}
  annotations:
    summary: "The archive of {{ $labels.namespace }}/{{ $labels.job }} is more than ARCHIVE_MAX_AGE seconds behind."
    description: The leader's log says why it cannot be written.
    runbook_url: RUNBOOKS/point-in-time-restore.md#the-archive-is-behind
