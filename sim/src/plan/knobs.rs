//! The parameters of a simulation: sizes, speeds, and the rates of spontaneous faults.

use super::{Span, parse_duration};
use std::fmt;
use std::time::Duration;

/// The parameters. The defaults are those without faults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Knobs {
    /// The seed of everything that the other knobs leave open.
    pub seed: u64,
    /// Changes only the network's randomness: a shrunk plan sends fewer messages, and so sees
    /// different network delays.
    pub network: u64,
    /// Number of initial members.
    pub members: u64,
    /// Number of members that may be added later. Their numbers follow those of the initial ones.
    pub spare: u64,
    /// Whether membership changes that could cost the quorum are refused: 0 or 1.
    pub strict: u64,
    /// Number of clients that read and write.
    pub clients: u64,
    /// Number of clients that watch.
    pub watchers: u64,
    /// How long a watcher needs for a response before it reads the next one.
    pub linger: Duration,
    /// Number of keys that clients share.
    pub keys: u64,
    /// Mean pause of a client between two operations.
    pub think: Duration,
    /// Timeout of a client's request.
    pub patience: Duration,
    /// Per mille of operations without a response that their client retries.
    pub retries: u64,
    /// Per mille of operations that only read.
    pub reads: u64,
    /// Per mille of operations that create, renew or use leases.
    pub leases: u64,
    /// Raft's tick, which is the heartbeat interval. The election timeout is ten ticks.
    pub tick: Duration,
    /// Mean delay of a message.
    pub delay: Duration,
    /// Per mille of messages that are lost.
    pub drop: u64,
    /// Per mille of messages that are duplicated.
    pub duplicate: u64,
    /// Whether messages between two members stay in order, as on one connection: 0 or 1.
    pub in_order: u64,
    /// Per mille of messages that take a hundred times as long.
    pub straggle: u64,
    /// The most messages in flight from one member to another; zero means no limit.
    pub queue: u64,
    /// Mean duration of a sync.
    pub sync: Duration,
    /// Per mille of syncs before which the device writes a dirty sector by itself.
    pub write_back: u64,
    /// Log entries between two checkpoints.
    pub checkpoint: u64,
    /// Log entries that are kept in memory after a checkpoint.
    pub catch_up: u64,
    /// The most bytes of entries in one message, which always has at least one entry.
    pub append: u64,
    /// Size of a log segment in bytes.
    pub segment: u64,
    /// The most that members' clocks are too fast or too slow, per mille.
    pub skew: u64,
    /// Whether candidates hold a pre-vote: 0 or 1.
    pub pre_vote: u64,
    /// Per mille of starts in which a member runs the first release, or etcd: it appends forwarded
    /// proposals in any term, or forwards them again.
    pub old: u64,
    /// The pause of a compaction after a few versions.
    pub compact_pause: Duration,
    /// How far an archive of the cluster may be behind; zero means that there is none.
    pub archive: Duration,
    /// Per mille of requests to the archive's store that fail; half of them have an effect.
    pub store_faults: u64,
    /// Per mille of requests at which that store loses objects, cuts one short, or does not store one that it
    /// seems to have; with a `stranger`, also at which a copy of the cluster adds a run to its line.
    pub store_losses: u64,
    /// The kinds of requests that it refuses, as a sum: 1 listings, 2 writes, 4 deletions. With 8 it refuses
    /// all but listings, and those are empty, as in a file share that is not mounted. With 16 it keeps only half
    /// of each run.
    pub store_refuses: u64,
    /// Per mille of an archiver's steps at which another cluster with the same id writes to that store.
    pub stranger: u64,
    /// Per mille of cuts that refuse connections instead of dropping packets.
    pub refuse: u64,
    /// Per mille of inputs after which the driver takes further ones before it polls.
    pub batch: u64,
    /// Mean pause between two requests of any kind and shape; zero means that there are none.
    pub variety: Duration,
    /// The most bytes of a large key or value in those requests.
    pub large: u64,
    /// Per mille of their writes that are about more keys than one step handles.
    pub bulk: u64,
    /// The hundreds of keys that such a write puts.
    pub bulk_size: u64,
    /// How long a member needs to read or write one version of a key.
    pub work: Duration,
    /// Per mille of watch streams that go through a gRPC proxy.
    pub proxy: u64,
    /// Per mille of starts in which a member opens the way back to etcd. Of the others, a third as many close it.
    pub way_back: u64,
    /// The quota in bytes; zero means none.
    pub quota: u64,
    /// A member's budget of memory in bytes; zero means none.
    pub memory: u64,
    /// The history that periodic auto-compaction keeps; zero means that there is none.
    pub retention: Duration,
    /// The time to live of clients' leases. Those above five minutes get lease checkpoints.
    pub lease_ttl: Duration,
    /// Per mille of starts in which a member has other flags.
    pub flags: u64,
    /// Number of shards of each whole server.
    pub shards: u64,
    /// Duration of the phase with faults. The quiescent phase follows.
    pub run: Duration,
}

impl Default for Knobs {
    fn default() -> Knobs {
        Knobs {
            seed: 1,
            network: 0,
            members: 3,
            spare: 0,
            strict: 1,
            clients: 3,
            watchers: 1,
            linger: Duration::ZERO,
            keys: 3,
            think: Duration::from_millis(20),
            patience: Duration::from_secs(3),
            retries: 0,
            reads: 400,
            leases: 50,
            tick: Duration::from_millis(100),
            delay: Duration::from_micros(500),
            drop: 0,
            duplicate: 0,
            in_order: 0,
            straggle: 0,
            queue: 0,
            sync: Duration::from_micros(300),
            write_back: 0,
            checkpoint: 200,
            catch_up: 50,
            append: 512 << 10,
            segment: 64 << 10,
            skew: 0,
            pre_vote: 1,
            old: 0,
            compact_pause: Duration::ZERO,
            archive: Duration::ZERO,
            store_faults: 0,
            store_losses: 0,
            store_refuses: 0,
            stranger: 0,
            refuse: 300,
            batch: 0,
            variety: Duration::ZERO,
            large: 0,
            bulk: 0,
            bulk_size: 3,
            work: Duration::ZERO,
            proxy: 0,
            way_back: 0,
            quota: 0,
            memory: 0,
            retention: Duration::ZERO,
            lease_ttl: Duration::from_secs(3),
            flags: 0,
            shards: 1,
            run: Duration::from_secs(10),
        }
    }
}

/// A reference to one knob.
pub enum KnobRef<'a> {
    /// A number.
    Count(&'a mut u64),
    /// A duration.
    Span(&'a mut Duration),
}

impl Knobs {
    /// The names of all knobs.
    pub const NAMES: [&'static str; 52] = [
        "seed",
        "network",
        "members",
        "spare",
        "strict",
        "clients",
        "watchers",
        "linger",
        "keys",
        "think",
        "patience",
        "retries",
        "reads",
        "leases",
        "tick",
        "delay",
        "drop",
        "duplicate",
        "in-order",
        "straggle",
        "queue",
        "sync",
        "write-back",
        "checkpoint",
        "catch-up",
        "append",
        "segment",
        "skew",
        "pre-vote",
        "old",
        "compact-pause",
        "archive",
        "store-faults",
        "store-losses",
        "store-refuses",
        "stranger",
        "refuse",
        "batch",
        "variety",
        "large",
        "bulk",
        "bulk-size",
        "work",
        "proxy",
        "way-back",
        "quota",
        "memory",
        "retention",
        "lease-ttl",
        "flags",
        "shards",
        "run",
    ];

    /// The knob of this name.
    pub fn knob_mut(&mut self, name: &str) -> Option<KnobRef<'_>> {
        Some(match name {
            "seed" => KnobRef::Count(&mut self.seed),
            "network" => KnobRef::Count(&mut self.network),
            "members" => KnobRef::Count(&mut self.members),
            "spare" => KnobRef::Count(&mut self.spare),
            "strict" => KnobRef::Count(&mut self.strict),
            "clients" => KnobRef::Count(&mut self.clients),
            "watchers" => KnobRef::Count(&mut self.watchers),
            "linger" => KnobRef::Span(&mut self.linger),
            "keys" => KnobRef::Count(&mut self.keys),
            "think" => KnobRef::Span(&mut self.think),
            "patience" => KnobRef::Span(&mut self.patience),
            "retries" => KnobRef::Count(&mut self.retries),
            "reads" => KnobRef::Count(&mut self.reads),
            "leases" => KnobRef::Count(&mut self.leases),
            "tick" => KnobRef::Span(&mut self.tick),
            "delay" => KnobRef::Span(&mut self.delay),
            "drop" => KnobRef::Count(&mut self.drop),
            "duplicate" => KnobRef::Count(&mut self.duplicate),
            "in-order" => KnobRef::Count(&mut self.in_order),
            "straggle" => KnobRef::Count(&mut self.straggle),
            "queue" => KnobRef::Count(&mut self.queue),
            "sync" => KnobRef::Span(&mut self.sync),
            "write-back" => KnobRef::Count(&mut self.write_back),
            "checkpoint" => KnobRef::Count(&mut self.checkpoint),
            "catch-up" => KnobRef::Count(&mut self.catch_up),
            "append" => KnobRef::Count(&mut self.append),
            "segment" => KnobRef::Count(&mut self.segment),
            "skew" => KnobRef::Count(&mut self.skew),
            "pre-vote" => KnobRef::Count(&mut self.pre_vote),
            "old" => KnobRef::Count(&mut self.old),
            "compact-pause" => KnobRef::Span(&mut self.compact_pause),
            "archive" => KnobRef::Span(&mut self.archive),
            "store-faults" => KnobRef::Count(&mut self.store_faults),
            "store-losses" => KnobRef::Count(&mut self.store_losses),
            "store-refuses" => KnobRef::Count(&mut self.store_refuses),
            "stranger" => KnobRef::Count(&mut self.stranger),
            "refuse" => KnobRef::Count(&mut self.refuse),
            "batch" => KnobRef::Count(&mut self.batch),
            "variety" => KnobRef::Span(&mut self.variety),
            "bulk" => KnobRef::Count(&mut self.bulk),
            "bulk-size" => KnobRef::Count(&mut self.bulk_size),
            "work" => KnobRef::Span(&mut self.work),
            "proxy" => KnobRef::Count(&mut self.proxy),
            "way-back" => KnobRef::Count(&mut self.way_back),
            "large" => KnobRef::Count(&mut self.large),
            "quota" => KnobRef::Count(&mut self.quota),
            "memory" => KnobRef::Count(&mut self.memory),
            "retention" => KnobRef::Span(&mut self.retention),
            "lease-ttl" => KnobRef::Span(&mut self.lease_ttl),
            "flags" => KnobRef::Count(&mut self.flags),
            "shards" => KnobRef::Count(&mut self.shards),
            "run" => KnobRef::Span(&mut self.run),
            _ => return None,
        })
    }

    /// The seed of the network's randomness.
    #[must_use]
    pub fn network_seed(&self) -> u64 {
        self.seed ^ self.network.rotate_left(32)
    }

    /// Sets a knob to a value in the syntax of plans.
    ///
    /// # Errors
    ///
    /// If there is no such knob, or the value is not valid.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match self.knob_mut(name).ok_or_else(|| format!("unknown knob {name:?}"))? {
            KnobRef::Span(slot) => *slot = parse_duration(value)?,
            KnobRef::Count(slot) => {
                *slot = value.parse().map_err(|_| format!("{value:?} is not a number"))?;
            }
        }
        Ok(())
    }

    /// Checks the limits of the values.
    pub(super) fn check(&self) -> Result<(), String> {
        let least = |name, value: u64, least: u64| match value >= least {
            true => Ok(()),
            false => Err(format!("{name} must be at least {least}")),
        };
        least("members", self.members, 1)?;
        least("shards", self.shards, 1)?;
        least("keys", self.keys, 1)?;
        least("segment", self.segment, 16 << 10)?;
        least("checkpoint", self.checkpoint, 1)?;
        least("tick", u64::try_from(self.tick.as_micros()).unwrap_or(u64::MAX), 1000)?;
        match self.skew {
            0..=500 => Ok(()),
            _ => Err(String::from("skew must be at most 500 per mille")),
        }
    }
}

impl fmt::Display for Knobs {
    /// Prints only the knobs that differ from their defaults.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mut mine, mut calm) = (self.clone(), Knobs::default());
        for name in Knobs::NAMES {
            match (mine.knob_mut(name), calm.knob_mut(name)) {
                (Some(KnobRef::Count(mine)), Some(KnobRef::Count(calm))) if mine != calm => {
                    writeln!(f, "{name} {mine}")?;
                }
                (Some(KnobRef::Span(mine)), Some(KnobRef::Span(calm))) if mine != calm => {
                    writeln!(f, "{name} {}", Span(*mine))?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}
