//! etcd's flags for simulated members, through the server's own parser.

use crate::{Cluster, ClusterBuilder, warn_once};
use keel_process::parser::tuning::Tuning;
use keel_server::config::Config;

impl ClusterBuilder {
    /// Gives all members flags of the server, such as `--quota-backend-bytes=1000000` or `--config-file=etcd.yaml`.
    /// Only tuning flags pass, so production's addresses and paths may stay among them. A warning names the rest.
    ///
    /// # Panics
    ///
    /// If the server would refuse them, with its message.
    #[track_caller]
    pub fn flags(mut self, words: impl IntoIterator<Item: AsRef<str>>) -> ClusterBuilder {
        self.tuning = self.tuning.then(&read(words));
        for config in &mut self.configs {
            apply(&self.tuning, config);
        }
        self
    }
}

impl Cluster {
    /// Adds [flags](ClusterBuilder::flags) to those of one member, from its next start on. Before the simulation's
    /// first step, that is its first start.
    ///
    /// # Panics
    ///
    /// If there is no such member, or if the server would refuse the flags.
    #[track_caller]
    pub fn set_flags(&self, member: &str, words: impl IntoIterator<Item: AsRef<str>>) {
        let member = self.member(member);
        let tuning = member.tuning.borrow().then(&read(words));
        apply(&tuning, &mut member.config.borrow_mut());
        member.tuning.replace(tuning);
    }
}

#[track_caller]
fn read(words: impl IntoIterator<Item: AsRef<str>>) -> Tuning {
    match Tuning::read(&Vec::from_iter(words)) {
        Ok(tuning) => tuning,
        Err(why) => panic!("{why}"),
    }
}

#[track_caller]
fn apply(tuning: &Tuning, config: &mut Config) {
    if let Err(why) = tuning.apply(config) {
        panic!("{why}");
    }
    let mut ignored = tuning.ignored().to_vec();
    // The disk in memory has no place for etcd's files.
    ignored.extend(config.way_back.take().map(|_| String::from("--etcd-rollback")));
    if !ignored.is_empty() {
        warn_once(&format!("ignored flags: {}", ignored.join(", ")));
    }
}
