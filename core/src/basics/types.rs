//! Ids and counters, as newtypes that cannot be mixed up.
//!
//! None of them converts from an integer implicitly: a number becomes a [`Term`] only by an
//! explicit `Term(n)`.

use core::fmt;
use core::time::Duration;

code!(newtype Instant, NodeId, Term, Index, LeaseId, Ticket, Mark);

/// Nanoseconds since the driver's epoch, from a monotonic clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub u64);

impl Instant {
    /// The instant `span` later, saturating at the maximum.
    #[must_use]
    pub fn after(self, span: Duration) -> Instant {
        let nanos = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        Instant(self.0.saturating_add(nanos))
    }

    /// The time since `earlier`; zero if `earlier` is in the future.
    #[must_use]
    pub fn since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// A member's id, as etcd computes it. Zero is no member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl NodeId {
    /// No member: no leader is known, or no vote was cast.
    pub const NONE: NodeId = NodeId(0);
}

impl fmt::Display for NodeId {
    /// etcd prints member ids in lower-case hexadecimal without padding.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// A raft term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

/// An index in the raft log. The first entry has index 1; zero is before the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Index(pub u64);

impl Index {
    /// The next index.
    #[must_use]
    pub fn next(self) -> Index {
        Index(self.0 + 1)
    }

    /// The previous index; zero stays zero.
    #[must_use]
    pub fn prev(self) -> Index {
        Index(self.0.saturating_sub(1))
    }
}

/// An MVCC revision: `main` counts write transactions, `sub` the changes within one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// The write transaction. An empty store is at revision 1.
    pub main: i64,
    /// The change within the transaction, from 0, in execution order.
    pub sub: i64,
}

code!(struct Revision { main, sub });

/// A lease's id. Zero means no lease; negative ids are valid, as in etcd.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub i64);

impl LeaseId {
    /// No lease.
    pub const NONE: LeaseId = LeaseId(0);
}

/// Identifies a pending request, which gets exactly one reply. For a proposal it is also etcd's
/// request id (`RequestHeader.ID`), by which a committed entry finds the request that waits for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

impl Ticket {
    /// The ticket from which a process counts up, given the time since 1970 at its start. The log may still hold
    /// requests of other members and of earlier processes, which must not pass for its own.
    ///
    /// As in etcd, it has two bytes of the member's id, five of the time in milliseconds, and one for a counter. So a
    /// process begins above the tickets of the one before, unless that has used more than 256 for each millisecond.
    /// The ids of a cluster's members must differ in their lowest 16 bits.
    #[must_use]
    pub fn first(member: NodeId, unix: Duration) -> Ticket {
        let millis = u64::try_from(unix.as_millis()).unwrap_or(u64::MAX);
        Ticket((member.0 << 48) | ((millis & 0xff_ffff_ffff) << 8))
    }
}

/// Numbers the writes that the node hands out, in order. Once a mark is reported as durable, all
/// writes up to it are durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mark(pub u64);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_ticket_holds_the_member_the_time_and_room_for_a_counter() {
        let unix = Duration::from_millis(0x0192_3456_789a);
        let ticket = Ticket::first(NodeId(0xdead_beef_0000_1234), unix);
        assert_eq!(ticket, Ticket(0x1234_9234_5678_9a00));
    }
}
