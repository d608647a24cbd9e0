//! Every ticket gets exactly one reply.

use super::Violation;
use keel_core::Ticket;
use std::collections::BTreeMap;

/// The tickets without a reply, each with data of its requester.
#[derive(Clone, Debug)]
pub struct OpenTickets<T>(BTreeMap<Ticket, T>);

impl<T> Default for OpenTickets<T> {
    fn default() -> OpenTickets<T> {
        OpenTickets(BTreeMap::new())
    }
}

impl<T> OpenTickets<T> {
    /// Records a request.
    ///
    /// # Panics
    ///
    /// If the ticket is in use: the simulator assigns them.
    pub fn add_request(&mut self, ticket: Ticket, asked: T) {
        let before = self.0.insert(ticket, asked);
        assert!(before.is_none(), "{ticket:?} is assigned twice");
    }

    /// Records a reply, and returns the requester's data.
    ///
    /// # Errors
    ///
    /// If there is no open request with this ticket.
    pub fn complete_request(&mut self, ticket: Ticket) -> Result<T, Violation> {
        let owed = self.0.remove(&ticket);
        owed.ok_or_else(|| {
            Violation::new("one-reply", format!("{ticket:?} has no pending request"))
        })
    }

    /// The requests without a reply, oldest first.
    pub fn open(&self) -> impl Iterator<Item = &T> {
        self.0.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_is_answered_once() {
        let mut owed = OpenTickets::default();
        owed.add_request(Ticket(1), 'a');
        owed.add_request(Ticket(2), 'b');
        assert_eq!(owed.complete_request(Ticket(1)), Ok('a'));
        assert!(owed.complete_request(Ticket(1)).is_err(), "it was answered");
        assert!(owed.complete_request(Ticket(3)).is_err(), "nobody asked");
        assert_eq!(owed.open().collect::<Vec<_>>(), [&'b']);
    }
}
