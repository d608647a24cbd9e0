//! The setting of rollback mode.

use keel_core::store::minor;
use keel_wire::messages::VERSION;
use std::fmt;
use std::str::FromStr;

/// A minor version of etcd to which a member can roll back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EtcdVersion(u64);

impl EtcdVersion {
    pub(in crate::member) const OLDEST: EtcdVersion = EtcdVersion(5);
    const NEWEST: EtcdVersion = EtcdVersion(7);

    /// The oldest one that may be a member of a cluster of this version; `None` before that is decided.
    pub(in crate::member) fn of_cluster(version: &str) -> Option<EtcdVersion> {
        EtcdVersion::of_minor(minor(version)?.1)
    }

    pub(in crate::member) fn of_minor(minor: u64) -> Option<EtcdVersion> {
        let version = EtcdVersion(minor);
        (version >= EtcdVersion::OLDEST).then(|| version.min(EtcdVersion::NEWEST))
    }

    pub(in crate::member) fn minor(self) -> u64 {
        self.0
    }

    /// As a member reports it to its peers.
    pub(crate) fn reported(self) -> String {
        if self == EtcdVersion::NEWEST { VERSION.to_owned() } else { format!("{self}.0") }
    }
}

impl fmt::Display for EtcdVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "3.{}", self.0)
    }
}

/// What the operator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollbackSetting {
    /// No etcd starts on the directory.
    Off,
    /// This version does, and later ones.
    To(EtcdVersion),
}

impl FromStr for RollbackSetting {
    type Err = &'static str;

    /// Takes `off`, or a version as operators write it: `3.6`, `v3.6.5`.
    fn from_str(text: &str) -> Result<RollbackSetting, &'static str> {
        let text = text.trim().to_ascii_lowercase();
        // YAML takes `off` for a truth value.
        if text == "off" || text == "false" {
            return Ok(RollbackSetting::Off);
        }
        let mut numbers = text.trim_start_matches('v').split('.').map(|number| number.parse().ok());
        let known = EtcdVersion::OLDEST..=EtcdVersion::NEWEST;
        match (numbers.next().flatten(), numbers.next().flatten().map(EtcdVersion)) {
            (Some(3), Some(version)) if known.contains(&version) => {
                Ok(RollbackSetting::To(version))
            }
            _ => Err("it must be off, 3.5, 3.6 or 3.7"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_read_as_operators_write_it() {
        let to = |minor| Some(RollbackSetting::To(EtcdVersion(minor)));
        for (text, setting) in [
            ("off", Some(RollbackSetting::Off)),
            ("OFF\r", Some(RollbackSetting::Off)),
            ("3.5", to(5)),
            ("v3.6.5-0", to(6)),
            ("3.4", None),
            ("3.8", None),
            ("on", None),
            ("3", None),
        ] {
            assert_eq!(text.parse().ok(), setting, "{text:?}");
        }
    }
}
