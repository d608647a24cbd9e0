//! Why the server has ended: one line for the operator.

use keel_core::membership::startup::FileDamage;
use std::fmt;
use thiserror::Error;

/// The exit code if this machine cannot run the server as it is configured: `EX_CONFIG` of
/// `sysexits.h`, which etcd does not use.
pub const UNAVAILABLE: u8 = 78;

/// Advice to the operator of a member whose data is damaged.
pub const REPAIR_ADVICE: &str = keel_core::storage::disk::REPAIR_ADVICE;

/// An error that prints as one line, which names the flag, file or address and what to do.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub struct Failure {
    line: String,
    kind: FailureKind,
    /// Whether [`REPAIR_ADVICE`] follows the line. A member that repairs itself logs the line alone.
    advises_repair: bool,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.line)?;
        if self.advises_repair { write!(f, "; {REPAIR_ADVICE}") } else { Ok(()) }
    }
}

impl From<FileDamage> for Failure {
    fn from(FileDamage { cause, advises_repair, .. }: FileDamage) -> Failure {
        Failure { advises_repair, ..Failure::damage(cause) }
    }
}

/// What a program can tell a [`Failure`] by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureKind {
    /// A value of the configuration is invalid.
    InvalidConfig,
    /// Another server has the address or the directory.
    InUse,
    /// The member's files do not hold what was written.
    Damage,
    /// This machine does not support what was configured.
    Unavailable,
    /// The server did not serve in time, as when too few members run.
    TimedOut,
    /// The server was told to stop before it had started.
    Stopped,
    /// Anything else, such as an error of the disk.
    Other,
    /// A running member with self-repair or the autopilot has found damage. Its next start repairs it.
    NeedsRepair,
}

impl Failure {
    /// A failure with this line.
    #[must_use]
    pub fn new(line: impl Into<String>) -> Failure {
        let line = line.into();
        debug_assert!(!line.contains('\n'), "an operator's error is one line");
        Failure { line, kind: FailureKind::Other, advises_repair: false }
    }

    /// The same line, of this kind.
    #[must_use]
    pub fn with_kind(self, kind: FailureKind) -> Failure {
        Failure { kind, ..self }
    }

    /// Its kind.
    #[must_use]
    pub fn kind(&self) -> FailureKind {
        self.kind
    }

    /// The member's files do not hold what was written: other members may have the data.
    #[must_use]
    pub fn damage(line: impl Into<String>) -> Failure {
        Failure::new(line).with_kind(FailureKind::Damage)
    }

    /// Damage with this cause, and the advice to repair the member.
    #[must_use]
    pub fn repairable(cause: impl Into<String>) -> Failure {
        Failure { advises_repair: true, ..Failure::damage(cause) }
    }

    /// The damage that it reports, or else itself.
    pub fn into_damage(self) -> Result<FileDamage, Failure> {
        if !self.is_damage() {
            return Err(self);
        }
        Ok(FileDamage { cause: self.line, advises_repair: self.advises_repair, owner: None })
    }

    /// This machine does not support what was configured.
    #[must_use]
    pub fn unavailable(line: impl Into<String>) -> Failure {
        Failure::new(line).with_kind(FailureKind::Unavailable)
    }

    /// The server was told to stop before it had started.
    #[must_use]
    pub fn stopped(line: impl Into<String>) -> Failure {
        Failure::new(line).with_kind(FailureKind::Stopped)
    }

    /// The exit code of the process.
    #[must_use]
    pub fn code(&self) -> u8 {
        match self.kind {
            FailureKind::Stopped => 0,
            FailureKind::Unavailable => UNAVAILABLE,
            _ => 1,
        }
    }

    /// Whether `--self-repair` can help.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        self.kind == FailureKind::Damage
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_to_repair_is_in_a_refusal_but_not_in_its_cause() {
        let damage = Failure::repairable("a bad sector").into_damage().expect("it is damage");
        assert_eq!(damage.cause, "a bad sector");
        let refusal = Failure::from(damage).to_string();
        assert!(refusal.starts_with("a bad sector; start it with --self-repair"), "{refusal}");
        assert!(Failure::new("no access").into_damage().is_err());
    }
}
