//! The committed history. One watch at each member, around the faults of the network,
//! reports what that member has applied.

use super::watcher::WatchStream;
use super::{BlackBox, POLL_INTERVAL};
use crate::clients::grpc::watch::{create_request, observed_change};
use crate::judge::invariants::committed::CommittedHistory;
use crate::judge::invariants::watch::{ObservedWatch, WatchRequest};
use crate::machine::member::name;
use crate::run::Violation;
use keel_core::Instant;
use keel_wire::messages::pb::mvccpb::Event;
use prost::Message;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::rc::Rc;
use tonic::Status;

#[derive(Default)]
pub(super) struct Witness {
    pub(super) committed: CommittedHistory,
    /// The hash of each revision's events.
    digests: BTreeMap<i64, u64>,
    /// The revision that each member is to report next.
    cursors: BTreeMap<usize, i64>,
}

impl Witness {
    /// One for members that start at this revision.
    pub(super) fn after(revision: i64) -> Witness {
        Witness { committed: CommittedHistory::after(revision), ..Witness::default() }
    }

    /// Records the events of one response of a member.
    pub(super) fn record(
        &mut self,
        by: usize,
        events: &[Event],
        now: Instant,
    ) -> Result<(), Violation> {
        let revision_of = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        for events in events.chunk_by(|a, b| revision_of(a) == revision_of(b)) {
            let (revision, due) = (revision_of(&events[0]), self.cursor(by));
            self.cursors.insert(by, revision + 1);
            if revision != due {
                let what = format!("{} sent revision {revision} when {due} was due", name(by));
                return Err(Violation::new("watch", what));
            }
            let mut digest = DefaultHasher::new();
            events.iter().for_each(|event| digest.write(&event.encode_to_vec()));
            match self.digests.insert(revision, digest.finish()) {
                None => self.commit(revision, events, now),
                Some(known) if known == digest.finish() => {}
                Some(_) => {
                    let what = format!("{} differs from a peer at revision {revision}", name(by));
                    return Err(Violation::new("state-machine-safety", what));
                }
            }
        }
        Ok(())
    }

    fn commit(&mut self, revision: i64, events: &[Event], now: Instant) {
        for (sub, event) in (0..).zip(events) {
            let record = event.kv.as_ref().map(Message::encode_to_vec).unwrap_or_default();
            let change = observed_change(event).change;
            self.committed.record_change((revision, sub), change, record.into(), now);
        }
    }

    /// Whether revisions were compacted before any member had reported them.
    pub(super) fn has_gaps(&self) -> bool {
        self.committed.initial_revision() + (self.digests.len() as i64)
            < self.committed.last_revision()
    }

    fn cursor(&self, member: usize) -> i64 {
        self.cursors.get(&member).copied().unwrap_or(self.committed.initial_revision() + 1)
    }
}

/// Watches one member, across its restarts.
pub(super) async fn follow(access: impl BlackBox, at: usize, witness: Rc<RefCell<Witness>>) {
    loop {
        access.until_running(at).await;
        // However a stream ends, the next one resumes it.
        let _ = read_stream(&access, at, &witness).await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn read_stream(
    access: &impl BlackBox,
    at: usize,
    witness: &RefCell<Witness>,
) -> Result<(), Status> {
    let watch = ObservedWatch::starting_at(witness.borrow().cursor(at), WatchRequest::all());
    let mut stream = WatchStream::open(access, at, create_request(&watch)).await?;
    loop {
        let response = stream.next().await?;
        let witness = &mut *witness.borrow_mut();
        if response.canceled {
            witness.cursors.insert(at, witness.cursor(at).max(response.compact_revision));
            return Ok(());
        }
        if let Err(violation) = witness.record(at, &response.events, access.now()) {
            access.report(violation);
        }
        access.on_witnessed(witness.committed.last_revision());
    }
}
