//! Why the server has ended: one line for the operator.

use thiserror::Error;

/// The exit code if this machine cannot run the server as it is configured: `EX_CONFIG` of
/// `sysexits.h`, which etcd does not use.
pub const UNAVAILABLE: u8 = 78;

/// Advice to the operator of a member whose data is damaged.
pub const REPAIR_ADVICE: &str = "start it with --self-repair, and it takes its state from the \
                                 other members; one that has none goes on from a restored \
                                 snapshot, which `etcdutl snapshot salvage` makes of what is sound";

/// An error that prints as one line, which names the flag, file or address and what to do.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{line}")]
pub struct Failure {
    line: String,
    code: u8,
    is_damage: bool,
}

impl Failure {
    /// A failure with this line.
    #[must_use]
    pub fn new(line: impl Into<String>) -> Failure {
        let line = line.into();
        debug_assert!(!line.contains('\n'), "an operator's error is one line");
        Failure { line, code: 1, is_damage: false }
    }

    /// The member's files do not hold what was written: other members may have the data.
    #[must_use]
    pub fn damage(line: impl Into<String>) -> Failure {
        Failure { is_damage: true, ..Failure::new(line) }
    }

    /// This machine does not support what was configured.
    #[must_use]
    pub fn unavailable(line: impl Into<String>) -> Failure {
        Failure { code: UNAVAILABLE, ..Failure::new(line) }
    }

    /// The server was told to stop before it had started.
    #[must_use]
    pub fn stopped(line: impl Into<String>) -> Failure {
        Failure { code: 0, ..Failure::new(line) }
    }

    /// The exit code of the process.
    #[must_use]
    pub fn code(&self) -> u8 {
        self.code
    }

    /// Whether `--self-repair` can help.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        self.is_damage
    }
}
