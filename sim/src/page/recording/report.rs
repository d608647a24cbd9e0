//! Text output of a replay: its result, the node's state, and the events on the way.

use super::replay::{ReplayEnd, ReplayObserver, ReplayedMember};
use keel_core::node::recording::{CODE_VERSION, RecordedEvent, RecordingHeader, Replay};
use keel_core::store::mvcc::record;
use keel_core::{Instant, Output};
use keel_host::format_timestamp;
use std::fmt::{Debug, Write as _};
use std::time::Duration;

/// The most characters that are printed of one input or output.
const SHOWN: usize = 300;

/// A time of the member's clock, as a date and in seconds.
fn moment(header: &RecordingHeader, now: Instant) -> String {
    let date = date(header, now);
    format!("{date}, {}.{:09} s of its clock", now.0 / 1_000_000_000, now.0 % 1_000_000_000)
}

pub(super) fn date(header: &RecordingHeader, now: Instant) -> String {
    format_timestamp(Duration::from_micros(header.epoch.saturating_add(now.0 / 1000)))
}

/// Says how to get the code that wrote a recording.
pub(super) fn needed_version(code: &str) -> String {
    let commit = match code.split_once('+') {
        // The text comes from a file, and users will paste the command.
        Some((_, tree)) if tree.bytes().all(|digit| digit.is_ascii_hexdigit()) => {
            format!("the first commit of `git log --reverse -t --find-object={tree}`")
        }
        // These releases did not identify their sources yet.
        None if code == "0.1.0" => String::from("commit 9bed8332 or 5aaa49b"),
        None if code == "0.2.0" => String::from("commit 1740ecb3"),
        _ => String::from("that version"),
    };
    format!(
        "this is keel {CODE_VERSION}; a recording needs the version that wrote it: use keel-sim of {commit}"
    )
}

/// The result of a replay.
#[must_use]
pub fn result_text(life: &ReplayedMember) -> String {
    let RecordingHeader { code, number, steps, .. } = &life.header;
    let mut out = format!("recorded by keel {code}, from state {number} after {steps} steps\n");
    if code != CODE_VERSION {
        out.push_str(&format!("warning: {}\n", needed_version(code)));
    }
    for missing in &life.gaps {
        out.push_str(&format!(
            "gap: {missing} steps were not recorded; continues from the next state\n"
        ));
    }
    if life.torn > 0 {
        out.push_str(&format!("torn: {} bytes at the end are an incomplete step\n", life.torn));
    }
    out.push_str(&match &life.end {
        ReplayEnd::Complete => format!("complete: {} digests are equal\n", life.compared),
        ReplayEnd::Reached => format!("stopped: {} digests are equal\n", life.compared),
        ReplayEnd::Diverged(diverged) => format!("DIVERGED: {diverged}\n"),
        ReplayEnd::Elsewhere { recorded } => {
            format!("complete: the process panicked outside the core: {recorded}\n")
        }
        ReplayEnd::Panic { replayed, went_on: true, .. } => {
            format!("DIVERGED: the core panics, but the member went on: {replayed}\n")
        }
        ReplayEnd::Panic { replayed, recorded: None, .. } => {
            format!("the core panics: {replayed}\n")
        }
        ReplayEnd::Panic { replayed, recorded: Some(recorded), .. } if replayed == recorded => {
            format!("the core panics, as recorded: {replayed}\n")
        }
        ReplayEnd::Panic { replayed, recorded: Some(recorded), .. } => {
            format!("the core panics: {replayed}\nDIVERGED: recorded was: {recorded}\n")
        }
    });
    out
}

/// A summary of the node's state.
#[must_use]
pub fn stand(life: &ReplayedMember, replay: &Replay) -> String {
    let (status, view) = (replay.node().status(), replay.node().view());
    let usage = view.kv.usage();
    let hash = view.kv.hash(0).map_or(0, |hash| hash.hash);
    let mut lines = vec![
        ("member", status.id.to_string()),
        ("time", moment(&life.header, replay.now())),
        ("steps", replay.steps().to_string()),
        ("index", format!("{} applied, {} committed", view.index.0, status.commit.0)),
        ("term", format!("{}, leader {}", status.term.0, status.leader)),
        ("revision", format!("{}, compacted {}", view.kv.revision(), view.kv.compacted())),
        ("keys", format!("{}, {} bytes in use", usage.keys, usage.in_use)),
        ("hash", format!("{hash} (HashKV)")),
    ];
    for (id, member) in &view.cluster.members {
        let learns = if member.learner { ", learner" } else { "" };
        let urls = member.peer_urls.join(",");
        lines.push(("knows", format!("{id} {:?} {urls}{learns}", member.name)));
    }
    for (member, kind) in view.alarms.iter() {
        lines.push(("alarm", format!("{kind:?} of {member}")));
    }
    lines.push(("digest", format!("{:016x}", replay.node().digest())));
    lines.into_iter().map(|(name, what)| format!("{name:10}{what}\n")).collect()
}

/// The newest version of a key.
#[must_use]
pub fn key(replay: &Replay, key: &str) -> String {
    let Some(found) = replay.node().view().kv.get(key.as_bytes()) else {
        return format!("{key:?} does not exist");
    };
    let fields = record::fields(&found);
    format!(
        "{key:?} = {:?}, created {}, modified {}, version {}, lease {:x}",
        String::from_utf8_lossy(fields.value),
        fields.create,
        fields.modified,
        fields.version,
        fields.lease.0
    )
}

/// Prints every input and output.
#[derive(Debug, Default)]
pub struct ReplayPrinter {
    line: String,
}

impl ReplayPrinter {
    fn print_line(&mut self, mark: &str, what: &dyn Debug) {
        self.line.clear();
        // Writing to a string does not fail.
        let _ = write!(self.line, "{what:?}");
        hide_token(&mut self.line);
        let shown = self.line.chars().take(SHOWN).collect::<String>();
        let more = if shown.len() < self.line.len() { " ..." } else { "" };
        println!("{mark} {shown}{more}");
    }
}

impl ReplayObserver for ReplayPrinter {
    fn event(&mut self, replay: &Replay, event: &RecordedEvent) {
        match event {
            RecordedEvent::Step { now, input, .. } => {
                let (steps, now) = (replay.steps(), now.0);
                let mark = format!("{steps} {}.{:09} <-", now / 1_000_000_000, now % 1_000_000_000);
                self.print_line(&mark, input);
            }
            RecordedEvent::Rest { .. } => {}
            RecordedEvent::Panic { words } => println!("the process panicked: {words}"),
        }
    }

    fn output(&mut self, output: &Output) {
        match output {
            // The contained states are too large to print.
            Output::Store { mark, checkpoint } => {
                println!("    -> Store {{ mark: {mark:?}, index: {:?} }}", checkpoint.index);
            }
            Output::Applied(batch) => {
                let (index, revision) = (batch.view.index, batch.view.kv.revision());
                let events = batch.events.len();
                println!("    -> Applied {{ {index:?}, revision: {revision}, events: {events} }}");
            }
            Output::SendState { to, state, .. } => {
                println!("    -> SendState {{ to: {to}, index: {:?} }}", state.index);
            }
            other => self.print_line("    ->", other),
        }
    }
}

/// A token may still be valid. An entry also has it among its bytes, so only the kind of the line is kept.
fn hide_token(line: &mut String) {
    if line.contains("Authenticate {") || line.contains("Token(") {
        line.truncate(line.find([' ', '(']).unwrap_or_default());
        line.push_str(" { a login, whose token is not shown }");
    }
}

#[cfg(test)]
mod tests {
    use keel_core::store::auth::{AuthReply, Request};

    #[test]
    fn a_trace_shows_no_token() {
        let login = Request::Authenticate { user: "root".into(), prefix: "secret".into() };
        for mut line in [format!("{login:?}"), format!("{:?}", AuthReply::Token("secret.7".into()))]
        {
            super::hide_token(&mut line);
            assert!(!line.contains("secret"), "{line}");
        }
    }
}
