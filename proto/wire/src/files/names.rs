//! The names of etcd's files, and of the marker beside them.

use super::wal;
use keel_core::rollback::EtcdFile;
use keel_core::{Index, Term};

const DATABASE: &str = "db";
const MARKER: &str = "keel.way-back";

/// A file's name in its directory.
#[must_use]
pub fn file_name(file: EtcdFile) -> String {
    match file {
        EtcdFile::Log { sequence, index } => wal::name(sequence, index.0),
        EtcdFile::Snap { term, index } => format!("{:016x}-{:016x}.snap", term.0, index.0),
        EtcdFile::NewDatabase(index) => format!("{:016x}.snap.db", index.0),
        EtcdFile::Database => DATABASE.to_owned(),
        EtcdFile::Marker => MARKER.to_owned(),
    }
}

/// The file of this name.
#[must_use]
pub fn parse_file_name(name: &str) -> Option<EtcdFile> {
    let (stem, kind) = name.split_once('.').unwrap_or((name, ""));
    let mut numbers = stem.split('-').map(|number| u64::from_str_radix(number, 16).ok());
    let mut number = || numbers.next().flatten();
    let file = match kind {
        "wal" => EtcdFile::Log { sequence: number()?, index: Index(number()?) },
        "snap" => EtcdFile::Snap { term: Term(number()?), index: Index(number()?) },
        "snap.db" => EtcdFile::NewDatabase(Index(number()?)),
        "" => EtcdFile::Database,
        _ => EtcdFile::Marker,
    };
    Some(file).filter(|file| file_name(*file) == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_files_name_leads_back_to_it() {
        let index = Index(0xab);
        let log = EtcdFile::Log { sequence: 1, index };
        let snap = EtcdFile::Snap { term: Term(2), index };
        for file in [log, snap, EtcdFile::NewDatabase(index), EtcdFile::Database, EtcdFile::Marker]
        {
            assert_eq!(parse_file_name(&file_name(file)), Some(file));
        }
        for other in ["keel.wal", "0.tmp", "db.tmp", "1-2.wal", "tmp123", "keel.lock", ""] {
            assert_eq!(parse_file_name(other), None, "{other}");
        }
    }
}
