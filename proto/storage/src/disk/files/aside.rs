//! Puts a member's files aside, so that another state can take their place, and takes them back.

use super::Files;
use crate::data_dir::change::{DirChange, make_all};
use crate::data_dir::volume::{
    cannot, copies_home, exists, has_no_files, move_back, move_into, move_out,
};
use crate::data_dir::{MEMBER_DIR, REPAIR_MARKER, is_stand_in_file, segments_in, sync_dir};
use crate::disk::quarantine::{QUARANTINED, QuarantineDir};
use crate::etcd_dir::EtcdDir;
use crate::portable::private_file;
use keel_host::disk::DiskFailure;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::PoisonError;
use std::sync::atomic::Ordering::Relaxed;

impl Files {
    pub(in crate::disk) fn quarantine(&self) -> QuarantineDir {
        QuarantineDir { dir: self.dir.path().into(), logs: self.logs_apart().map(PathBuf::from) }
    }

    /// Moves the member's files into quarantine, and returns its path: an empty one if there were no files.
    pub(in crate::disk) fn set_aside(&self) -> Result<String, DiskFailure> {
        let root = self.dir.path();
        let is_blank = self.is_blank();
        self.mark_unsettled()?;
        if is_blank {
            self.forget_files();
            self.dir.create_member_dirs()?;
            return Ok(String::new());
        }
        self.dir.create_inside(MEMBER_DIR)?;
        let logs_in_member = self.dir.layout().log_dir_in_member();
        let logs_apart = self.logs_apart();
        let number = self.last_aside()? + 1;
        let aside = self.member_aside(number);
        self.forget_files();
        move_out(&root.join(MEMBER_DIR), &aside)?;
        if let Some(logs) = logs_in_member {
            self.dir.create_inside(Path::new(MEMBER_DIR).join(logs))?;
        }
        if let Some(logs) = logs_apart {
            // The log's directory may be on another file system, so its files are moved into a
            // directory beside them.
            let aside = logs.join(format!("{QUARANTINED}{number}"));
            fs::create_dir(&aside).map_err(cannot("create", &aside))?;
            move_into(&aside, self.log_files(logs)?)?;
            sync_dir(logs)?;
        }
        self.dir.create_member_dirs()?;
        Ok(aside.display().to_string())
    }

    /// Undoes a [`set_aside`](Files::set_aside), by default the last one, wherever that or this was interrupted.
    /// A directory that holds a member stays as it is.
    pub(in crate::disk) fn take_back(&self, number: Option<u32>) -> Result<(), DiskFailure> {
        let [identity, _] = self.dir.layout().identity_files();
        let member = self.dir.path().join(MEMBER_DIR);
        let number = number.map_or_else(|| self.last_aside(), |it| Ok(it.into()))?;
        let aside = self.member_aside(number);
        if exists(&identity)? || !exists(&aside)? {
            return Ok(());
        }
        self.forget_files();
        if let Some(logs) = self.logs_apart() {
            self.take_log_back(logs, &logs.join(format!("{QUARANTINED}{number}")))?;
        }
        move_back(&member, &aside)?;
        self.begin_use()
    }

    /// The identity leaves last and returns first. So while it is aside, the files in its place are not the log's.
    fn take_log_back(&self, logs: &Path, aside: &Path) -> Result<(), DiskFailure> {
        if !exists(aside)? {
            return Ok(());
        }
        let identity = self.log_identity_in(aside);
        if exists(&identity)? {
            for newer in self.log_files(logs)? {
                fs::remove_file(&newer).map_err(cannot("remove", &newer))?;
            }
            move_into(logs, [identity].into())?;
        }
        move_into(logs, self.log_files(aside)?)?;
        fs::remove_dir(aside).map_err(cannot("remove", aside))?;
        sync_dir(logs)
    }

    /// Whether the directories are those of a new member. In doubt they are not.
    fn is_blank(&self) -> bool {
        let has_no_log = |logs| self.log_files(logs).is_ok_and(|files| files.is_empty());
        self.dir.layout().check().is_ok()
            && has_no_files(&self.dir.path().join(MEMBER_DIR))
            && self.logs_apart().is_none_or(has_no_log)
    }

    fn mark_unsettled(&self) -> Result<(), DiskFailure> {
        let root = self.dir.path();
        let mark = root.join(REPAIR_MARKER);
        // It carries the marker of the way back across the repair. Before the first import there is none yet.
        let database = EtcdDir::of(root, None).database_path();
        let is_etcds = database.exists() && !is_stand_in_file(&database);
        let rollback = fs::read(self.dir.layout().rollback_marker())
            .unwrap_or_else(|_| if is_etcds { b"#\n".to_vec() } else { Vec::new() });
        let opened = private_file().write(true).create(true).truncate(false).open(&mark);
        let marked =
            opened.and_then(|it| it.write_all_at(&rollback, 0).and_then(|()| it.sync_all()));
        marked.map_err(cannot("write", &mark))?;
        sync_dir(root)
    }

    /// Whether [`Files::set_aside`] was called and [`Files::settled`] was not.
    pub(in crate::disk) fn is_unsettled(&self) -> bool {
        self.dir.path().join(REPAIR_MARKER).exists()
    }

    /// Marks the repair as finished.
    pub(in crate::disk) fn settled(&self) -> Result<(), DiskFailure> {
        let mark = self.dir.path().join(REPAIR_MARKER);
        let setting = fs::read(&mark).map_err(cannot("read", &mark))?;
        if !setting.is_empty() {
            // This start may have written one already, which would count as lost.
            self.expected.forget(&self.dir.layout().rollback_marker());
            // No rename: `member` may be another file system.
            make_all(&DirChange::replace(self.dir.layout().rollback_marker(), setting))?;
        }
        self.quarantine().remove_label()?;
        fs::remove_file(&mark).map_err(cannot("remove", &mark))?;
        sync_dir(self.dir.path())
    }

    fn forget_files(&self) {
        self.open.lock().unwrap_or_else(PoisonError::into_inner).clear();
        self.expected.forget_all();
        self.is_used.store(false, Relaxed);
    }

    /// The log's directory, unless it moves with the member's.
    fn logs_apart(&self) -> Option<&Path> {
        self.dir.log_dir().filter(|_| self.dir.layout().log_dir_in_member().is_none())
    }

    /// The files of keel's and etcd's log in a directory. The identity is the last one.
    fn log_files(&self, logs: &Path) -> Result<Vec<PathBuf>, DiskFailure> {
        let segments = segments_in(logs)?.into_iter().map(|(_, path)| path);
        let etcds = EtcdDir::of(self.dir.path(), Some(logs)).log_files();
        let identity = self.log_identity_in(logs);
        let identity = exists(&identity)?.then_some(identity);
        Ok(segments.chain(etcds).chain(identity).collect())
    }

    fn log_identity_in(&self, logs: &Path) -> PathBuf {
        let [_, identity] = self.dir.layout().identity_files();
        logs.join(identity.file_name().expect("a file has a name"))
    }

    fn member_aside(&self, number: u64) -> PathBuf {
        copies_home(self.dir.path()).join(format!("{MEMBER_DIR}.{QUARANTINED}{number}"))
    }

    /// The highest number of anything that was put aside; 0 if there is nothing.
    fn last_aside(&self) -> Result<u64, DiskFailure> {
        let (mut last, copies) = (0, copies_home(self.dir.path()));
        for home in self.logs_apart().into_iter().chain([copies.as_path()]) {
            for entry in fs::read_dir(home).map_err(cannot("list", home))? {
                let name = entry.map_err(cannot("list", home))?.file_name();
                let number =
                    name.to_str().and_then(|it| it.split_once(QUARANTINED)?.1.parse().ok());
                last = last.max(number.map_or(0, |it: u32| it.into()));
            }
        }
        Ok(last)
    }
}
