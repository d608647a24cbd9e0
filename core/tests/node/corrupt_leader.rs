//! Tests of a leader whose third voter needs a snapshot, after the alarm `CORRUPT` was raised.

use crate::{ELECTION, ME, boot, config};
use keel_core::command::{AlarmAction, AlarmKind, Command};
use keel_core::entry::Proposal;
use keel_core::node::{Config, Node};
use keel_core::raft::{Body, Message};
use keel_core::{Input, Instant, NodeId, Output, Resources, Ticket};
use std::collections::BTreeSet;
use std::sync::Arc;

const CURRENT: NodeId = NodeId(2);
const BEHIND: NodeId = NodeId(3);

struct Leader {
    node: Node,
    now: Instant,
    /// Whether [`BEHIND`] answers heartbeats. It takes no entries.
    is_third_back: bool,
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
            Body::TimeoutNow => {
                self.sent.insert(("handover", from));
                return None;
            }
            _ => return None,
        };
        Some(Input::Peer { from, message: Message { term, body } })
    }

    fn pass(&mut self, elections: u32) {
        for _ in 0..elections * 20 {
            self.now = self.now.after(ELECTION / 20);
            self.step(Input::Tick);
        }
    }
}

#[test]
fn a_corrupt_leader_lets_a_sound_voter_send_the_state_if_there_is_one() {
    // The members that the alarm names, whether the second voter still runs, and what the leader sends.
    for (corrupt, is_second_up, expected) in [
        (&[CURRENT][..], true, ("snapshot", BEHIND)),
        (&[ME], true, ("handover", CURRENT)),
        // Without the third voter, the quorum that ends the alarms may be lost.
        (&[ME, CURRENT], true, ("snapshot", BEHIND)),
        (&[ME], false, ("snapshot", BEHIND)),
    ] {
        let (config, now) =
            (Config { snapshot_count: 1, catch_up_entries: 1, ..config() }, Instant(0));
        let node = Node::with_resources(config, boot(3), 7, now, Resources::default());
        let mut leader = Leader { node, now, is_third_back: false, sent: BTreeSet::new() };
        leader.pass(10);
        // The repetitions push what the third voter lacks out of the log.
        for (ticket, &member) in (1..=20).map(Ticket).zip(corrupt.iter().cycle()) {
            let (action, kind) = (AlarmAction::Activate, Some(AlarmKind::Corrupt));
            let command = Arc::new(Command::Alarm { action, member, kind });
            let proposal = Proposal { bytes: Default::default(), ticket, command, by: None };
            leader.step(Input::Propose { proposal });
        }
        leader.pass(3);
        // A link need not be as old as for a membership change: the third voter would wait for that.
        leader.step(Input::LinkUp { peer: CURRENT, version: "3.7.0".into() });
        if !is_second_up {
            leader.step(Input::LinkDown { peer: CURRENT });
        }
        leader.is_third_back = true;
        leader.pass(3);
        assert_eq!(leader.sent, BTreeSet::from([expected]), "{corrupt:?}, {is_second_up}");
    }
}
