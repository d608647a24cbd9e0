# The rules of the PrometheusRule. The chart puts the labels of the release's pods in the place of MEMBERS.
- alert: EtcdNoQuorum
  expr: max by (namespace, job) (keel_autopilot_failure_tolerance{MEMBERS}) < 0 or max by (namespace, job) (up{MEMBERS}) == 0 or absent(up{MEMBERS})
  for: 1m
  labels: {severity: critical}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.job }} has no quorum and takes no writes."
    description: "`etcdctl autopilot status` shows the survivors. A lost majority is not mended by itself."
- alert: EtcdNoFailureTolerance
  expr: max by (namespace, job) (keel_autopilot_failure_tolerance{MEMBERS}) == 0 and max by (namespace, job) (keel_autopilot_declared_members{MEMBERS}) >= 3
  for: 10m
  labels: {severity: critical}
  annotations:
    summary: "One more failure stops {{ $labels.namespace }}/{{ $labels.job }}."
    description: "`etcdctl autopilot status` names the members that are missing."
- alert: EtcdNotAsDeclared
  expr: max by (namespace, job) (keel_autopilot_at_rest{MEMBERS}) == 0
  for: 30m
  labels: {severity: warning}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.job }} does not have its declared members."
    description: "`etcdctl autopilot status` says what it waits for."
- alert: EtcdFrequentLeaderChanges
  expr: max by (namespace, job) (increase(etcd_server_leader_changes_seen_total{MEMBERS}[15m])) > 5
  for: 5m
  labels: {severity: warning}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.job }} keeps changing its leader."
    description: Members lack processor time, a fast disk or a steady network.
- alert: EtcdSlowDisk
  expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{MEMBERS}[5m])) > 0.5
  for: 10m
  labels: {severity: warning}
  annotations:
    summary: "Commits of {{ $labels.namespace }}/{{ $labels.pod }} wait more than half a second for the disk."
    description: Look for other writers on the device, or use a faster storage class.
- alert: EtcdNearQuota
  expr: max by (namespace, job) (etcd_mvcc_db_total_size_in_use_in_bytes{MEMBERS} / etcd_server_quota_backend_bytes{MEMBERS}) > 0.8
  for: 10m
  labels: {severity: warning}
  annotations:
    summary: "{{ $labels.namespace }}/{{ $labels.job }} has used more than 80% of its quota."
    description: "`etcdctl usage` shows what takes the space. Compact, or raise ETCD_QUOTA_BACKEND_BYTES."
- alert: EtcdArchiveNotRestorable
  expr: min by (namespace, job) (keel_archive_restorable_age_seconds{MEMBERS}) > 300
  for: 5m
  labels: {severity: critical}
  annotations:
    summary: "The archive of {{ $labels.namespace }}/{{ $labels.job }} lacks more than the last five minutes."
    description: The leader's log says why it cannot be written.
