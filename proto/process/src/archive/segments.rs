//! The log's segments, read while the server writes them.

use bytes::Bytes;
use keel_core::storage::disk::File;
use keel_core::storage::wal::{LogSource, Unreadable};
use keel_storage::tuning;
use std::fs;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

/// The directory of a log.
#[derive(Debug)]
pub(super) struct SegmentDir {
    dir: PathBuf,
    /// Why the last read failed.
    error: Option<String>,
}

impl SegmentDir {
    pub(super) fn new(dir: PathBuf) -> SegmentDir {
        SegmentDir { dir, error: None }
    }

    /// Why the last read failed, if it did.
    pub(super) fn take_error(&mut self) -> Option<String> {
        self.error.take()
    }

    fn unreadable(&mut self, path: &Path, error: &io::Error) -> Unreadable {
        self.error = Some(format!("cannot read {}: {error}", path.display()));
        Unreadable
    }
}

impl LogSource for SegmentDir {
    fn segments(&mut self) -> Result<Vec<u64>, Unreadable> {
        let dir = self.dir.clone();
        let names = fs::read_dir(&dir).and_then(|found| {
            found.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()
        });
        let names = names.map_err(|error| self.unreadable(&dir, &error))?;
        let mut numbers: Vec<u64> = names
            .iter()
            .filter_map(|name| File::parse(&format!("member/log/{}", name.to_str()?)))
            .filter_map(|file| match file {
                File::Segment(number) => Some(number),
                File::State(_) | File::Manifest => None,
            })
            .collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// A removed segment is shortened later, so its name is looked up each time.
    fn read(&mut self, segment: u64, at: u64, len: usize) -> Result<Option<Bytes>, Unreadable> {
        let name = File::Segment(segment).name();
        let path = self.dir.join(name.rsplit('/').next().unwrap_or(&name));
        match read_part(&path, at, len) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.unreadable(&path, &error)),
        }
    }
}

fn read_part(path: &Path, at: u64, len: usize) -> io::Result<Bytes> {
    let mut file = fs::File::open(path)?;
    // Read-ahead would bring pages into the cache that commits are about to write.
    tuning::disable_read_ahead(&file);
    file.seek(SeekFrom::Start(at))?;
    let mut bytes = Vec::with_capacity(len);
    file.take(len as u64).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}
