//! Rollback mode: carries out the jobs of [`Rollback`], beside the plans for the member's own files.
//!
//! | in the directory | what counts |
//! |---|---|
//! | etcd's database | etcd's files |
//! | its stand-in | the member's own files; with the marker, rollback resumes when there is room |

mod direct_spill;
mod import;
mod inherit;
mod marker;
mod recovery;
mod settle;
mod writer;

pub(super) use inherit::inherit;
pub(super) use recovery::{Reading, StoredRollback, has_etcd_files, recover};

use super::config::EtcdVersion;
use crate::Metrics;
use keel_core::members::Cluster;
use keel_core::rollback::{JobOutcome, Rollback, RollbackEvent};
use keel_core::storage::disk::{File, Lane};
use keel_core::{Instant, Mark, Planner};
use keel_host::Logger;
use keel_host::disk::DiskFailure;
use keel_host::storage::Storage;
use keel_wire::files::bbolt::stated_version;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::mpsc;
use writer::EtcdWriter;

/// The end of a lane's job.
#[derive(Debug)]
pub(super) struct EtcdCompletion(Lane, Result<JobOutcome, DiskFailure>);

/// The way back of a running member.
pub(super) struct RollbackRunner {
    pub(super) machine: Rollback,
    /// The version that the member reports to its peers.
    pub(super) version: EtcdVersion,
    writer: Arc<EtcdWriter>,
    report: mpsc::UnboundedSender<EtcdCompletion>,
    completions: mpsc::UnboundedReceiver<EtcdCompletion>,
    /// When the log's job was submitted.
    submitted: Instant,
    /// The members and versions of the database that was last published.
    published: Option<Arc<Cluster>>,
    /// The oldest version that was said to start on the directory.
    announced: Option<EtcdVersion>,
    logger: Logger,
    metrics: Option<Metrics>,
}

impl RollbackRunner {
    fn new(machine: Rollback, writer: EtcdWriter, logger: &Logger) -> RollbackRunner {
        let (report, completions) = mpsc::unbounded_channel();
        RollbackRunner {
            machine,
            version: writer.version,
            writer: Arc::new(writer),
            report,
            completions,
            submitted: Instant(0),
            published: None,
            announced: None,
            logger: logger.clone(),
            metrics: None,
        }
    }

    pub(super) fn with_metrics(self, metrics: &Metrics) -> RollbackRunner {
        RollbackRunner { metrics: Some(metrics.clone()), ..self }
    }

    /// Submits the next job of each idle lane.
    pub(super) fn submit(&mut self, now: Instant, own: &Planner) {
        self.writer.is_cancelled.store(self.machine.cancels_database(), Relaxed);
        for lane in [Lane::Log, Lane::Bulk] {
            let Some(job) = self.machine.poll(lane, own) else { continue };
            if lane == Lane::Log {
                self.submitted = now;
            }
            let (writer, report) = (Arc::clone(&self.writer), self.report.clone());
            let run = move || {
                // The driver may have ended since.
                let _ = report.send(EtcdCompletion(lane, writer.run(job)));
            };
            self.writer.files.spawn(lane, Box::new(run));
        }
    }

    /// Waits for the next completion; dropping the future loses none.
    pub(super) async fn done(this: &mut Option<RollbackRunner>) -> Option<EtcdCompletion> {
        this.as_mut()?.completions.recv().await
    }

    /// Returns the mark up to which writes are durable, and how long that has taken.
    pub(super) fn completed(
        &mut self,
        now: Instant,
        EtcdCompletion(lane, result): EtcdCompletion,
        own: &mut Planner,
    ) -> Result<Option<(Mark, Duration)>, DiskFailure> {
        let mark = self.machine.done(now, lane, result?, own);
        Ok(mark.map(|mark| (mark, now.since(self.submitted))))
    }

    /// Brings the log, the metrics and the storage version up to date.
    pub(super) fn publish(&mut self, set_storage_version: impl FnOnce(Option<&'static str>)) {
        while let Some(event) = self.machine.next_event() {
            self.log(event);
        }
        let stored = self.machine.stored_cluster();
        if let Some(metrics) = &self.metrics {
            metrics.rollback_state(stored.is_none(), self.machine.database_lag());
        }
        if stored.map(Arc::as_ptr) == self.published.as_ref().map(Arc::as_ptr) {
            return;
        }
        self.published = stored.cloned();
        set_storage_version(stored.and_then(|it| stated_version(it)));
        self.announce(
            stored.map(|it| EtcdVersion::of_cluster(&it.version).unwrap_or(self.version)),
        );
    }

    fn announce(&mut self, version: Option<EtcdVersion>) {
        if std::mem::replace(&mut self.announced, version) == version {
            return;
        }
        let version = version.map(|version| version.to_string());
        self.metrics.iter().for_each(|metrics| metrics.rollback_version(version.as_deref()));
        if let Some(version) = version {
            let text = "rollback mode is enabled: etcd can start on this directory at any time";
            self.logger.info(text, &[("etcd-version", version.into())]);
        }
    }

    fn log(&self, event: RollbackEvent) {
        match event {
            RollbackEvent::Postponed(shortfall) => {
                let text =
                    "no space to rewrite etcd's database, so it falls behind: free disk space";
                self.logger.warn(text, &[("needed-free-bytes", shortfall.needed.into())]);
            }
            RollbackEvent::Suspended(shortfall) => {
                let text = "suspended rollback: etcd cannot start on this directory until disk space is freed";
                let needed = shortfall.map(|it| ("needed-free-bytes", it.needed.into()));
                self.logger.error(text, needed.as_slice());
            }
            RollbackEvent::OverQuota(bytes) => {
                let text = "etcd's database would exceed the quota: compact before a rollback, or give etcd a larger one";
                self.logger.warn(text, &[("etcd-database-bytes", bytes.into())]);
            }
            RollbackEvent::Resumed => self.logger.info("resumed rollback", &[]),
        }
    }

    /// Asks for the final database.
    pub(super) fn finish(&mut self) {
        self.machine.finish();
    }

    /// Says what an etcd would find after this process.
    pub(super) fn log_end(&self, disk: &dyn Storage) {
        if !self.machine.is_active() {
            let text = "rollback is suspended: to go back to etcd, use `etcdutl migrate`";
            return self.logger.warn(text, &[]);
        }
        if self.machine.database_lag().is_some() {
            let text = "etcd's database is stale: etcd replays its log, but a copy of the file lacks writes";
            self.logger.warn(text, &[]);
        } else {
            self.logger.info("etcd's database is current", &[]);
        }
        if let Some(files) = own_files(disk) {
            let text = "if you roll back, delete keel's files once etcd serves: it may need their disk space";
            self.logger.warn(text, &[("keel-files", files.into())]);
        }
    }
}

/// The files that etcd does not use, as patterns for a shell. The log's directory may hold etcd's log too.
fn own_files(disk: &dyn Storage) -> Option<String> {
    let (manifest, segment) = disk.path_of(File::Manifest).zip(disk.path_of(File::Segment(1)))?;
    let [state, log] = [manifest.parent()?, segment.parent()?]
        .map(|dir| dir.display().to_string().replace('\'', r"'\''"));
    Some(format!("'{state}' '{log}'/*.segment '{log}'/keel.id"))
}
