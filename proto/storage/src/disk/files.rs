//! The disk's five operations on the files of one data directory. Any thread may carry them out.

mod aside;
mod commit;

use super::map::{MappedFile, MappedTail, Readers};
use super::mappable::{reload_in_pages, suits_mapping};
use super::pace::{PIECE_BYTES, Pace, WriteTotals};
use super::presence::ExpectedFiles;
use super::recycled::{RecycledSegments, RemovedSegment};
use super::removed::UnlinkedFiles;
use crate::data_dir::{DataDir, LOG_DIR, MEMBER_DIR, STATE_DIR, sync_dir, volume};
use crate::portable::private_file;
use crate::tuning;
use crate::upgrade::format_1;
use bytes::Bytes;
use keel_core::limits::PAGE;
use keel_core::storage::disk::{DiskOp, File, Lane};
use keel_core::storage::disk_budget::FreeSpace;
use keel_core::storage::wal::GroupCommit;
use keel_host::Failure;
use keel_host::disk::{CommitMethod, DiskFailure, LogFiles};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::retry_on_intr;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

/// Zeros that new files are filled with.
static ZEROS: [u8; PIECE_BYTES / 2] = [0; PIECE_BYTES / 2];

/// The most slices that one `pwritev` takes.
const SLICES_MAX: usize = 1024;

/// An open file and the mappings through which it is read.
#[derive(Debug)]
struct OpenFile {
    handle: Arc<fs::File>,
    readers: Readers,
    /// Whether it is a segment whose pages are [fit for a mapping](super::mappable).
    is_mappable: bool,
}

impl OpenFile {
    fn new(handle: fs::File) -> OpenFile {
        OpenFile { handle: Arc::new(handle), readers: Readers::default(), is_mappable: false }
    }
}

/// The data directory and its open files.
#[derive(Debug)]
pub(super) struct Files {
    /// Before the directory, whose lock has to outlive these files.
    recycled: RecycledSegments,
    dir: DataDir,
    method: CommitMethod,
    /// The driver takes this lock, too, so it is never held while the file system is asked.
    open: Mutex<BTreeMap<File, OpenFile>>,
    /// The one segment that is mapped for writing. Only the log's lane uses it.
    tail: Mutex<Option<MappedTail>>,
    unlinked: UnlinkedFiles,
    write_totals: WriteTotals,
    expected: Arc<ExpectedFiles>,
    /// Whether the directory says that it holds a member.
    is_used: AtomicBool,
}

impl Drop for Files {
    fn drop(&mut self) {
        // The next start names what is still missing.
        let _ = self.expected.put_back();
    }
}

impl Files {
    /// Creates the directories that are missing, and brings a member's files to the current format. Files
    /// that do not belong together stay as they are.
    pub(super) fn open(dir: DataDir, asked: CommitMethod) -> Result<Files, DiskFailure> {
        volume::finish_move(&dir.path().join(MEMBER_DIR))?;
        let logs = Some(dir.layout().log_home()).filter(|logs| logs.exists());
        let method = match asked {
            CommitMethod::Auto if !suits_mapping(logs.as_deref().unwrap_or(dir.path())) => {
                CommitMethod::Pwrite
            }
            asked => asked,
        };
        let (recycled, open, unlinked, write_totals, expected) = Default::default();
        let files = Files {
            recycled,
            dir,
            method,
            open,
            tail: Mutex::default(),
            unlinked,
            write_totals,
            expected,
            is_used: AtomicBool::new(false),
        };
        if files.check().is_ok() {
            files.dir.create_member_dirs()?;
            if files.dir.layout().resume()? {
                files.begin_use()?;
            }
        }
        Ok(files)
    }

    /// Checks that the files belong together.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let layout = self.dir.layout();
        layout.check()?;
        format_1::verify(layout)
    }

    /// From now on the directories and their identity have to stay.
    fn begin_use(&self) -> Result<(), DiskFailure> {
        let layout = self.dir.layout();
        let homes = [layout.state_home(), layout.log_home()];
        homes
            .into_iter()
            .chain(layout.identity_files())
            .try_for_each(|it| self.expected.open(it))?;
        self.is_used.store(true, Relaxed);
        Ok(())
    }

    /// The files that have to stay while the member runs.
    pub(super) fn expected(&self) -> &Arc<ExpectedFiles> {
        &self.expected
    }

    /// The bytes that any user may still write, on the file systems of the log and the state. Root cannot count on
    /// more: btrfs keeps the other free blocks for itself, and ext4 gives none to the root of a user namespace.
    pub(super) fn free_space(&self) -> FreeSpace {
        let measure = |home: PathBuf| {
            // Before an import the directory may not exist.
            let (home, found) = home.ancestors().find_map(|it| Some((it, it.metadata().ok()?)))?;
            // Some file systems do not count their blocks.
            let about = rustix::fs::statvfs(home).ok().filter(|about| about.f_blocks > 0)?;
            Some((found.dev(), about.f_bavail.saturating_mul(about.f_frsize)))
        };
        // Counted first, so that a file which is freed meanwhile is not missed by both.
        let (unlinked, layout) = (self.unlinked.list(), self.dir.layout());
        let [(log_device, log), (state_device, state)] =
            [layout.log_home(), layout.state_home()].map(|it| measure(it).unwrap_or((0, u64::MAX)));
        let free = match log_device == state_device {
            true => FreeSpace::shared(log.min(state)),
            false => FreeSpace::separate(log, state),
        };
        free.with_unlinked(unlinked)
    }

    /// Frees the blocks of removed files.
    pub(super) fn reclaim(&self) {
        self.recycled.clear();
        // Closing a file frees what an error leaves.
        let _ = self.unlinked.free_unused(&self.dir, |_| {});
    }

    /// The method for commits, on this file system.
    pub(super) fn method(&self) -> CommitMethod {
        self.method
    }

    /// Whether a segment was prepared for commits through a mapping.
    fn is_mappable(&self, file: File) -> bool {
        let open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.get(&file).is_some_and(|known| known.is_mappable)
    }

    /// A segment has lost pages, or has large folios.
    fn mark_unmappable(&self, file: File) {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.entry(file).and_modify(|known| known.is_mappable = false);
    }

    /// The data directory.
    pub(super) fn dir(&self) -> &DataDir {
        &self.dir
    }

    /// Removes the state, the log and their identity, and leaves empty directories.
    pub(super) fn remove_all(&self) -> Result<(), DiskFailure> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner).clear();
        self.is_used.store(false, Relaxed);
        self.dir.create_member_dirs()?;
        let own = self.list()?.into_iter().map(|(file, _)| self.path(file));
        for path in own.chain(self.dir.layout().identity_files()).filter(|path| path.exists()) {
            self.expected.forget(&path);
            let fail =
                |source| DiskFailure { action: "remove", path: path.display().to_string(), source };
            fs::remove_file(&path).map_err(fail)?;
        }
        sync_dir(&self.dir.layout().state_home())?;
        sync_dir(&self.dir.layout().log_home())
    }

    /// Counts bytes written to the log: the background may write proportionally faster.
    pub(super) fn count_logged(&self, bytes: usize) {
        self.write_totals.logged(bytes);
    }

    /// The size of the recent commits.
    fn mean_commit_bytes(&self) -> u64 {
        self.write_totals.mean_commit_bytes()
    }

    /// An error on one of the files.
    pub(super) fn failure(
        &self,
        action: &'static str,
        file: File,
        source: io::Error,
    ) -> DiskFailure {
        DiskFailure { action, path: self.path(file).display().to_string(), source }
    }

    fn path(&self, file: File) -> PathBuf {
        self.dir.path_of(&file.name())
    }

    /// Lists the published files and their lengths, in ascending order. Removes temporary files,
    /// and syncs the directories, since a rename that is visible may not be durable. Later reads of
    /// the log and the manifest come from the disk, not from the page cache.
    pub(super) fn list(&self) -> Result<Vec<(File, u64)>, DiskFailure> {
        let mut found = Vec::new();
        for home in [LOG_DIR, STATE_DIR] {
            let at = self.dir.path_of(home);
            if !volume::exists(&at)? {
                continue;
            }
            let fail =
                |source| DiskFailure { action: "list", path: at.display().to_string(), source };
            for entry in fs::read_dir(&at).map_err(fail)? {
                let entry = entry.map_err(fail)?;
                let name = format!("{home}/{}", entry.file_name().to_string_lossy());
                if let Some(file) = File::parse(&name) {
                    found.push((file, entry.metadata().map_err(fail)?.len()));
                    // A state file is used only up to the length that was synced before the manifest
                    // named it.
                    if !matches!(file, File::State(_)) {
                        drop_cached_pages(&entry.path())?;
                    }
                } else if File::is_temporary(&name) {
                    fs::remove_file(entry.path()).map_err(fail)?;
                }
            }
            sync_dir(&at)?;
        }
        found.sort_unstable();
        Ok(found)
    }

    /// An open file. Callers compare the `Arc`'s address to detect that the file was replaced.
    pub(super) fn handle(&self, file: File) -> Result<Arc<fs::File>, DiskFailure> {
        let open = || self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = open().get(&file) {
            return Ok(Arc::clone(&known.handle));
        }
        let handle = OpenOptions::new().read(true).write(true).open(self.path(file));
        let handle = handle.map_err(|e| self.failure("open", file, e))?;
        // Pages that sequential read-ahead leaves in the page cache make later commits expensive.
        tuning::disable_read_ahead(&handle);
        let handle = Arc::clone(&open().entry(file).or_insert(OpenFile::new(handle)).handle);
        self.expected.add(self.path(file), Arc::clone(&handle));
        Ok(handle)
    }

    /// Maps a file for reading slices of it. While a slice is in use, the file is not truncated.
    pub(super) fn map(&self, file: File) -> Result<MappedFile, DiskFailure> {
        let handle = self.handle(file)?;
        let source = MappedFile::map(&handle).map_err(|e| self.failure("map", file, e))?;
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let known = open.get_mut(&file).expect("a file that is read is not removed");
        known.readers.add(&source);
        Ok(source)
    }

    /// Carries out one operation in the way of its lane.
    pub(super) fn carry_out(&self, lane: Lane, op: &DiskOp) -> Result<(), DiskFailure> {
        match (op, lane) {
            (DiskOp::Allocate { file, len }, Lane::Log) => self.allocate(*file, *len),
            (DiskOp::Allocate { file, len }, Lane::Bulk) => {
                self.free_unlinked(*file)?;
                self.allocate(*file, *len)
            }
            (DiskOp::Write { file, at, bytes }, Lane::Log) => self.write_batch(*file, *at, bytes),
            (DiskOp::Write { file, at, bytes }, Lane::Bulk) => self.write_paced(*file, *at, bytes),
            (DiskOp::Sync { file }, _) => {
                self.sync(*file)?;
                if lane == Lane::Log {
                    self.write_totals.committed();
                }
                Ok(())
            }
            (DiskOp::Publish { file: file @ File::Segment(spare @ 2..) }, Lane::Bulk) => {
                self.publish(*file)?;
                self.record_segment(spare - 1)
            }
            (DiskOp::Publish { file }, _) => self.publish(*file),
            (DiskOp::Remove { file }, _) => self.remove(*file),
        }
    }

    /// Writes pieces one after the other, at full speed. A commit has two pieces for each of its
    /// records, so they go to the kernel in one call.
    fn write(&self, file: File, at: u64, pieces: &[Bytes]) -> Result<(), DiskFailure> {
        let filled = pieces.iter().filter(|piece| !piece.is_empty());
        let mut slices: Vec<IoSlice<'_>> = filled.map(|piece| IoSlice::new(piece)).collect();
        write_slices(&*self.handle(file)?, at, &mut slices)
            .map_err(|e| self.failure("write", file, e))
    }

    /// Writes pieces one after the other, paced so that commits are not delayed.
    fn write_paced(&self, file: File, at: u64, pieces: &[Bytes]) -> Result<(), DiskFailure> {
        let written = self.write_in_background(&*self.handle(file)?, at, pieces);
        written.map_err(|e| self.failure("write", file, e))
    }

    /// The same for any file.
    pub(super) fn write_in_background(
        &self,
        handle: &fs::File,
        at: u64,
        pieces: &[impl AsRef<[u8]>],
    ) -> io::Result<()> {
        let mut pace = Pace::new(&self.write_totals, handle, at);
        let most = pace.piece_bytes;
        let mut parts = pieces.iter().flat_map(|piece| piece.as_ref().chunks(most)).peekable();
        while parts.peek().is_some() {
            let (mut slices, mut len) = (Vec::new(), 0);
            while let Some(part) = parts.next_if(|part| len + part.len() <= most) {
                slices.push(IoSlice::new(part));
                len += part.len();
            }
            write_slices(handle, pace.offset, &mut slices)?;
            pace.count_written(len)?;
        }
        pace.flush()
    }

    /// Creates a file under its temporary name.
    fn allocate(&self, file: File, len: u64) -> Result<(), DiskFailure> {
        let path = self.dir.path_of(&file.temporary());
        let fail = |source| {
            // A part of the file may hold the last free blocks. The next start removes what is left.
            let _ = fs::remove_file(&path);
            DiskFailure::of_allocation(path.display().to_string(), source)
        };
        let is_segment = matches!(file, File::Segment(_));
        let is_mapped = is_segment && self.expects_mapped_commits();
        let recycled =
            if is_segment { self.recycled.take(&path, len).map_err(fail)? } else { None };
        let create =
            || private_file().read(true).write(true).create(true).truncate(true).open(&path);
        let (handle, mut is_mappable) = match recycled {
            Some(recycled) => recycled,
            None => (create().map_err(fail)?, is_mapped),
        };
        let missing = handle.metadata().map_err(fail)?.len()..len;
        if !missing.is_empty() {
            self.append_zeros(file, &handle, missing, is_mapped).map_err(fail)?;
            is_mappable &= is_mapped;
        }
        if self.dir.syncs_files() {
            handle.sync_all().map_err(fail)?;
        }
        if is_mapped && !is_mappable {
            reload_in_pages(&handle, len).map_err(fail)?;
        }
        let opened = OpenFile { is_mappable: is_mapped || is_mappable, ..OpenFile::new(handle) };
        self.open.lock().unwrap_or_else(PoisonError::into_inner).insert(file, opened);
        Ok(())
    }

    fn expects_mapped_commits(&self) -> bool {
        match self.method {
            CommitMethod::Map => true,
            CommitMethod::Pwrite => false,
            CommitMethod::Auto => !GroupCommit::is_large(self.mean_commit_bytes()),
        }
    }

    /// Extends a file by zeros that are written, or only reserved.
    fn append_zeros(
        &self,
        file: File,
        handle: &fs::File,
        part: Range<u64>,
        is_mapped: bool,
    ) -> io::Result<()> {
        // Where a file system cannot reserve blocks, writing them works or names the cause.
        if is_mapped || self.needs_written_zeros(file) || reserve(handle, part.end).is_err() {
            // Writes of many pages need a third of the CPU, but create large folios.
            self.write_zeros(handle, part, if is_mapped { &ZEROS[..PAGE] } else { &ZEROS })?;
        }
        Ok(())
    }

    /// Whether a new file's zeros are worth writing. The first write to a block that is only reserved
    /// changes the file's metadata, so its sync also waits for the file system's journal. That
    /// slows a small commit, but spares large ones the wait for the zeros of the next segment.
    fn needs_written_zeros(&self, file: File) -> bool {
        match file {
            File::State(_) => false,
            File::Manifest => true,
            File::Segment(_) => !GroupCommit::is_large(self.mean_commit_bytes()),
        }
    }

    fn write_zeros(&self, handle: &fs::File, part: Range<u64>, zeros: &[u8]) -> io::Result<()> {
        let mut pace = Pace::new(&self.write_totals, handle, part.start);
        while pace.offset < part.end {
            let len = usize::try_from(part.end - pace.offset)
                .map_or(zeros.len(), |rest| rest.min(zeros.len()));
            handle.write_all_at(&zeros[..len], pace.offset)?;
            pace.count_written(len)?;
        }
        pace.flush()
    }

    fn sync(&self, file: File) -> Result<(), DiskFailure> {
        let handle = self.handle(file)?;
        self.dir.sync_file(&handle).map_err(|e| self.failure("fdatasync", file, e))
    }

    /// Gives a file its name. The first segment makes the directory a member's.
    fn publish(&self, file: File) -> Result<(), DiskFailure> {
        let is_first = matches!(file, File::Segment(_)) && !self.is_used.load(Relaxed);
        if is_first {
            self.dir.layout().begin()?;
        }
        let (from, to) = (self.dir.path_of(&file.temporary()), self.path(file));
        self.expected.forget(&to);
        fs::rename(from, &to).map_err(|e| self.failure("publish", file, e))?;
        self.sync_parent_dir(file)?;
        self.expected.add(to, self.handle(file)?);
        if is_first {
            self.dir.layout().complete()?;
            self.begin_use()?;
        }
        Ok(())
    }

    /// Records the segment that is being written, once the one after it exists: no commit waits for that.
    fn record_segment(&self, number: u64) -> Result<(), DiskFailure> {
        let [_, identity] = self.dir.layout().identity_files();
        self.expected.replace(identity, || match self.dir.layout().record_segment(number) {
            // The older number stays true.
            Err(failure) if failure.is_out_of_space() => Ok(()),
            recorded => recorded,
        })
    }

    /// Removes a file. Its blocks may be freed later, or become those of a later segment.
    fn remove(&self, file: File) -> Result<(), DiskFailure> {
        let fail = |error| self.failure("remove", file, error);
        let about = self.handle(file)?.metadata().map_err(fail)?;
        self.expected.forget(&self.path(file));
        let closed = self.open.lock().unwrap_or_else(PoisonError::into_inner).remove(&file);
        let OpenFile { handle, readers, is_mappable } = closed.expect("it was opened above");
        let is_segment = matches!(file, File::Segment(_));
        if is_segment && readers.is_unused() && self.recycled.has_use_for(about.len()) {
            let aside = self.dir.path_of(&file.temporary());
            fs::rename(self.path(file), &aside).map_err(fail)?;
            self.sync_parent_dir(file)?;
            self.recycled.add(RemovedSegment { path: aside, len: about.len(), is_mappable });
        } else {
            fs::remove_file(self.path(file)).map_err(fail)?;
            self.sync_parent_dir(file)?;
            let freed = if about.nlink() == 1 { about.len() } else { 0 };
            self.unlinked.add(file, handle, readers, freed);
        }
        self.free_unlinked(file)
    }

    /// Frees the blocks of removed files. An error is reported for `file`.
    fn free_unlinked(&self, file: File) -> Result<(), DiskFailure> {
        let end =
            self.unlinked.free_unused(&self.dir, |len| self.write_totals.pause_for_commits(len));
        end.map_err(|e| self.failure("free what was removed before", file, e))
    }

    /// Syncs the directory that contains a file.
    fn sync_parent_dir(&self, file: File) -> Result<(), DiskFailure> {
        let path = self.path(file);
        let home = path.parent().expect("a file's name has a directory in it");
        sync_dir(home)
    }
}

/// After a failed sync the kernel may treat pages as clean that never reached the disk, and no later
/// sync writes them. A recovery that read those pages would rely on data that the next power failure
/// loses.
pub(super) fn drop_cached_pages(path: &Path) -> Result<(), DiskFailure> {
    let fail =
        |action| move |source| DiskFailure { action, path: path.display().to_string(), source };
    let handle = fs::File::open(path).map_err(fail("open"))?;
    handle.sync_data().map_err(fail("fdatasync"))?;
    tuning::evict(&handle);
    Ok(())
}

/// Writes slices one after the other, with as few calls as the kernel allows.
fn write_slices(handle: &fs::File, mut at: u64, mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
    while !slices.is_empty() {
        let many = &slices[..slices.len().min(SLICES_MAX)];
        let wrote = retry_on_intr(|| rustix::io::pwritev(handle, many, at))?;
        if wrote == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        at += wrote as u64;
        IoSlice::advance_slices(&mut slices, wrote);
    }
    Ok(())
}

/// Extends a file to a length, with blocks that read as zeros.
pub(super) fn reserve(handle: &fs::File, len: u64) -> rustix::io::Result<()> {
    retry_on_intr(|| fallocate(handle, FallocateFlags::empty(), 0, len))
}

impl LogFiles for Files {
    fn carry_out(&self, lane: Lane, op: &DiskOp) -> Result<(), DiskFailure> {
        Files::carry_out(self, lane, op)
    }

    fn handle(&self, file: File) -> Result<Arc<fs::File>, DiskFailure> {
        Files::handle(self, file)
    }

    fn failure(&self, action: &'static str, file: File, source: io::Error) -> DiskFailure {
        Files::failure(self, action, file, source)
    }

    fn committed(&self) {
        self.write_totals.committed();
    }
}
