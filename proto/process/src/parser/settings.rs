//! The flags' values from the command line, the environment and the configuration file.

use super::command_line::CommandLine;
use super::file::{self, FlagValue, IdleKey, KeyPlace};
use super::flags::{self, Empty, ExperimentalFlag, Flag, FlagEffect, Kind, Successor};
use super::flags::{experimental_flags, flag, flags, variable};
use super::values::{has_private_key, is_blank};
use keel_host::settings::SettingError;
use keel_server::config::StartupLine;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

/// The subcommand that checks a server's health. etcd has none: its images have a shell for that.
pub const HEALTH: &str = "healthcheck";

/// The variable that names the configuration file.
const CONFIG_FILE_VARIABLE: &str = "ETCD_CONFIG_FILE";

/// The value of every flag, and which were set.
#[derive(Clone)]
pub struct Settings {
    /// Only a path may be other than UTF-8.
    values: BTreeMap<&'static str, OsString>,
    set: BTreeMap<&'static str, SettingSource>,
    /// Flags that are named without a text, and have their default for now.
    emptied: BTreeMap<&'static str, SettingSource>,
    /// Flags whose value a later, empty one on the command line undoes.
    undone: Vec<&'static Flag>,
    /// Path of the configuration file, if there is one.
    file: Option<PathBuf>,
    /// The flags and variables that the file overrules, unless they only repeat a default.
    displaced: Vec<Displaced>,
    /// Keys of that file, or else variables with etcd's prefix, that belong to no flag.
    unknown: Vec<String>,
    /// The keys of the file that set nothing.
    idle_keys: Vec<IdleKey>,
    /// The variables that have a value and set nothing.
    idle_variables: Vec<(String, OsString)>,
    /// The flags of etcd 3.5 and 3.6 that were set.
    experimental: Vec<ExperimentalFlag>,
    /// The machine's address, if it stands for `localhost` in advertised URLs.
    host: Option<IpAddr>,
}

/// Shows no value, since one may be a password.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").field("set", &self.set).finish_non_exhaustive()
    }
}

/// Where a flag was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SettingSource {
    Line,
    Environment,
    File(KeyPlace),
    /// By the flag that it has replaced, in any of these places.
    Predecessor,
}

/// A flag or a variable that a file overrules.
#[derive(Clone)]
pub(super) struct Displaced {
    pub(super) flag: &'static Flag,
    pub(super) source: SettingSource,
    pub(super) text: String,
    /// Whether the file leaves the setting with another value.
    pub(super) differs: bool,
}

type Environment = BTreeMap<String, OsString>;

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
        args: impl IntoIterator<Item = impl Into<OsString>>,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Invocation, SettingError> {
        let mut args = args.into_iter().map(Into::into).peekable();
        let asks_for_health = args.next_if(|word| word == HEALTH).is_some();
        let line = CommandLine::parse(args)?;
        if line.asks_for_help() {
            return Ok(Invocation::Help);
        }
        if line.asks_for_version() {
            return Ok(Invocation::Version);
        }
        let named = |(name, value): (OsString, _)| (name.to_string_lossy().into_owned(), value);
        let environment: Environment = environment.into_iter().map(named).collect();
        let mut settings = Box::new(Settings::defaults());
        let paths = [line.last(flag!("config-file")), environment.get(CONFIG_FILE_VARIABLE)];
        match paths.into_iter().flatten().find(|path| !path.is_empty()) {
            Some(path) => {
                settings.read_file(Path::new(path))?;
                settings.note_displaced(&line, &environment);
            }
            None => settings.read_flags(&line, &environment)?,
        }
        settings.idle_variables = environment.into_iter().filter(is_idle).collect();
        settings.refuse_what_cannot_act()?;
        settings.forget_sample_cluster();
        Ok(if asks_for_health { Invocation::Health(settings) } else { Invocation::Serve(settings) })
    }

    /// The settings without any flag.
    #[must_use]
    pub fn defaults() -> Settings {
        let all = flags().chain(flags::FILE_ONLY);
        Settings {
            values: all.map(|flag| (flag.name, flag.default.into())).collect(),
            set: BTreeMap::new(),
            emptied: BTreeMap::new(),
            undone: Vec::new(),
            file: None,
            displaced: Vec::new(),
            unknown: Vec::new(),
            idle_keys: Vec::new(),
            idle_variables: Vec::new(),
            experimental: Vec::new(),
            host: None,
        }
    }

    fn read_file(&mut self, path: &Path) -> Result<(), SettingError> {
        let name = path.to_string_lossy();
        if name.trim_end().contains('\n') || has_private_key(&name) {
            return Err(SettingError::new(
                "--config-file has a file's content: give it the file's path",
            ));
        }
        let file = file::read(path)?;
        self.file = Some(path.to_owned());
        for FlagValue { flag, text, place } in file.flags {
            match text {
                Some(text) => self.set(flag, text.as_ref(), SettingSource::File(place))?,
                None => self.leave_unset(flag, SettingSource::File(place)),
            }
        }
        for (flag, text) in file.experimental {
            self.set_successor(flag, text.as_ref(), &SettingSource::Predecessor)?;
        }
        self.unknown = file.unknown;
        self.idle_keys = file.idle;
        Ok(())
    }

    /// Notes the flags and variables that ask for more than a default.
    fn note_displaced(&mut self, line: &CommandLine, environment: &Environment) {
        for flag in flags().filter(|flag| flag.name != flag!("config-file")) {
            let counts = |value: &OsString| !value.is_empty() || flag.empty != Empty::Unset;
            let variable = environment.get(&flag.variable()).filter(|value| !value.is_empty());
            let given = [
                (line.value(flag).filter(counts), SettingSource::Line),
                (variable.cloned(), SettingSource::Environment),
            ];
            for (value, source) in given {
                let Some(value) = value else { continue };
                let text = flag.read(&value.to_string_lossy()).unwrap_or_default();
                if text.is_empty() || text != flag.default {
                    let differs = text != self.value(flag.name).to_string_lossy();
                    self.displaced.push(Displaced { flag, source, text, differs });
                }
            }
        }
    }

    fn read_flags(
        &mut self,
        line: &CommandLine,
        environment: &Environment,
    ) -> Result<(), SettingError> {
        for flag in flags() {
            if let Some(value) = line.value(flag) {
                self.set(flag, &value, SettingSource::Line)?;
            }
        }
        self.undone = flags().filter(|flag| line.is_undone(flag)).collect();
        for (name, value) in environment {
            self.read_variable(name, value)?;
        }
        for flag in experimental_flags() {
            let named = environment.get(&variable(flag.name)).filter(|value| !value.is_empty());
            if let Some(value) = line.last(flag.name) {
                self.set_successor(flag, value, &SettingSource::Line)?;
            } else if let Some(value) = named {
                self.set_successor(flag, value, &SettingSource::Environment)?;
            }
        }
        Ok(())
    }

    fn read_variable(&mut self, name: &str, value: &OsStr) -> Result<(), SettingError> {
        match flags().find(|flag| flag.variable() == name) {
            Some(flag) if value.is_empty() => self.leave_unset(flag, SettingSource::Environment),
            Some(flag) if self.is_set(flag.name) => {
                return Err(SettingError::new(format!(
                    "conflicting environment variable {name:?} is shadowed by corresponding \
                     command-line flag (either unset environment variable or disable flag)"
                )));
            }
            Some(flag) => self.set(flag, value, SettingSource::Environment)?,
            None if experimental_flags().any(|flag| variable(flag.name) == name) => {}
            None => self.unknown.extend(name.starts_with("ETCD_").then(|| name.to_owned())),
        }
        Ok(())
    }

    /// Sample files spell out etcd's default for `--initial-cluster`. A member with a name takes that for no list.
    fn forget_sample_cluster(&mut self) {
        let list = flag!("initial-cluster");
        if self.text(list) == "default=http://localhost:2380"
            && self.text(flag!("name")) != "default"
        {
            self.set.remove(list);
            self.values.insert(list, OsString::new());
        }
    }

    /// Sets a flag, or notes that it was named without a text. `protection` judges that, knowing the other flags.
    fn set(
        &mut self,
        flag: &'static Flag,
        value: &OsStr,
        source: SettingSource,
    ) -> Result<(), SettingError> {
        let text = value.to_string_lossy();
        let refusal =
            |why| SettingError::new(format!("{}: {why}", self.place_in(flag.name, &source)));
        if has_private_key(&text) {
            return Err(refusal(
                "the value is a key or a certificate itself: keep that in a file, and name the file",
            ));
        }
        if value.to_str().is_none() && flag.kind != Kind::Path {
            return Err(refusal("the value is not valid UTF-8: convert it"));
        }
        let is_text = matches!(flag.kind, Kind::Text | Kind::List | Kind::Path);
        let is_emptied = match (flag.empty, &source) {
            (Empty::UnsetInFile, SettingSource::File(_)) if text.is_empty() => return Ok(()),
            (Empty::Unset, _) => text.is_empty(),
            (Empty::Value, _) => false,
            (Empty::UnsetInFile | Empty::Refused | Empty::Required, _) => is_blank(&text),
        };
        if is_text && is_emptied {
            self.emptied.insert(flag.name, source);
            return Ok(());
        }
        let value = match is_text {
            true => value.to_owned(),
            false => {
                let read = flag.read(&text);
                read.map_err(|why| self.invalid_in(flag.name, &text, Some(&source), why))?.into()
            }
        };
        self.values.insert(flag.name, value);
        self.set.insert(flag.name, source);
        Ok(())
    }

    /// Takes an empty variable, or a key without a value.
    fn leave_unset(&mut self, flag: &'static Flag, source: SettingSource) {
        if flag.empty == Empty::Required {
            self.emptied.insert(flag.name, source);
        }
    }

    /// Sets the successor of a flag, unless that is set itself. etcd 3.6 refuses the two together,
    /// but settings with both have worked with etcd 3.7 and with released versions.
    fn set_successor(
        &mut self,
        flag: ExperimentalFlag,
        value: &OsStr,
        source: &SettingSource,
    ) -> Result<(), SettingError> {
        let text = value.to_string_lossy();
        let read = flag.kind().read(&text);
        let read = read.map_err(|why| self.invalid_in(flag.name, &text, Some(source), why))?;
        self.experimental.push(flag);
        let target = flag.target();
        match flag.successor {
            Successor::SameName if self.is_set(target.name) => {}
            Successor::SameName => self.set(target, read.as_ref(), SettingSource::Predecessor)?,
            Successor::Gate(gate) => {
                // Of two values for a gate the later one counts.
                let gates = format!("{gate}={read},{}", self.text(target.name));
                self.values.insert(target.name, gates.trim_end_matches(',').into());
            }
        }
        Ok(())
    }

    /// The log lines on where the settings came from.
    pub(super) fn origins(&self) -> impl Iterator<Item = StartupLine> {
        let file = self.file.iter().map(|path| StartupLine {
            warns: false,
            text: "loaded the configuration file; other flags and variables are ignored",
            fields: vec![("path", path.display().to_string().into())],
        });
        let displaced = self.displaced.iter().map(|Displaced { flag, source, .. }| StartupLine {
            warns: true,
            text: "ignoring a setting outside the configuration file",
            fields: vec![("setting", self.place_in(flag.name, source).into())],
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
        file.chain(displaced).chain(used).chain(unknown).chain(experimental).chain(host)
    }

    /// A flag whose feature does not exist here must keep its default.
    fn refuse_what_cannot_act(&self) -> Result<(), SettingError> {
        for (name, source) in &self.set {
            let Some(flag) = flag(name) else { continue };
            let why = match flag.does {
                FlagEffect::Missing(why) => why,
                FlagEffect::Gone(why) if !matches!(source, SettingSource::File(_)) => why,
                _ => continue,
            };
            if !self.is_default(flag) {
                // A URL may have a password.
                let text = self.text(name);
                let shown = if text.contains('@') { "" } else { &format!(" {text:?}") };
                return Err(SettingError::new(format!(
                    "--{name}{shown} is not supported: {why}; leave the flag out"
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
        let value = &*self.value(flag.name).to_string_lossy();
        value == flag.default || matches!((value, flag.default), ("0" | "0s", "0" | "0s"))
    }

    /// Whether a flag differs from its default. Templates set flags to that.
    pub(super) fn is_changed(&self, name: &str) -> bool {
        flags()
            .chain(flags::FILE_ONLY)
            .any(|flag| flag.name == name && self.value(name) != flag.default)
    }

    /// Replaces the value of a flag.
    pub(super) fn with(mut self, name: &'static str, value: String) -> Settings {
        self.values.insert(name, value.into());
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

    /// Whether a flag stands on the command line, even without a text, or has a value in the environment.
    pub(super) fn is_explicit(&self, name: &str) -> bool {
        let source = self.set.get(name).or_else(|| self.emptied.get(name));
        matches!(source, Some(SettingSource::Line | SettingSource::Environment))
    }

    /// The flags that were named without a text where that is not known to mean their default.
    pub(super) fn emptied(&self) -> impl Iterator<Item = (&'static Flag, &SettingSource)> {
        let all = flags().chain(flags::FILE_ONLY);
        let unset = all.filter(|flag| flag.empty != Empty::Unset && !self.is_set(flag.name));
        unset.filter_map(|flag| Some((flag, self.emptied.get(flag.name)?)))
    }

    /// The flags whose value a later, empty one undoes.
    pub(super) fn undone(&self) -> &[&'static Flag] {
        &self.undone
    }

    /// The flags and variables that the file overrules.
    pub(super) fn displaced(&self) -> &[Displaced] {
        &self.displaced
    }

    /// The keys of the file that set nothing.
    pub(super) fn idle_keys(&self) -> &[IdleKey] {
        &self.idle_keys
    }

    /// The variables that mention etcd and set nothing, with their values.
    pub(super) fn idle_variables(&self) -> &[(String, OsString)] {
        &self.idle_variables
    }

    fn value(&self, name: &str) -> &OsStr {
        self.values.get(name).unwrap_or_else(|| panic!("no flag is called {name}"))
    }

    /// The value of a flag that is no path.
    #[must_use]
    pub fn text(&self, name: &str) -> &str {
        self.value(name).to_str().expect("only a path may be other than UTF-8")
    }

    /// The path that a flag names, if it names one.
    pub(super) fn path(&self, name: &str) -> Option<&Path> {
        Some(self.value(name)).filter(|path| !path.is_empty()).map(Path::new)
    }

    /// A flag's value as another type, or etcd's error.
    pub fn parsed<T: std::str::FromStr>(&self, name: &'static str) -> Result<T, SettingError> {
        let text = self.text(name);
        text.trim().parse().map_err(|_| self.invalid(name, "parse error"))
    }

    /// A flag's duration, in Go's format.
    pub fn duration(&self, name: &'static str) -> Result<std::time::Duration, SettingError> {
        let parsed = keel_host::settings::duration::parse(self.text(name));
        parsed.ok_or_else(|| self.invalid(name, "parse error"))
    }

    /// Where an operator finds a flag: its name, its variable, or its line in the file.
    pub(super) fn place(&self, name: &str) -> String {
        self.place_in(name, self.set.get(name).unwrap_or(&SettingSource::Line))
    }

    /// [`Settings::place`], for a flag from this source.
    pub(super) fn place_in(&self, name: &str, source: &SettingSource) -> String {
        match source {
            SettingSource::Line | SettingSource::Predecessor => format!("--{name}"),
            SettingSource::Environment => variable(name),
            SettingSource::File(place) => self.place_of_key(place),
        }
    }

    /// The file, the line and the name of a key.
    pub(super) fn place_of_key(&self, KeyPlace { line, keys }: &KeyPlace) -> String {
        let file = self.file.as_ref().expect("a key is in a file").display();
        format!("{file}, line {line}: {}", keys.join(".").escape_debug())
    }

    /// What an operator writes to set a flag: with a file its key, or else the flag.
    pub(super) fn spelling(&self, name: &str) -> String {
        let flag = flags().chain(flags::FILE_ONLY).find(|flag| flag.name == name);
        match flag.filter(|_| self.has_file()) {
            Some(flag) => flag.keys().join("."),
            None => format!("--{name}"),
        }
    }

    /// etcd's error for an invalid value of a flag.
    pub(super) fn invalid(&self, name: &str, why: &str) -> SettingError {
        self.invalid_in(name, self.text(name), self.set.get(name), why)
    }

    fn invalid_in(
        &self,
        name: &str,
        value: &str,
        source: Option<&SettingSource>,
        why: &str,
    ) -> SettingError {
        match source {
            Some(SettingSource::Environment) => {
                SettingError::new(format!("invalid value {value:?} for {}: {why}", variable(name)))
            }
            Some(SettingSource::File(place)) => {
                SettingError::new(format!("{}: invalid value: {why}", self.place_of_key(place)))
            }
            _ => SettingError::syntax(format!("invalid value {value:?} for flag -{name}: {why}")),
        }
    }
}

/// Whether a variable has a value and mentions etcd, but is that of no flag.
fn is_idle((name, value): &(String, OsString)) -> bool {
    let mut known = flags().map(|flag| flag.name).chain(experimental_flags().map(|flag| flag.name));
    !value.is_empty()
        && name.to_ascii_uppercase().contains("ETCD")
        && !known.any(|flag| variable(flag) == *name)
}

#[cfg(test)]
impl Settings {
    /// The settings of a server with this command line.
    pub(super) fn of_line(args: &[impl AsRef<str>]) -> Settings {
        match Settings::read(args.iter().map(AsRef::<str>::as_ref), []) {
            Ok(Invocation::Serve(settings)) => *settings,
            other => panic!("{other:?} is no server"),
        }
    }
}

#[cfg(test)]
mod tests;
