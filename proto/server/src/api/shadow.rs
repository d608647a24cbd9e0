//! What a [shadow](keel_core::membership::shadow) shares with its trial: the thread that compares it with the voters, and keeps
//! its record on the disk.

use super::{ServiceContext, Services};
use crate::node::Handle;
use crate::telemetry;
use keel_wire::messages::shadow::ShadowReport;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{mpsc, oneshot};

/// The link between a shadow and its trial; clones share it.
#[derive(Clone, Debug)]
pub struct Shadow(Arc<ShadowState>);

#[derive(Debug)]
struct ShadowState {
    events: mpsc::UnboundedSender<ShadowEvent>,
    report: Mutex<ShadowReport>,
    voters_version: Mutex<Option<String>>,
    /// Whether it ignores raft's messages, so that the leader takes it for stopped. Only the trial ends a pause.
    is_paused: AtomicBool,
    is_promoted: AtomicBool,
}

/// What a shadow tells its trial.
#[derive(Debug)]
pub enum ShadowEvent {
    /// The member has its state. This comes first, unless it is promoted already.
    Started(ShadowMember),
    /// It has paused, because the leader begins a snapshot. An answer admits that, until its sender is dropped.
    SnapshotOffered(oneshot::Sender<oneshot::Receiver<()>>),
    /// A snapshot has data of the v2 API at this path, or none.
    V2Data(Option<String>),
    /// A snapshot has taken the place of entries.
    Skipped {
        /// How many.
        entries: u64,
        /// The snapshot's revision.
        revision: i64,
    },
    /// It has paused, because the leader contradicts a committed entry.
    Contradicted,
    /// It has paused at an entry that it cannot apply, for this reason.
    Unreadable(String),
    /// It is an ordinary member from now on.
    Promoted,
}

/// A running shadow, for its trial.
#[derive(Debug)]
pub struct ShadowMember(Arc<ServiceContext>);

impl ShadowMember {
    /// The handle to its node.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.0.handle
    }

    /// The text of its `/metrics`.
    #[must_use]
    pub fn metrics(&self) -> String {
        self.0.exposition()
    }
}

impl Shadow {
    /// A shadow, and what it will tell.
    #[must_use]
    pub fn new() -> (Shadow, mpsc::UnboundedReceiver<ShadowEvent>) {
        let (events, receiver) = mpsc::unbounded_channel();
        let (report, voters_version, is_paused, is_promoted) = Default::default();
        let state = ShadowState { events, report, voters_version, is_paused, is_promoted };
        (Shadow(Arc::new(state)), receiver)
    }

    /// Replaces the report.
    pub fn publish(&self, report: ShadowReport) {
        *self.report() = report;
    }

    /// Sets the lowest version that a voter runs, while the shadow is too far behind to learn of a downgrade.
    pub fn set_voters_version(&self, version: Option<String>) {
        *self.0.voters_version.lock().unwrap_or_else(PoisonError::into_inner) = version;
    }

    pub(crate) fn voters_version(&self) -> Option<String> {
        self.0.voters_version.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Begins a pause.
    pub fn pause(&self) {
        self.0.is_paused.store(true, SeqCst);
    }

    /// Ends a pause.
    pub fn resume(&self) {
        self.0.is_paused.store(false, SeqCst);
    }

    /// Begins a pause. During one, the event is dropped.
    pub(crate) fn pause_for(&self, event: ShadowEvent) {
        if !self.0.is_paused.swap(true, SeqCst) {
            self.tell(event);
        }
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.0.is_paused.load(SeqCst)
    }

    pub(crate) fn start(&self, services: &Services) {
        self.tell(ShadowEvent::Started(ShadowMember(services.context())));
    }

    pub(crate) fn promote(&self) {
        self.0.is_promoted.store(true, SeqCst);
        self.tell(ShadowEvent::Promoted);
    }

    pub(crate) fn is_promoted(&self) -> bool {
        self.0.is_promoted.load(SeqCst)
    }

    pub(crate) fn tell(&self, event: ShadowEvent) {
        // The trial ends with the promotion.
        let _ = self.0.events.send(event);
    }

    pub(super) fn json(&self, hides_keys: bool) -> String {
        let mut report = self.report().clone();
        if hides_keys && let Some(difference) = &mut report.first_difference {
            difference.key = None;
        }
        serde_json::to_string(&report).expect("strings and numbers always become JSON") + "\n"
    }

    pub(super) fn exposition(&self) -> String {
        telemetry::shadow::exposition(&self.report())
    }

    fn report(&self) -> MutexGuard<'_, ShadowReport> {
        self.0.report.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ServiceContext {
    /// The link to the trial, while this member is a shadow.
    pub(crate) fn shadow(&self) -> Option<&Shadow> {
        self.shadow.as_ref().filter(|shadow| !shadow.is_promoted())
    }
}
