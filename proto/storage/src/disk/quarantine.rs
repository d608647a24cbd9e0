//! Lists, labels and deletes the quarantined copies of a data directory.

use crate::data_dir::MEMBER_DIR;
use crate::data_dir::change::{DirChange, make_all};
use crate::data_dir::volume::{cannot, copies_home, entries, rename};
use keel_host::disk::DiskFailure;
use keel_host::quarantine::{Pending, Quarantine, StoredCopy};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{fs, io, thread};
use tokio::sync::oneshot;

/// How the name of a copy begins, after `member.` or in a separate directory of the log. A number follows.
pub(super) const QUARANTINED: &str = "damaged-";
/// The same for one that is being deleted.
const DELETED: &str = "deleted-";
/// It lies in `member`, and moves with it.
const LABEL_FILE: &str = "keel.quarantine";

/// The autopilot and a member that lacks room may both be deleting a copy.
static JOBS: Mutex<()> = Mutex::new(());

#[derive(Clone, Debug)]
pub(super) struct QuarantineDir {
    pub(super) dir: PathBuf,
    /// The log's directory, unless it moves with the member's.
    pub(super) logs: Option<PathBuf>,
}

impl Quarantine for QuarantineDir {
    fn list(&self) -> Pending<Vec<StoredCopy>> {
        self.on_a_thread(|this| {
            // What cannot be deleted must not hide the others.
            let _ = this.finish_deletions();
            let describe = |(number, path): (u32, PathBuf)| StoredCopy {
                number,
                bytes: size(&path) + this.log_of(number).map_or(0, |log| size(&log)),
                label: fs::read_to_string(path.join(LABEL_FILE)).ok(),
            };
            Ok(this.numbered(QUARANTINED)?.into_iter().map(describe).collect())
        })
    }

    fn delete(&self, number: u32) -> Pending<()> {
        self.on_a_thread(move |this| {
            rename(&this.path(QUARANTINED, number), &this.path(DELETED, number))?;
            this.finish_deletions()
        })
    }

    fn relabel(&self, number: u32, text: String) -> Pending<()> {
        let path = self.path(QUARANTINED, number).join(LABEL_FILE);
        self.on_a_thread(|_| make_all(&DirChange::replace(path, text)))
    }

    fn label(&self, text: &str) -> Result<(), DiskFailure> {
        // On a full disk, no label is better than an old one.
        self.remove_label()?;
        make_all(&DirChange::replace(self.label_path(), text.to_owned()))
    }
}

impl QuarantineDir {
    pub(super) fn remove_label(&self) -> Result<(), DiskFailure> {
        let path = self.label_path();
        if path.exists() { DirChange::Remove(path).make() } else { Ok(()) }
    }

    fn path(&self, kind: &str, number: u32) -> PathBuf {
        copies_home(&self.dir).join(format!("{MEMBER_DIR}.{kind}{number}"))
    }

    fn label_path(&self) -> PathBuf {
        self.dir.join(MEMBER_DIR).join(LABEL_FILE)
    }

    fn finish_deletions(&self) -> Result<(), DiskFailure> {
        let kept = self.numbered(QUARANTINED)?;
        for (number, path) in self.numbered(DELETED)? {
            let is_reused = kept.iter().any(|(it, _)| *it == number);
            for dir in self.log_of(number).filter(|_| !is_reused).into_iter().chain([path]) {
                match fs::remove_dir_all(&dir) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    removed => removed.map_err(cannot("remove", &dir))?,
                }
            }
        }
        Ok(())
    }

    fn numbered(&self, kind: &str) -> Result<Vec<(u32, PathBuf)>, DiskFailure> {
        let prefix = format!("{MEMBER_DIR}.{kind}");
        let numbered = |path: PathBuf| {
            Some((path.file_name()?.to_str()?.strip_prefix(&prefix)?.parse().ok()?, path))
        };
        let mut found: Vec<_> =
            entries(&copies_home(&self.dir))?.into_iter().filter_map(numbered).collect();
        found.sort();
        Ok(found)
    }

    fn log_of(&self, number: u32) -> Option<PathBuf> {
        Some(self.logs.as_ref()?.join(format!("{QUARANTINED}{number}")))
    }

    fn on_a_thread<T: Send + 'static>(
        &self,
        job: impl FnOnce(&QuarantineDir) -> Result<T, DiskFailure> + Send + 'static,
    ) -> Pending<T> {
        let (this, (done, pending)) = (self.clone(), oneshot::channel());
        // Without a thread the channel closes, which tells the caller.
        let thread = thread::Builder::new().name(String::from("keel-quarantine"));
        let _ = thread.spawn(move || {
            let _alone = JOBS.lock();
            drop(done.send(job(&this)));
        });
        pending
    }
}

/// The bytes at and below a path, as far as it can be read.
fn size(path: &Path) -> u64 {
    match path.symlink_metadata() {
        Ok(about) if about.is_dir() => entries(path).iter().flatten().map(|it| size(it)).sum(),
        about => about.map_or(0, |about| about.len()),
    }
}
