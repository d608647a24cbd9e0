//! The limits of the system, and the relations between them.

use core::time::Duration;

/// The highest cluster version that members support.
pub const CLUSTER_VERSION: &str = "3.7.0";

/// The default of etcd's `--quota-backend-bytes`.
pub const QUOTA_DEFAULT: i64 = 2 * 1024 * 1024 * 1024;

/// Entries applied in one step. If more are committed, `deadline()` is due at once.
pub const APPLY_MAX: usize = 4096;

/// The size from which on the cost of an entry lies in its bytes. Its command then shares the entry's memory,
/// and its checksum for the checkpoint is computed while it is in the CPU's cache.
pub const LARGE_ENTRY_BYTES: usize = 16 * 1024;

/// Bytes of large entries after which a step applies no more. So their first clients are answered
/// while the others are applied.
pub const APPLY_LARGE_BYTES: usize = 64 * 1024;

/// The size from which on the cost of a commit lies in its bytes. It then waits for no further writes, is
/// not copied through a mapping, and the segments for it are not filled with zeros.
pub const LARGE_COMMIT_BYTES: u64 = 128 * 1024;

/// Keys that one step of a large read or write visits: some tenths of a millisecond.
pub const STEP_KEYS: usize = 256;

/// The bytes of a value that take as long to copy or compare as it takes to visit a key.
pub const STEP_BYTES_PER_KEY: usize = 1024;

/// The most keys that a request may visit and still be executed at once. A larger one takes steps.
pub const SMALL_REQUEST_KEYS: u64 = 128;

/// History records visited by one step of a compaction.
pub const COMPACT_MAX: usize = 256;

/// The most versions, leases, chunks or watches that a step of any machine goes through, besides those of the entries
/// that it applies: a few milliseconds. The simulator checks this.
pub const STEP_WORK_MAX: u64 = 4096;

/// Leases whose timers one step starts, or moves in their order.
pub(crate) const LEASE_STEP_MAX: usize = 512;

/// Requests that time out in one step.
pub(crate) const EXPIRE_MAX: usize = 512;

/// Chunks of a checkpoint that one step begins to serve from their file.
pub(crate) const ADOPT_MAX: usize = 1024;

/// Chunks of the history visited by one step of a defragmentation.
pub const DEFRAGMENT_MAX: u64 = 128;

/// Bytes of log entries, or of their changes, after which a checkpoint is due, however few the entries are.
/// This limits the changes in the heap, the replay at a restart and the size of the log on disk. A small
/// [budget of memory](crate::Resources) lowers this limit and the next two.
pub const CHECKPOINT_LOG_BYTES: usize = 32 * 1024 * 1024;
/// Bytes of applied entries kept in memory for followers that do not respond. One that is further behind
/// when it comes back gets a snapshot.
pub const CATCH_UP_BYTES: usize = 32 * 1024 * 1024;
/// [`CATCH_UP_BYTES`] for a follower that responds, or receives a snapshot. The limit keeps one with a
/// stalled disk from filling the leader's memory.
pub const FOLLOW_UP_BYTES: usize = 512 * 1024 * 1024;
/// [`CATCH_UP_BYTES`] in a cluster of one member: nobody would ask for the entries, since a member that
/// joins gets a snapshot. This bounds a lone member's memory.
pub const LONE_LOG_BYTES: usize = 64 * 1024;

/// The memory of an entry besides its payload: its place in the log, and its parsed command.
pub const ENTRY_OVERHEAD_BYTES: usize = 256;

/// For how long at a time a leader holds back large writes for a follower that is about to need a snapshot. It is well
/// below the time for which a write may wait.
pub const FOLLOWER_WAIT_MAX: Duration = Duration::from_secs(2);

/// Compacted entries removed from memory in one step while the member is idle: about a millisecond
/// of work if they are not in the CPU's cache.
pub const LOG_FORGET_MAX: usize = 512;

/// Proposals are refused while more than this many committed entries wait to be applied, as in
/// etcd.
pub const APPLY_LAG_MAX: u64 = 5000;

/// The maximum size of an encoded `InternalRaftRequest`; etcd's `--max-request-bytes` default.
pub const REQUEST_BYTES_MAX: usize = 1_572_864;

/// The maximum size of an entry that writes, whatever `--max-request-bytes` is: the 64 versions of a chunk
/// must stay below 4 GiB.
pub const ENTRY_BYTES_MAX: usize = 63 * 1024 * 1024;

/// The bytes that a lease takes of the quota, as in etcd.
pub const LEASE_BYTES: i64 = 64;

/// Bytes of proposals that the clients of a member may have in the log's pipeline; further ones wait. A small
/// write waits for no more than these. A small [budget of memory](crate::Resources) lowers this.
pub const PROPOSED_BYTES: usize = 4 * 1024 * 1024;
/// [`PROPOSED_BYTES`] while checkpoints, the application of entries or a follower lag behind the log.
pub const PROPOSED_BYTES_LAGGING: usize = 64 * 1024;

/// The maximum number of operations in one list of a transaction; etcd's `--max-txn-ops` default.
pub const TXN_OPS_MAX: usize = 128;

/// The maximum number of changes in a store per revision, on average: a request holds fewer puts,
/// and each key that was put is deleted at most once.
pub const CHANGES_MAX: u64 = REQUEST_BYTES_MAX as u64;

/// The maximum size of the name of a user or a role, in bytes: that of a key in etcd's database.
pub const NAME_BYTES_MAX: usize = 32 * 1024;

/// The maximum time to live of a lease in seconds, as in etcd.
pub const LEASE_TTL_MAX: i64 = 9_000_000_000;

/// The maximum number of leases revoked per second, as in etcd.
pub const LEASE_REVOKE_RATE: usize = 1000;

/// How often the leader checks for expired leases, as in etcd.
pub const LEASE_EXPIRY_INTERVAL: Duration = Duration::from_millis(500);

/// The maximum size of the entries in one append message, as in etcd.
pub const APPEND_BYTES_MAX: usize = 512 * 1024;

/// The maximum number of append messages in flight to one follower, as in etcd.
pub const APPENDS_IN_FLIGHT_MAX: usize = 512;

/// How often the leader writes lease checkpoints, as in etcd. Only leases with more time left get
/// one.
pub const LEASE_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(300);

/// The maximum number of proposals that a follower forwards in one message.
pub const FORWARDED_MAX: usize = 64;
/// The maximum number of such messages, if they are full, that a leader queues during a leadership transfer
/// or while it lags.
pub const HELD_PROPOSALS_MAX: usize = 4096;

/// The maximum number of leases in one lease checkpoint entry, as in etcd.
pub const LEASE_CHECKPOINT_BATCH_MAX: usize = 1000;

/// The constant part of etcd's request timeout; two election timeouts are added to it.
pub const REQUEST_TIMEOUT_BASE: Duration = Duration::from_secs(5);

/// The events of several revisions are combined into one watch response up to this many encoded
/// bytes.
pub const WATCH_ANSWER_BYTES: usize = 256 * 1024;

/// How much larger than a request etcd's gRPC messages may be. A watch response with `fragment` is
/// split if it would reach the maximum request size plus this.
pub const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;

/// The maximum number of history records that unsynced watches read in one step.
pub const WATCH_SCAN_MAX: usize = 1024;

/// The events that one such step gives to equal watches together. The more they are, the less it reads.
pub const WATCH_FAN_OUT_MAX: usize = 64 * 1024;

/// The events that one step of a server's hub may handle, each counted once and again for each range of keys
/// that it matches. More are read from the history, in several steps.
pub const WATCH_STEP_MAX: usize = 128 * 1024;

/// For how long a hub keeps the state before a compaction if responses still refer to it, and how many such states.
pub const WATCH_GRACE: Duration = Duration::from_secs(30);
/// See [`WATCH_GRACE`].
pub const WATCH_GRACE_STATES: usize = 2;

/// The maximum number of unsynced watches that are processed together in one step.
pub const WATCH_CATCH_UP_MAX: usize = 1024;

/// The interval of progress notifications for idle watches that requested them; etcd's default.
pub const WATCH_PROGRESS_INTERVAL: Duration = Duration::from_secs(600);

/// The size of a log segment, as in etcd.
pub const SEGMENT_BYTES: u64 = 64 * 1024 * 1024;
/// The size of the first log segment after a start.
pub const FIRST_SEGMENT_BYTES: u64 = 4 * 1024 * 1024;

/// The maximum size of a state file, unless a single chunk is larger.
pub const STATE_BYTES: u64 = 32 * 1024 * 1024;

/// The maximum size of one write on the bulk lane. Larger ones stall concurrent commits.
pub const PIECE_BYTES: u64 = 128 * 1024;

/// The maximum size of a group commit, unless a single write is larger.
pub const GROUP_BYTES: u64 = 4 * 1024 * 1024;

/// The unit in which data format 1 ends its writes.
pub const SECTOR: usize = 512;

/// The unit in which the operating system writes a file back, and that a torn write can damage.
pub const PAGE: usize = 4096;

const _: () = assert!(REQUEST_BYTES_MAX as u64 * 8 < SEGMENT_BYTES);
const _: () = assert!(PAGE.is_multiple_of(SECTOR));
const _: () = assert!(WATCH_ANSWER_BYTES < GRPC_OVERHEAD_BYTES);
const _: () = assert!(COMPACT_MAX < APPLY_MAX);
const _: () = assert!(PIECE_BYTES.is_multiple_of(PAGE as u64));
const _: () = assert!(GROUP_BYTES * 2 < SEGMENT_BYTES);

/// The leader priority of a member that has none configured.
pub const LEADER_PRIORITY_DEFAULT: u8 = 50;
/// The highest leader priority.
pub const LEADER_PRIORITY_MAX: u8 = 100;
