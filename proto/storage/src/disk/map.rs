//! Memory-mapped files: the log's tail for writing, state files for reading.
//!
//! The safety of the mappings rests on two facts: the lock of the data directory keeps other
//! servers out, and this process truncates a file only once it is unlinked and has no [`Readers`].
//! If a mapped file cannot be read, or an operator truncated it, the process ends with a message
//! that names it (`fault.rs`).

use super::fault::NamedMapping;
use crate::mapped::too_short;
use crate::tuning::{self, TuningCall, thread_blocks};
use bytes::Bytes;
use keel_core::storage::disk::File;
use memmap2::{Advice, MmapOptions, MmapRaw};
use rustix::param::page_size;
use std::cell::Cell;
use std::fs;
use std::io::{self, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How much of a segment one check of its pages stands for. They are evicted and read ahead in larger runs.
const CHECKED_BYTES: usize = 64 * 1024;
const CHECK_LIFETIME: Duration = Duration::from_millis(100);

/// A mapping that is registered, so that a read error names its file.
#[derive(Debug)]
struct NamedMap {
    _named: NamedMapping,
    map: MmapRaw,
}

impl NamedMap {
    fn new(handle: &fs::File, map: MmapRaw) -> NamedMap {
        NamedMap { _named: NamedMapping::new(handle, map.as_ptr(), map.len()), map }
    }
}

/// The log segment that commits are written to, mapped whole.
#[derive(Debug)]
pub(super) struct MappedTail {
    file: File,
    handle: Arc<fs::File>,
    mapping: NamedMap,
    /// The part whose pages were last checked, and when.
    checked: (Range<u64>, Instant),
}

impl MappedTail {
    /// Maps a file at its whole length. Its blocks are allocated already: it was filled with zeros.
    pub(super) fn map(file: File, handle: Arc<fs::File>) -> io::Result<MappedTail> {
        let map = MmapOptions::new().map_raw(&*handle)?;
        // Read-ahead at a fault would create large folios.
        let _ = map.advise(Advice::Random);
        let named = NamedMapping::for_writing(&handle, map.as_ptr(), map.len());
        Ok(MappedTail {
            file,
            handle,
            mapping: NamedMap { _named: named, map },
            checked: (0..0, Instant::now()),
        })
    }

    /// Whether file and mapping reach as far as a batch. If somebody has truncated the file, a copy into its
    /// last page would be lost without a signal.
    pub(super) fn covers(&self, at: u64, len: usize) -> bool {
        // Not `stat`: once a file's times were read, Linux updates its inode at the next write.
        let file_len = (&*self.handle).seek(SeekFrom::End(0)).unwrap_or(0);
        at + len as u64 <= file_len.min(self.mapping.map.len() as u64)
    }

    /// Unless a recent check covers a batch, begins one there and returns the length of its part.
    pub(super) fn begin_check(&mut self, at: u64, len: usize) -> Option<usize> {
        let (part, time) = &self.checked;
        if part.contains(&at) && at + len as u64 <= part.end && time.elapsed() < CHECK_LIFETIME {
            return None;
        }
        let len = len.max(CHECKED_BYTES).min(self.mapping.map.len().saturating_sub(at as usize));
        self.checked = (at..at + len as u64, Instant::now());
        Some(len)
    }

    /// Whether all pages of a part are in memory, so that a copy would not wait for the device. Where the
    /// kernel must not be asked, or refuses, they are presumed to be, and the copy shows whether they were.
    pub(super) fn is_in_memory(&self, at: u64, len: usize) -> bool {
        if !TuningCall::Mincore.is_survivable() {
            return true;
        }
        let (at, page) = (usize::try_from(at).expect("a segment fits in memory"), page_size());
        let (start, end) = (at - at % page, at + len);
        assert!(end <= self.mapping.map.len(), "a write past the end of {}", self.file.name());
        let mut pages = vec![0_u8; (end - start).div_ceil(page)];
        let address = self.mapping.map.as_mut_ptr().wrapping_add(start);
        // SAFETY: the call touches no memory of the mapping. It writes one byte for each page of the
        // range, and `pages` has as many.
        let result =
            unsafe { libc::mincore(address.cast(), end - start, pages.as_mut_ptr().cast()) };
        result != 0 || pages.iter().all(|page| page & 1 == 1)
    }

    pub(super) fn is_of(&self, handle: &Arc<fs::File>) -> bool {
        Arc::ptr_eq(&self.handle, handle)
    }

    /// Waits while the file system is frozen, as even an empty write does. A page fault would wait, too, but
    /// may hold the lock of the address space meanwhile, which all threads need.
    pub(super) fn wait_until_thawed(&self) {
        // Errors of the disk are left to the copy and its sync.
        let _ = self.handle.write_at(&[], 0);
    }

    /// Copies pieces to offset `at`, one after the other.
    pub(super) fn write(&mut self, at: u64, pieces: &[Bytes]) -> io::Result<()> {
        let start = usize::try_from(at).expect("a segment fits in memory");
        let mut at = start;
        for piece in pieces {
            let end = at.checked_add(piece.len()).expect("a segment fits in memory");
            assert!(end <= self.mapping.map.len(), "a write past the end of {}", self.file.name());
            // SAFETY: `at..end` lies inside the mapping, as just asserted, and the mapping lives
            // as long as `self`. The source is a slice of other memory: nothing hands out a
            // `Bytes` over a writable tail, so the two do not overlap. No reference into the
            // mapping exists anywhere (it is used through raw pointers only), and `&mut self`
            // keeps a second writer of this process out.
            unsafe {
                let target = self.mapping.map.as_mut_ptr().add(at);
                std::ptr::copy_nonoverlapping(piece.as_ptr(), target, piece.len());
            }
            at = end;
        }
        // Only Linux promises that a file's sync covers what was written through a mapping.
        if cfg!(not(target_os = "linux")) {
            self.mapping.map.flush_range(start, at - start)?;
        }
        Ok(())
    }
}

/// Starts to read the pages of all slices at once. A fault would wait for each of them, and push others out
/// with the half megabyte around it.
///
/// That can take a system call for each slice, so it is done only if this thread has read from a device lately.
pub(super) fn read_ahead(slices: &mut dyn Iterator<Item = &[u8]>) {
    /// The calls without a read after which everything is taken to be in memory. They are many, because reads
    /// of what is in memory come between the others, and a window that is not announced costs as much as
    /// hundreds that need not have been.
    const QUIET_CALLS: u32 = 4096;
    /// So is it after this time. A batch of writes is two calls, so one stray read would slow them for seconds.
    const QUIET_TIME: Duration = Duration::from_millis(100);
    /// From then on, the kernel is asked only after such a pause: each read of a key makes two calls.
    const ASKING_PAUSE: Duration = Duration::from_micros(100);
    thread_local! {
        /// The blocks that the thread has read, and the calls since that number has changed.
        static READ: Cell<(usize, u32)> = const { Cell::new((0, QUIET_CALLS)) };
        static CHANGED: Cell<Option<Instant>> = const { Cell::new(None) };
        static ASKED: Cell<Option<Instant>> = const { Cell::new(None) };
    }
    let (before, quiet) = READ.get();
    let now = Instant::now();
    if quiet >= QUIET_CALLS {
        if ASKED.get().is_some_and(|asked| now - asked < ASKING_PAUSE) {
            return;
        }
        ASKED.set(Some(now));
    }
    let blocks = thread_blocks().read;
    let quiet = match CHANGED.get() {
        _ if blocks != before => {
            CHANGED.set(Some(now));
            0
        }
        Some(changed) if now - changed < QUIET_TIME => quiet.saturating_add(1),
        _ => QUIET_CALLS,
    };
    READ.set((blocks, quiet));
    if quiet >= QUIET_CALLS {
        return;
    }
    let mut advised = 0..0;
    for slice in slices {
        let in_page = slice.as_ptr().addr() % page_size();
        let page = slice.as_ptr().wrapping_sub(in_page).cast_mut();
        let end = (slice.as_ptr().addr() + slice.len()).next_multiple_of(page_size());
        // Small keys that were written together share their pages.
        if advised.start <= page.addr() && end <= advised.end {
            continue;
        }
        advised = page.addr()..end;
        // SAFETY: this advice changes neither the content nor the rights of any memory.
        unsafe { libc::madvise(page.cast(), in_page + slice.len(), libc::MADV_WILLNEED) };
    }
}

/// A file that is read while it grows. It is mapped once, whole, for all slices: a process may have
/// about 65,000 mappings, which one mapping for each slice would soon use up.
#[derive(Debug)]
pub(super) struct MappedFile(Arc<NamedMap>);

impl MappedFile {
    /// Maps a file at its whole length. Read-ahead may put the file into the page cache as large
    /// folios, and a commit through a mapping would then write a megabyte for one record. So a
    /// segment that is still written to is never read this way. The mapping is not advised as
    /// random access: compactions and hashes read it sequentially, and would wait for each page
    /// that the kernel has dropped.
    pub(super) fn map(handle: &fs::File) -> io::Result<MappedFile> {
        Ok(MappedFile(Arc::new(NamedMap::new(
            handle,
            MmapOptions::new().map_raw_read_only(handle)?,
        ))))
    }

    /// Reads the whole file into the page cache before recovery accesses it. A read error of the
    /// device is returned here; on access it would end the process.
    pub(super) fn populate_page_cache(&self, handle: &fs::File) -> io::Result<()> {
        tuning::populate(&self.0.map, handle).map_err(|_| device_read_error())
    }

    /// A slice of the file, or `None` beyond the mapping's end. It keeps the whole mapping alive.
    pub(super) fn slice_of(&self, part: &Range<u64>) -> Option<Bytes> {
        let (start, end) = (usize::try_from(part.start).ok()?, usize::try_from(part.end).ok()?);
        let fits = start <= end && end <= self.0.map.len();
        fits.then(|| {
            Bytes::from_owner(MappedPart { mapping: Arc::clone(&self.0), part: start..end })
        })
    }
}

/// The mappings through which slices of a file may be in use.
#[derive(Debug, Default)]
pub(super) struct Readers(Vec<Weak<NamedMap>>);

impl Readers {
    pub(super) fn add(&mut self, source: &MappedFile) {
        self.0.push(Arc::downgrade(&source.0));
    }

    /// Whether no slice of the file is in use, nor can be created.
    pub(super) fn is_unused(&self) -> bool {
        self.0.iter().all(|map| map.strong_count() == 0)
    }
}

/// The owner of a slice's bytes.
struct MappedPart {
    mapping: Arc<NamedMap>,
    part: Range<usize>,
}

impl AsRef<[u8]> for MappedPart {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the part lies within the mapping (checked in `slice_of`), which lives as long
        // as `self`. Meanwhile `Readers` keeps this process from truncating the file, and the
        // directory's lock keeps other processes from it. These bytes never change: callers of
        // `Storage::read` ask only for sealed parts, and a file's writer only appends behind them. No
        // slice contains bytes that are still written.
        unsafe {
            let start = self.mapping.map.as_ptr().add(self.part.start);
            std::slice::from_raw_parts(start, self.part.len())
        }
    }
}

/// Reads a part of a small file with a system call.
pub(super) fn read_part(handle: &fs::File, part: Range<u64>) -> io::Result<Bytes> {
    let len = usize::try_from(part.end - part.start).map_err(io::Error::other)?;
    let mut bytes = vec![0; len];
    match handle.read_exact_at(&mut bytes, part.start) {
        Ok(()) => Ok(Bytes::from(bytes)),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(too_short()),
        Err(_) => Err(device_read_error()),
    }
}

/// The device cannot read a part of a file. It is treated as damage, like a wrong checksum.
fn device_read_error() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the device cannot read a part of the file")
}
