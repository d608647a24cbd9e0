//! The file `keel.id`, which lies beside the state files and beside the log.
//!
//! A restore makes a member with the ids that the lost one had, so those cannot tell whose a log is. The
//! random id in this file does. The file beside the state also says that the directory was used, whatever
//! else is gone from it. And released versions refuse a directory that has etcd's names and any file in
//! `member/state`.

use super::change::DirChange;
use crate::entropy::unique_id;
use crate::portable::path_from_bytes;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

pub(crate) const IDENTITY_FILE: &str = "keel.id";

/// The data format that this program writes. Format 1 has no such file.
const FORMAT: u32 = 2;

/// How far a data directory has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DirStage {
    /// A server is about to begin its log, and has promised nothing.
    New,
    /// A server converts it from format 1.
    Upgrading,
    /// A tool writes it, or a server copies its log there.
    Restoring,
    /// It holds a member.
    Used,
}

const STAGES: [(DirStage, &str); 4] = [
    (DirStage::New, "new"),
    (DirStage::Upgrading, "upgrading"),
    (DirStage::Restoring, "restoring"),
    (DirStage::Used, "used"),
];

/// The content of the file. Of the one beside the log `log_dir` does not count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DirIdentity {
    pub(super) id: u128,
    pub(super) stage: DirStage,
    /// Where the log was at the last start, if not in the data directory.
    pub(super) log_dir: Option<PathBuf>,
    /// The number of a segment that the log has reached. Nothing in the older ones tells of it.
    pub(super) segment: Option<u64>,
}

/// Why the file is of no use.
#[derive(Debug)]
pub(super) enum IdentityError {
    Unreadable(io::Error),
    Invalid,
    NewerFormat(u32),
}

impl DirIdentity {
    pub(super) fn unique(stage: DirStage) -> DirIdentity {
        DirIdentity { stage, ..DirIdentity::used(unique_id()) }
    }

    pub(super) fn used(id: u128) -> DirIdentity {
        DirIdentity { id, stage: DirStage::Used, log_dir: None, segment: None }
    }

    /// Whether the ids are equal but for damage. Two random ones differ in about half of their bits.
    pub(super) fn resembles(&self, other: &DirIdentity) -> bool {
        (self.id ^ other.id).count_ones() <= u128::BITS / 8
    }

    /// Reads the file in a directory; `None` if there is none.
    pub(super) fn read(home: &Path) -> Result<Option<DirIdentity>, IdentityError> {
        match fs::read(home.join(IDENTITY_FILE)) {
            Ok(bytes) => DirIdentity::parse(&bytes).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(IdentityError::Unreadable(error)),
        }
    }

    /// The changes that write the file in a directory.
    pub(super) fn write(&self, home: &Path) -> [DirChange; 2] {
        DirChange::replace(home.join(IDENTITY_FILE), self.content())
    }

    fn content(&self) -> Vec<u8> {
        let (_, stage) = STAGES.iter().find(|it| it.0 == self.stage).expect("each has a name");
        let mut content =
            format!("format {FORMAT}\nid {:032x}\nstage {stage}\n", self.id).into_bytes();
        if let Some(dir) = &self.log_dir {
            content.extend([b"wal-dir ", dir.as_os_str().as_encoded_bytes(), b"\n"].concat());
        }
        if let Some(number) = self.segment {
            content.extend(format!("segment {number}\n").bytes());
        }
        content
    }

    /// The path in it may be any bytes.
    fn parse(content: &[u8]) -> Result<DirIdentity, IdentityError> {
        let bytes = |key: &str| {
            let mut lines = content.split(|byte| *byte == b'\n');
            let rest =
                lines.find_map(|line| line.strip_prefix(key.as_bytes())?.strip_prefix(b" "))?;
            Some(rest.strip_suffix(b"\r").unwrap_or(rest))
        };
        let value = |key| str::from_utf8(bytes(key)?).ok();
        let format = value("format").and_then(|format| format.parse().ok());
        if let Some(newer) = format.filter(|&format| format > FORMAT) {
            return Err(IdentityError::NewerFormat(newer));
        }
        let id = value("id").and_then(|id| u128::from_str_radix(id, 16).ok());
        let stage = STAGES.iter().find(|(_, name)| value("stage") == Some(name));
        match (format, id, stage) {
            (Some(FORMAT), Some(id), Some(&(stage, _))) => {
                let segment = value("segment").and_then(|number| number.parse().ok());
                Ok(DirIdentity {
                    id,
                    stage,
                    log_dir: bytes("wal-dir").map(path_from_bytes),
                    segment,
                })
            }
            _ => Err(IdentityError::Invalid),
        }
    }
}
