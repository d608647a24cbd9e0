//! Variables that have a tool's prefix, and that it does not read. Their values may be secrets, and are never shown.

use super::find::Found;
use super::refusal::distance;
use super::{variable, warning};
use crate::exit::ExitError;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};
use std::ffi::{OsStr, OsString};

/// The environment variables of a tool.
#[derive(Clone, Copy, Debug)]
pub struct ToolVariables<'a> {
    /// How their names begin, without the underscore.
    pub prefix: &'a str,
    /// Those that belong to no flag.
    pub others: &'a [&'a str],
    /// The flags of TLS, authentication and encryption. No command goes on without one that a variable was meant to set.
    pub protecting: &'a [&'a str],
}

/// A command line, with the flags that variables have added.
pub(super) struct WholeLine<'a> {
    pub(super) found: &'a Found<'a>,
    pub(super) words: &'a [OsString],
    pub(super) matches: &'a ArgMatches,
}

impl ToolVariables<'_> {
    /// Warns of each variable that is not `read`, and refuses one that was meant to protect.
    pub(super) fn check_unread(
        &self,
        read: &[String],
        line: &WholeLine<'_>,
    ) -> Result<(), ExitError> {
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy().into_owned();
            let Some(rest) = name.strip_prefix(&format!("{}_", self.prefix)) else { continue };
            if read.contains(&name) || self.others.contains(&name.as_str()) {
                continue;
            }
            let meant = line.unset_flags().filter(|flag| self.protecting.contains(flag));
            let meant =
                meant.filter(|flag| is_nearly(rest, flag)).min_by_key(|flag| slips(rest, flag));
            if let Some(flag) = meant.filter(|_| !value.is_empty() && !line.passes_on(&value)) {
                let right = variable(self.prefix, flag);
                let remedy = match read.contains(&right) {
                    true => format!("rename it to {right}"),
                    false => format!("give --{flag} on the command line"),
                };
                return Err(ExitError::new(format!("{name} has no effect: {remedy}, or unset it")));
            }
            warning("unrecognized environment variable", &name);
        }
        Ok(())
    }
}

impl WholeLine<'_> {
    fn unset_flags(&self) -> impl Iterator<Item = &str> {
        let is_unset = |arg: &&Arg| {
            self.matches.value_source(arg.get_id().as_str()) != Some(ValueSource::CommandLine)
        };
        let all = self.found.command().get_arguments().chain(self.found.inherited());
        all.filter(is_unset).filter_map(Arg::get_long)
    }

    /// Whether a script has put a variable of its own into a flag, as in `--user root:$ETCDCTL_PASSWD`.
    fn passes_on(&self, value: &OsStr) -> bool {
        let mut typed = self.words.iter().skip(1 + self.found.path.len());
        typed.any(|word| word.to_string_lossy().contains(&*value.to_string_lossy()))
    }
}

/// Whether the end of a variable's name is a flag's name but for a slip, or for two in a long name.
fn is_nearly(name: &str, flag: &str) -> bool {
    slips(name, flag) <= if flag.len() > 6 { 2 } else { 1 }
}

fn slips(name: &str, flag: &str) -> usize {
    distance(&name.to_lowercase().replace('_', ""), &flag.replace('-', ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_a_slip_is_nearly_right() {
        for (name, flag, is_near) in [
            ("PASSWD", "password", true),
            ("CA_CERT", "cacert", true),
            ("RECIPIENTS", "recipient", true),
            ("cert", "cert", true),
            // Kubernetes sets it for a Service that is called etcdctl.
            ("PORT", "cert", false),
            // Names of the v2 API, which installers still set.
            ("CA_FILE", "cacert", false),
            ("KEY_FILE", "key", false),
            ("API", "key", false),
        ] {
            assert_eq!(is_nearly(name, flag), is_near, "{name} for --{flag}");
        }
    }
}
