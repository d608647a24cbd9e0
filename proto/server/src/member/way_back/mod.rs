//! The way back to etcd: carries out the plans of [`WayBackPlanner`], beside those for the member's own files.
//!
//! | in the directory | what counts |
//! |---|---|
//! | etcd's database | etcd's files |
//! | its stand-in | the member's own files; with the marker, the way back is opened at the start |

mod direct_spill;
mod import;
mod marker;
mod settle;
mod start;
mod writer;

pub(super) use import::PendingImport;
pub use marker::{EtcdVersion, WayBackSetting};
pub(super) use start::{FoundWayBack, Reading, has_etcd_files, recover};

use crate::Metrics;
use keel_core::disk::Lane;
use keel_core::way_back::WayBackPlanner;
use keel_core::{Instant, Mark, Node};
use keel_host::Logger;
use keel_host::disk::DiskFailure;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use writer::EtcdWriter;

/// The room that a new database must leave on the disk, for the logs: as much as the store takes, within these
/// bounds. Only a new database frees etcd's log, so a small one must not wait for much.
const RESERVE_BYTES_MIN: u64 = 4 * 1024 * 1024;
const RESERVE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// The end of a lane's operations.
#[derive(Debug)]
pub(super) struct EtcdCompletion(Lane, Result<(), DiskFailure>);

/// The way back of a running member.
pub(super) struct WayBack {
    pub(super) planner: WayBackPlanner,
    /// The version that the member reports to its peers.
    pub(super) version: EtcdVersion,
    writer: Arc<EtcdWriter>,
    report: mpsc::UnboundedSender<EtcdCompletion>,
    completions: mpsc::UnboundedReceiver<EtcdCompletion>,
    /// When the log's operations were submitted.
    submitted: Instant,
    /// The oldest version that was said to start on the directory.
    announced: Option<EtcdVersion>,
    lacks_room: bool,
    logger: Logger,
    metrics: Option<Metrics>,
}

impl WayBack {
    fn new(
        planner: WayBackPlanner,
        writer: EtcdWriter,
        version: EtcdVersion,
        logger: &Logger,
    ) -> WayBack {
        let (report, completions) = mpsc::unbounded_channel();
        WayBack {
            planner,
            version,
            writer: Arc::new(writer),
            report,
            completions,
            submitted: Instant(0),
            announced: None,
            lacks_room: false,
            logger: logger.clone(),
            metrics: None,
        }
    }

    pub(super) fn with_metrics(self, metrics: &Metrics) -> WayBack {
        WayBack { metrics: Some(metrics.clone()), ..self }
    }

    /// Gives the planner the time, and the node's state if it wants that. Returns when this is due again.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        node: &Node,
        free_bytes: impl Fn() -> u64,
    ) -> Option<Instant> {
        let view = node.view();
        self.announce(EtcdVersion::of_cluster(&view.cluster.version).unwrap_or(self.version));
        self.planner.tick(now, view.index);
        if self.planner.wants_database(&view) {
            // etcd's pages take up to twice the bytes of their records.
            let store = view.kv.usage().in_use.cast_unsigned();
            let needed = 2 * store + store.clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX);
            let had_room = !std::mem::replace(&mut self.lacks_room, free_bytes() < needed);
            if !self.lacks_room {
                self.planner.write_database(node.checkpoint());
            } else {
                self.planner.postpone();
                if had_room {
                    let text = "no room to renew etcd's database, so its log grows: free space on the \
                                disk, or start with --way-back=off";
                    self.logger.warn(text, &[("needed-bytes", needed.into())]);
                }
            }
        }
        self.planner.tick(now, view.index)
    }

    fn announce(&mut self, version: EtcdVersion) {
        if self.announced.replace(version) != Some(version) {
            let text = "the way back to etcd is open: it can start on this directory at any moment";
            self.logger.info(text, &[("etcd-version", version.to_string().into())]);
            self.metrics.iter().for_each(|metrics| metrics.way_back_open(&version.to_string()));
        }
    }

    /// Submits a lane's next operations, if it is idle and has any.
    pub(super) fn submit(&mut self, now: Instant, lane: Lane) {
        let Some(ops) = self.planner.poll(lane) else { return };
        if lane == Lane::Log {
            self.submitted = now;
        }
        let (writer, report) = (Arc::clone(&self.writer), self.report.clone());
        let job = move || {
            // The driver may have ended since.
            let _ = report.send(EtcdCompletion(lane, writer.carry_out(ops)));
        };
        self.writer.files.spawn(lane, Box::new(job));
    }

    /// Waits for the next completion; dropping the future loses none.
    pub(super) async fn done(this: &mut Option<WayBack>) -> Option<EtcdCompletion> {
        this.as_mut()?.completions.recv().await
    }

    /// Returns the mark up to which writes are durable, and how long that has taken.
    pub(super) fn completed(
        &mut self,
        now: Instant,
        EtcdCompletion(lane, result): EtcdCompletion,
    ) -> Result<Option<(Mark, Duration)>, DiskFailure> {
        result?;
        Ok(self.planner.done(lane).map(|mark| (mark, now.since(self.submitted))))
    }
}
