//! Writes the log's tail with direct I/O: one operation of the ring writes a batch and completes
//! when it is durable.
//!
//! Through the page cache a commit is a copy and a sync, and the ring passes the sync to a kernel
//! thread, which waits for the device twice. Here the executor's system call submits the batch to
//! the device, and no thread waits. On one core this gives a fifth more puts with 100 clients. A
//! blocking thread would gain nothing from direct I/O, so the tokio runtime does not use it.
//!
//! Direct I/O works in whole pages, and so does the log.

use crate::executor::{spawn_blocking, to_io_error};
use crate::reactor::on_ring;
use bytes::Bytes;
use glommio::io::{DmaFile, OpenOptions};
use keel_core::limits::PAGE;
use rustix::fs::{Advice, fadvise, fstat, major};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::Arc;

/// Attributes of a block device that glommio reads. It panics if one of them is missing.
const DEVICE_ATTRIBUTES: [&str; 9] = [
    "queue/rotational",
    "queue/minimum_io_size",
    "queue/optimal_io_size",
    "queue/logical_block_size",
    "queue/physical_block_size",
    "queue/max_sectors_kb",
    "queue/max_segment_size",
    "queue/write_cache",
    "slaves",
];

/// A log segment that is open for direct I/O.
#[derive(Debug)]
pub(crate) struct DirectSegment {
    /// The file as the disk opened it.
    file: Arc<File>,
    /// The same file, opened for direct I/O.
    direct_file: DmaFile,
}

impl DirectSegment {
    /// Opens a segment for direct I/O.
    ///
    /// # Errors
    ///
    /// [`is_direct_io_unavailable`] is true for the error if that is not possible.
    pub(crate) async fn begin(file: Arc<File>) -> io::Result<DirectSegment> {
        let none = io::Error::from(io::ErrorKind::Unsupported);
        if !has_device_attributes(&file) {
            return Err(none);
        }
        let place = format!("/proc/self/fd/{}", file.as_raw_fd());
        // Only for writing: with read access glommio would try to poll the device, which keeps the
        // core busy.
        let mut options = OpenOptions::new();
        let ring = on_ring(options.write(true).custom_flags(libc::O_DSYNC).dma_open(place)).await;
        let ring = ring.map_err(|_| none)?;
        // Otherwise each write would first have to drop its pages from the page cache.
        let cached = Arc::clone(&file);
        let forget = move || fadvise(&*cached, 0, None, Advice::DontNeed);
        drop(spawn_blocking(forget));
        Ok(DirectSegment { file, direct_file: ring })
    }

    /// Whether this is the given file.
    pub(crate) fn is_same_file(&self, file: &Arc<File>) -> bool {
        Arc::ptr_eq(&self.file, file)
    }

    /// Writes pieces one after the other. On return they are durable.
    ///
    /// # Errors
    ///
    /// The system's error. If [`is_direct_io_unavailable`] is true for it, as for a part of a page, the
    /// whole batch must be written through the page cache.
    pub(crate) async fn write(&self, at: u64, pieces: &[Bytes]) -> io::Result<()> {
        let len = pieces.iter().map(Bytes::len).sum::<usize>();
        if len == 0 || !len.is_multiple_of(PAGE) || !at.is_multiple_of(PAGE as u64) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let mut buffer = self.direct_file.alloc_dma_buffer(len);
        let mut rest = buffer.as_bytes_mut();
        for piece in pieces {
            rest[..piece.len()].copy_from_slice(piece);
            rest = &mut rest[piece.len()..];
        }
        let wrote = on_ring(self.direct_file.write_at(buffer, at)).await.map_err(to_io_error)?;
        // The cause of a short write shows when the batch is written again.
        if wrote == len { Ok(()) } else { Err(io::ErrorKind::Unsupported.into()) }
    }
}

/// Whether glommio finds the attributes that it reads of a file's device. It looks at minor number
/// 0, and reads nothing if that device does not exist.
fn has_device_attributes(file: &File) -> bool {
    let Ok(stat) = fstat(file) else { return false };
    let disk = PathBuf::from(format!("/sys/dev/block/{}:0", major(stat.st_dev)));
    let all = || DEVICE_ATTRIBUTES.iter().all(|what| disk.join(what).exists());
    disk.try_exists().is_ok_and(|exists| !exists || all())
}

/// Whether an error only means that direct I/O is not possible here, or that a signal interrupted
/// it.
pub(crate) fn is_direct_io_unavailable(error: &io::Error) -> bool {
    use io::ErrorKind::{Interrupted, InvalidInput, Unsupported};
    matches!(error.kind(), Unsupported | InvalidInput | Interrupted)
}
