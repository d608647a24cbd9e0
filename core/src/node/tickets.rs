//! The pending requests and their timeouts. Every ticket gets exactly one reply.

use crate::basics::{Instant, Ticket};
use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

/// The open tickets.
///
/// All have the same timeout, so their deadlines are in the order of arrival and a queue suffices.
/// Closed tickets are removed from the queue when they reach its front.
#[derive(Debug)]
pub(super) struct PendingTickets {
    timeout: Duration,
    open: BTreeMap<Ticket, PendingTicket>,
    queue: VecDeque<(Instant, Ticket)>,
}

code!(struct PendingTickets { timeout, open, queue });

/// A pending request.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingTicket {
    /// When the request arrived.
    pub(super) at: Instant,
    /// Whether its proposal waits for a leader.
    pub(super) is_parked: bool,
}

code!(struct PendingTicket { at, is_parked });

impl PendingTickets {
    /// Creates an empty set whose tickets expire after `timeout`.
    pub(super) fn new(timeout: Duration) -> PendingTickets {
        PendingTickets { timeout, open: BTreeMap::new(), queue: VecDeque::new() }
    }

    pub(super) fn open(&mut self, now: Instant, ticket: Ticket) {
        let before = self.open.insert(ticket, PendingTicket { at: now, is_parked: false });
        assert!(before.is_none(), "ticket {ticket:?} is open already");
        self.queue.push_back((now.after(self.timeout), ticket));
    }

    /// Closes a ticket. Returns whether it was open.
    pub(super) fn close(&mut self, ticket: Ticket) -> bool {
        let waited = self.open.remove(&ticket).is_some();
        while self.queue.front().is_some_and(|(_, front)| !self.open.contains_key(front)) {
            self.queue.pop_front();
        }
        waited
    }

    pub(super) fn is_open(&self, ticket: Ticket) -> bool {
        self.open.contains_key(&ticket)
    }

    pub(super) fn set_parked(&mut self, ticket: Ticket, is_parked: bool) {
        if let Some(pending) = self.open.get_mut(&ticket) {
            pending.is_parked = is_parked;
        }
    }

    /// When a ticket was opened, if it is open.
    pub(super) fn opened_at(&self, ticket: Ticket) -> Option<Instant> {
        self.open.get(&ticket).map(|asked| asked.at)
    }

    /// Closes the next expired ticket and returns it.
    pub(super) fn expire(&mut self, now: Instant) -> Option<(Ticket, PendingTicket)> {
        while let Some(&(deadline, ticket)) = self.queue.front() {
            if let Some(&asked) = self.open.get(&ticket) {
                if deadline > now {
                    return None;
                }
                self.queue.pop_front();
                self.open.remove(&ticket);
                return Some((ticket, asked));
            }
            self.queue.pop_front();
        }
        None
    }

    /// The deadline of the next ticket.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.queue.front().map(|&(deadline, _)| deadline)
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settled_tickets_leave_the_queue_and_never_expire() {
        let mut tickets = PendingTickets::new(Duration::from_secs(7));
        for n in 0..100 {
            tickets.open(Instant(n), Ticket(n));
        }
        for n in (0..100).rev() {
            assert!(tickets.close(Ticket(n)));
            assert!(!tickets.close(Ticket(n)), "a ticket closes once");
        }
        assert_eq!(tickets.deadline(), None);
        assert!(tickets.queue.is_empty());
    }

    #[test]
    fn tickets_expire_in_the_order_of_arrival() {
        let mut tickets = PendingTickets::new(Duration::from_nanos(10));
        tickets.open(Instant(0), Ticket(5));
        tickets.open(Instant(1), Ticket(3));
        assert!(tickets.expire(Instant(9)).is_none());
        assert_eq!(tickets.expire(Instant(11)).map(|(t, _)| t), Some(Ticket(5)));
        assert_eq!(tickets.expire(Instant(11)).map(|(t, _)| t), Some(Ticket(3)));
        assert_eq!(tickets.len(), 0);
    }
}
