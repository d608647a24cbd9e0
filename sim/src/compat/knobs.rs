//! The knobs of version 0.2.0.

use crate::language::{self, Span};
use std::fmt;
use std::time::Duration;

macro_rules! frozen_knobs {
    ($($name:literal, $field:ident: $kind:ident($type:ty) => $successor:ident,)+) => {
        /// The parameters of a [`Plan`](super::Plan). Their successor is [`language::Knobs`].
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Knobs {
            $(
                #[doc = concat!("[`language::Knobs::", stringify!($successor), "`].")]
                pub $field: $type,
            )+
        }

        impl From<&Knobs> for language::Knobs {
            fn from(knobs: &Knobs) -> Self {
                Self { $($successor: knobs.$field,)+ ..Self::miniature() }
            }
        }

        impl Knobs {
            /// The names of all knobs.
            pub const NAMES: [&'static str; 52] = [$($name),+];

            pub(super) fn of(knobs: &language::Knobs) -> Knobs {
                Knobs { $($field: knobs.$successor,)+ }
            }

            /// The knob of this name.
            pub fn knob_mut(&mut self, name: &str) -> Option<KnobRef<'_>> {
                match name {
                    $($name => Some(KnobRef::$kind(&mut self.$field)),)+
                    _ => None,
                }
            }
        }
    };
}

frozen_knobs! {
    "seed", seed: Count(u64) => seed,
    "network", network: Count(u64) => network,
    "members", members: Count(u64) => members,
    "spare", spare: Count(u64) => spare,
    "strict", strict: Count(u64) => strict,
    "clients", clients: Count(u64) => clients,
    "watchers", watchers: Count(u64) => watchers,
    "linger", linger: Span(Duration) => linger,
    "keys", keys: Count(u64) => keys,
    "think", think: Span(Duration) => think,
    "patience", patience: Span(Duration) => timeout,
    "retries", retries: Count(u64) => retries,
    "reads", reads: Count(u64) => reads,
    "leases", leases: Count(u64) => leases,
    "tick", tick: Span(Duration) => tick,
    "delay", delay: Span(Duration) => delay,
    "drop", drop: Count(u64) => drop,
    "duplicate", duplicate: Count(u64) => duplicate,
    "in-order", in_order: Count(u64) => in_order,
    "straggle", straggle: Count(u64) => straggle,
    "queue", queue: Count(u64) => queue,
    "sync", sync: Span(Duration) => sync,
    "write-back", write_back: Count(u64) => write_back,
    "checkpoint", checkpoint: Count(u64) => checkpoint,
    "catch-up", catch_up: Count(u64) => catch_up,
    "append", append: Count(u64) => append,
    "segment", segment: Count(u64) => segment,
    "skew", skew: Count(u64) => skew,
    "pre-vote", pre_vote: Count(u64) => pre_vote,
    "old", old: Count(u64) => old,
    "compact-pause", compact_pause: Span(Duration) => compact_pause,
    "archive", archive: Span(Duration) => archive,
    "store-faults", store_faults: Count(u64) => store_faults,
    "store-losses", store_losses: Count(u64) => store_losses,
    "store-refuses", store_refuses: Count(u64) => store_refuses,
    "stranger", stranger: Count(u64) => stranger,
    "refuse", refuse: Count(u64) => refuse,
    "batch", batch: Count(u64) => batch,
    "variety", variety: Span(Duration) => variety,
    "large", large: Count(u64) => large,
    "bulk", bulk: Count(u64) => bulk,
    "bulk-size", bulk_size: Count(u64) => bulk_size,
    "work", work: Span(Duration) => work,
    "proxy", proxy: Count(u64) => proxy,
    "way-back", way_back: Count(u64) => rollback,
    "quota", quota: Count(u64) => quota,
    "memory", memory: Count(u64) => memory,
    "retention", retention: Span(Duration) => retention,
    "lease-ttl", lease_ttl: Span(Duration) => lease_ttl,
    "flags", flags: Count(u64) => flags,
    "shards", shards: Count(u64) => shards,
    "run", run: Span(Duration) => run,
}

/// A reference to one knob.
pub enum KnobRef<'a> {
    /// A number.
    Count(&'a mut u64),
    /// A duration.
    Span(&'a mut Duration),
}

impl Default for Knobs {
    fn default() -> Knobs {
        Knobs::of(&language::Knobs::miniature())
    }
}

impl Knobs {
    /// The seed of the network's randomness.
    #[must_use]
    pub fn network_seed(&self) -> u64 {
        language::Knobs::from(self).network_seed()
    }

    /// Sets a knob to a value in the syntax of scenarios.
    ///
    /// # Errors
    ///
    /// If there is no such knob, or the value is not valid.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        self.knob_mut(name).ok_or_else(|| format!("unknown knob {name:?}"))?;
        let mut knobs = language::Knobs::from(&*self);
        knobs.set(name, value)?;
        *self = Knobs::of(&knobs);
        Ok(())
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
