//! The disk operations that the core requests, and the names of its files.
//!
//! The planner decides on bytes and order, and a runtime executes the operations. [`File::name`]
//! gives the path of each file inside the data directory.

use crate::basics::limits::{PAGE, SECTOR};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;

/// The bytes at the beginning of a new segment that have to be zeros: the page of its header, and the
/// sector where its first batch begins.
pub const SEGMENT_ZEROS: usize = PAGE + SECTOR;

/// A file of the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum File {
    /// A log segment, with its number.
    Segment(u64),
    /// A file with chunks of the history, with its number.
    State(u64),
    /// The manifest, which has two slots.
    Manifest,
}

impl File {
    /// The folders of all files, inside the data directory.
    pub const FOLDERS: [&str; 2] = ["member/log", "member/state"];

    /// The one of them that holds this file.
    #[must_use]
    pub fn folder(self) -> &'static str {
        let [log, state] = File::FOLDERS;
        if matches!(self, File::Segment(_)) { log } else { state }
    }

    /// The file's path inside the data directory.
    #[must_use]
    pub fn name(self) -> String {
        match self {
            File::Segment(number) => format!("member/log/{number:016x}.segment"),
            File::State(number) => format!("member/state/{number:016x}.state"),
            File::Manifest => String::from("member/state/manifest"),
        }
    }

    /// The path under which the file is created, before [`DiskOp::Publish`] renames it.
    #[must_use]
    pub fn temporary(self) -> String {
        let mut name = self.name();
        name.push_str(".tmp");
        name
    }

    /// Whether a path inside the data directory is left over from an unfinished
    /// [`DiskOp::Allocate`], which must be unlinked at the start.
    #[must_use]
    pub fn is_temporary(path: &str) -> bool {
        path.strip_suffix(".tmp").is_some_and(|path| File::parse(path).is_some())
    }

    /// The file with this path inside the data directory; `None` for temporary and foreign files. In data
    /// format 1 the names of segments end with `.log`. Those are recognized, too, and have to be renamed
    /// before a member starts.
    #[must_use]
    pub fn parse(path: &str) -> Option<File> {
        let number = |stem: &str| {
            let lower = stem.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
            let number = (stem.len() == 16 && lower).then(|| u64::from_str_radix(stem, 16).ok());
            number.flatten().filter(|&number| number <= u64::MAX / 2)
        };
        if path == "member/state/manifest" {
            return Some(File::Manifest);
        }
        if let Some(name) = path.strip_prefix("member/log/") {
            let stem = name.strip_suffix(".segment").or(name.strip_suffix(".log"))?;
            return number(stem).map(File::Segment);
        }
        let stem = path.strip_prefix("member/state/")?.strip_suffix(".state")?;
        number(stem).map(File::State)
    }
}

/// A disk operation. Each one is completed before the next one on its lane starts, except that the
/// writes between two syncs may be executed in any order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskOp {
    /// Create the file under its temporary name, full of zeros, and sync it. Its blocks are
    /// allocated, so that a full disk is detected here. Behind its first [`SEGMENT_ZEROS`] bytes, a
    /// segment may also hold what a removed segment held.
    Allocate {
        /// The file.
        file: File,
        /// Its length in bytes.
        len: u64,
    },
    /// Write bytes at an offset. The file may still have its temporary name.
    Write {
        /// The file.
        file: File,
        /// The offset in the file.
        at: u64,
        /// The data: consecutive buffers.
        bytes: Vec<Bytes>,
    },
    /// Execute `fdatasync` on the file. Data counts as durable only after it succeeds.
    Sync {
        /// The file.
        file: File,
    },
    /// Rename the file from its temporary name to its final one, and sync the directory.
    Publish {
        /// The file.
        file: File,
    },
    /// Unlink the file and sync the directory.
    Remove {
        /// The file.
        file: File,
    },
}

impl DiskOp {
    /// The number of bytes that the operation writes, apart from the zeros of [`DiskOp::Allocate`].
    #[must_use]
    pub fn written(&self) -> usize {
        match self {
            DiskOp::Write { bytes, .. } => bytes.iter().map(Bytes::len).sum(),
            _ => 0,
        }
    }
}

/// The queue that a plan belongs to. Lanes run concurrently; the plans within one run in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Writes to the log. Commits wait for them.
    Log,
    /// Work on state files, zero-filling, rewriting and removing files. It is paced, and no request
    /// waits for it.
    Bulk,
}

/// Invalid data in a file that no crash could have caused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The damaged file.
    pub file: File,
    /// The offset of the damage.
    pub at: u64,
    /// What is wrong.
    pub why: &'static str,
}

/// What ends a line about damage, after a semicolon. A start that repairs the member leaves it out.
pub const REPAIR_ADVICE: &str = "start it with --self-repair to fetch its state from the other \
                                 members (the autopilot needs no flag); without peers, restore a \
                                 snapshot: `etcdutl snapshot salvage` makes one from the intact data";

impl fmt::Display for Damage {
    /// One line for the operator: the file, the offset, the cause and how to repair it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} is damaged at offset {}: {}; {REPAIR_ADVICE}",
            self.file.name(),
            self.at,
            self.why
        )
    }
}

impl core::error::Error for Damage {}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn a_files_name_leads_back_to_it() {
        for file in [File::Segment(1), File::State(0xabc), File::Manifest] {
            assert_eq!(File::parse(&file.name()), Some(file));
            assert_eq!(File::parse(&file.temporary()), None);
            assert!(File::is_temporary(&file.temporary()));
            assert!(!File::is_temporary(&file.name()));
        }
        assert_eq!(File::parse("member/log/000000000000000a.log"), Some(File::Segment(10)));
        for other in [
            "member/log/1.segment",
            "member/log/000000000000000G.segment",
            "member/log/000000000000000A.segment",
            "member/log/ffffffffffffffff.segment",
            "member/state/0000000000000001.segment",
            "member/snap/db",
            "member/snap/db.tmp",
        ] {
            assert_eq!(File::parse(other), None, "{other}");
            assert!(!File::is_temporary(other), "{other}");
        }
    }

    #[test]
    fn damage_names_file_offset_and_the_way_out() {
        let damage = Damage { file: File::Segment(10), at: 4096, why: "a bad record" };
        let line = damage.to_string();
        assert!(line.starts_with(
            "member/log/000000000000000a.segment is damaged at offset 4096: a bad record; "
        ));
        assert!(line.ends_with(REPAIR_ADVICE));
    }
}
