//! The flags' values from the command line, the environment and the configuration file.

use super::flags::{self, ExperimentalFlag, Flag, FlagEffect, Kind, Successor};
use super::flags::{experimental_flags, flag, flags, variable};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command};
use keel_server::config::StartupLine;
use keel_tools::exit::ExitError;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// The subcommand that checks a server's health. etcd has none: its images have a shell for that.
pub(super) const HEALTH: &str = "healthcheck";

/// The variable that names the configuration file.
const CONFIG_FILE_VARIABLE: &str = "ETCD_CONFIG_FILE";

/// The value of every flag, and which were set.
#[derive(Clone, Debug)]
pub struct Settings {
    values: BTreeMap<&'static str, String>,
    set: BTreeMap<&'static str, SettingSource>,
    /// Flags that are named without a text, and that keep their default.
    emptied: BTreeMap<&'static str, SettingSource>,
    /// Path of the configuration file, if there is one.
    file: Option<String>,
    /// Keys of that file, or else variables with etcd's prefix, that belong to no flag.
    unknown: Vec<String>,
    /// The flags of etcd 3.5 and 3.6 that were set.
    experimental: Vec<ExperimentalFlag>,
    /// The machine's address, if it stands for `localhost` in advertised URLs.
    host: Option<IpAddr>,
}

/// Where a flag was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SettingSource {
    Line,
    Environment,
    File,
    /// By the flag that it has replaced, in any of these places.
    Predecessor,
}

/// What a command line asks for.
#[derive(Debug)]
pub enum Invocation {
    /// Run the server.
    Serve(Box<Settings>),
    /// Print the versions.
    Version,
    /// Print the list of flags.
    Help,
    /// Check the health of the server that runs with these settings.
    Health(Box<Settings>),
}

impl Settings {
    /// Reads the command line, as Go's flag package does, and the environment.
    pub fn read(
        args: impl IntoIterator<Item = String>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Invocation, ExitError> {
        let mut args = args.into_iter().peekable();
        let health = args.next_if(|word| word == HEALTH).is_some();
        let mut wanted = Settings::read_flags(args, environment)?;
        if let Invocation::Serve(settings) = &mut wanted {
            settings.forget_sample_cluster();
        }
        Ok(match wanted {
            Invocation::Serve(settings) if health => Invocation::Health(settings),
            wanted => wanted,
        })
    }

    fn read_flags(
        args: impl IntoIterator<Item = String>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Invocation, ExitError> {
        let mut settings = Settings {
            values: flags()
                .chain(flags::FILE_ONLY)
                .map(|flag| (flag.name, flag.default.to_owned()))
                .collect(),
            set: BTreeMap::new(),
            emptied: BTreeMap::new(),
            file: None,
            unknown: Vec::new(),
            experimental: Vec::new(),
            host: None,
        };
        let matches = command().try_get_matches_from(in_claps_form(args)?).map_err(in_gos_words)?;
        if matches.get_flag("help") {
            return Ok(Invocation::Help);
        }
        if matches.get_flag("version") {
            return Ok(Invocation::Version);
        }
        let environment: Vec<(String, String)> = environment.into_iter().collect();
        let named = environment.iter().find(|(name, _)| name == CONFIG_FILE_VARIABLE);
        let named = [matches.get_one(flag!("config-file")), named.map(|(_, value)| value)];
        if let Some(path) = named.into_iter().flatten().find(|path: &&String| !path.is_empty()) {
            let file = super::file::read(path)?;
            for (flag, value) in file.flags {
                settings.set(flag, value, SettingSource::File)?;
            }
            for (flag, value) in file.experimental {
                settings.set_successor(flag, &value, SettingSource::File)?;
            }
            settings.file = Some(path.clone());
            settings.unknown = file.unknown;
            settings.refuse_what_cannot_act()?;
            return Ok(Invocation::Serve(Box::new(settings)));
        }
        for flag in flags() {
            if let Some(values) = matches.get_many::<String>(flag.name) {
                let value = values.map(String::as_str).collect::<Vec<_>>().join(",");
                settings.set(flag, value, SettingSource::Line)?;
            }
        }
        settings.read_environment(&environment)?;
        for flag in experimental_flags() {
            let name = variable(flag.name);
            let named = environment.iter().find(|(one, value)| *one == name && !value.is_empty());
            if let Some(value) = matches.get_one::<String>(flag.name) {
                settings.set_successor(flag, value, SettingSource::Line)?;
            } else if let Some((_, value)) = named {
                settings.set_successor(flag, value, SettingSource::Environment)?;
            }
        }
        settings.refuse_what_cannot_act()?;
        Ok(Invocation::Serve(Box::new(settings)))
    }

    /// Sample files spell out etcd's default for `--initial-cluster`. A member with a name takes that for no list.
    fn forget_sample_cluster(&mut self) {
        let list = flag!("initial-cluster");
        if self.text(list) == "default=http://localhost:2380"
            && self.text(flag!("name")) != "default"
        {
            self.set.remove(list);
            self.values.insert(list, String::new());
        }
    }

    /// Sets a flag. An empty text, which templates may leave, means the default; but an empty token gives
    /// other ids in etcd, and the members of a cluster must agree on them.
    fn set(
        &mut self,
        flag: &'static Flag,
        text: String,
        source: SettingSource,
    ) -> Result<(), ExitError> {
        if flag.kind == Kind::Text && text.is_empty() && flag.name != flag!("initial-cluster-token")
        {
            self.emptied.insert(flag.name, source);
            return Ok(());
        }
        self.set.insert(flag.name, source);
        let read = flag.read(&text);
        self.values.insert(flag.name, text);
        self.values.insert(flag.name, read.map_err(|why| self.invalid(flag.name, why))?);
        Ok(())
    }

    /// Sets the successor of a flag, unless that is set itself. etcd 3.6 refuses the two together,
    /// but settings with both have worked with etcd 3.7 and with released versions.
    fn set_successor(
        &mut self,
        flag: ExperimentalFlag,
        text: &str,
        source: SettingSource,
    ) -> Result<(), ExitError> {
        let value = flag.kind().read(text);
        let value = value.map_err(|why| invalid_value(flag.name, text, Some(source), why))?;
        self.experimental.push(flag);
        let target = flag.target();
        match flag.successor {
            Successor::SameName if self.is_set(target.name) => {}
            Successor::SameName => self.set(target, value, SettingSource::Predecessor)?,
            Successor::Gate(gate) => {
                // Of two values for a gate the later one counts.
                let gates = format!("{gate}={value},{}", self.text(target.name));
                self.values.insert(target.name, gates.trim_end_matches(',').to_owned());
            }
        }
        Ok(())
    }

    fn read_environment(&mut self, environment: &[(String, String)]) -> Result<(), ExitError> {
        for (name, value) in environment {
            let meant = flags().find(|flag| flag.variable() == *name);
            let Some(flag) = meant else {
                let is_experimental = || experimental_flags().any(|it| variable(it.name) == *name);
                if name.starts_with("ETCD_") && !is_experimental() {
                    self.unknown.push(name.clone());
                }
                continue;
            };
            if value.is_empty() {
                continue;
            }
            if self.set.get(flag.name) == Some(&SettingSource::Line) {
                return Err(ExitError::new(format!(
                    "conflicting environment variable {name:?} is shadowed by corresponding \
                     command-line flag (either unset environment variable or disable flag)"
                )));
            }
            self.set(flag, value.clone(), SettingSource::Environment)?;
        }
        Ok(())
    }

    /// The log lines on where the settings came from.
    pub(super) fn origins(&self) -> impl Iterator<Item = StartupLine> {
        let file = self.file.iter().map(|path| StartupLine {
            warns: false,
            text: "loaded the configuration file; other flags and variables are ignored",
            fields: vec![("path", path.as_str().into())],
        });
        let used = self.set.iter().filter(|(_, source)| **source == SettingSource::Environment);
        let used = used.filter_map(|(name, _)| flag(name)).map(|flag| StartupLine {
            warns: false,
            text: "recognized and used environment variable",
            fields: vec![("variable-name", flag.variable().into())],
        });
        let (text, field) = match self.file {
            Some(_) => ("unrecognized key in the configuration file", "key"),
            None => ("unrecognized environment variable", "environment-variable"),
        };
        let unknown = self.unknown.iter().map(move |name| StartupLine {
            warns: true,
            text,
            fields: vec![(field, name.as_str().into())],
        });
        let host = self.host.iter().map(|host| StartupLine {
            warns: false,
            text: "detected default host for advertise",
            fields: vec![("host", host.to_string().into())],
        });
        let experimental = self.experimental.iter().map(|flag| StartupLine {
            warns: true,
            text: "a flag of etcd 3.5 or 3.6 is deprecated; it sets its successor unless that is set",
            fields: vec![("flag", flag.name.into()), ("successor", flag.replacement().into())],
        });
        file.chain(used).chain(unknown).chain(experimental).chain(host)
    }

    /// A flag whose feature does not exist here must keep its default.
    fn refuse_what_cannot_act(&self) -> Result<(), ExitError> {
        for (name, source) in &self.set {
            let Some(flag) = flag(name) else { continue };
            let why = match flag.does {
                FlagEffect::Missing(why) => why,
                FlagEffect::Gone(why) if *source != SettingSource::File => why,
                _ => continue,
            };
            if !self.is_default(flag) {
                return Err(ExitError::new(format!(
                    "--{name} {:?} is not supported: {why}; leave the flag out",
                    self.text(name)
                )));
            }
        }
        Ok(())
    }

    /// The flags that were set and have no effect here, and why.
    pub fn moot(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let set = self.set.keys().filter_map(|name| flag(name));
        set.filter(|flag| !self.is_default(flag)).filter_map(|flag| match flag.does {
            FlagEffect::Moot(why) | FlagEffect::Gone(why) => Some((flag.name, why)),
            FlagEffect::Acts | FlagEffect::Missing(_) => None,
        })
    }

    fn is_default(&self, flag: &Flag) -> bool {
        let value = self.text(flag.name);
        value == flag.default || matches!((value, flag.default), ("0" | "0s", "0" | "0s"))
    }

    /// Whether a flag differs from its default. Templates set flags to that.
    pub(super) fn is_changed(&self, name: &str) -> bool {
        flags()
            .chain(flags::FILE_ONLY)
            .any(|flag| flag.name == name && self.text(name) != flag.default)
    }

    /// Replaces the value of a flag.
    pub(super) fn with(mut self, name: &'static str, value: String) -> Settings {
        self.values.insert(name, value);
        self
    }

    /// Replaces URLs that are advertised by default with one at the machine's address.
    pub(super) fn advertising(self, name: &'static str, at: SocketAddr) -> Settings {
        Settings { host: Some(at.ip()), ..self.with(name, format!("http://{at}")) }
    }

    /// Whether they are from a configuration file.
    pub(super) fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// The keys or variables that belong to no flag.
    pub(super) fn unknown(&self) -> &[String] {
        &self.unknown
    }

    /// Whether a flag was set.
    #[must_use]
    pub fn is_set(&self, name: &str) -> bool {
        self.set.contains_key(name)
    }

    /// Whether a flag was set on the command line or in the environment, not in a file.
    pub(super) fn is_explicit(&self, name: &str) -> bool {
        self.set.get(name).is_some_and(|source| *source != SettingSource::File)
    }

    /// Whether a flag was set, or asks for its default with an empty text on the command line.
    pub(super) fn is_decided(&self, name: &str) -> bool {
        self.is_set(name) || self.emptied.get(name) == Some(&SettingSource::Line)
    }

    /// Whether a list is given, but names nobody. An empty variable is not given, as in etcd.
    pub(super) fn is_empty_list(&self, name: &str) -> bool {
        match self.is_set(name) {
            true => self.text(name).split(',').all(str::is_empty),
            false => self.emptied.get(name).is_some_and(|it| *it != SettingSource::Environment),
        }
    }

    /// A flag's value.
    #[must_use]
    pub fn text(&self, name: &str) -> &str {
        self.values.get(name).unwrap_or_else(|| panic!("no flag is called {name}"))
    }

    /// A flag's value as another type, or etcd's error.
    pub fn parsed<T: std::str::FromStr>(&self, name: &'static str) -> Result<T, ExitError> {
        let text = self.text(name);
        text.trim().parse().map_err(|_| self.invalid(name, "parse error"))
    }

    /// A flag's duration, in Go's format.
    pub fn duration(&self, name: &'static str) -> Result<std::time::Duration, ExitError> {
        let parsed = keel_tools::duration::parse(self.text(name));
        parsed.ok_or_else(|| self.invalid(name, "parse error"))
    }

    /// etcd's error for an invalid value of a flag.
    pub(super) fn invalid(&self, name: &str, why: &str) -> ExitError {
        invalid_value(name, self.text(name), self.set.get(name).copied(), why)
    }
}

fn invalid_value(name: &str, value: &str, source: Option<SettingSource>, why: &str) -> ExitError {
    if source == Some(SettingSource::Environment) {
        return ExitError::new(format!("invalid value {value:?} for {}: {why}", variable(name)));
    }
    ExitError::syntax(format!("invalid value {value:?} for flag -{name}: {why}"))
}

/// The name and the kind of each flag that a command line may have.
fn accepted_flags() -> impl Iterator<Item = (&'static str, Kind)> {
    let experimental = experimental_flags().map(|flag| (flag.name, flag.kind()));
    flags().map(|flag| (flag.name, flag.kind)).chain(experimental)
}

/// All flags for clap. As in etcd, repeated feature gates add up; of other flags the last one counts.
fn command() -> Command {
    let flags = accepted_flags().map(|(name, kind)| {
        let adds_up = name == flag!("feature-gates");
        let action = if adds_up { ArgAction::Append } else { ArgAction::Set };
        let arg = Arg::new(name).long(name).action(action);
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

/// Converts arguments for clap: Go accepts one dash or two, and takes whatever follows a flag as
/// its value.
fn in_claps_form(args: impl IntoIterator<Item = String>) -> Result<Vec<String>, ExitError> {
    let mut args = args.into_iter().peekable();
    let mut out = Vec::new();
    while let Some(arg) = args.next() {
        if arg == "--" && args.peek().is_none() {
            break;
        }
        let Some(text) = dashed(&arg) else {
            return Err(ExitError::new(format!("{arg:?} is not a valid flag")));
        };
        let takes_next = text == "proxy"
            || accepted_flags().any(|(name, kind)| name == text && kind != Kind::Switch);
        match takes_next.then(|| args.next()).flatten() {
            Some(value) => out.push(format!("--{text}={value}")),
            None => out.push(format!("--{text}")),
        }
    }
    // With these, manifests for etcd 3.5 turn off what is gone.
    out.retain(|arg| arg != "--enable-v2=false" && arg != "--proxy=off");
    Ok(out)
}

/// The error messages of Go's flag package, which scripts look for.
fn in_gos_words(error: clap::Error) -> ExitError {
    let named = match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::String(arg)) => arg.split([' ', '=']).next().unwrap_or_default(),
        _ => "",
    };
    let name = named.trim_start_matches('-');
    match error.kind() {
        ErrorKind::UnknownArgument => {
            ExitError::syntax(format!("flag provided but not defined: -{name}"))
        }
        ErrorKind::InvalidValue | ErrorKind::TooFewValues | ErrorKind::NoEquals => {
            ExitError::syntax(format!("flag needs an argument: -{name}"))
        }
        _ => ExitError::syntax(error.to_string().lines().next().unwrap_or_default()),
    }
}

/// The text of a flag after one dash or two.
fn dashed(arg: &str) -> Option<&str> {
    let text = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-'))?;
    (!text.is_empty() && !text.starts_with(['-', '='])).then_some(text)
}

/// The text of `--help`.
#[must_use]
pub fn help() -> String {
    let mut text = String::from(
        "Usage:\n\n  etcd [flags]\n    Start a keel server, which serves etcd's API.\n\n  \
         etcd --version\n    Show the versions of keel and of the API.\n\n  \
         etcd healthcheck [flags]\n    Check whether the server that was started with these flags \
         is ready: exit code 0 if it is,\n    else 1. Without flags, check the server of this \
         container.\n\n  \
         etcd check-flags [flags]\n    Judge the flags as a start does, without reading the \
         files that they name, and exit.\n\n  \
         etcd gateway start [flags]\n    Forward TCP connections to a cluster.\n\n  \
         etcd grpc-proxy start [flags]\n    Serve clients with shared watches and a cache.\n\n\
         Each flag can also be set by an environment variable: --data-dir is ETCD_DATA_DIR.\n\
         The --experimental-* flags of etcd 3.5 and 3.6 act as their successors.\n",
    );
    text.push_str(&flags::help());
    text
}

#[cfg(test)]
impl Settings {
    /// The settings of a server with this command line.
    pub(super) fn of_line(args: &[impl AsRef<str>]) -> Settings {
        match Settings::read(args.iter().map(|arg| arg.as_ref().to_owned()), []) {
            Ok(Invocation::Serve(settings)) => *settings,
            other => panic!("{other:?} is no server"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::flags::Options;

    fn read(args: &[&str], environment: &[(&str, &str)]) -> Result<Settings, ExitError> {
        let args = args.iter().map(|arg| (*arg).to_owned());
        let environment =
            environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        match Settings::read(args, environment)? {
            Invocation::Serve(settings) => Ok(*settings),
            other => panic!("{other:?} is no server"),
        }
    }

    #[test]
    fn flags_are_read_as_go_reads_them() {
        let settings = read(&["-name", "a", "--data-dir=/x", "--pre-vote=false"], &[]).expect("ok");
        assert_eq!(settings.text("name"), "a");
        assert_eq!(settings.text("data-dir"), "/x");
        assert_eq!(settings.text("pre-vote"), "false");
        assert_eq!(settings.text("snapshot-count"), "10000");
    }

    #[test]
    fn whatever_stands_behind_a_flag_is_its_value() {
        let settings =
            read(&["--name", "-x", "--data-dir", "--name", "--name=b", "--log-level="], &[]);
        let settings = settings.expect("ok");
        assert_eq!(settings.text("name"), "b", "the last one wins");
        assert_eq!(settings.text("data-dir"), "--name");
        assert_eq!(settings.text("log-level"), "info", "an empty text, as of a template");
        for help in ["-h", "--help", "-help"] {
            let wanted = Settings::read([help.to_owned()], []);
            assert!(matches!(wanted, Ok(Invocation::Help)), "{help}");
        }
    }

    #[test]
    fn the_environment_speaks_where_the_line_is_silent() {
        let settings = read(&[], &[("ETCD_NAME", "n"), ("ETCD_DATA_DIR", "")]).expect("ok");
        assert_eq!(settings.text("name"), "n");
        assert!(!settings.is_set("data-dir"), "an empty variable says nothing");
        let both = read(&["--name=a"], &[("ETCD_NAME", "n")]).expect_err("a conflict");
        assert!(both.line.contains("shadowed") && both.code == 1);
    }

    #[test]
    fn repeated_feature_gates_add_up() {
        let args = ["--feature-gates=InitialCorruptCheck=true", "--feature-gates", "AllBeta=false"];
        let gates = Options::of(&read(&args, &[]).expect("ok")).expect("they exist").feature_gates;
        assert!(gates.on("InitialCorruptCheck") && !gates.on("FastLeaseKeepAlive"));
    }

    #[test]
    fn an_experimental_flag_acts_as_its_successor_wherever_it_stands() {
        let file = tempfile::NamedTempFile::new().expect("there is room");
        for flag in experimental_flags() {
            let value = match (flag.kind(), flag.successor) {
                (_, Successor::Gate("TxnModeWriteWithSharedBuffer")) => "false",
                (Kind::Switch, _) => "true",
                (Kind::Duration, _) => "7s",
                _ => "7",
            };
            let expected = match flag.successor {
                Successor::SameName => value.to_owned(),
                Successor::Gate(gate) => format!("{gate}={value}"),
            };
            std::fs::write(&file, format!("{}: {value}", flag.key())).expect("there is room");
            for settings in [
                read(&[&format!("--{}={value}", flag.name)], &[]),
                read(&[], &[(&variable(flag.name), value)]),
                read(&[&format!("--config-file={}", file.path().display())], &[]),
            ] {
                let settings = settings.expect(flag.name);
                assert_eq!(settings.text(flag.target().name), expected);
                let warnings: Vec<_> = settings.origins().filter(|line| line.warns).collect();
                assert!(matches!(&warnings[..], [only] if only.fields[0].1 == flag.name));
            }
        }
    }

    #[test]
    fn a_successor_counts_more_than_its_experimental_flag() {
        let args = [
            "--experimental-corrupt-check-time",
            "1s",
            "--experimental-initial-corrupt-check",
            "--experimental-compact-hash-check-enabled",
            "--feature-gates=InitialCorruptCheck=false",
        ];
        let settings = read(&args, &[("ETCD_CORRUPT_CHECK_TIME", "2s")]).expect("ok");
        assert_eq!(settings.text("corrupt-check-time"), "2s");
        let gates = Options::of(&settings).expect("they exist").feature_gates;
        assert!(gates.on("CompactHashCheck") && !gates.on("InitialCorruptCheck"));
        let invalid = read(&[], &[("ETCD_EXPERIMENTAL_MEMORY_MLOCK", "x")]).expect_err("invalid");
        assert_eq!(
            invalid.line,
            "invalid value \"x\" for ETCD_EXPERIMENTAL_MEMORY_MLOCK: parse error"
        );
    }

    #[test]
    fn a_word_ahead_of_the_flags_asks_how_the_server_is() {
        let asked = ["healthcheck", "--name=a"].map(String::from);
        let wanted = Settings::read(asked, []).expect("ok");
        let Invocation::Health(settings) = wanted else { panic!("{wanted:?} asks for no health") };
        assert_eq!(settings.text("name"), "a");
        assert!(read(&["--name=a", "healthcheck"], &[]).is_err(), "it stands ahead");
    }

    #[test]
    fn what_cannot_act_is_refused_unless_it_is_the_default() {
        let refused = read(&["--discovery=x"], &[]).expect_err("no discovery yet");
        assert_eq!(
            refused.line,
            "--discovery \"x\" is not supported: v2 discovery is gone: see --discovery-token and \
             --discovery-srv; leave the flag out"
        );
        assert!(read(&["--discovery="], &[]).is_ok());
    }

    #[test]
    fn what_there_is_nothing_to_tune_for_is_accepted_and_reported() {
        let args = ["--backend-batch-limit=9", "--raft-read-timeout=5s", "--enable-pprof"];
        let settings = read(&args, &[]).expect("nobody has to change it");
        let moot: Vec<_> = settings.moot().map(|(name, _)| name).collect();
        assert_eq!(moot, ["backend-batch-limit", "enable-pprof"]);
    }

    #[test]
    fn nonsense_is_refused_in_gos_words() {
        let unknown = read(&["--nope"], &[]).expect_err("unknown");
        assert_eq!(
            (unknown.line.as_str(), unknown.code),
            ("flag provided but not defined: -nope", 2)
        );
        let open = read(&["--name"], &[]).expect_err("open");
        assert_eq!((open.line.as_str(), open.code), ("flag needs an argument: -name", 2));
        let stray = read(&["stray"], &[]).expect_err("stray");
        assert_eq!((stray.line.as_str(), stray.code), ("\"stray\" is not a valid flag", 1));
    }
}
