//! A member's quarantined copies: it reports them, prunes the redundant ones, and takes an operator's requests.

use super::{Exchange, Pilot};
use http::StatusCode;
use keel_core::membership::autopilot::{CopyLabel, MemberStage, Survey, may_restore_copy};
use keel_core::{Instant, NodeId};
use keel_host::quarantine::{Pending, Quarantine, StoredCopy};
use keel_host::storage::Storage;
use keel_host::{Host, Logger, Time};
use keel_wire::messages::autopilot::CopyStatus;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// How often copies are listed while there are any: an operator may delete them by hand.
const LIST_INTERVAL: Duration = Duration::from_secs(30);

/// What a member knows of its quarantine. Surveys never wait for the disk.
#[derive(Default)]
pub(super) struct Copies {
    store: Mutex<Option<Arc<dyn Quarantine>>>,
    stored: RefCell<Vec<StoredCopy>>,
    /// As the last survey has judged them.
    pub(super) statuses: RefCell<Vec<CopyStatus>>,
    may_restore: Cell<bool>,
    list_due: Cell<Instant>,
    /// After a failure, pruning waits for the next listing.
    has_failed: Cell<bool>,
    /// The highest revision in any survey, label or state that this member has read.
    pub(super) reached: Cell<i64>,
}

impl Copies {
    pub(super) fn note_revisions(&self, revisions: impl IntoIterator<Item = i64>) {
        self.reached.update(|reached| revisions.into_iter().fold(reached, i64::max));
    }

    fn unreported(&self, cluster: u64) -> Vec<(u32, CopyLabel)> {
        let stored = self.stored.borrow();
        let labels = stored.iter().map(|copy| (copy.number, label_of(copy)));
        labels.filter(|(_, label)| label.needs_alarm(cluster)).collect()
    }

    async fn mark_reported(&self, cluster: u64) -> Result<(), String> {
        let Some(store) = &*self.store.lock().await else { return Ok(()) };
        for (number, label) in self.unreported(cluster) {
            let text = CopyLabel { is_reported: true, ..label }.encode();
            outcome(store.relabel(number, text)).await?;
        }
        Ok(())
    }

    /// Deletes a copy if one is named, and lists the rest.
    async fn update(&self, unwanted: Option<u32>) -> Result<(), String> {
        let Some(store) = &*self.store.lock().await else { return Ok(()) };
        if let Some(number) = unwanted {
            outcome(store.delete(number)).await?;
            self.statuses.borrow_mut().retain(|it| it.number != number);
        }
        self.stored.replace(outcome(store.list()).await?);
        Ok(())
    }
}

impl Pilot {
    /// Lists the copies, after the start may have changed them.
    pub(in crate::member) async fn load_copies(&self, disk: &dyn Storage) {
        let copies = &self.exchange.copies;
        *copies.store.lock().await = disk.quarantine();
        // Numbers are used again, so an old list must not outlive a failure.
        copies.stored.take();
        if let Err(why) = copies.update(None).await {
            self.logger.warn("cannot list the quarantined copies", &[("error", why.into())]);
        }
        copies.note_revisions(copies.stored.borrow().iter().map(|copy| label_of(copy).reached));
    }

    /// Raises the `alarm` if this cluster has lost writes of a copy. Each start does, until one has succeeded.
    pub(in crate::member) fn report_diverged(
        &self,
        cluster: u64,
        alarm: impl Future<Output = ()> + 'static,
    ) {
        if self.exchange.copies.unreported(cluster).is_empty() {
            return;
        }
        let (exchange, logger) = (self.exchange(), self.logger.clone());
        self.host.spawn(async move {
            alarm.await;
            if let Err(why) = exchange.copies.mark_reported(cluster).await {
                logger.warn("the next start will raise the alarm again", &[("error", why.into())]);
            }
        });
    }

    /// The highest revision that the deployment is known to have reached.
    pub(in crate::member) fn reached_revision(&self) -> i64 {
        self.exchange.copies.reached.get()
    }

    /// The deployment's clusters that this member has held or heard of.
    pub(in crate::member) fn known_clusters(&self) -> Vec<NodeId> {
        let heard = self.last_survey.iter().flat_map(Survey::running).map(|(_, it)| it.cluster.id);
        let stored = self.exchange.copies.stored.borrow();
        let held = stored.iter().map(label_of).flat_map(|it| [it.cluster, it.successor]);
        heard.chain(held).map(NodeId).filter(|it| *it != NodeId::NONE).collect()
    }

    /// Judges the copies after a survey, and begins to prune one that is redundant at this desired size.
    pub(super) fn review_copies(&self, survey: &Survey, size: usize) {
        let (copies, now) = (&self.exchange.copies, self.host.time().now());
        copies.note_revisions(survey.running().map(|(_, it)| it.revision));
        let stored = copies.stored.borrow();
        copies.statuses.replace(stored.iter().map(|copy| status(copy, survey)).collect());
        if stored.is_empty() {
            return;
        }
        copies.may_restore.set(may_restore_copy(survey));
        let health = self.autopilot.health();
        let redundant = stored.iter().find(|it| label_of(it).is_redundant(survey, health, size));
        let redundant = redundant.map(|it| it.number);
        let is_due =
            now >= copies.list_due.get() || redundant.is_some() && !copies.has_failed.get();
        if !is_due || copies.store.try_lock().is_err() {
            return;
        }
        copies.list_due.set(now.after(LIST_INTERVAL));
        // On glommio a task begins within `spawn`, and this one may finish there.
        drop(stored);
        let (exchange, logger) = (self.exchange(), self.logger.clone());
        self.host.spawn(async move {
            let result = exchange.copies.update(redundant).await;
            exchange.copies.has_failed.set(result.is_err());
            match (result, redundant) {
                (Ok(()), None) => {}
                (Ok(()), Some(number)) => {
                    logger.info("pruned a redundant copy", &[("number", number.into())]);
                }
                (Err(why), _) => {
                    logger.warn("cannot prune the quarantine", &[("error", why.into())])
                }
            }
        });
    }
}

impl Exchange {
    /// Answers a request to delete or restore a copy.
    pub(super) async fn change_quarantine(
        &self,
        number: &str,
        is_deletion: bool,
    ) -> (StatusCode, String) {
        let (copies, number) = (&self.copies, number.parse().ok());
        let is_recovering =
            self.requests.borrow().copy.is_some() || self.report().stage == MemberStage::Recovering;
        let refusal = if !copies.stored.borrow().iter().any(|it| Some(it.number) == number) {
            "this member has no such copy"
        } else if is_recovering {
            "this member is recovering the cluster: try again later"
        } else if is_deletion {
            return match copies.update(number).await {
                Ok(()) => (StatusCode::OK, "the copy is deleted".into()),
                Err(why) => (StatusCode::INTERNAL_SERVER_ERROR, why),
            };
        } else if copies.may_restore.get() {
            self.requests.borrow_mut().copy = number;
            self.stop_for_recovery();
            return (StatusCode::ACCEPTED, "the copy becomes a new cluster".into());
        } else {
            "the other members have a leader, can elect one, or are recovering: stop them first"
        };
        (StatusCode::CONFLICT, refusal.into())
    }
}

/// Labels the files that are about to be quarantined. If that fails, they are merely never pruned.
pub(in crate::member) fn label_files(disk: &dyn Storage, label: CopyLabel, logger: &Logger) {
    if let Some(Err(failure)) = disk.quarantine().map(|it| it.label(&label.encode())) {
        logger.warn("cannot label the quarantined copy", &[("error", failure.to_string().into())]);
    }
}

pub(in crate::member) fn label_of(copy: &StoredCopy) -> CopyLabel {
    copy.label.as_deref().and_then(CopyLabel::decode).unwrap_or_default()
}

fn status(copy: &StoredCopy, survey: &Survey) -> CopyStatus {
    let label = label_of(copy);
    CopyStatus {
        url: survey.me.clone(),
        number: copy.number,
        bytes: copy.bytes,
        reason: label.reason.name().into(),
        cluster: if label.cluster == 0 { String::new() } else { format!("{:x}", label.cluster) },
        last_term: label.last.0.0,
        last_index: label.last.1.0,
        may_be_unique: label.may_be_unique(survey),
        beats_survivors: label.beats_survivors(survey),
    }
}

pub(in crate::member) async fn outcome<T>(pending: Pending<T>) -> Result<T, String> {
    pending.await.map_err(|_| "cannot start a thread")?.map_err(|failure| failure.to_string())
}
