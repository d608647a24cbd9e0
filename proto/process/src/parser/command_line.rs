//! Splits the server's command line into flags and their values, as Go's flag package does.

use super::flags::{self, Empty, Flag, Kind, experimental_flags, flags};
use super::values::has_private_key;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use keel_host::settings::SettingError;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

/// The flags on a command line.
pub(super) struct CommandLine(ArgMatches);

impl CommandLine {
    pub(super) fn parse(args: impl Iterator<Item = OsString>) -> Result<CommandLine, SettingError> {
        command().try_get_matches_from(in_claps_form(args)?).map(CommandLine).map_err(in_gos_words)
    }

    pub(super) fn asks_for_help(&self) -> bool {
        self.0.get_flag("help")
    }

    pub(super) fn asks_for_version(&self) -> bool {
        self.0.get_flag("version")
    }

    /// The value of a flag. As in etcd, repeated feature gates add up, and an empty list of URLs replaces no other.
    pub(super) fn value(&self, flag: &Flag) -> Option<OsString> {
        let mut values = Vec::from_iter(self.0.get_many::<OsString>(flag.name)?.cloned());
        if flag.kind == Kind::List && flag.empty == Empty::Unset {
            values.retain(|value| !value.is_empty());
        }
        match flag.name == flag!("feature-gates") {
            true => Some(values.join(OsStr::new(","))),
            false => Some(values.pop().unwrap_or_default()),
        }
    }

    /// Whether an empty value undoes an earlier one of the same flag.
    pub(super) fn is_undone(&self, flag: &Flag) -> bool {
        let mut values = self.0.get_many::<OsString>(flag.name).into_iter().flatten();
        self.value(flag).is_some_and(|value| value.is_empty())
            && values.any(|value| !value.is_empty() && *value != flag.default)
    }

    /// The last value of the flag with this name.
    pub(super) fn last(&self, name: &str) -> Option<&OsString> {
        self.0.get_many(name)?.next_back()
    }
}

/// The name and the kind of each flag that a command line may have.
fn accepted_flags() -> impl Iterator<Item = (&'static str, Kind)> {
    let experimental = experimental_flags().map(|flag| (flag.name, flag.kind()));
    flags().map(|flag| (flag.name, flag.kind)).chain(experimental)
}

fn command() -> Command {
    let flags = accepted_flags().map(|(name, kind)| {
        let arg = Arg::new(name).long(name).action(ArgAction::Append);
        let arg = arg.value_parser(value_parser!(OsString));
        match kind == Kind::Switch {
            true => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
            false => arg.num_args(1).allow_hyphen_values(true),
        }
    });
    Command::new("etcd")
        .no_binary_name(true)
        .disable_help_flag(true)
        .disable_version_flag(true)
        .args_override_self(true)
        .arg(Arg::new("help").long("help").alias("h").action(ArgAction::SetTrue))
        .arg(Arg::new("version").long("version").action(ArgAction::SetTrue))
        .args(flags)
}

/// Converts arguments for clap: Go accepts one dash or two, and takes whatever follows a flag as its value. Another flag
/// in that place is refused, since a shell leaves no word for a variable that is unset.
fn in_claps_form(args: impl Iterator<Item = OsString>) -> Result<Vec<OsString>, SettingError> {
    let mut args = args.peekable();
    let mut out = Vec::new();
    while let Some(arg) = args.next() {
        if arg == "--" && args.peek().is_none() {
            break;
        }
        let Some(text) = dashed(&arg) else {
            let word = arg.to_string_lossy();
            let word = if has_private_key(&word) { "a private key" } else { &format!("{word:?}") };
            return Err(SettingError::new(format!("{word} is not a valid flag")));
        };
        let takes_next = text == "proxy"
            || accepted_flags().any(|(name, kind)| text == name && kind != Kind::Switch);
        let mut flag = OsString::from("--");
        flag.push(text);
        if let Some(value) = takes_next.then(|| args.next()).flatten() {
            if let Some(next) = named_flag(&value) {
                return Err(SettingError::syntax(format!(
                    "--{} has no value, and would swallow --{next}: give it one, or leave it out",
                    text.display()
                )));
            }
            flag.push("=");
            flag.push(value);
        }
        out.push(flag);
    }
    // With these, manifests for etcd 3.5 turn off what is gone.
    out.retain(|arg| arg != "--enable-v2=false" && arg != "--proxy=off");
    Ok(out)
}

/// The flag that an argument names, with or without a value.
fn named_flag(arg: &OsStr) -> Option<&'static str> {
    let written = dashed(arg)?.as_bytes().split(|byte| *byte == b'=').next()?;
    accepted_flags().map(|(name, _)| name).find(|name| name.as_bytes() == written)
}

/// The text of a flag after one dash or two.
fn dashed(arg: &OsStr) -> Option<&OsStr> {
    let arg = arg.as_bytes();
    match arg.strip_prefix(b"--").or_else(|| arg.strip_prefix(b"-"))? {
        [] | [b'-' | b'=', ..] => None,
        text => Some(OsStr::from_bytes(text)),
    }
}

/// The error messages of Go's flag package, which scripts look for.
fn in_gos_words(error: clap::Error) -> SettingError {
    let named = match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::String(arg)) => arg.split([' ', '=']).next().unwrap_or_default(),
        _ => "",
    };
    let name = named.trim_start_matches('-');
    match error.kind() {
        ErrorKind::UnknownArgument => {
            SettingError::syntax(format!("flag provided but not defined: -{name}"))
        }
        ErrorKind::InvalidValue | ErrorKind::TooFewValues | ErrorKind::NoEquals => {
            SettingError::syntax(format!("flag needs an argument: -{name}"))
        }
        _ => SettingError::syntax(error.to_string().lines().next().unwrap_or_default()),
    }
}

/// The text of `--help`.
pub fn help() -> String {
    let mut text = String::from(
        "Usage:\n\n  etcd [flags]\n    Start a keel server, which serves etcd's API.\n\n  \
         etcd --version\n    Show the versions of keel and of the API.\n\n  \
         etcd healthcheck [flags]\n    Check whether the server that was started with these flags \
         is ready: exit code 0 if it is,\n    else 1. Without flags, check the server of this \
         container.\n\n  \
         etcd check-flags [flags]\n    Judge the flags as a start does, also those of a proxy, \
         and exit.\n\n  \
         etcd gateway start [flags]\n    Forward TCP connections to a cluster.\n\n  \
         etcd grpc-proxy start [flags]\n    Serve clients with shared watches and a cache.\n\n\
         Each flag can also be set by an environment variable: --data-dir is ETCD_DATA_DIR.\n\
         The --experimental-* flags of etcd 3.5 and 3.6 act as their successors.\n",
    );
    text.push_str(&flags::help());
    text
}
