//! The copies that a member has quarantined on its disk.

use super::Device;
use keel_host::disk::DiskFailure;
use keel_host::quarantine::{Pending, Quarantine, StoredCopy};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

/// The quarantine of one device. Its clone is that of a cloned device, and shares nothing.
#[derive(Debug, Default)]
pub(crate) struct DeviceQuarantine(Arc<Mutex<QuarantineState>>);

#[derive(Clone, Debug, Default)]
struct QuarantineState {
    /// With their labels.
    copies: BTreeMap<u32, (Device, Option<String>)>,
    /// That of the files in use.
    label: Option<String>,
    /// Files that the member has deleted, until the observer has judged that.
    deleted: Vec<Device>,
}

impl Clone for DeviceQuarantine {
    fn clone(&self) -> DeviceQuarantine {
        DeviceQuarantine(Arc::new(Mutex::new(self.lock().clone())))
    }
}

impl DeviceQuarantine {
    /// The server's access to it.
    pub(crate) fn open(&self) -> Arc<dyn Quarantine> {
        Arc::new(DeviceQuarantine(Arc::clone(&self.0)))
    }

    /// The copies in ascending order, with their files.
    pub(crate) fn copies(&self) -> Vec<(u32, Device)> {
        self.lock().copies.iter().map(|(number, (files, _))| (*number, files.clone())).collect()
    }

    /// Notes the deletion of files that were never quarantined.
    pub(crate) fn note_deleted(&self, files: Device) {
        self.lock().deleted.push(files);
    }

    pub(crate) fn take_deleted(&self) -> Vec<Device> {
        std::mem::take(&mut self.lock().deleted)
    }

    pub(super) fn add(&self, files: Device) {
        let (number, mut state) = (self.last_number() + 1, self.lock());
        let label = state.label.take();
        state.copies.insert(number, (files, label));
    }

    pub(super) fn take(&self, number: u32) -> Option<Device> {
        self.lock().copies.remove(&number).map(|(files, _)| files)
    }

    pub(super) fn drop_label(&self) {
        self.lock().label = None;
    }

    /// Zero if there is no copy.
    pub(super) fn last_number(&self) -> u32 {
        self.lock().copies.keys().next_back().copied().unwrap_or(0)
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.lock().copies.values().map(|(files, _)| files.used_bytes()).sum()
    }

    fn lock(&self) -> MutexGuard<'_, QuarantineState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Quarantine for DeviceQuarantine {
    fn list(&self) -> Pending<Vec<StoredCopy>> {
        let state = self.lock();
        let copies = state.copies.iter().map(|(number, (files, label))| StoredCopy {
            number: *number,
            bytes: files.used_bytes(),
            label: label.clone(),
        });
        ready(copies.collect())
    }

    fn delete(&self, number: u32) -> Pending<()> {
        let files = self.take(number);
        self.lock().deleted.extend(files);
        ready(())
    }

    fn relabel(&self, number: u32, text: String) -> Pending<()> {
        self.lock().copies.entry(number).and_modify(|(_, label)| *label = Some(text));
        ready(())
    }

    fn label(&self, text: &str) -> Result<(), DiskFailure> {
        self.lock().label = Some(text.to_owned());
        Ok(())
    }
}

fn ready<T>(value: T) -> Pending<T> {
    let (done, pending) = oneshot::channel();
    let _ = done.send(Ok(value));
    pending
}
