//! The parameters of a scenario: sizes, speeds, and the rates of spontaneous faults. One table gives
//! the type, the parser, the printer and the reference.

use super::platform::{
    AUTOPILOT, CORE, Drivers, EVERYWHERE, LEVELS, PRIMITIVE, REAL, SIMULATED, TURMOIL, WORLD,
};
use super::value::{PerMille, Size, Value, unknown};
use keel_core::limits::{LEADER_PRIORITY_DEFAULT, LEADER_PRIORITY_MAX, SEGMENT_BYTES};
use std::fmt;
use std::time::Duration;

/// The resolution of tokio's timers.
const THINK_MIN: Duration = Duration::from_millis(1);
const CALLS_MAX: u128 = 5_000_000;
const SLOW_BYTES_PER_SECOND: u64 = 4 << 20;

/// How one knob is written.
pub(crate) struct KnobSyntax {
    pub(crate) name: &'static str,
    pub(super) drivers: Drivers,
    pub(super) description: &'static str,
    /// The least and the largest value, if it has limits.
    pub(super) limits: fn() -> Vec<String>,
    pub(super) get: fn(&Knobs) -> String,
    pub(super) set: fn(&mut Knobs, &str) -> Result<(), String>,
}

macro_rules! knobs {
    ($(
        $(#[doc = $doc:literal])+
        $name:literal, $field:ident: $type:ty as $written:ty = $default:expr,
        $(in $range:expr,)? on $on:expr;
    )+) => {
        /// The parameters of a scenario. Shares are in thousandths, and sizes in bytes.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Knobs {
            $($(#[doc = $doc])+ pub $field: $type,)+
        }

        impl Default for Knobs {
            fn default() -> Knobs {
                Knobs { $($field: $default,)+ }
            }
        }

        pub(crate) const KNOBS: &[KnobSyntax] = &[$(KnobSyntax {
            name: $name,
            drivers: $on,
            description: concat!($($doc),+),
            limits: || vec![$(text::<$type, $written>(*$range.start()), text::<$type, $written>(*$range.end()))?],
            get: |knobs| text::<$type, $written>(knobs.$field),
            set: |knobs, word| {
                let value: $type = <$written as Value>::parse(word)?.into();
                $(if !$range.contains(&value) {
                    let [least, most] = [*$range.start(), *$range.end()].map(text::<$type, $written>);
                    return Err(format!("the value must be {least} to {most}, not {word}"));
                })?
                knobs.$field = value;
                Ok(())
            },
        }),+];
    };
}

knobs! {
    /// The seed of everything that the other knobs leave open.
    "seed", seed: u64 as u64 = 1, on EVERYWHERE;
    /// A second seed, for the network alone. A shrunk scenario sends fewer messages and so gets other delays, and
    /// another value may bring its failure back.
    "network", network: u64 as u64 = 0, on SIMULATED;
    /// Whether the run is a [miniature](#miniatures) of production: 0 or 1.
    "miniature", miniature: u64 as u64 = 0, in 0..=1, on SIMULATED;
    /// Number of initial members.
    "members", members: u64 as u64 = 3, in 1..=32, on EVERYWHERE;
    /// Number of members that may be added later. Their numbers follow those of the initial ones.
    "spare", spare: u64 as u64 = 0, in 0..=32, on LEVELS | PRIMITIVE | REAL;
    /// Whether the `spare` members are shadows until they become voters: 0 or 1.
    "shadow", shadow: u64 as u64 = 0, in 0..=1, on CORE;
    /// Number of members, from `n1` on, that have the highest `--leader-priority`.
    "preferred", preferred: u64 as u64 = 0, in 0..=32, on EVERYWHERE;
    /// Number of members, from the last initial one back, that have the lowest `--leader-priority`.
    "tie-breakers", tie_breakers: u64 as u64 = 0, in 0..=32, on EVERYWHERE;
    /// Whether membership changes that could cost the quorum are refused: 0 or 1.
    "strict", strict: u64 as u64 = 1, on LEVELS | PRIMITIVE | REAL;
    /// The size of a generated store that the members start from, as etcd counts it. Half of it is history.
    "store-size", store_size: u64 as Size = 0, in 0..=1 << 40, on WORLD | REAL;
    /// Number of clients that read and write. Each call goes to a random member.
    "clients", clients: u64 as u64 = 3, in 0..=10_000, on CORE | WORLD | TURMOIL | REAL;
    /// Whether each client and session knows only one member, as an API server under kubeadm does: 0 or 1.
    "one-endpoint", one_endpoint: u64 as u64 = 0, in 0..=1, on WORLD | TURMOIL | REAL;
    /// The share of calls served and the longest gap count from this time on.
    "measure-from", measure_from: Duration as Duration = Duration::ZERO, on LEVELS | REAL;
    /// Number of clients that watch. With any, members send progress notifications every 500 ms.
    "watchers", watchers: u64 as u64 = 1, in 0..=10_000, on CORE | WORLD | TURMOIL | REAL;
    /// Number of clients that keep a lease alive and watch all keys, spread over the members.
    "sessions", sessions: u64 as u64 = 0, in 0..=10_000, on WORLD | TURMOIL | REAL;
    /// Whether each member has naive clients, which must fare no worse than in a twin run with `redirect 0`: 0 or 1.
    "naive", naive: u64 as u64 = 0, in 0..=1, on WORLD;
    /// Whether hanging streams and archives, a recording and a quarantine hold disk space. A steady writer must fare no worse than in a twin run without them: 0 or 1.
    "holders", holders: u64 as u64 = 0, in 0..=1, on WORLD;
    /// Whether the members have `--redirect-clients`: 0 or 1.
    "redirect", redirect: u64 as u64 = 1, in 0..=1, on WORLD;
    /// How long a watcher needs for a response before it reads the next one.
    "linger", linger: Duration as Duration = Duration::ZERO, on CORE | WORLD | TURMOIL | REAL;
    /// Time between a watcher's progress requests. With zero, it sends them only occasionally.
    "progress-poll", progress_poll: Duration as Duration = Duration::ZERO, on CORE;
    /// Number of keys that clients share.
    "keys", keys: u64 as u64 = 3, in 1..=1_000_000, on CORE | WORLD | TURMOIL | REAL;
    /// The minimum size of the values that clients write.
    "value-size", value_size: u64 as Size = 0, in 0..=512 << 10, on CORE | WORLD | TURMOIL | REAL;
    /// Mean time between two calls of a client, and at least 1ms. A call begins whether or not the earlier ones
    /// have ended.
    "think", think: Duration as Duration = millis(20), on EVERYWHERE;
    /// Timeout of a client's request.
    "timeout", timeout: Duration as Duration = secs(3),
        in millis(1)..=secs(86_400), on EVERYWHERE;
    /// After this much silence clients and sessions ping their member, and after as much again they leave it. With
    /// zero they never do, as Go's client by default.
    "keepalive", keepalive: Duration as Duration = Duration::ZERO, on WORLD | REAL;
    /// Share of operations without a response that their client retries.
    "retries", retries: u64 as PerMille = 0, on CORE | WORLD | TURMOIL | REAL;
    /// Share of operations that only read.
    "reads", reads: u64 as PerMille = 400, on CORE | WORLD | TURMOIL | REAL;
    /// Share of operations that create, renew or use leases.
    "leases", leases: u64 as PerMille = 50, on CORE | WORLD | TURMOIL | REAL;
    /// Raft's tick, which is the heartbeat interval. The election timeout is ten ticks.
    "tick", tick: Duration as Duration = millis(100), in millis(1)..=secs(60), on EVERYWHERE;
    /// Mean delay of a message.
    "delay", delay: Duration as Duration = micros(500), on SIMULATED;
    /// Share of messages that are lost.
    "drop", drop: u64 as PerMille = 0, on CORE;
    /// Share of messages that are duplicated.
    "duplicate", duplicate: u64 as PerMille = 0, on CORE;
    /// Whether messages between two members stay in order, as on one connection: 0 or 1.
    "in-order", in_order: u64 as u64 = 0, on CORE;
    /// Share of messages that take a hundred times as long.
    "straggle", straggle: u64 as PerMille = 0, on CORE;
    /// Maximum messages in flight from one member to another; zero means no limit.
    "queue", queue: u64 as u64 = 0, on CORE;
    /// Mean duration of a sync.
    "sync", sync: Duration as Duration = micros(300), on SIMULATED;
    /// Share of syncs before which the device writes a dirty sector by itself.
    "write-back", write_back: u64 as PerMille = 0, on LEVELS | PRIMITIVE;
    /// Log entries between two checkpoints.
    "checkpoint", checkpoint: u64 as u64 = 10_000, in 1..=1 << 40, on EVERYWHERE;
    /// Log entries that are kept in memory after a checkpoint.
    "catch-up", catch_up: u64 as u64 = 5000, on EVERYWHERE;
    /// Maximum bytes of entries in one message, which always has at least one entry.
    "append", append: u64 as Size = 512 << 10, on SIMULATED;
    /// Size of a log segment.
    "segment", segment: u64 as Size = SEGMENT_BYTES, in 16 << 10..=1 << 30, on SIMULATED;
    /// Maximum drift of the members' clocks.
    "skew", skew: u64 as PerMille = 0, in 0..=500, on LEVELS | PRIMITIVE;
    /// Whether candidates hold a pre-vote: 0 or 1.
    "pre-vote", pre_vote: u64 as u64 = 1, on EVERYWHERE;
    /// Share of starts in which a member acts as etcd does: it appends forwarded proposals in any term, or forwards
    /// them again, and exchanges none of keel's own messages.
    "old", old: u64 as PerMille = 0, on CORE;
    /// The pause of a compaction after a few versions.
    "compact-pause", compact_pause: Duration as Duration = Duration::ZERO, on SIMULATED;
    /// How far an archive of the cluster may be behind; zero means that there is none.
    "archive", archive: Duration as Duration = Duration::ZERO, on CORE | AUTOPILOT;
    /// Whether the deployment has an `--autopilot-name`: 0 or 1.
    "named", named: u64 as u64 = 1, in 0..=1, on AUTOPILOT | PRIMITIVE;
    /// Whether the operator takes only primitive steps on machines: 0 or 1.
    "primitive", primitive: u64 as u64 = 0, in 0..=1, on AUTOPILOT | PRIMITIVE;
    /// Whether the run may lose the acknowledged writes that no disk or backup has kept, as a recovery or a restore
    /// does: 0 or 1. With `primitive 1`, the operator may also break the checker's assumptions.
    "may-lose-writes", may_lose_writes: u64 as u64 = 0, in 0..=1, on AUTOPILOT | PRIMITIVE;
    /// Whether the members are given root's password, and so must enable authentication: 0 or 1.
    "auth", auth: u64 as u64 = 0, in 0..=1, on AUTOPILOT;
    /// Share of requests to the archive's store that fail; half of them have an effect.
    "store-faults", store_faults: u64 as PerMille = 0, on CORE;
    /// Share of requests at which the archive's store loses objects, truncates one, or acknowledges one without
    /// keeping it. With a `stranger`, a copy of the cluster may also add a log object to the timeline.
    "store-losses", store_losses: u64 as PerMille = 0, on CORE;
    /// The kinds of requests that the archive's store refuses, as a sum of 1 for listings, 2 for writes and 4 for
    /// deletions. With 8 it refuses all but listings, and those are empty, as in a file share that is not mounted.
    /// With 16 it keeps only half of each log object.
    "store-refuses", store_refuses: u64 as u64 = 0, on CORE;
    /// Share of an archiver's steps at which another cluster with the same id writes to the archive's store.
    "stranger", stranger: u64 as PerMille = 0, on CORE;
    /// Share of cuts that refuse connections instead of dropping packets.
    "refuse", refuse: u64 as PerMille = 0, on LEVELS;
    /// Share of inputs after which the driver takes further ones before it polls.
    "batch", batch: u64 as PerMille = 0, on CORE;
    /// Mean pause between two requests of any kind and shape; zero means that there are none.
    "variety", variety: Duration as Duration = Duration::ZERO, on CORE;
    /// Maximum size of a large key or value in the requests of `variety`.
    "large", large: u64 as Size = 0, on CORE;
    /// Share of the writes of `variety` that touch more keys than one step handles.
    "bulk", bulk: u64 as PerMille = 0, on CORE;
    /// Number of keys that a `bulk` write puts, in hundreds.
    "bulk-size", bulk_size: u64 as u64 = 3, on CORE;
    /// How long a member needs to read or write one version of a key.
    "work", work: Duration as Duration = Duration::ZERO, on CORE;
    /// Share of watch streams that go through a gRPC proxy.
    "proxy", proxy: u64 as PerMille = 0, on WORLD;
    /// Share of starts that turn rollback mode on. Of the others, a third as many turn it off.
    "rollback", rollback: u64 as PerMille = 0, on WORLD | AUTOPILOT | PRIMITIVE | REAL;
    /// The storage quota; zero means the default.
    "quota", quota: u64 as Size = 0, on CORE | WORLD | TURMOIL | REAL;
    /// Share of starts with `--compact-at-quota`.
    "compact-at-quota", compact_at_quota: u64 as PerMille = 0, on CORE;
    /// A member's memory budget; zero means the default, and no limit on the bare cores.
    "memory", memory: u64 as Size = 0, on EVERYWHERE;
    /// The history that periodic auto-compaction keeps; zero means that there is none.
    "retention", retention: Duration as Duration = Duration::ZERO, on EVERYWHERE;
    /// The time to live of clients' leases. Those above five minutes get lease checkpoints.
    "lease-ttl", lease_ttl: Duration as Duration = secs(3), on CORE | WORLD | TURMOIL | REAL;
    /// Share of starts in which a member has other flags.
    "varied-flags", flags: u64 as PerMille = 0, on LEVELS | PRIMITIVE;
    /// Number of shards of each whole server.
    "shards", shards: u64 as u64 = 1, in 1..=64, on WORLD | AUTOPILOT | PRIMITIVE | REAL;
    /// Duration of the run. Once its last calls have ended, all faults end, and the cluster must recover.
    "run", run: Duration as Duration = secs(10), in Duration::ZERO..=secs(86_400), on EVERYWHERE;
}

fn text<Stored, Written: Value + From<Stored>>(value: Stored) -> String {
    Written::from(value).text()
}

const fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

const fn micros(count: u64) -> Duration {
    Duration::from_micros(count)
}

impl Knobs {
    /// The defaults with `miniature 1`. Such sizes reach in a hundred calls what production reaches in a day.
    pub(crate) fn miniature() -> Knobs {
        let (checkpoint, catch_up, segment, refuse) = (200, 50, 64 << 10, 300);
        Knobs { miniature: 1, checkpoint, catch_up, segment, refuse, ..Knobs::default() }
    }

    pub(crate) fn is_miniature(&self) -> bool {
        self.miniature > 0
    }

    /// What the knobs are that a scenario with this value of `miniature` does not name.
    pub(crate) fn defaults(&self) -> Knobs {
        let defaults = if self.is_miniature() { Knobs::miniature() } else { Knobs::default() };
        Knobs { miniature: 0, ..defaults }
    }

    pub(crate) fn starts_as_shadow(&self, member: usize) -> bool {
        self.shadow > 0 && member as u64 >= self.members
    }

    pub(crate) fn leader_priority(&self, member: usize) -> u8 {
        let tie_breakers = self.members.saturating_sub(self.tie_breakers)..self.members;
        match member as u64 {
            at if at < self.preferred => LEADER_PRIORITY_MAX,
            at if tie_breakers.contains(&at) => 0,
            _ => LEADER_PRIORITY_DEFAULT,
        }
    }

    /// Sets a knob to a value in the syntax of scenarios.
    ///
    /// # Errors
    ///
    /// If there is no such knob, or the value is not valid.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        (KnobSyntax::named(name)?.set)(self, value)
    }

    /// The seed of the network's randomness.
    pub(crate) fn network_seed(&self) -> u64 {
        self.seed ^ self.network.rotate_left(32)
    }

    /// The mean time between two calls of a client.
    pub(crate) fn call_interval(&self) -> Duration {
        self.think.max(THINK_MIN)
    }

    /// Refuses a load whose history would not fit into memory.
    pub(crate) fn check_load(&self) -> Result<(), String> {
        let calls =
            u128::from(self.clients) * self.run.as_micros() / self.call_interval().as_micros();
        if calls <= CALLS_MAX {
            return Ok(());
        }
        Err(format!(
            "{calls} calls are due, and a run has at most {CALLS_MAX}: lower `clients` or `run`, or raise `think`"
        ))
    }

    pub(crate) fn election_timeout(&self) -> Duration {
        self.tick * 10
    }

    /// The time that a slow machine needs to go through the store that the members start from.
    pub(crate) fn time_for_store(&self) -> Duration {
        secs(self.store_size / SLOW_BYTES_PER_SECOND)
    }

    /// The number of initial and spare members.
    pub(crate) fn machines(&self) -> usize {
        usize::try_from(self.members + self.spare).expect("clusters are small")
    }
}

impl KnobSyntax {
    pub(super) fn named(name: &str) -> Result<&'static KnobSyntax, String> {
        let found = KNOBS.iter().find(|knob| knob.name == name);
        found.ok_or_else(|| unknown("a knob", name, KNOBS.iter().map(|knob| knob.name)))
    }

    pub(super) fn default_value(&self) -> String {
        (self.get)(&Knobs::default())
    }

    /// Whether a scenario with these knobs needs a line for this one.
    pub(super) fn is_set(&self, knobs: &Knobs) -> bool {
        (self.get)(knobs) != (self.get)(&knobs.defaults())
    }

    pub(crate) fn reset(&self, knobs: &mut Knobs) {
        (self.set)(knobs, &(self.get)(&knobs.defaults())).expect("defaults are valid");
    }
}

impl fmt::Display for Knobs {
    /// Prints only the knobs that differ from their defaults.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut changed = KNOBS.iter().filter(|knob| knob.is_set(self));
        changed.try_for_each(|knob| writeln!(f, "{} {}", knob.name, (knob.get)(self)))
    }
}
