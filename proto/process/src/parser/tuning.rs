//! The flags that a rehearsal takes over from a production cluster.
//!
//! Only the flags in `TUNING_FLAGS` pass. None of them names an address, a file or another cluster, so a member that
//! gets them touches nothing of production's. A new flag of the server stays out until somebody lists it here.

use super::config::CheckedConfig;
use super::flags::{FILE_ONLY, Options, Successor, experimental_flags, flags};
use super::settings::{Invocation, Settings};
use keel_server::config::Config;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

/// A flag that passes.
struct TuningFlag {
    name: &'static str,
    is_known_to_etcd: bool,
    /// Copies what the flag sets to the first configuration from the second.
    copy: fn(&mut Config, &Config),
}

/// A row is a flag, and the fields of the configuration that it sets. A flag without any acts only on etcd.
macro_rules! tuning_flags {
    ($(known to etcd: $is_known:literal { $($name:literal $(=> $($($field:ident).+),+)?;)+ })+) => {
        const TUNING_FLAGS: &[TuningFlag] = &[$($(TuningFlag {
            name: flag!($name),
            is_known_to_etcd: $is_known,
            copy: |_to, _from| { $($(_to.$($field).+.clone_from(&_from.$($field).+);)+)? },
        },)+)+];
    };
}

tuning_flags! {
    known to etcd: true {
        "auto-compaction-mode";
        "auto-compaction-retention" => node.auto_compaction;
        "backend-batch-interval";
        "backend-batch-limit";
        "backend-bbolt-freelist-type";
        "bootstrap-defrag-threshold-megabytes" => defragment_from;
        "compact-hash-check-time" => checks.compactions;
        "compaction-batch-limit" => compaction_pace;
        "compaction-sleep-interval" => compaction_pace;
        "corrupt-check-time" => checks.every;
        "election-timeout" => node.election;
        "feature-gates" => gates, node.lease_checkpoint, checks.at_start, checks.compactions;
        "grpc-keepalive-interval" => limits.keepalive_interval;
        "grpc-keepalive-min-time";
        "grpc-keepalive-timeout" => limits.keepalive_timeout;
        "heartbeat-interval" => node.heartbeat;
        "initial-election-tick-advance";
        "max-concurrent-streams" => limits.concurrent_streams;
        "max-learners" => node.learners_max;
        "max-request-bytes" => limits.request_bytes;
        "max-snapshots" => files.checkpoints_kept;
        "max-txn-ops" => limits.txn_ops;
        "max-wals" => files.segments_kept;
        "pre-vote" => node.pre_vote;
        "quota-backend-bytes" => node.quota_bytes;
        "raft-read-timeout" => peer_read_timeout;
        "raft-write-timeout";
        "snapshot-catchup-entries" => node.catch_up_entries;
        "snapshot-count" => node.snapshot_count;
        "strict-reconfig-check" => node.strict_reconfig;
        "warning-apply-duration" => limits.slow.apply;
        "warning-unary-request-duration" => limits.slow.unary;
        "watch-progress-notify-interval" => limits.watch_progress;
    }
    known to etcd: false {
        "client-memory-bytes" => limits.memory_bytes;
        "compact-at-quota" => compacts_at_quota;
        "disconnect-clients" => disconnects_clients;
        "etcd-rollback" => way_back;
        "leader-priority" => leader_priority;
        "memory-limit-bytes" => limits.memory_bytes;
        "redirect-clients" => redirects_clients;
        "self-repair" => self_repair;
        "way-back" => way_back;
    }
}

/// With zero, these follow the machine's memory, which a simulation must not.
const MEMORY_FLAGS: [&str; 2] = [flag!("client-memory-bytes"), flag!("memory-limit-bytes")];

/// The tuning flags that etcd 3.5 has under no name.
const LATER_THAN_3_5: [&str; 2] = [flag!("max-learners"), flag!("warning-unary-request-duration")];

/// The feature gates that etcd 3.6 does not know.
const GATES_LATER_THAN_3_6: [&str; 2] = ["FastLeaseKeepAlive", "PriorityRequest"];

/// The tuning flags of a command line or a configuration file. It prints as a command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tuning {
    values: BTreeMap<&'static str, String>,
    ignored: Vec<String>,
}

impl Tuning {
    /// The names of all flags that pass.
    pub fn names() -> impl Iterator<Item = &'static str> {
        TUNING_FLAGS.iter().map(|flag| flag.name)
    }

    /// Reads a command line as the server does, but without the environment.
    ///
    /// # Errors
    ///
    /// The server's line about a flag that it does not know, or about an invalid value.
    pub fn read(words: &[impl AsRef<str>]) -> Result<Tuning, String> {
        Tuning::read_in(Path::new(""), words)
    }

    /// Reads a command line whose `--config-file` is relative to `dir`.
    ///
    /// # Errors
    ///
    /// As [`Tuning::read`].
    pub fn read_in(dir: &Path, words: &[impl AsRef<str>]) -> Result<Tuning, String> {
        let words = Vec::from_iter(words.iter().map(AsRef::as_ref));
        let settings = settings_of(with_file_in(dir, &words))?;
        let is_emptied = |name: &str| settings.emptied().any(|(flag, _)| flag.name == name);
        let is_given =
            |name: &&str| settings.is_set(name) || settings.is_changed(name) || is_emptied(name);
        let value =
            |name| if is_emptied(name) { String::new() } else { plain_value(&settings, name) };
        let values = Tuning::names().filter(is_given).map(|name| (name, value(name)));
        let tuning = Tuning { values: values.collect(), ignored: ignored(&settings, &words) };
        Options::of(&settings_of(tuning.words())?).map_err(|error| error.line)?;
        Ok(tuning)
    }

    /// The names of the flags and keys that have not passed. Their values may be secret, and are not kept.
    #[must_use]
    pub fn ignored(&self) -> &[String] {
        &self.ignored
    }

    /// The value of a flag, if it was given.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// Whether no flag has passed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// These flags, with later ones on top of them. As on one command line, feature gates add up.
    #[must_use]
    pub fn then(&self, later: &Tuning) -> Tuning {
        let (mut values, gates) = (self.values.clone(), flag!("feature-gates"));
        values.extend(later.values.clone());
        if let Some((before, after)) = self.value(gates).zip(later.value(gates)) {
            let pairs = before.split(',').chain(after.split(','));
            let last_values = BTreeMap::from_iter(pairs.filter_map(|pair| pair.split_once('=')));
            let pairs = last_values.iter().map(|(gate, is_on)| format!("{gate}={is_on}"));
            values.insert(gates, Vec::from_iter(pairs).join(","));
        }
        let new = later.ignored.iter().filter(|name| !self.ignored.contains(name));
        Tuning { values, ignored: self.ignored.iter().chain(new).cloned().collect() }
    }

    /// Checks that the flags fit each other.
    ///
    /// # Errors
    ///
    /// The line that the server would end with.
    pub fn check(&self) -> Result<(), String> {
        config_of(self.words()).map(drop)
    }

    /// Sets what the flags set, and leaves the rest of a configuration as it is.
    ///
    /// # Errors
    ///
    /// The line that the server would end with.
    pub fn apply(&self, config: &mut Config) -> Result<(), String> {
        if self.is_empty() {
            return Ok(());
        }
        // A flag for one of them must fit the other.
        let intervals = [
            format!("--heartbeat-interval={}", config.node.heartbeat.as_millis()),
            format!("--election-timeout={}", config.node.election.as_millis()),
        ];
        let parsed = config_of(intervals.into_iter().chain(self.words()))?;
        for (flag, value) in self.given() {
            if value != "0" || !MEMORY_FLAGS.contains(&flag.name) {
                (flag.copy)(config, &parsed);
            }
        }
        Ok(())
    }

    /// The command line for keel.
    #[must_use]
    pub fn words(&self) -> Vec<String> {
        self.values.iter().map(|(name, value)| format!("--{name}={value}")).collect()
    }

    /// The command line for a version of etcd, and the names of the flags and gates that this version lacks.
    #[must_use]
    pub fn words_for_etcd(&self, version: &str) -> (Vec<String>, Vec<String>) {
        let (mut words, mut lacking, is_3_5) =
            (Vec::new(), Vec::new(), version.starts_with("3.5."));
        for (&TuningFlag { name, is_known_to_etcd, .. }, value) in self.given() {
            if !is_known_to_etcd || is_3_5 && LATER_THAN_3_5.contains(&name) {
                lacking.push(format!("--{name}"));
            } else if is_3_5 && name == flag!("feature-gates") {
                for (gate, is_on) in value.split(',').filter_map(|pair| pair.split_once('=')) {
                    match switch_of_3_5(gate) {
                        Some(switch) => words.push(format!("--{switch}={is_on}")),
                        None => lacking.push(gate.to_owned()),
                    }
                }
            } else if version.starts_with("3.6.") && name == flag!("feature-gates") {
                let mut known = Vec::new();
                for (gate, is_on) in value.split(',').filter_map(|pair| pair.split_once('=')) {
                    match GATES_LATER_THAN_3_6.contains(&gate) {
                        true => lacking.push(gate.to_owned()),
                        false => known.push(format!("{gate}={is_on}")),
                    }
                }
                words.push(format!("--{name}={}", known.join(",")));
            } else {
                words.push(format!("--{}={value}", if is_3_5 { name_in_3_5(name) } else { name }));
            }
        }
        (words, lacking)
    }

    fn given(&self) -> impl Iterator<Item = (&'static TuningFlag, &str)> {
        TUNING_FLAGS.iter().filter_map(|flag| Some((flag, self.value(flag.name)?)))
    }
}

impl fmt::Display for Tuning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.words().join(" "))
    }
}

fn settings_of(words: impl IntoIterator<Item = String>) -> Result<Settings, String> {
    match Settings::read(words, []).map_err(|error| error.line)? {
        Invocation::Serve(settings) => Ok(*settings),
        _ => Err(String::from("these flags start no server: leave out the command, or --help")),
    }
}

/// The configuration of a server that has only these tuning flags. None of them names a file, and the working directory
/// must not matter either.
fn config_of(words: impl IntoIterator<Item = String>) -> Result<Config, String> {
    let words = words.into_iter().chain([String::from("--data-dir=/nonexistent")]);
    let checked = CheckedConfig::of(&settings_of(words)?);
    checked.and_then(|checked| checked.with_files()).map_err(|error| error.line)
}

/// A flag's value as one word. Blanks mean nothing in the value of any tuning flag.
fn plain_value(settings: &Settings, name: &str) -> String {
    settings.text(name).split_whitespace().collect()
}

fn with_file_in(dir: &Path, words: &[&str]) -> Vec<String> {
    let is_flag = |word: &str| word.trim_start_matches('-') == flag!("config-file");
    let located = |(at, word): (usize, &&str)| match word.split_once('=') {
        _ if at > 0 && is_flag(words[at - 1]) => dir.join(word).display().to_string(),
        Some((name, path)) if is_flag(name) && !path.is_empty() => {
            format!("{name}={}", dir.join(path).display())
        }
        _ => (*word).to_owned(),
    };
    words.iter().enumerate().map(located).collect()
}

/// The settings that differ from their defaults and do not pass, and all flags that a file has displaced.
fn ignored(settings: &Settings, words: &[&str]) -> Vec<String> {
    let is_left_out =
        |name: &str| settings.is_changed(name) && Tuning::names().all(|it| it != name);
    let is_displaced = |name: &str| {
        let names = |word: &&str| word.trim_start_matches('-').split('=').next() == Some(name);
        settings.has_file() && name != flag!("config-file") && words.iter().any(names)
    };
    let names = flags().chain(FILE_ONLY).map(|flag| flag.name);
    let names = names.chain(experimental_flags().map(|flag| flag.name));
    let names = names.filter(|name| is_left_out(name) || is_displaced(name));
    names.map(|name| format!("--{name}")).chain(settings.unknown().iter().cloned()).collect()
}

fn name_in_3_5(name: &'static str) -> &'static str {
    let mut flags = experimental_flags().filter(|flag| flag.successor == Successor::SameName);
    flags.find(|flag| flag.target().name == name).map_or(name, |flag| flag.name)
}

fn switch_of_3_5(gate: &str) -> Option<&'static str> {
    let sets_gate = |successor| matches!(successor, Successor::Gate(name) if name == gate);
    experimental_flags().find(|flag| sets_gate(flag.successor)).map(|flag| flag.name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::flags::{FlagEffect, Kind, flag};

    fn read(line: &str) -> Tuning {
        Tuning::read(&Vec::from_iter(line.split_whitespace())).expect(line)
    }

    /// A valid value other than the default.
    fn other_value(name: &str) -> String {
        let flag = flag(name).expect("it is a flag");
        String::from(match (name, flag.kind) {
            ("auto-compaction-mode", _) => "revision",
            ("backend-bbolt-freelist-type", _) => "array",
            ("feature-gates", _) => "AllAlpha=true",
            ("etcd-rollback" | "way-back", _) => "3.6",
            ("election-timeout", _) => "7000",
            ("client-memory-bytes" | "memory-limit-bytes", _) => "777000000",
            (_, Kind::Switch) if flag.default == "true" => "false",
            (_, Kind::Switch) => "true",
            (_, Kind::Duration) => "77s",
            _ => "77",
        })
    }

    #[test]
    fn each_flag_sets_all_that_it_sets_in_the_server() {
        let without_logged = |mut config: Config| {
            (config.shown, config.remarks) = Default::default();
            format!("{config:#?}")
        };
        // Some flags count only beside another one.
        let usual = "--auto-compaction-retention=5 --compaction-sleep-interval=1s \
                     --feature-gates=CompactHashCheck=true";
        for name in Tuning::names() {
            let before = config_of(read(usual).words()).expect("it is valid");
            let tuning = read(usual).then(&read(&format!("--{name}={}", other_value(name))));
            let mut tuned = before.clone();
            tuning.apply(&mut tuned).expect(name);
            let [before, tuned, parsed] =
                [before, tuned, config_of(tuning.words()).expect(name)].map(without_logged);
            assert_eq!(tuned, parsed, "{name}");
            let acts = flag(name).is_some_and(|flag| flag.does == FlagEffect::Acts);
            assert_eq!(tuned != before, acts, "{name}");
        }
    }

    #[test]
    fn nothing_of_production_passes() {
        let dir = tempfile::tempdir().expect("there is room");
        let file = "\u{feff}name: etcd-0\r\ndata-dir: /var/lib/etcd\r\nQuota-Backend-Bytes: 8589934592\r\n\
                    listen-client-urls: https://etcd.invalid:2379\r\narchive-url: s3://bucket\r\n\
                    client-transport-security: {key-file: /key}\r\nforce-new-cluster: true\r\n\
                    experimental-initial-corrupt-check: true\r\nlog-level: info\r\ntypo: 1\r\n";
        std::fs::write(dir.path().join("etcd.yaml"), file).expect("there is room");
        for words in [
            ["--config-file=etcd.yaml", "--max-wals", "1"],
            ["--max-wals=1", "-config-file", "etcd.yaml"],
        ] {
            let tuning = Tuning::read_in(dir.path(), &words).expect("the server takes it");
            assert_eq!(
                tuning.to_string(),
                "--feature-gates=InitialCorruptCheck=true --quota-backend-bytes=8589934592"
            );
            assert_eq!(
                tuning.ignored().join(" "),
                "--name --data-dir --listen-client-urls --max-wals --key-file --force-new-cluster \
                 --archive-url typo"
            );
        }
    }

    #[test]
    fn a_mistake_gets_the_servers_line() {
        for (line, error) in [
            ("--quota=1", "flag provided but not defined: -quota"),
            ("--quota-backend-bytes=8GB", "invalid value \"8GB\" for flag -quota-backend-bytes"),
            ("--feature-gates=Typo=true", "unrecognized feature gate"),
            ("--heartbeat-interval=500", "should be at least as 5 times"),
            ("--auto-compaction-retention=7d", "error parsing CompactionRetention"),
            ("--config-file=/nowhere", "no such file"),
            ("--version", "start no server"),
        ] {
            let refusal = Tuning::read(&[line]).and_then(|it| it.check()).expect_err(line);
            assert!(refusal.contains(error), "{line}: {refusal}");
        }
    }

    #[test]
    fn etcd_gets_the_flags_that_it_has_by_its_own_names() {
        let tuning = read(
            "--corrupt-check-time=1h --max-learners=2 --self-repair \
             --feature-gates=CompactHashCheck=true,PriorityRequest=true",
        );
        for (version, words, lacking) in [
            (
                "3.7.5",
                "--corrupt-check-time=1h --feature-gates=CompactHashCheck=true,PriorityRequest=true \
                 --max-learners=2",
                "--self-repair",
            ),
            (
                "3.6.18",
                "--corrupt-check-time=1h --feature-gates=CompactHashCheck=true --max-learners=2",
                "PriorityRequest --self-repair",
            ),
            (
                "3.5.37",
                "--experimental-corrupt-check-time=1h --experimental-compact-hash-check-enabled=true",
                "PriorityRequest --max-learners --self-repair",
            ),
        ] {
            let found = tuning.words_for_etcd(version);
            assert_eq!((found.0.join(" "), found.1.join(" ")), (words.into(), lacking.into()));
        }
    }
}
