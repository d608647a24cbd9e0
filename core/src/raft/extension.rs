//! Messages that etcd does not have. They travel on its streams, in forms that raft never produces:
//!
//! | message | form |
//! |---|---|
//! | committed entries | an append without a term; `prev_term` holds the sender's term |
//! | the others | a read reply without a term and an index; the context holds a tag and the fields |
//!
//! The layout is part of the protocol between versions. Unknown tags and bytes after the last field are
//! ignored, so it can grow.

use super::{Body, Message};
use crate::basics::code::{Code, Reader, Writer};
use crate::basics::{Index, Instant, LeaseId, NodeId, Term};
use crate::command::Entry;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

const REPORT: u8 = 1;
const LEASE_TIMES: u8 = 2;
const PROGRESS: u8 = 3;
const AWAITS_ROOM: u8 = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Extension {
    Report(PeerReport),
    /// Committed entries after `prev`, from a relay that has committed up to `commit`.
    Committed {
        term: Term,
        prev: Index,
        entries: Vec<Entry>,
        commit: Index,
    },
    LeaseTimes(LeaseTimes),
    /// See [`Message::progress`].
    Progress,
    /// Whether writes wait while disk space is freed. It comes from the member's own planner, and is never sent.
    AwaitsRoom(bool),
}

/// What a member tells a peer about itself at each review.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerReport {
    /// On the sender's clock.
    pub(super) sent: Instant,
    /// `sent` of the receiver's last report, and for how long the sender has had that.
    pub(super) echo: Option<(Instant, Duration)>,
    pub(super) term: Term,
    pub(super) leader: NodeId,
    /// The first entry in its memory.
    pub(super) first: Index,
    pub(super) commit: Index,
    /// From a leader: what the receiver has acknowledged.
    pub(super) matched: Index,
    /// Whether it asks the receiver for the committed entries after `commit`.
    pub(super) fetches: bool,
    /// Its longest recent write.
    pub(super) disk: Duration,
    /// How long ago a quorum confirmed its leader; `None` unless it follows that directly, or leads.
    pub(super) confirmed: Option<Duration>,
    /// The time that its clients' writes spend in the network; `None` if it cannot serve them.
    pub(super) delay: Option<Duration>,
    /// The longest that a commit would take if it led, without the help of the present leader; `None` if it
    /// could not lead.
    pub(super) commit_time: Option<Duration>,
    /// Whether it has stepped down because it replicated slowly, and has not been healthy for long since.
    pub(super) was_slow_leader: bool,
    /// The time between its reviews.
    pub(super) interval: Duration,
    pub(super) quota: QuotaReport,
    pub(super) is_disk_full: bool,
    /// Whether it has just had any message from the receiver.
    pub(super) hears: bool,
    /// Whether it is receiving a backlog from the receiver.
    pub(super) receives: bool,
    /// A member always sends it. The layout has room for its absence.
    pub(super) candidacy: Option<Candidacy>,
    /// The member for which the leader of this term has stepped down, if the sender knows of that.
    pub(super) heir: NodeId,
}

code!(struct PeerReport {
    sent,
    echo,
    term,
    leader,
    first,
    commit,
    matched,
    fetches,
    disk,
    confirmed,
    delay,
    commit_time,
    was_slow_leader,
    interval,
    quota,
    is_disk_full,
    hears,
    receives,
    candidacy,
    heir,
});

/// Whether a member should be the next leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Candidacy {
    /// Nothing is wrong with it, or with its links to a quorum.
    pub(super) is_fit: bool,
    pub(super) priority: u8,
}

code!(struct Candidacy { is_fit, priority });

/// How a member's store fits its quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct QuotaReport {
    /// It is well below the quota.
    pub(crate) has_room: bool,
    /// It is at most a little above it.
    pub(crate) has_headroom: bool,
    /// The member has raised its NOSPACE alarm itself.
    pub(crate) owns_alarm: bool,
}

code!(struct QuotaReport { has_room, has_headroom, owns_alarm });

/// The time that leases had left when the leader of a term handed over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaseTimes {
    pub(crate) term: Term,
    pub(crate) remaining: Vec<(LeaseId, Duration)>,
}

code!(struct LeaseTimes { term, remaining });

impl Message {
    /// What a driver passes to its node, as a message of a peer, while that peer's messages arrive bit by bit.
    /// It tells a busy link from one that has stalled. It is never sent.
    #[doc(hidden)]
    #[must_use]
    pub fn progress() -> Message {
        Extension::Progress.encode()
    }

    /// Whether it is one of keel's own messages. It may be sent only to a process that
    /// [takes them](crate::Input::PeerTakesExtensions).
    #[must_use]
    pub fn is_extension(&self) -> bool {
        self.term == Term::default()
            && matches!(self.body, Body::Append { .. } | Body::ReadReply { index: Index(0), .. })
    }
}

impl Extension {
    pub(crate) fn encode(self) -> Message {
        let body = match self {
            Extension::Report(report) => tagged(REPORT, &report),
            Extension::LeaseTimes(times) => tagged(LEASE_TIMES, &times),
            Extension::AwaitsRoom(awaits) => tagged(AWAITS_ROOM, &awaits),
            Extension::Progress => Body::ReadReply {
                index: Index::default(),
                context: Bytes::from_static(&[PROGRESS]),
            },
            Extension::Committed { term, prev, entries, commit } => {
                Body::Append { prev, prev_term: term, entries, commit }
            }
        };
        Message { term: Term::default(), body }
    }

    /// `None` if the message is invalid, or of a later version.
    pub(crate) fn decode(message: Message) -> Option<Extension> {
        match message.body {
            Body::Append { prev, prev_term: term, entries, commit } => {
                Some(Extension::Committed { term, prev, entries, commit })
            }
            Body::ReadReply { context, .. } => {
                let fields = &mut Reader::with_context(context, ());
                match fields.u8()? {
                    REPORT => PeerReport::decode(fields)
                        .filter(PeerReport::is_in_range)
                        .map(Extension::Report),
                    LEASE_TIMES => LeaseTimes::decode(fields).map(Extension::LeaseTimes),
                    AWAITS_ROOM => bool::decode(fields).map(Extension::AwaitsRoom),
                    PROGRESS => Some(Extension::Progress),
                    _ => None,
                }
            }
            _ => None,
        }
    }
}

fn tagged(tag: u8, fields: &impl Code) -> Body {
    let mut out = Writer::new();
    out.u8(tag);
    fields.encode(&mut out);
    Body::ReadReply { index: Index::default(), context: out.to_bytes() }
}

impl PeerReport {
    /// Whether nothing that is computed from it can overflow.
    fn is_in_range(&self) -> bool {
        let held = self.echo.map(|(_, held)| held);
        let spans = [held, Some(self.disk), self.confirmed, self.delay, self.commit_time];
        self.term.0.max(self.commit.0) <= u64::MAX / 2
            && spans.iter().flatten().all(|span| u32::try_from(span.as_secs()).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(context: &[u8]) -> Message {
        let body = Body::ReadReply { index: Index(0), context: Bytes::copy_from_slice(context) };
        Message { term: Term(0), body }
    }

    #[test]
    fn the_layout_stays_and_can_grow() {
        let seconds = Duration::from_secs;
        let report = PeerReport {
            sent: Instant(2),
            echo: Some((Instant(3), seconds(4))),
            term: Term(5),
            leader: NodeId(6),
            first: Index(7),
            commit: Index(8),
            matched: Index(9),
            fetches: true,
            disk: seconds(10),
            confirmed: Some(seconds(11)),
            delay: None,
            commit_time: Some(seconds(12)),
            was_slow_leader: false,
            interval: seconds(13),
            quota: QuotaReport { has_room: false, has_headroom: true, owns_alarm: false },
            ..PeerReport::default()
        };
        let times = LeaseTimes { term: Term(3), remaining: alloc::vec![(LeaseId(4), seconds(5))] };
        let table: [(Extension, &[u8]); 2] = [
            (
                Extension::Report(report),
                &[
                    1, 2, 1, 3, 4, 0, 5, 6, 7, 8, 9, 1, 10, 0, 1, 11, 0, 0, 1, 12, 0, 0, 13, 0, 0,
                    1, 0, 0, 0, 0, 0, 0,
                ],
            ),
            (Extension::LeaseTimes(times), &[2, 3, 1, 4, 5, 0]),
        ];
        for (extension, bytes) in table {
            assert_eq!(extension.clone().encode(), message(bytes));
            assert_eq!(Extension::decode(message(bytes)).as_ref(), Some(&extension));
            assert_eq!(Extension::decode(message(&[bytes, &[9, 9]].concat())), Some(extension));
            let mut too_short = 0..bytes.len();
            assert!(too_short.all(|cut| Extension::decode(message(&bytes[..cut])).is_none()));
        }
        let candidacy = Some(Candidacy { is_fit: false, priority: 14 });
        let later = PeerReport { hears: true, candidacy, heir: NodeId(15), ..report };
        let Body::ReadReply { context, .. } = Extension::Report(later).encode().body else {
            panic!("a report has no entries")
        };
        assert!(context.ends_with(&[0, 1, 0, 1, 0, 14, 15]), "{context:?}");
        let endless = PeerReport { delay: Some(Duration::MAX), ..report };
        assert_eq!(Extension::decode(Extension::Report(endless).encode()), None);
    }
}
