//! Settings as people write them mean to keel what they mean to etcd.
//!
//! ```text
//!   choices ─► input (line, variables, yaml) ─► etcd and keel ─► in_force, admitted
//!   empty   ─┘
//! ```
//!
//! `KEEL_SEEDS=0..1000` sets the seeds. `recorded` has examples of what no seed draws.

mod admitted;
mod choices;
mod empty;
mod in_force;
mod input;
mod recorded;
mod started;
mod yaml;

use input::Input;
use keel_testing::net::Net;
use std::collections::BTreeMap;
use std::ops::Range;

/// All that etcd takes and keel refuses, by a part of keel's message. `docs/reference/configuration.md` has this list,
/// and the end of `recorded.txt` has examples.
const REFUSED: &[&str] = &[
    // A protecting setting that would not hold.
    " is empty: ",
    " has no value, and would swallow ",
    " would be ignored",
    " cannot act",
    "the list has only empty items",
    "must both be present",
    "mutually exclusive",
    "has another value: keep only one",
    "the cost of a password",
    "only jwt has options",
    // A revocation list that is missing. etcd then refuses every certificate.
    "revoked.crl",
    // URLs that cannot be used: without a port, with one that does not exist, or with a query.
    "URL address does not have the form",
    "URL must not contain a path",
    // etcd logs them, and shows them in the member list.
    "takes no user and no password",
    // etcd starts without the port, or crashes if the machine has a default route.
    "it names no URL",
    // etcd crashes soon after its start.
    "it must not be negative",
    // Flags of etcd 0.4, which etcd ignores without a word.
    "flag provided but not defined: -peer-election-timeout",
    // Invalid values under keys that only keel reads.
    "experimental-",
    "raft-read-timeout: invalid value",
    "unknown --wal-commit",
    // What is YAML only to Go's parser: the escape `\'`, a tab that indents a line within brackets, and its line ends.
    "found unknown escape character",
    "tabs disallowed within this context",
    "Unicode's line ends",
];

/// All that keel may take though etcd refuses it, by a part of etcd's message. Each has one possible meaning.
const TOLERATED: &[&str] = &[
    // A section without keys.
    "nil pointer dereference",
    "invalid peer-transport-security",
    // In a file: a value of another type, such as a number in quotes, or a duration with its unit.
    "cannot unmarshal",
    // An empty mode of compaction without a retention, as etcd 3.5 takes it.
    "undefined auto-compaction-mode",
    // A slash after a URL.
    "URL must not contain a path",
    // YAML that is only valid by version 1.2, or not by its tags.
    "error converting YAML to JSON",
    // A blank before a name in `--initial-cluster`.
    "couldn't find local name",
    // Peer URLs without that list, for a member without a name.
    "--initial-cluster has default=",
    // The same name under the usual key and under the field's name.
    "AllowedCN and AllowedCNs",
    "AllowedHostname and AllowedHostnames",
];

/// How the servers have taken an input, if there is nothing wrong with that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    SameEffect,
    BothRefuse,
    OnlyKeelRefuses(&'static str),
    OnlyEtcdRefuses(&'static str),
}

/// An outcome, or what is wrong.
type Verdict = Result<Outcome, String>;

fn only_keel_refuses(why: &str) -> Verdict {
    let listed = REFUSED.iter().copied().find(|part| why.contains(part));
    listed.map(Outcome::OnlyKeelRefuses).ok_or_else(|| format!("only keel refuses it: {why}"))
}

fn only_etcd_refuses(input: &Input, why: &str) -> Verdict {
    if input.has_overruled && why.starts_with("invalid ") {
        return Ok(Outcome::OnlyEtcdRefuses("a value that does not count"));
    }
    let listed = TOLERATED.iter().copied().find(|part| why.contains(part));
    listed.map(Outcome::OnlyEtcdRefuses).ok_or_else(|| format!("only etcd refuses it: {why}"))
}

/// Judges an input for each seed.
fn judge_all(seeds: Range<u64>, draw: impl Fn(u64) -> Input, judge: impl Fn(&Input) -> Verdict) {
    let inputs = keel_testing::seeds(seeds).map(|seed| (format!("seed {seed}"), draw(seed)));
    judge_each(inputs, judge);
}

/// Judges inputs that have a name each. The servers have a network of their own, since any input may leave them at the
/// default ports.
fn judge_each(inputs: impl Iterator<Item = (String, Input)>, judge: impl Fn(&Input) -> Verdict) {
    let _net = Net::enter(0, 0);
    let (mut outcomes, mut failed) = (BTreeMap::<Outcome, u64>::new(), Vec::new());
    for (name, input) in inputs {
        match judge(&input) {
            Ok(outcome) => *outcomes.entry(outcome).or_default() += 1,
            Err(why) => {
                println!("{name}: {why}\n{input}");
                failed.push(name);
            }
        }
    }
    println!("{outcomes:#?}");
    assert!(failed.is_empty(), "these inputs failed: {failed:?}");
    let compared = outcomes.get(&Outcome::SameEffect).copied().unwrap_or_default();
    assert!(compared >= outcomes.values().sum::<u64>() / 3, "too few inputs start both servers");
}
