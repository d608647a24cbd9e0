//! Whether the files of a data directory belong together, and the stages in which it comes to hold a member.
//!
//! ```text
//!   a new member   `new`        ─► stand-ins ─► the log's id ─► the first segment    ─► `used`
//!   a tool         `restoring`  ─► stand-ins ─► log and checkpoint ─► the log's id   ─► `used`
//! ```
//!
//! Each step is durable before the next one, and a start goes on from any of them. [`format_1`] has the way of an
//! older directory.

use super::change::{DirChange, make_all};
use super::identity::{DirIdentity, DirStage, IDENTITY_FILE, IdentityError};
use super::{LOG_DIR, MEMBER_DIR, STATE_DIR, stand_ins};
use crate::EtcdDir;
use crate::upgrade::format_1;
use keel_core::rollback::EtcdFile;
use keel_core::storage::disk::File;
use keel_host::Failure;
use keel_host::disk::DiskFailure;
use std::path::{Path, PathBuf};
use std::{fs, io};
use thiserror::Error;

/// A data directory, and the directory of its log if that is a separate one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout<'a> {
    pub(crate) dir: &'a Path,
    pub(crate) logs: Option<&'a Path>,
}

/// Why no member may start on these files.
#[derive(Debug, Error)]
pub(crate) enum LayoutError {
    #[error(
        "{}: its log is missing in {}, but exists in {}: set --wal-dir to that",
        .dir.display(), .here.display(), .there.display()
    )]
    LogElsewhere { dir: PathBuf, here: PathBuf, there: PathBuf },
    #[error(
        "--wal-dir: there is a WAL in the data directory, in {}: leave the flag out, or move those \
         files to {} in place of the ones there; remove them only if they are an old copy",
        .inside.display(), .logs.display()
    )]
    LogInside { inside: PathBuf, logs: PathBuf },
    #[error("{}: data format {format} is from a newer version: start that one", .path.display())]
    NewerFormat { path: PathBuf, format: u32 },
    #[error(transparent)]
    Unreadable(DiskFailure),
    #[error("{}: its log is missing: {} holds no segment", .dir.display(), .logs.display())]
    LogMissing { dir: PathBuf, logs: PathBuf },
    #[error(
        "{}: its log is missing: an earlier version was started here, but {} holds no segment: check \
         --wal-dir; remove the directory if that member has never served, else start it with --self-repair",
        .dir.display(), .logs.display()
    )]
    LogOfFormat1Missing { dir: PathBuf, logs: PathBuf },
    #[error(
        "{}: the log there belongs to another data directory than {} (their files keel.id differ, or \
         one is missing): name the directories that belong together",
        .logs.display(), .dir.display()
    )]
    ForeignLog { dir: PathBuf, logs: PathBuf },
    /// The same in rollback mode, where damage would lead to an import of the other member's log.
    #[error(
        "{}: the log there belongs to another data directory than {}: name the directories that belong \
         together",
        .logs.display(), .dir.display()
    )]
    ForeignEtcdLog { dir: PathBuf, logs: PathBuf },
    #[error("{}: the end of the log is missing", .0.display())]
    LogEndMissing(PathBuf),
    #[error("{}: it has held a member, but member/state/keel.id is missing", .0.display())]
    StateMissing(PathBuf),
    #[error("{}: a restore was interrupted: remove the directory, and restore again", .0.display())]
    RestoreInterrupted(PathBuf),
    #[error("{}: damaged: it does not name a format, an id and a stage", .0.display())]
    Invalid(PathBuf),
}

impl LayoutError {
    /// Whether something is lost. Otherwise the files may be whole, and must not be replaced.
    pub(crate) fn is_damage(&self) -> bool {
        use LayoutError::{ForeignEtcdLog, LogElsewhere, LogInside, NewerFormat, Unreadable};
        !matches!(
            self,
            ForeignEtcdLog { .. }
                | LogElsewhere { .. }
                | LogInside { .. }
                | NewerFormat { .. }
                | Unreadable(_)
        )
    }
}

impl From<LayoutError> for Failure {
    fn from(error: LayoutError) -> Failure {
        match error {
            LayoutError::RestoreInterrupted(_) | LayoutError::LogOfFormat1Missing { .. } => {
                Failure::damage(error.to_string())
            }
            _ if error.is_damage() => Failure::repairable(error.to_string()),
            _ => Failure::new(error.to_string()),
        }
    }
}

impl Layout<'_> {
    /// Checks that a member may start: the directory is new, or it has its own log.
    pub(crate) fn check(self) -> Result<(), LayoutError> {
        let (dir, logs) = (self.dir.to_path_buf(), self.log_home());
        let state = read_identity(&self.state_home())?;
        self.check_no_log_inside()?;
        let log = read_identity(&logs)?;
        let log_id = log.as_ref().filter(|log| log.stage != DirStage::Restoring).map(|log| log.id);
        let segments = segments_in(&logs).map_err(LayoutError::Unreadable)?;
        let of_format_1 = segments.iter().filter(|segment| format_1::has_old_name(segment)).count();
        let is_all_format_1 = log_id.is_none() && of_format_1 == segments.len();
        let Some(state) = state else {
            let was_used = stand_ins::any_in(self.dir) || self.logs.is_none() && log_id.is_some();
            if was_used {
                return Err(LayoutError::StateMissing(dir));
            }
            let has_guard = format_1::guard_in(self.dir).is_some();
            // Every version creates the state's directory before the first segment.
            let may_have_log = has_guard || self.state_home().is_dir() || logs.starts_with(&dir);
            return match segments.is_empty() {
                true if has_guard => Err(LayoutError::LogOfFormat1Missing { dir, logs }),
                true if self.has_only_etcds_log() => Err(LayoutError::ForeignLog { dir, logs }),
                true => Ok(()),
                false if is_all_format_1 && may_have_log => Ok(()),
                false => Err(LayoutError::ForeignLog { dir, logs }),
            };
        };
        let is_own = match state.stage {
            DirStage::Restoring => return Err(LayoutError::RestoreInterrupted(dir)),
            DirStage::New if segments.is_empty() => return Ok(()),
            DirStage::Upgrading => log_id == Some(state.id) || is_all_format_1,
            DirStage::New | DirStage::Used => log_id == Some(state.id) && of_format_1 == 0,
        };
        if let Some((newest, _)) = segments.last().filter(|_| is_own) {
            let reached = log.and_then(|log| log.segment).map(File::Segment);
            let lost = reached.filter(|reached| reached > newest);
            return lost
                .map_or(Ok(()), |it| Err(LayoutError::LogEndMissing(self.path_of(&it.name()))));
        }
        let holds_own = |there: &PathBuf| {
            *there != absolute(&logs)
                && DirIdentity::read(there).is_ok_and(|log| log.is_some_and(|it| it.id == state.id))
                && segments_in(there).is_ok_and(|segments| !segments.is_empty())
        };
        Err(match state.log_dir.clone().filter(holds_own) {
            Some(there) => LayoutError::LogElsewhere { dir, here: logs, there },
            None if segments.is_empty() => LayoutError::LogMissing { dir, logs },
            None if log_id.is_some() && !self.may_own_log() && self.rollback_marker().exists() => {
                LayoutError::ForeignEtcdLog { dir, logs }
            }
            None => LayoutError::ForeignLog { dir, logs },
        })
    }

    /// Whether etcd's log has outlived its data directory, which was wiped or is not mounted.
    fn has_only_etcds_log(self) -> bool {
        let etcds = EtcdDir::of(self.dir, self.logs);
        self.logs.is_some() && !etcds.database_path().exists() && !etcds.log_files().is_empty()
    }

    /// The log of a restore that lacked the server's `--wal-dir`, while no server has touched the files.
    pub(crate) fn misplaced_restored_log(self) -> Option<PathBuf> {
        let (logs, inside) = (self.logs?, EtcdDir::of(self.dir, None));
        let [file] = <[PathBuf; 1]>::try_from(inside.log_files()).ok()?;
        let is_in_place = file.parent()?.canonicalize().ok() == logs.canonicalize().ok();
        (!is_in_place && !self.rollback_marker().exists() && inside.is_restored()).then_some(file)
    }

    /// The changes that move that log into an empty `--wal-dir`, or finish that. Any other log there is the lost
    /// member's, which has the same ids and must not be replayed.
    pub(super) fn restored_log_relocation(self) -> Result<Vec<DirChange>, LayoutError> {
        let Some(from) = self.misplaced_restored_log() else { return Ok(Vec::new()) };
        let logs = self.log_home();
        let to = logs.join(from.file_name().expect("a file has a name"));
        let is_copy = |it: &PathBuf| *it == to && fs::read(it).ok() == fs::read(&from).ok();
        let has_own = !segments_in(&logs).map_err(LayoutError::Unreadable)?.is_empty();
        if has_own || !EtcdDir::of(self.dir, self.logs).log_files().iter().all(is_copy) {
            return Err(LayoutError::LogInside { inside: from.with_file_name(""), logs });
        }
        let temporary = to.with_added_extension("tmp");
        Ok(vec![
            DirChange::Copy { from: from.clone(), to: temporary.clone() },
            DirChange::Rename { from: temporary, to },
            DirChange::Remove(from),
        ])
    }

    /// A restore in keel's format without `--wal-dir` leaves its log in the data directory. In format 1 only that tells it
    /// from the log that the lost member has left.
    fn check_no_log_inside(self) -> Result<(), LayoutError> {
        let Some(logs) = self.logs else { return Ok(()) };
        let inside = self.dir.join(LOG_DIR);
        let is_same = fs::canonicalize(&inside).ok() == fs::canonicalize(logs).ok();
        if is_same || segments_in(&inside).map_err(LayoutError::Unreadable)?.is_empty() {
            return Ok(());
        }
        Err(LayoutError::LogInside { inside, logs: logs.to_path_buf() })
    }

    /// The changes that move such a log into an empty `--wal-dir`, or finish that. The copy is `restoring`
    /// until the original is gone, and counts as soon as that has lost its identity.
    pub(super) fn log_relocation(self) -> Result<Vec<DirChange>, DiskFailure> {
        let (Some(logs), Some(state)) = (self.logs, self.identity()) else { return Ok(Vec::new()) };
        let (inside, mut changes) = (Layout { logs: None, ..self }, Vec::new());
        let (originals, copies) = (segments_in(&inside.log_home())?, segments_in(logs)?);
        let mut begun = match DirIdentity::read(logs) {
            Ok(Some(it)) if it.id == state.id && it.stage == DirStage::Restoring => Some(it),
            Ok(None) if copies.is_empty() => None,
            _ => return Ok(changes),
        };
        if let Some(original) = DirIdentity::read(&inside.log_home()).transpose() {
            // In rollback mode, etcd's log would stay behind.
            let is_movable = state.stage == DirStage::Used
                && inside.check().is_ok()
                && !EtcdDir::of(self.dir, None).is_in_rollback_mode();
            let Some(original) = original.ok().filter(|_| is_movable) else { return Ok(changes) };
            changes.extend(
                begun.insert(DirIdentity { stage: DirStage::Restoring, ..original }).write(logs),
            );
            changes.extend(copies.into_iter().map(|(_, path)| DirChange::Remove(path)));
            for (file, from) in originals.iter().cloned() {
                changes.push(DirChange::Copy { from, to: logs.join(segment_name(file)) });
            }
            let state = DirIdentity { log_dir: Some(absolute(logs)), ..state };
            changes.extend(state.write(&self.state_home()));
            changes.push(DirChange::Remove(inside.log_home().join(IDENTITY_FILE)));
        } else if state.log_dir.is_none() {
            // The original was lost before its copy was complete.
            return Ok(changes);
        }
        if let Some(copy) = begun {
            changes.extend(originals.into_iter().map(|(_, path)| DirChange::Remove(path)));
            changes.extend(DirIdentity { stage: DirStage::Used, ..copy }.write(logs));
        }
        Ok(changes)
    }

    /// Whether a log that the [`check`](Layout::check) calls foreign may only have lost its id, or a part.
    pub(crate) fn may_own_log(self) -> bool {
        let log = DirIdentity::read(&self.log_home()).ok().flatten();
        let is_alike = |state: DirIdentity| log.is_none_or(|log| log.resembles(&state));
        !format_1::is_in(self) && self.identity().is_some_and(is_alike)
    }

    /// The path from `member` to a separate directory of the log, if renaming `member` takes that along.
    pub(crate) fn log_dir_in_member(self) -> Option<PathBuf> {
        let (logs, member) = (self.logs?, fs::canonicalize(self.dir.join(MEMBER_DIR)).ok()?);
        let below_member = |path: PathBuf| {
            let is_member = |above: &&Path| fs::canonicalize(above).is_ok_and(|it| it == member);
            let rest = path.strip_prefix(path.ancestors().find(is_member)?).ok()?;
            (!rest.starts_with("..")).then(|| rest.to_path_buf())
        };
        // A link may lead out of it, or into it.
        below_member(absolute(logs)).or_else(|| below_member(fs::canonicalize(logs).ok()?))
    }

    /// Makes the changes that a directory still needs after its [`check`](Layout::check), unless it is new.
    /// Returns whether it holds a member.
    pub(crate) fn resume(self) -> Result<bool, DiskFailure> {
        if segments_in(&self.log_home())?.is_empty() {
            return Ok(false);
        }
        let was_complete = self.identity().is_some_and(|it| it.stage == DirStage::Used);
        let made = make_all(&self.completion(DirStage::Upgrading)?);
        // The member can run without a stand-in that was removed, and must on a full disk.
        if was_complete { Ok(true) } else { made.map(|()| true) }
    }

    /// Prepares a new directory for its first segment.
    pub(crate) fn begin(self) -> Result<(), DiskFailure> {
        make_all(&self.preparation(DirStage::New).1)
    }

    /// Prepares a new directory for a tool. No member starts on it before it is
    /// [`complete`](Layout::complete). A separate directory of the log is not changed yet.
    pub(crate) fn begin_restore(self) -> Result<(), DiskFailure> {
        make_all(&DirIdentity::unique(DirStage::Restoring).write(&self.state_home()))?;
        make_all(&stand_ins::missing_in(self.dir, None))
    }

    /// Records that the directory holds a member, after it was begun and got its log.
    pub(crate) fn complete(self) -> Result<(), DiskFailure> {
        make_all(&self.completion(DirStage::New)?)
    }

    /// Records that the log has reached this segment, so that it is missed if it goes with all later ones.
    pub(crate) fn record_segment(self, number: u64) -> Result<(), DiskFailure> {
        let Some(log) = DirIdentity::read(&self.log_home()).ok().flatten() else { return Ok(()) };
        make_all(&DirIdentity { segment: Some(number), ..log }.write(&self.log_home()))
    }

    /// The paths of both files with the id.
    pub(crate) fn identity_files(self) -> [PathBuf; 2] {
        [self.state_home(), self.log_home()].map(|home| home.join(IDENTITY_FILE))
    }

    /// Whether keel has marked the directory as its own, or begun to.
    pub(crate) fn is_marked(self) -> bool {
        self.state_home().join(IDENTITY_FILE).exists() || stand_ins::any_in(self.dir)
    }

    /// The directory's identity, and what is missing of the changes that precede segments of format 2.
    /// A directory that has no identity gets one at this stage.
    fn preparation(self, stage: DirStage) -> (DirIdentity, Vec<DirChange>) {
        let mut changes = Vec::new();
        let identity = self.identity().unwrap_or_else(|| {
            let identity = DirIdentity::unique(stage);
            changes.extend(identity.write(&self.state_home()));
            identity
        });
        if !EtcdDir::of(self.dir, self.logs).is_in_rollback_mode() {
            changes.extend(stand_ins::missing_in(self.dir, self.logs));
        }
        let log = DirIdentity::read(&self.log_home()).ok().flatten();
        if log.is_none_or(|log| log.id != identity.id) {
            changes.extend(DirIdentity::used(identity.id).write(&self.log_home()));
        }
        (identity, changes)
    }

    /// Makes a directory one on which no etcd starts, with the first change that it makes to etcd's files.
    pub(crate) fn bar_etcd(self) -> Result<(), DiskFailure> {
        stand_ins::replace_database(self.dir)?;
        match self.begin() {
            // The database's stand-in alone stops an etcd.
            Err(failure) if failure.is_out_of_space() && stand_ins::has_database(self.dir) => {
                Ok(())
            }
            begun => begun,
        }
    }

    /// The file that says that the way back to etcd is open.
    pub(crate) fn rollback_marker(self) -> PathBuf {
        EtcdDir::of(self.dir, self.logs).path_of(EtcdFile::Marker)
    }

    /// All changes that a directory with a log still needs.
    pub(super) fn completion(self, stage: DirStage) -> Result<Vec<DirChange>, DiskFailure> {
        let (identity, mut changes) = self.preparation(stage);
        changes.extend(format_1::renames(segments_in(&self.log_home())?));
        let log_dir = self.logs.map(absolute);
        let used = DirIdentity { log_dir, ..DirIdentity::used(identity.id) };
        if used != identity {
            changes.extend(used.write(&self.state_home()));
        }
        Ok(changes)
    }

    fn identity(self) -> Option<DirIdentity> {
        DirIdentity::read(&self.state_home()).ok().flatten()
    }

    /// The path of a file or directory, from its name inside the data directory.
    pub(crate) fn path_of(self, name: &str) -> PathBuf {
        match (self.logs, name.strip_prefix(LOG_DIR)) {
            (Some(logs), Some(log)) => logs.join(log.trim_start_matches('/')),
            _ => self.dir.join(name),
        }
    }

    pub(crate) fn state_home(self) -> PathBuf {
        self.dir.join(STATE_DIR)
    }

    pub(crate) fn log_home(self) -> PathBuf {
        self.logs.map_or_else(|| self.dir.join(LOG_DIR), Path::to_path_buf)
    }
}

fn read_identity(home: &Path) -> Result<Option<DirIdentity>, LayoutError> {
    let path = home.join(IDENTITY_FILE);
    DirIdentity::read(home).map_err(|error| match error {
        IdentityError::Invalid => LayoutError::Invalid(path),
        IdentityError::NewerFormat(format) => LayoutError::NewerFormat { path, format },
        IdentityError::Unreadable(source) => {
            let path = path.display().to_string();
            LayoutError::Unreadable(DiskFailure { action: "read", path, source })
        }
    })
}

/// The segments in a directory, of both formats, in ascending order. A missing directory has none.
pub(crate) fn segments_in(logs: &Path) -> Result<Vec<(File, PathBuf)>, DiskFailure> {
    let fail = |source| DiskFailure { action: "list", path: logs.display().to_string(), source };
    let entries = match fs::read_dir(logs) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(fail)?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry.map_err(fail)?;
        let name = format!("{LOG_DIR}/{}", entry.file_name().to_string_lossy());
        found.extend(File::parse(&name).map(|file| (file, entry.path())));
    }
    found.sort();
    Ok(found)
}

/// A segment's name inside the directory of the log.
pub(crate) fn segment_name(file: File) -> String {
    file.name().rsplit('/').next().unwrap_or_default().to_owned()
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf())
}
