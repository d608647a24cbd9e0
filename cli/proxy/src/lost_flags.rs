//! Refuses a command line in which a script's unset variable has cost a flag. The parser's result no longer shows that.

use clap::{Arg, Command};
use keel_tools::exit::ExitError;
use std::collections::BTreeMap;
use std::ffi::OsString;

/// The flags of TLS that an empty value turns off.
const PROTECTING: [&str; 10] = [
    "cert",
    "key",
    "cacert",
    "cert-file",
    "key-file",
    "trusted-ca-file",
    "client-crl-file",
    "listen-cipher-suites",
    "tls-min-version",
    "tls-max-version",
];

/// Refuses a flag that takes the next one for its value, and an empty value that undoes a protection.
pub(super) fn refuse(tool: &Command, words: &[OsString]) -> Result<(), ExitError> {
    let flags = flags_below(tool);
    let mut words = words.iter().map(|word| word.to_string_lossy().into_owned());
    let mut values = BTreeMap::<&str, Vec<String>>::new();
    while let Some(word) = words.next() {
        let Some((name, flag)) = named(&flags, &word) else { continue };
        let value = match word.split_once('=') {
            Some((_, value)) => value.to_owned(),
            None if !flag.get_action().takes_values() => continue,
            None => {
                let value = words.next().unwrap_or_default();
                if let Some((next, _)) = named(&flags, &value) {
                    return Err(ExitError::new(format!(
                        "--{name} has no value, and would swallow --{next}: give it one, or leave it out"
                    )));
                }
                value
            }
        };
        values.entry(name).or_default().push(value);
    }
    let is_undone = |given: &Vec<String>| {
        given.last().is_some_and(String::is_empty) && !given.iter().all(String::is_empty)
    };
    match PROTECTING.into_iter().find(|name| values.get(name).is_some_and(is_undone)) {
        Some(name) => Err(ExitError::new(format!(
            "the last --{name} is empty: it would undo the earlier one, so give the flag only once"
        ))),
        None => Ok(()),
    }
}

/// The flags of a command and of all its subcommands.
fn flags_below(command: &Command) -> Vec<&Arg> {
    command.get_arguments().chain(command.get_subcommands().flat_map(flags_below)).collect()
}

/// The flag that a word names, with or without a value.
fn named<'a>(flags: &[&'a Arg], word: &str) -> Option<(&'a str, &'a Arg)> {
    let written = word.strip_prefix("--")?.split('=').next()?;
    let mut all = flags.iter().filter_map(|&flag| Some((flag.get_long()?, flag)));
    all.find(|(name, _)| *name == written)
}
