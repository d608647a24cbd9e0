//! Tests of a leader whose third voter needs a snapshot, after the alarm `CORRUPT` was raised.

use crate::{ELECTION, ME, boot, config};
use keel_core::command::{AlarmAction, AlarmKind, Command};
use keel_core::node::{Config, Node};
use keel_core::raft::{Body, Hint, Message};
use keel_core::{Index, Input, Instant, NodeId, Output, Proposal, Resources, Term, Ticket};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const CURRENT: NodeId = NodeId(2);
const BEHIND: NodeId = NodeId(3);

struct Leader {
    node: Node,
    now: Instant,
    /// Whether [`BEHIND`] answers. Its log is empty, and it takes no entries.
    is_third_back: bool,
    /// Whether [`CURRENT`] follows a handover. It then leads for only a moment.
    takes_over: bool,
    /// The snapshots and the handovers that it has sent.
    sent: BTreeSet<(&'static str, NodeId)>,
}

impl Leader {
    fn step(&mut self, input: Input) {
        self.node.step(self.now, input);
        while let Some(output) = self.node.poll() {
            let answer = match output {
                Output::Persist { mark, .. } => Some(Input::Persisted { mark }),
                Output::Store { mark, .. } => Some(Input::Stored { mark, chunks: Vec::new() }),
                Output::Send { to, message } => self.answer(to, message),
                Output::SendState { to, .. } => {
                    self.sent.insert(("snapshot", to));
                    None
                }
                _ => None,
            };
            answer.into_iter().for_each(|input| self.node.step(self.now, input));
        }
    }

    fn answer(&mut self, from: NodeId, Message { term, body }: Message) -> Option<Input> {
        let body = match body {
            _ if from == BEHIND && !self.is_third_back => return None,
            Body::Vote { pre, .. } => Body::VoteReply { pre, reject: false },
            Body::Heartbeat { context, .. } => Body::HeartbeatAck { context },
            Body::Append { prev, entries, .. } if from == CURRENT => {
                Body::AppendAck { index: entries.last().map_or(prev, |it| it.index), reject: None }
            }
            Body::Append { prev, .. } => Body::AppendAck {
                index: prev,
                reject: Some(Hint { index: Index(0), term: Term(0) }),
            },
            Body::TimeoutNow => {
                self.sent.insert(("handover", from));
                let body = Body::Heartbeat { commit: Index(0), context: Default::default() };
                let message = Message { term: Term(term.0 + 1), body };
                return self.takes_over.then_some(Input::Peer { from, message });
            }
            _ => return None,
        };
        Some(Input::Peer { from, message: Message { term, body } })
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now.after(time);
        while self.now < end {
            self.now = self.now.after(ELECTION / 20);
            self.step(Input::Tick);
        }
    }
}

#[test]
fn a_corrupt_leader_sends_its_state_only_if_no_sound_voter_leads_in_its_place() {
    let (handover, snapshot) = (("handover", CURRENT), ("snapshot", BEHIND));
    // The members that the alarm names, whether a handover succeeds, and what the leader sends at once and in the end.
    for (corrupt, takes_over, at_once, at_last) in [
        (&[CURRENT][..], false, snapshot, &[snapshot][..]),
        (&[ME], false, handover, &[handover, snapshot]),
        (&[ME], true, handover, &[handover, snapshot]),
        (&[ME, CURRENT], false, snapshot, &[snapshot]),
    ] {
        let (config, now) =
            (Config { snapshot_count: 1, catch_up_entries: 1, ..config() }, Instant(0));
        let node = Node::with_resources(config, boot(3), 7, now, Resources::default());
        let mut leader =
            Leader { node, now, is_third_back: false, takes_over, sent: BTreeSet::new() };
        leader.pass(ELECTION * 10);
        // The repetitions push what the third voter lacks out of the log.
        for (ticket, &member) in (1..=20).map(Ticket).zip(corrupt.iter().cycle()) {
            let (action, kind) = (AlarmAction::Activate, Some(AlarmKind::Corrupt));
            let command = Arc::new(Command::Alarm { action, member, kind });
            let proposal = Proposal { bytes: Default::default(), ticket, command, by: None };
            leader.step(Input::Propose { proposal });
        }
        leader.pass(ELECTION * 3);
        leader.is_third_back = true;
        leader.pass(ELECTION / 2);
        assert_eq!(leader.sent, BTreeSet::from([at_once]), "{corrupt:?}, {takes_over}");
        leader.pass(ELECTION * 4);
        assert_eq!(leader.sent, at_last.iter().copied().collect(), "{corrupt:?}, {takes_over}");
    }
}
