//! The identity and the configuration of simulated members, on both levels.

use crate::language::Knobs;
use crate::machine::random::Random;
use keel_core::limits::LEASE_CHECKPOINT_INTERVAL;
use keel_core::node::{AutoCompaction, Config};
use keel_core::storage::planner::FileOptions;
use keel_core::{Entry, NodeId, RawEntry};
use keel_server::config::{CompactionPace, Limits};
pub(crate) use keel_turmoil::internal::INLINE_PASSWORD_THREADS;
use keel_wire::messages::convert::decode_entry;
use std::time::Duration;

/// The id of every simulated cluster.
pub(crate) const CLUSTER: u64 = 0x6b65_656c;

const FIRST_ID: u64 = 0x9e37_79b9_7f4a_7c7f;

/// How often `watchers` get a progress notification, on every driver. They check those, too.
pub(crate) const WATCH_PROGRESS: Duration = Duration::from_millis(500);

/// The default of `--max-snapshots`.
pub(crate) const CHECKPOINTS_KEPT: usize = 5;

/// The versions that a compaction processes between two pauses, if it pauses.
const COMPACTION_BATCH: u64 = 3;

/// A member's name. Members are counted from zero.
pub(crate) fn name(at: usize) -> String {
    format!("n{}", at + 1)
}

/// A member's id, which takes all 64 bits. Ids rise with the members' numbers, and their encodings
/// fall, by which etcd's database sorts some of them.
pub(crate) fn id(at: usize) -> NodeId {
    NodeId(FIRST_ID + ((at as u64) << 56) - at as u64)
}

/// The member with this id, counted from zero.
pub(crate) fn number(id: NodeId) -> usize {
    usize::from(id.0.to_be_bytes()[0].wrapping_sub(FIRST_ID.to_be_bytes()[0]))
}

pub(crate) fn url(at: usize, port: u16) -> String {
    format!("http://{}:{port}", name(at))
}

/// Parses a log entry for the core.
pub(crate) fn parse_entry(raw: RawEntry) -> Option<Entry> {
    decode_entry(raw).ok()
}

/// The budget of memory of a member's `boot`-th start: the plan's, or another one with other flags.
pub(crate) fn memory_of_start(at: usize, boot: u64, knobs: &Knobs) -> usize {
    let mut random = Random::stream(knobs.seed, &format!("memory {at} {boot}"));
    let factor = if random.happens(knobs.flags) { *random.pick(&[0, 1, 8]) } else { 1 };
    match knobs.memory * factor {
        0 => usize::MAX,
        bytes => usize::try_from(bytes).unwrap_or(usize::MAX),
    }
}

/// The limits of a whole server's `boot`-th start.
pub(crate) fn limits_of_start(at: usize, boot: u64, knobs: &Knobs) -> Limits {
    let mut limits = Limits::default();
    if knobs.is_miniature() {
        limits.keepalive_interval = Duration::from_secs(4);
        limits.keepalive_timeout = Duration::from_secs(1);
    }
    if knobs.is_miniature() || knobs.watchers > 0 {
        limits.watch_progress = WATCH_PROGRESS;
    }
    match memory_of_start(at, boot, knobs) {
        usize::MAX => limits,
        memory_bytes => Limits { memory_bytes, ..limits },
    }
}

/// The sizes and numbers of a member's files.
pub(crate) fn file_options(knobs: &Knobs) -> FileOptions {
    let usual = FileOptions { segment_bytes: knobs.segment, ..FileOptions::default() };
    if !knobs.is_miniature() {
        return FileOptions { checkpoints_kept: CHECKPOINTS_KEPT, ..usual };
    }
    FileOptions { segments_kept: 2, state_bytes: 64 << 10, piece_bytes: 16 << 10, ..usual }
}

/// The budget of a running member, whose container may be resized every second.
pub(crate) fn memory_at(at: usize, now: keel_core::Instant, knobs: &Knobs) -> usize {
    memory_of_start(at, now.since(keel_core::Instant(0)).as_secs(), knobs)
}

/// The pauses of compactions, if there are any.
pub(crate) fn compaction_pace(knobs: &Knobs) -> Option<CompactionPace> {
    let pause = knobs.compact_pause;
    (!pause.is_zero()).then_some(CompactionPace { versions: COMPACTION_BATCH, pause })
}

/// The node's configuration, as etcd's flags would set it.
pub(crate) fn config(at: usize, knobs: &Knobs) -> Config {
    Config {
        id: id(at),
        cluster_id: CLUSTER,
        name: name(at),
        client_urls: vec![url(at, 2379)],
        version: String::from("3.7.0"),
        heartbeat: knobs.tick,
        election: knobs.tick * 10,
        pre_vote: knobs.pre_vote > 0,
        snapshot_count: knobs.checkpoint,
        catch_up_entries: knobs.catch_up,
        append_bytes: usize::try_from(knobs.append).unwrap_or(usize::MAX),
        lease_checkpoint: knobs.lease_ttl > LEASE_CHECKPOINT_INTERVAL,
        quota_bytes: knobs.quota.cast_signed(),
        strict_reconfig: knobs.strict > 0,
        learners_max: 1,
        auto_compaction: match knobs.retention {
            Duration::ZERO => AutoCompaction::Off,
            retention => AutoCompaction::Periodic(retention),
        },
    }
}

/// The configuration of a member's `boot`-th start: the plan's, or with other flags than its peers
/// and its own last start have.
pub(crate) fn config_of_start(at: usize, boot: u64, knobs: &Knobs) -> Config {
    let usual = config(at, knobs);
    let mut random = Random::stream(knobs.seed, &format!("flags {at} {boot}"));
    if !random.happens(knobs.flags) {
        return usual;
    }
    let periodic = AutoCompaction::Periodic(knobs.tick * 5);
    Config {
        name: format!("{}.{boot}", usual.name),
        version: String::from(*random.pick(&["3.7.0", "3.7.0", "3.6.0"])),
        snapshot_count: random.between(1, knobs.checkpoint),
        catch_up_entries: random.between(0, knobs.catch_up),
        lease_checkpoint: random.happens(500),
        quota_bytes: usual.quota_bytes * *random.pick(&[0, 1, 2, 4]),
        strict_reconfig: usual.strict_reconfig && random.happens(500),
        learners_max: *random.pick(&[1, 2, 3]),
        auto_compaction: *random.pick(&[
            AutoCompaction::Off,
            periodic,
            AutoCompaction::Revision(5),
        ]),
        ..usual
    }
}
