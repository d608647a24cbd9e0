//! Carries out the scrub's reads. This needs no timer, since the node's health reviews wake the driver.

use crate::Metrics;
use keel_core::storage::disk::Damage;
use keel_core::{Instant, Planner};
use keel_host::Logger;
use keel_host::storage::{Storage, UncachedRead};
use std::io;
use tokio::sync::oneshot::error::TryRecvError;

pub(in crate::member) struct Scrubber {
    read: Option<UncachedRead>,
    logger: Logger,
    metrics: Metrics,
}

impl Scrubber {
    pub(in crate::member) fn new(logger: &Logger, metrics: &Metrics) -> Scrubber {
        Scrubber { read: None, logger: logger.clone(), metrics: metrics.clone() }
    }

    /// Begins the next read, or checks one that has ended. Returns whether that has shown damage.
    pub(super) fn poll(
        &mut self,
        now: Instant,
        planner: &mut Planner,
        disk: &mut dyn Storage,
    ) -> bool {
        let Some(read) = &mut self.read else {
            self.read =
                planner.poll_scrub(now).map(|read| disk.read_uncached(read.file, read.part));
            return false;
        };
        let mut damage = None;
        match read.try_recv() {
            Err(TryRecvError::Empty) => return false,
            Ok(Ok(bytes)) => {
                self.metrics.scrubbed(bytes.len());
                damage = planner.scrubbed(now, &bytes);
            }
            // A checkpoint may have removed the file meanwhile.
            Ok(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                let fields = [("error", error.to_string().into())];
                self.logger.warn("the scrub cannot read a state file", &fields);
            }
            Ok(Err(_)) | Err(TryRecvError::Closed) => {}
        }
        self.read = None;
        damage.inspect(|damage| self.report(damage)).is_some()
    }

    fn report(&self, damage: &Damage) {
        let fields = [("file", damage.file.name().into()), ("offset", damage.at.into())];
        self.logger.error("a state file is damaged and will be rewritten; check the disk", &fields);
        self.metrics.found_damaged_file();
    }
}
