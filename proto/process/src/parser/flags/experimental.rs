//! The `--experimental-*` flags of etcd 3.5 and 3.6. etcd 3.7 has dropped them, but an installer that
//! starts this server in the place of such an etcd still passes them. Each acts as its successor.

use super::{Flag, Kind, flag};
use Successor::{Gate, SameName};

const PREFIX: &str = "experimental-";

/// What has taken the place of a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::parser) enum Successor {
    /// The flag of the same name without the prefix.
    SameName,
    /// This feature gate.
    Gate(&'static str),
}

/// A flag that has a successor.
#[derive(Clone, Copy, Debug)]
pub(in crate::parser) struct ExperimentalFlag {
    /// Its name, without dashes.
    pub(in crate::parser) name: &'static str,
    pub(in crate::parser) successor: Successor,
}

const FLAGS: [(&str, Successor); 23] = [
    ("experimental-bootstrap-defrag-threshold-megabytes", SameName),
    ("experimental-compact-hash-check-enabled", Gate("CompactHashCheck")),
    ("experimental-compact-hash-check-time", SameName),
    ("experimental-compaction-batch-limit", SameName),
    ("experimental-compaction-sleep-interval", SameName),
    ("experimental-corrupt-check-time", SameName),
    ("experimental-distributed-tracing-address", SameName),
    ("experimental-distributed-tracing-instance-id", SameName),
    ("experimental-distributed-tracing-sampling-rate", SameName),
    ("experimental-distributed-tracing-service-name", SameName),
    ("experimental-downgrade-check-time", SameName),
    ("experimental-enable-distributed-tracing", SameName),
    ("experimental-enable-lease-checkpoint", Gate("LeaseCheckpoint")),
    ("experimental-enable-lease-checkpoint-persist", Gate("LeaseCheckpointPersist")),
    ("experimental-initial-corrupt-check", Gate("InitialCorruptCheck")),
    ("experimental-memory-mlock", SameName),
    ("experimental-peer-skip-client-san-verification", SameName),
    ("experimental-snapshot-catchup-entries", SameName),
    ("experimental-stop-grpc-service-on-defrag", Gate("StopGRPCServiceOnDefrag")),
    ("experimental-txn-mode-write-with-shared-buffer", Gate("TxnModeWriteWithSharedBuffer")),
    ("experimental-warning-apply-duration", SameName),
    ("experimental-warning-unary-request-duration", SameName),
    ("experimental-watch-progress-notify-interval", SameName),
];

/// All of them.
pub(in crate::parser) fn experimental_flags() -> impl Iterator<Item = ExperimentalFlag> {
    FLAGS.into_iter().map(|(name, successor)| ExperimentalFlag { name, successor })
}

impl ExperimentalFlag {
    /// The flag that it sets.
    pub(in crate::parser) fn target(self) -> &'static Flag {
        let name = match self.successor {
            SameName => self.name.trim_start_matches(PREFIX),
            Gate(_) => "feature-gates",
        };
        flag(name).expect("a test finds each successor")
    }

    /// How its value is written.
    pub(in crate::parser) fn kind(self) -> Kind {
        match self.successor {
            SameName => self.target().kind,
            Gate(_) => Kind::Switch,
        }
    }

    /// Its key in a configuration file.
    pub(in crate::parser) fn key(self) -> &'static str {
        match self.name {
            "experimental-snapshot-catchup-entries" => "experimental-snapshot-catch-up-entries",
            name => name,
        }
    }

    /// What to write in its place on a command line.
    pub(in crate::parser) fn replacement(self) -> String {
        match self.successor {
            SameName => format!("--{}", self.target().name),
            Gate(gate) => format!("--feature-gates={gate}"),
        }
    }
}

/// The flags as a table for `docs/reference/configuration.md`.
pub(super) fn reference() -> String {
    let mut text = String::from(
        "\n\
         ## Flags of etcd 3.5 and 3.6\n\
         \n\
         Each acts as its successor, with a warning, also as a variable and in a file. If both are \
         set, the successor wins.\n\
         \n\
         | flag | successor |\n\
         |---|---|\n",
    );
    for flag in experimental_flags() {
        text.push_str(&format!("| `--{}` | `{}` |\n", flag.name, flag.replacement()));
    }
    text
}
