//! Files as memory that the kernel may drop and read again: those of stopped members, and bytes that
//! were spilled.

use crate::portable::private_file;
use bytes::Bytes;
use keel_wire::files::Spill;
use memmap2::{Mmap, MmapOptions};
use std::fs;
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;

#[cfg(unix)]
use {
    crate::disk::NamedMapping,
    memmap2::MmapMut,
    rustix::mm::{MapFlags, ProtFlags, mmap},
};

/// Maps a whole file that a lock protects from writers. The mapping keeps the file's descriptor, which
/// may hold the lock, and lives as long as any slice of it.
pub(crate) fn map_locked(file: fs::File) -> io::Result<Bytes> {
    if file.metadata()?.len() == 0 {
        return Ok(Bytes::new());
    }
    // SAFETY: the mapping is as long as the file is now. Every writer of such a file (etcd's
    // database, or a file of a member's data directory) holds an exclusive lock, and the caller
    // holds a shared one: on this file, which stays open in `LockedMap` as long as the mapping
    // lives, or on its directory. So the file is not truncated or changed meanwhile.
    let map = unsafe { MmapOptions::new().map(&file)? };
    #[cfg(unix)]
    let _ = map.advise(memmap2::Advice::Sequential);
    Ok(Bytes::from_owner(LockedMap {
        #[cfg(unix)]
        _named: NamedMapping::new(&file, map.as_ptr(), map.len()),
        map,
        _file: file,
    }))
}

/// A mapping, and the descriptor that holds the lock.
struct LockedMap {
    #[cfg(unix)]
    _named: NamedMapping,
    map: Mmap,
    _file: fs::File,
}

impl AsRef<[u8]> for LockedMap {
    fn as_ref(&self) -> &[u8] {
        &self.map
    }
}

/// Creates a temporary file for spilled bytes in a directory.
pub(crate) fn create_spill(dir: &Path) -> io::Result<Box<dyn Spill>> {
    Ok(Box::new(SpillFile { file: unnamed(dir)?, len: 0, shared_len: 0 }))
}

/// A file without a name: its blocks are freed when it is closed and no slice of it is in use, even
/// after a crash.
struct SpillFile {
    file: fs::File,
    len: u64,
    /// Bytes before this offset were shared and never change.
    shared_len: u64,
}

impl Spill for SpillFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.len += bytes.len() as u64;
        self.file.write_all(bytes)
    }

    fn share(&mut self) -> io::Result<Bytes> {
        let from = std::mem::replace(&mut self.shared_len, self.len);
        map_part(&self.file, from..self.len)
    }
}

/// Files in memory, one behind the other. Only a file whose length is a multiple of the machine's pages
/// can have another one behind it.
#[cfg(unix)]
pub(crate) struct JoinedFiles {
    /// The addresses of all files; those that are not mapped yet have no memory.
    reserved: MmapMut,
    mapped: usize,
    named: Vec<NamedMapping>,
}

#[cfg(unix)]
impl JoinedFiles {
    /// Reserves addresses for files of this total length.
    pub(crate) fn reserve(len: usize) -> io::Result<JoinedFiles> {
        let reserved = MmapOptions::new().len(len).no_reserve_swap().map_anon()?;
        Ok(JoinedFiles { reserved, mapped: 0, named: Vec::new() })
    }

    /// Maps the next file, which nobody changes any more, as is true for the objects of an archive: they
    /// are created whole, and deleted.
    pub(crate) fn push(&mut self, file: &fs::File, len: usize) -> io::Result<()> {
        let part = self.reserved.get_mut(self.mapped..).and_then(|rest| rest.get_mut(..len));
        let part = part.filter(|part| !part.is_empty()).ok_or_else(too_short)?;
        if file.metadata()?.len() != len as u64 {
            return Err(too_short());
        }
        let (protection, flags) = (ProtFlags::READ, MapFlags::PRIVATE | MapFlags::FIXED);
        let start = part.as_mut_ptr();
        // SAFETY: the new mapping replaces a part of the reservation, which `self` owns and nobody else
        // refers to: `part` is borrowed from it exclusively and not used again. The kernel refuses a
        // start that is not at a page. The file is as long as the part and, as the caller promises, is
        // neither truncated nor changed, so all its bytes can be read for as long as `self` lives.
        unsafe { mmap(start.cast(), len, protection, flags, file, 0)? };
        self.named.push(NamedMapping::new(file, start, len));
        self.mapped += len;
        Ok(())
    }

    /// All of them.
    pub(crate) fn into_bytes(self) -> Bytes {
        let _ = self.reserved.advise(memmap2::Advice::Sequential);
        Bytes::from_owner(self)
    }
}

#[cfg(unix)]
impl AsRef<[u8]> for JoinedFiles {
    fn as_ref(&self) -> &[u8] {
        &self.reserved[..self.mapped]
    }
}

/// Maps a part of a file that this process writes: it has no name, or lies in a directory that is
/// locked. The part is written and never changes, and the file is never truncated. The mapping lives as
/// long as any slice of it.
pub(crate) fn map_part(file: &fs::File, part: Range<u64>) -> io::Result<Bytes> {
    if file.metadata()?.len() < part.end {
        return Err(too_short());
    }
    if part.is_empty() {
        return Ok(Bytes::new());
    }
    let len = usize::try_from(part.end - part.start).map_err(io::Error::other)?;
    // SAFETY: the file reaches to the part's end and is never truncated: no other process can open
    // it, or may write it while this one holds the lock of its directory. So every byte of the
    // mapping can be read. These bytes never change: the callers only append behind what they have
    // mapped, or drop the mapping before they write. So the slice that the mapping derefs to never changes under a reader.
    let map = unsafe { MmapOptions::new().offset(part.start).len(len).map(file)? };
    Ok(Bytes::from_owner(map))
}

/// Whether the file system refuses shared mappings, as FUSE does with `direct_io`. The file may be empty.
#[cfg(unix)]
pub(crate) fn refuses_mappings(file: &fs::File) -> bool {
    MmapOptions::new()
        .len(1)
        .map_raw_read_only(file)
        .is_err_and(|error| error.raw_os_error() == Some(rustix::io::Errno::NODEV.raw_os_error()))
}

/// Creates a file that no other process can open, and that goes when it is closed.
fn unnamed(dir: &Path) -> io::Result<fs::File> {
    let path = dir.join(format!("incoming-{}.tmp", std::process::id()));
    // A crash may have left the file behind, or another user may have placed a link there.
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut options = private_file();
    options.read(true).write(true).create_new(true);
    open_unnamed(&options, &path)
}

#[cfg(unix)]
fn open_unnamed(options: &fs::OpenOptions, path: &Path) -> io::Result<fs::File> {
    let file = options.open(path)?;
    fs::remove_file(path)?;
    Ok(file)
}

/// Windows keeps the name of an open file until it is closed.
#[cfg(windows)]
fn open_unnamed(options: &fs::OpenOptions, path: &Path) -> io::Result<fs::File> {
    use std::os::windows::fs::OpenOptionsExt;
    const FILE_FLAG_DELETE_ON_CLOSE: u32 = 0x0400_0000;
    options.clone().share_mode(0).custom_flags(FILE_FLAG_DELETE_ON_CLOSE).open(path)
}

/// A file ends before the requested part.
pub(crate) fn too_short() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the file is shorter than it should be")
}
