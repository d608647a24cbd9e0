//! Holds back the writes of clients while the log's pipeline has as many bytes as the node allows. The log
//! is first in, first out, so a small write can overtake large ones only here.

use crate::admission::{FairQueue, Outcome, Place, Resource};
use crate::node::{ClientWrite, DriverCall};
use keel_core::limits::{PROPOSED_BYTES_LAGGING, REQUEST_TIMEOUT_BASE};
use keel_core::{Command, Instant, Refusal, Ticket};
use std::collections::BTreeMap;
use std::time::Duration;

/// How often writes that have waited too long are refused.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// The state of the log's pipeline, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pipeline {
    pub(super) in_flight: usize,
    pub(super) allowance: usize,
}

impl Pipeline {
    /// Whether the disk, the store or a follower lags. Large writes then wait, and small ones pass them.
    fn is_lagging(self) -> bool {
        self.allowance <= PROPOSED_BYTES_LAGGING
    }

    fn has_room(self, write: &ClientWrite) -> bool {
        self.in_flight + write.cost() <= self.allowance_for(write)
            || self.in_flight == 0 && !self.is_lagging()
    }

    /// Deletions and compactions are never stopped: the lag may be that of a full disk.
    fn allowance_for(self, write: &ClientWrite) -> usize {
        match *write.proposal.command {
            Command::Delete(_) | Command::Compact { .. } => {
                self.allowance.max(PROPOSED_BYTES_LAGGING)
            }
            _ => self.allowance,
        }
    }
}

/// The writes that wait.
#[derive(Debug)]
pub(super) struct WriteGate {
    queue: FairQueue<(ClientWrite, Instant)>,
    places: BTreeMap<Ticket, Place>,
    next_expiry: Instant,
    timeout: Duration,
}

impl WriteGate {
    /// A write may wait for etcd's request timeout. With less, it would be refused where etcd serves it.
    pub(super) fn new(election: Duration) -> WriteGate {
        WriteGate {
            queue: FairQueue::default(),
            places: BTreeMap::new(),
            next_expiry: Instant::default(),
            timeout: REQUEST_TIMEOUT_BASE + election * 2,
        }
    }

    /// Returns a call that need not wait.
    pub(super) fn admit(
        &mut self,
        now: Instant,
        call: DriverCall,
        pipeline: Pipeline,
    ) -> Option<DriverCall> {
        match call {
            DriverCall::Write(write) if !self.queue.is_empty() || !pipeline.has_room(&write) => {
                write.account.count_held_back(Resource::Log, Outcome::Waited);
                let (ticket, flow, cost) =
                    (write.proposal.ticket, write.account.flow(), write.cost());
                self.places.insert(ticket, self.queue.push(flow, cost, (write, now)));
                return None;
            }
            DriverCall::CallerGone(ticket) => {
                self.places.remove(&ticket).and_then(|place| self.queue.remove(place));
            }
            DriverCall::FailPending => {
                self.queue = FairQueue::default();
                self.places.clear();
            }
            _ => {}
        }
        Some(call)
    }

    /// The next write for which there is room.
    pub(super) fn next(&mut self, pipeline: Pipeline) -> Option<DriverCall> {
        let may_ever_fit = |write: &ClientWrite| {
            !pipeline.is_lagging() || write.cost() <= pipeline.allowance_for(write)
        };
        if pipeline.in_flight >= pipeline.allowance.max(PROPOSED_BYTES_LAGGING) {
            return None;
        }
        let (place, (write, _)) = self.queue.iter().find(|(_, (write, _))| may_ever_fit(write))?;
        if !pipeline.has_room(write) {
            return None;
        }
        let (write, _) = self.queue.serve(place)?;
        self.places.remove(&write.proposal.ticket);
        Some(DriverCall::Write(write))
    }

    /// Refuses the writes that have waited too long. Returns when to call this again at the latest.
    pub(super) fn expire(&mut self, now: Instant) -> Option<Instant> {
        if now >= self.next_expiry && !self.queue.is_empty() {
            self.next_expiry = now.after(EXPIRY_INTERVAL);
            let late =
                self.queue.iter().filter(|(_, (_, since))| now.since(*since) >= self.timeout);
            for place in late.map(|(place, _)| place).collect::<Vec<_>>() {
                let (write, _) = self.queue.remove(place).expect("it was found above");
                self.places.remove(&write.proposal.ticket);
                write.account.count_held_back(Resource::Log, Outcome::Refused);
                // The caller may have gone since.
                let _ = write.answer.send(Err(Refusal::TooManyRequests));
            }
        }
        (!self.queue.is_empty()).then_some(self.next_expiry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::Admission;
    use keel_core::command::Put;
    use keel_core::limits::PROPOSED_BYTES;
    use keel_core::{Proposal, Reply};
    use std::sync::Arc;
    use tokio::sync::oneshot;

    const MB: usize = 1 << 20;
    const ELECTION: Duration = Duration::from_secs(3);
    const FULL: Pipeline = Pipeline { in_flight: PROPOSED_BYTES, allowance: PROPOSED_BYTES };

    /// A gate with writes of these sizes, each of a connection of its own and with its number as ticket.
    fn waiting(sizes: &[usize]) -> (WriteGate, Vec<oneshot::Receiver<Result<Reply, Refusal>>>) {
        let (admission, mut gate) = (Admission::new(MB, None), WriteGate::new(ELECTION));
        let write = |(size, nth): (&usize, u64)| {
            let (command, bytes) = (Arc::new(Command::Put(Put::default())), vec![0; *size].into());
            let proposal = Proposal { bytes, ticket: Ticket(nth), command, by: None };
            let (answer, reply) = oneshot::channel();
            let write = ClientWrite { proposal, account: admission.open("a:1"), answer };
            assert!(gate.admit(Instant(0), DriverCall::Write(write), FULL).is_none());
            reply
        };
        let replies = sizes.iter().zip(0..).map(write).collect();
        (gate, replies)
    }

    fn passing(gate: &mut WriteGate, mut pipeline: Pipeline) -> Vec<u64> {
        let mut tickets = Vec::new();
        while let Some(DriverCall::Write(write)) = gate.next(pipeline) {
            pipeline.in_flight += write.cost();
            tickets.push(write.proposal.ticket.0);
        }
        tickets
    }

    #[test]
    fn small_writes_go_first_and_only_they_while_the_disk_lags() {
        let table: [(usize, usize, &[u64]); 5] = [
            (PROPOSED_BYTES, PROPOSED_BYTES, &[]),
            (2 * MB, PROPOSED_BYTES, &[2, 0]),
            (0, PROPOSED_BYTES, &[2, 0, 1]),
            (0, PROPOSED_BYTES_LAGGING, &[2]),
            (0, 0, &[]),
        ];
        for (in_flight, allowance, expected) in table {
            let (mut gate, _replies) = waiting(&[MB, MB, 100, 9 * MB]);
            assert_eq!(passing(&mut gate, Pipeline { in_flight, allowance }), expected);
        }
        let (mut gate, _replies) = waiting(&[9 * MB]);
        assert_eq!(
            passing(&mut gate, Pipeline { in_flight: 0, ..FULL }),
            [0],
            "alone any size passes"
        );
    }

    #[test]
    fn a_write_is_never_proposed_after_its_caller_has_gone_or_was_refused() {
        let (mut gate, mut replies) = waiting(&[100, 100]);
        gate.admit(Instant(0), DriverCall::CallerGone(Ticket(0)), FULL);
        assert!(gate.expire(Instant(0).after(Duration::from_secs(10))).is_some());
        assert_eq!(gate.expire(Instant(0).after(Duration::from_secs(11))), None);
        assert_eq!(replies[1].try_recv(), Ok(Err(Refusal::TooManyRequests)));
        assert_eq!(passing(&mut gate, Pipeline { in_flight: 0, ..FULL }), [0; 0]);
    }
}
