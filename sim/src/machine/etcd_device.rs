//! etcd's files on a member's simulated disk. They fail as etcd assumes: after a power failure each sector of 512
//! bytes that was not synced is old or new. The power can fail at any operation.

use crate::machine::faults::MemberFaults;
use crate::machine::random::Random;
use bytes::Bytes;
use keel_core::rollback::EtcdFile;
use keel_core::storage::disk::Lane;
use keel_host::disk::DiskFailure;
use keel_host::etcd_files::{DiskJob, EtcdFiles};
use keel_wire::files::names::file_name;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const SECTOR: usize = 512;
/// How often a sync looks whether its disk still hangs.
pub(crate) const HUNG_DISK_POLL: Duration = Duration::from_millis(20);

/// The files of one disk. A clone is a copy.
#[derive(Debug, Default)]
pub(crate) struct EtcdDevice(SharedFiles);

#[derive(Clone, Debug, Default)]
struct SharedFiles(Arc<Mutex<Files>>);

#[derive(Clone, Debug, Default)]
struct Files {
    named: BTreeMap<EtcdFile, EtcdImage>,
    temporary: BTreeMap<EtcdFile, EtcdImage>,
    is_barred: bool,
    /// The operations until the power fails; zero once it has.
    power_left: Option<u64>,
    /// How long the jobs of the log take; those of the database take ten times as long.
    takes: Duration,
    faults: MemberFaults,
    /// What the other files on the disk take, if it has a size.
    other_bytes: u64,
}

#[derive(Clone, Debug, Default)]
struct EtcdImage {
    visible: Vec<u8>,
    durable: Vec<u8>,
    /// The writes since the last sync.
    unsynced: Vec<Range<usize>>,
}

impl Clone for EtcdDevice {
    fn clone(&self) -> EtcdDevice {
        EtcdDevice(SharedFiles(Arc::new(Mutex::new(self.0.files().clone()))))
    }
}

impl EtcdDevice {
    /// The files as a process uses them, whose jobs take so long.
    #[must_use]
    pub(crate) fn open(&self, takes: Duration) -> Arc<dyn EtcdFiles> {
        self.0.files().takes = takes;
        Arc::new(self.0.clone())
    }

    pub(crate) fn set_faults(&self, faults: MemberFaults) {
        self.0.files().faults = faults;
    }

    pub(crate) fn set_other_bytes(&self, bytes: u64) {
        self.0.files().other_bytes = bytes;
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.0.files().used_bytes()
    }

    /// The files that have their names, and their contents.
    #[must_use]
    pub(crate) fn contents(&self) -> BTreeMap<EtcdFile, Bytes> {
        self.0
            .files()
            .named
            .iter()
            .map(|(file, image)| (*file, image.visible.clone().into()))
            .collect()
    }

    /// Whether etcd's database is there.
    #[must_use]
    pub(crate) fn has_database(&self) -> bool {
        self.0.files().named.contains_key(&EtcdFile::Database)
    }

    /// The disk after a repair has set everything aside: the marker stays.
    #[must_use]
    pub(crate) fn emptied(&self) -> EtcdDevice {
        let emptied = self.clone();
        let mut files = emptied.0.files();
        files.named.retain(|file, _| *file == EtcdFile::Marker);
        files.is_barred = true;
        drop(files);
        emptied
    }

    /// Makes the next start take the files for those that an etcd has left.
    pub(crate) fn forget_import(&self) {
        let mut files = self.0.files();
        if files.named.contains_key(&EtcdFile::Database) {
            files.named.insert(EtcdFile::Marker, EtcdImage::default());
        }
    }

    /// Lets the power fail at the n-th operation from now.
    pub(crate) fn lose_power_in(&self, nth: u64) {
        self.0.files().power_left = Some(nth);
    }

    /// Undoes [`lose_power_in`](EtcdDevice::lose_power_in).
    pub(crate) fn cancel_power_loss(&self) {
        self.0.files().power_left = None;
    }

    /// Whether the power has failed.
    #[must_use]
    pub(crate) fn has_lost_power(&self) -> bool {
        self.0.files().power_left == Some(0)
    }

    /// The process ends: the page cache survives.
    pub(crate) fn lose_process(&self) {
        let mut files = self.0.files();
        files.temporary.clear();
        files.power_left = None;
    }

    /// The power fails.
    pub(crate) fn lose_power(&self, random: &mut Random) {
        self.lose_process();
        for EtcdImage { visible, durable, .. } in self.0.files().named.values_mut() {
            durable.resize(visible.len(), 0);
            for (old, new) in durable.chunks_mut(SECTOR).zip(visible.chunks(SECTOR)) {
                if old != new && random.happens(500) {
                    old.copy_from_slice(new);
                }
            }
            visible.clone_from(durable);
        }
    }
}

impl SharedFiles {
    fn files(&self) -> MutexGuard<'_, Files> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Carries out an operation, if there is power for it.
    fn change(&self, file: EtcdFile, op: impl FnOnce(&mut Files)) -> Result<(), DiskFailure> {
        let mut files = self.files();
        files.power_left = files.power_left.map(|left| left.saturating_sub(1));
        if files.power_left == Some(0) {
            let source = io::Error::other("the power fails");
            return Err(DiskFailure { action: "change", path: file_name(file), source });
        }
        op(&mut files);
        Ok(())
    }
}

impl Files {
    fn used_bytes(&self) -> u64 {
        let images = self.named.values().chain(self.temporary.values());
        images.map(|image| image.visible.len() as u64).sum()
    }

    /// Fails if a file cannot grow by so many bytes.
    fn check_space(&self, file: EtcdFile, bytes: u64) -> Result<(), DiskFailure> {
        let exceeds = |size| self.other_bytes + self.used_bytes() + bytes > size;
        if bytes > 0 && (self.faults.is_disk_full || self.faults.disk_size.is_some_and(exceeds)) {
            let source = io::ErrorKind::StorageFull.into();
            return Err(DiskFailure { action: "allocate", path: file_name(file), source });
        }
        Ok(())
    }

    fn image(&mut self, file: EtcdFile) -> &mut EtcdImage {
        let image = self.temporary.get_mut(&file).or_else(|| self.named.get_mut(&file));
        image.expect("the file was created")
    }
}

impl EtcdFiles for SharedFiles {
    fn list(&self) -> Result<Vec<EtcdFile>, DiskFailure> {
        Ok(self.files().named.keys().copied().collect())
    }

    fn path_of(&self, file: EtcdFile) -> String {
        file_name(file)
    }

    fn read(&self, file: EtcdFile) -> Result<Bytes, DiskFailure> {
        Ok(self.files().image(file).visible.clone().into())
    }

    fn create(&self, file: EtcdFile, len: u64) -> Result<(), DiskFailure> {
        self.files().check_space(file, len)?;
        let visible = vec![0; usize::try_from(len).expect("a simulated file fits into memory")];
        self.change(file, |files| {
            drop(files.temporary.insert(file, EtcdImage { visible, ..EtcdImage::default() }))
        })
    }

    fn write(&self, file: EtcdFile, at: u64, bytes: &[u8]) -> Result<(), DiskFailure> {
        let at = usize::try_from(at).expect("a simulated file fits into memory");
        let growth = (at + bytes.len()).saturating_sub(self.files().image(file).visible.len());
        self.files().check_space(file, growth as u64)?;
        self.change(file, |files| {
            let EtcdImage { visible, unsynced, .. } = files.image(file);
            unsynced.push(at..at + bytes.len());
            visible.resize(visible.len().max(at + bytes.len()), 0);
            visible[at..at + bytes.len()].copy_from_slice(bytes);
        })
    }

    fn sync(&self, file: EtcdFile) -> Result<(), DiskFailure> {
        self.change(file, |files| {
            let EtcdImage { visible, durable, unsynced } = files.image(file);
            durable.resize(visible.len(), 0);
            for written in unsynced.drain(..) {
                durable[written.clone()].copy_from_slice(&visible[written]);
            }
        })
    }

    fn discard(&self, file: EtcdFile) {
        self.files().temporary.remove(&file);
    }

    fn publish(&self, file: EtcdFile) -> Result<(), DiskFailure> {
        self.change(file, |files| {
            let image = files.temporary.remove(&file).expect("the file was created");
            files.named.insert(file, image);
        })
    }

    fn use_as_database(&self, file: EtcdFile) -> Result<(), DiskFailure> {
        self.change(file, |files| {
            let image = files.named.remove(&file).expect("the file was published");
            files.named.insert(EtcdFile::Database, image);
            files.is_barred = false;
        })
    }

    fn remove(&self, file: EtcdFile) -> Result<(), DiskFailure> {
        self.change(file, |files| drop(files.named.remove(&file)))
    }

    fn bar(&self) -> Result<(), DiskFailure> {
        self.change(EtcdFile::Database, |files| {
            files.named.remove(&EtcdFile::Database);
            files.is_barred = true;
        })
    }

    fn is_barred(&self) -> bool {
        self.files().is_barred
    }

    /// A lane has one job at a time, which ends with its process.
    fn spawn(&self, lane: Lane, job: DiskJob) {
        let takes = self.files().takes * if lane == Lane::Log { 1 } else { 10 };
        let (disk, delay) = (self.clone(), self.files().faults.sync_delay);
        tokio::task::spawn_local(async move {
            tokio::time::sleep(takes + delay).await;
            while disk.files().faults.is_disk_hung {
                tokio::time::sleep(HUNG_DISK_POLL).await;
            }
            job();
        });
    }
}
