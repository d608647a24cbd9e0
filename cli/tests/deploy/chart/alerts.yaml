# Series with a value for each of 40 minutes, in promtool's notation, and all alerts that fire at the end. alerts.rs adds
# the release's labels, and `up{}` where it is missing. The archive's interval is a minute.
a healthy cluster:
  series:
    keel_autopilot_failure_tolerance{}: 1+0x40
    keel_autopilot_declared_members{}: 3+0x40
    keel_autopilot_at_rest{}: 1+0x40
    keel_autopilot_strangers{}: 0+0x40
    keel_autopilot_quarantined_unique_copies{}: 0+0x40
    keel_member_health{state='healthy'}: 1+0x40
    keel_rollback_suspended{}: 0+0x40
    keel_held_back_total{outcome='refused'}: 7+0x40
    keel_certificate_expiry_timestamp_seconds{}: 1900000+0x40
    keel_archive_restorable_age_seconds{}: 480+0x40
    etcd_debugging_server_alarms{alarm_type='NOSPACE'}: 1+0x30 0+0x9
    etcd_server_leader_changes_seen_total{}: 9+0x40
    etcd_mvcc_db_total_size_in_use_in_bytes{}: 79+0x40
    etcd_server_quota_backend_bytes{}: 100+0x40
  firing: []
a rollout:
  series:
    keel_autopilot_failure_tolerance{pod='a'}: 1+0x35 0+0x4
    keel_autopilot_failure_tolerance{pod='b'}: 1+0x35 -1+0x4
    keel_autopilot_declared_members{}: 3+0x40
    keel_autopilot_at_rest{}: 1+0x35 0+0x4
  firing: []
a single member:
  series:
    keel_autopilot_failure_tolerance{}: 0+0x40
    keel_autopilot_declared_members{}: 1+0x40
  firing: []
a lost majority:
  series:
    keel_autopilot_failure_tolerance{}: 1+0x38 -1 -1
  firing: [EtcdNoQuorum]
no member answers:
  series:
    up{}: 1+0x38 0 0
  firing: [EtcdNoQuorum]
no pod exists:
  series:
    up{}: 1+0x37 stale
  firing: [EtcdNoQuorum]
a hung disk:
  series:
    keel_member_health{state='degraded',cause='disk_stalled'}: 1+0x40
    keel_autopilot_failure_tolerance{}: 0+0x40
    keel_autopilot_declared_members{}: 3+0x40
  firing: [EtcdMemberUnhealthy, EtcdNoFailureTolerance]
a slow disk:
  series:
    keel_member_health{state='degraded',cause='slow_disk'}: 1+0x40
    etcd_disk_wal_fsync_duration_seconds_bucket{le='0.512'}: 0+90x40
    etcd_disk_wal_fsync_duration_seconds_bucket{le='+Inf'}: 0+100x40
    etcd_server_leader_changes_seen_total{}: 0+1x40
    keel_held_back_total{outcome='refused'}: 0+1x40
  firing: [EtcdMemberDegraded, EtcdSlowDisk, EtcdFrequentLeaderChanges, EtcdOverloaded]
no space:
  series:
    etcd_debugging_server_alarms{alarm_type='NOSPACE',pod='a'}: 1+0x40
    etcd_debugging_server_alarms{alarm_type='NOSPACE',pod='b'}: 1+0x40
    keel_flag_enabled{name='compact-at-quota'}: 0+0x40
    etcd_mvcc_db_total_size_in_use_in_bytes{}: 81+0x40
    etcd_server_quota_backend_bytes{}: 100+0x40
    keel_rollback_suspended{}: 1+0x40
  firing: [EtcdAlarm, EtcdNearQuota, EtcdRollbackSuspended]
history that is compacted at the quota:
  series:
    keel_flag_enabled{name='compact-at-quota'}: 1+0x40
    etcd_mvcc_db_total_size_in_use_in_bytes{}: 89+0x40
    etcd_server_quota_backend_bytes{}: 100+0x40
  firing: []
live data that no compaction removes:
  series:
    keel_flag_enabled{name='compact-at-quota'}: 1+0x40
    etcd_mvcc_db_total_size_in_use_in_bytes{}: 91+0x40
    etcd_server_quota_backend_bytes{}: 100+0x40
  firing: [EtcdNearQuota]
hashes differ without a majority:
  series:
    etcd_debugging_server_alarms{alarm_type='CORRUPT',server_id='0'}: 1+0x40
    keel_autopilot_quarantined_unique_copies{}: 0+0x40
  firing: [EtcdAlarm]
an old copy has voted:
  series:
    etcd_debugging_server_alarms{alarm_type='CORRUPT',server_id='0',pod='a'}: 1+0x40
    keel_autopilot_quarantined_unique_copies{pod='b'}: 1+0x40
  firing: [EtcdAlarm, EtcdOldCopyVoted, EtcdQuarantinedWrites]
another deployment at a peer's address:
  series:
    keel_autopilot_strangers{}: 1+0x40
    keel_autopilot_at_rest{}: 0+0x40
  firing: [EtcdForeignMember, EtcdNotAsDeclared]
a certificate with twenty days left:
  series:
    keel_certificate_expiry_timestamp_seconds{}: 1728000+0x40
  firing: [EtcdCertificateExpires]
the archive falls behind:
  series:
    keel_archive_restorable_age_seconds{}: 0+60x40
  firing: [EtcdArchiveNotRestorable]
