//! The driver's part in finding damage: it carries out the scrub's reads, and tells the node what they, or
//! copies of the store, have found. This needs no timer, since the node's health reviews wake the driver.

use super::Driver;
use crate::Metrics;
use crate::member::Config;
use keel_core::disk::Damage;
use keel_core::{Input, Instant};
use keel_host::disk::{Disk, UncachedRead};
use keel_host::{Failure, FailureKind, Host, Logger};
use std::io;
use tokio::sync::oneshot::error::TryRecvError;

pub(in crate::member) struct Scrubber {
    read: Option<UncachedRead>,
    /// Whether a start replaces damaged files by the state of the other members.
    is_repair_enabled: bool,
    logger: Logger,
    metrics: Metrics,
}

impl Scrubber {
    pub(in crate::member) fn new(config: &Config, logger: &Logger, metrics: &Metrics) -> Scrubber {
        let is_repair_enabled = config.self_repair || config.autopilot.is_some();
        Scrubber { read: None, is_repair_enabled, logger: logger.clone(), metrics: metrics.clone() }
    }
}

impl<H: Host, D: Disk> Driver<H, D> {
    pub(super) fn look_for_damage(&mut self) {
        let Some(damage) = self.node.damage() else { return self.scrub(self.now()) };
        if !self.node.health().is_damaged() {
            self.node.step(self.now(), Input::StoreDamaged);
        } else if self.scrubber.is_repair_enabled
            && self.node.is_ready_for_repair()
            && !self.leave.is_triggered()
        {
            let line = format!("{damage}: start the member again, and it repairs itself");
            self.failure.get_or_insert(Failure::new(line).with_kind(FailureKind::NeedsRepair));
        }
    }

    fn scrub(&mut self, now: Instant) {
        let Some(read) = &mut self.scrubber.read else {
            let due = self.planner.poll_scrub(now);
            self.scrubber.read = due.map(|read| self.disk.read_uncached(read.file, read.part));
            return;
        };
        match read.try_recv() {
            Err(TryRecvError::Empty) => return,
            Ok(Ok(bytes)) => {
                self.scrubber.metrics.scrubbed(bytes.len());
                if let Some(damage) = self.planner.scrubbed(now, &bytes) {
                    self.replace_file(now, &damage);
                }
            }
            // A checkpoint may have removed the file meanwhile.
            Ok(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                let fields = [("error", error.to_string().into())];
                self.scrubber.logger.warn("the scrub cannot read a state file", &fields);
            }
            Ok(Err(_)) | Err(TryRecvError::Closed) => {}
        }
        self.scrubber.read = None;
    }

    fn replace_file(&mut self, now: Instant, damage: &Damage) {
        let fields = [("file", damage.file.name().into()), ("offset", damage.at.into())];
        self.scrubber
            .logger
            .error("a state file is damaged and will be rewritten; check the disk", &fields);
        self.scrubber.metrics.found_damaged_file();
        self.node.step(now, Input::FileDamaged);
    }
}
