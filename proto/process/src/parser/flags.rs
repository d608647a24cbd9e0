//! Every server flag, declared once: its name, default, place in a file, help and parser. The command
//! line, the environment, the configuration file, `--help` and `docs/reference/configuration.md` come from here.
//!
//! No flag is ignored in silence. One whose feature does not exist is refused when it is set to anything
//! but its default; one that tunes what this server does without is accepted, and the log says so.

mod experimental;
#[macro_use]
mod row;
mod table;

pub(super) use experimental::{ExperimentalFlag, Successor, experimental_flags};
pub(super) use row::FlagText;
pub(super) use table::{CLIENT_NAMES, CLIENTS, FILE_ONLY, PEERS};
pub use table::{GROUPS, Options};

/// How a flag's value is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any text.
    Text,
    /// Texts with commas between them, or a list in a file.
    List,
    /// The path of a file or a directory, in any bytes.
    Path,
    /// A boolean, which may stand without a value.
    Switch,
    /// A whole number.
    Integer,
    /// A whole number that is not negative.
    Count,
    /// A span of time, as `1h30m`.
    Duration,
}

/// What a flag does here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlagEffect {
    /// What it does in etcd.
    Acts,
    /// Nothing: its feature does not exist, for this reason.
    Missing(&'static str),
    /// The same for a key that etcd no longer reads in a file. There it is taken, since files keep
    /// such keys for years: etcd's own sample has one.
    Gone(&'static str),
    /// Nothing: there is nothing to tune, for this reason.
    Moot(&'static str),
}

/// What an empty text means as a flag's value. Templates leave one where a variable of theirs is unset.
///
/// An empty variable, and a key without a value, set nothing, as in etcd. Only `Required` counts them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Empty {
    /// The flag is not set, as in etcd.
    Unset,
    /// etcd takes it as unset in a file. On the command line it is refused.
    UnsetInFile,
    /// It is a value like any other.
    Value,
    /// It is refused: the default would stand in for a value that has gone missing.
    Refused,
    /// It is refused in any form. For keel's own flags, where nothing else would show that a protection is off.
    Required,
}

/// One flag.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    /// Its name, without dashes.
    pub name: &'static str,
    /// How its value is written.
    pub kind: Kind,
    /// etcd's default, as it would be written.
    pub default: &'static str,
    /// What it does.
    pub does: FlagEffect,
    /// The keys that lead to it in a configuration file, outermost first.
    pub file: &'static [&'static str],
    /// What it sets, in one line.
    pub help: &'static str,
    pub(super) empty: Empty,
}

impl Flag {
    const fn new(kind: Kind, name: &'static str, default: &'static str) -> Flag {
        let empty = if default.is_empty() { Empty::Unset } else { Empty::Refused };
        Flag { name, kind, default, does: FlagEffect::Acts, file: &[], help: "", empty }
    }

    /// A flag for which an empty text means something else than for most. It is refused if there is a default.
    const fn empty(self, empty: Empty) -> Flag {
        Flag { empty, ..self }
    }

    /// A flag that a file names otherwise.
    const fn at(self, file: &'static [&'static str]) -> Flag {
        Flag { file, ..self }
    }

    /// A flag whose feature does not exist.
    const fn missing(self, why: &'static str) -> Flag {
        Flag { does: FlagEffect::Missing(why), empty: Empty::Unset, ..self }
    }

    /// A flag whose feature etcd's configuration files have lost, too.
    const fn gone(self, why: &'static str) -> Flag {
        Flag { does: FlagEffect::Gone(why), empty: Empty::Unset, ..self }
    }

    /// A flag that has nothing to tune.
    const fn moot(self, why: &'static str) -> Flag {
        Flag { does: FlagEffect::Moot(why), empty: Empty::Unset, ..self }
    }

    /// The environment variable that sets it.
    #[must_use]
    pub fn variable(&self) -> String {
        variable(self.name)
    }

    /// The keys that lead to it in a configuration file, outermost first.
    #[must_use]
    pub fn keys(&self) -> Vec<&'static str> {
        if self.file.is_empty() { vec![self.name] } else { self.file.to_vec() }
    }

    /// Why it has no effect, if it has none.
    #[must_use]
    pub fn remark(&self) -> Option<String> {
        match self.does {
            FlagEffect::Acts => None,
            FlagEffect::Missing(why) | FlagEffect::Gone(why) => {
                Some(format!("Only the default is accepted: {why}."))
            }
            FlagEffect::Moot(why) => Some(format!("Has no effect: {why}.")),
        }
    }
}

/// The environment variable of the flag with this name.
pub(super) fn variable(name: &str) -> String {
    format!("ETCD_{}", name.to_ascii_uppercase().replace('-', "_"))
}

/// Flags that belong together, as etcd's help groups them.
#[derive(Clone, Copy, Debug)]
pub struct Group {
    /// Its heading.
    pub name: &'static str,
    /// Its flags.
    pub flags: &'static [Flag],
}

/// All flags.
pub fn flags() -> impl Iterator<Item = &'static Flag> {
    GROUPS.iter().flat_map(|group| group.flags)
}

/// A flag's name, of which the compiler checks that it is in the table.
macro_rules! flag {
    ($name:literal) => {
        const {
            assert!($crate::parser::flags::exists($name), concat!("there is no flag ", $name));
            $name
        }
    };
}

pub(super) const fn exists(name: &str) -> bool {
    let mut groups = GROUPS;
    while let [group, other_groups @ ..] = groups {
        let mut flags = group.flags;
        while let [flag, other_flags @ ..] = flags {
            if is_same(flag.name.as_bytes(), name.as_bytes()) {
                return true;
            }
            flags = other_flags;
        }
        groups = other_groups;
    }
    false
}

/// `==`, which a constant cannot use.
const fn is_same(one: &[u8], other: &[u8]) -> bool {
    match (one, other) {
        ([first, one @ ..], [second, other @ ..]) => *first == *second && is_same(one, other),
        _ => one.is_empty() && other.is_empty(),
    }
}

/// A flag by its name.
#[must_use]
pub fn flag(name: &str) -> Option<&'static Flag> {
    flags().find(|flag| flag.name == name)
}

/// The list of flags, as `--help` shows it.
#[must_use]
pub fn help() -> String {
    let mut text = String::new();
    for group in GROUPS {
        text.push_str(&format!("\n{}:\n", group.name));
        for flag in group.flags {
            text.push_str(&format!("  --{} '{}'\n    {}\n", flag.name, flag.default, flag.help));
            text.extend(flag.remark().map(|remark| format!("    {remark}\n")));
        }
    }
    text
}

/// The same as tables for `docs/reference/configuration.md`.
#[must_use]
pub fn reference() -> String {
    let mut text = String::new();
    for group in GROUPS {
        text.push_str(&format!(
            "\n## {}\n\n| flag | default | what it sets |\n|---|---|---|\n",
            group.name
        ));
        for flag in group.flags {
            let default = if flag.default.is_empty() { "" } else { &format!("`{}`", flag.default) };
            let key = if flag.file.is_empty() {
                ""
            } else {
                &format!(" File: `{}`.", flag.file.join("."))
            };
            let remark = flag.remark().map(|remark| format!(" {remark}")).unwrap_or_default();
            let line = format!("| `--{}` | {default} | {}{remark}{key} |\n", flag.name, flag.help);
            text.push_str(&line);
        }
    }
    text + &experimental::reference()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn each_flag_stands_once_and_is_explained() {
        let mut names = BTreeSet::new();
        let mut keys = BTreeSet::new();
        for flag in flags() {
            assert!(
                names.insert(flag.name) && keys.insert(flag.keys()),
                "{} stands twice",
                flag.name
            );
            assert!(flag.help.ends_with('.') && flag.help.len() > 20, "{}", flag.name);
            assert!(!flag.help.contains('\n'), "{} takes more than a line", flag.name);
        }
    }
}
