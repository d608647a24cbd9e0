//! A log file with a size limit. As with etcd, a full file is renamed to a backup with the time in
//! its name, the oldest backups are deleted, and the others may be compressed.

use super::private_file;
use crate::clock::SystemClock;
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::tz::TimeZone;
use keel_host::Time;
use keel_host::timestamp;
use keel_server::config::Rotation;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

/// A rotated log file as an output of the log.
pub(super) struct RotatingSink {
    pub(super) log: RotatingFile,
    pub(super) clock: SystemClock,
}

impl Write for RotatingSink {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.log.write(line, self.clock.unix())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        // `write` does not buffer.
        Ok(())
    }
}

/// The end of a compressed backup's name.
const COMPRESSED: &str = ".gz";

/// The current log file.
#[derive(Debug)]
pub(super) struct RotatingFile {
    backups: Backups,
    file: File,
    size: u64,
    /// Asks a thread to compress the backups, which may take seconds.
    compressor: Option<SyncSender<()>>,
}

impl RotatingFile {
    /// Opens the file and continues at its end. `unix` is the time since 1970.
    pub(super) fn open(
        path: &Path,
        rotation: Rotation,
        unix: Duration,
    ) -> io::Result<RotatingFile> {
        let backups = Backups { log: path.to_path_buf(), rotation };
        fs::create_dir_all(backups.folder())?;
        let file = private_file::open(path)?;
        let size = file.metadata()?.len();
        let compressor = rotation.compress.then(|| backups.clone().start_compressor());
        let log = RotatingFile { backups, file, size, compressor: compressor.transpose()? };
        // The limits may have changed, and a compression may have been interrupted.
        let _ = log.clean_up(unix);
        Ok(log)
    }

    /// Writes a line, into a new file if the current one would exceed its limit.
    pub(super) fn write(&mut self, line: &[u8], unix: Duration) -> io::Result<()> {
        if private_file::reopen_if_moved(&mut self.file, &self.backups.log) {
            self.size = self.file.metadata()?.len();
        }
        let more = line.len() as u64;
        if self.size > 0 && self.size + more > self.backups.rotation.bytes_max {
            // If the file cannot be renamed, it grows beyond its limit: the line is more important.
            let _ = self.rotate(unix);
        }
        self.file.write_all(line)?;
        self.size += more;
        Ok(())
    }

    fn rotate(&mut self, unix: Duration) -> io::Result<()> {
        let old = self.file.metadata()?;
        let log = &self.backups.log;
        fs::rename(log, self.backups.path(&self.backups.timestamp(unix)))?;
        self.file = create_like(&old, OpenOptions::new().append(true).create_new(true), log)?;
        self.size = 0;
        self.clean_up(unix)
    }

    fn clean_up(&self, unix: Duration) -> io::Result<()> {
        if let Some(compressor) = &self.compressor {
            // A request that is not yet taken includes this one.
            let _ = compressor.try_send(());
        }
        self.backups.delete_old(unix)
    }
}

/// Creates a file with the mode and the owner of another one.
fn create_like(other: &Metadata, options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let file = options.mode(other.mode()).open(path)?;
    // Only root may give a file away.
    let _ = fchown(&file, Some(other.uid()), Some(other.gid()));
    Ok(file)
}

/// The full files beside the current one.
#[derive(Clone, Debug)]
struct Backups {
    /// The path of the current file.
    log: PathBuf,
    rotation: Rotation,
}

impl Backups {
    /// The path of a backup: the time is inserted before the extension.
    fn path(&self, moment: &str) -> PathBuf {
        let (stem, ending) = self.split_file_name();
        self.log
            .with_file_name(OsStr::from_bytes(&[stem, b"-", moment.as_bytes(), ending].concat()))
    }

    /// The file name before and from its last dot, which may be its first character.
    fn split_file_name(&self) -> (&[u8], &[u8]) {
        let name = self.log.file_name().unwrap_or_default().as_bytes();
        name.split_at(name.iter().rposition(|byte| *byte == b'.').unwrap_or(name.len()))
    }

    fn folder(&self) -> &Path {
        let folder = self.log.parent().filter(|path| !path.as_os_str().is_empty());
        folder.unwrap_or(Path::new("."))
    }

    /// A time as it appears in file names.
    fn timestamp(&self, unix: Duration) -> String {
        backup_timestamp(
            unix,
            match self.rotation.local_time {
                true => TimeZone::system(),
                false => TimeZone::UTC,
            },
        )
    }

    /// Deletes backups that exceed the number or the age allowed.
    fn delete_old(&self, unix: Duration) -> io::Result<()> {
        let Rotation { age_max, backups_max, .. } = self.rotation;
        let oldest = age_max.map(|age| self.timestamp(unix.saturating_sub(age)));
        for (place, (moment, paths)) in self.all()?.into_iter().rev().enumerate() {
            let many = backups_max > 0 && place >= backups_max;
            let old = oldest.as_ref().is_some_and(|oldest| moment < *oldest);
            if many || old {
                paths.iter().try_for_each(fs::remove_file)?;
            }
        }
        Ok(())
    }

    /// All backups by their times, each with its one or two files: while it is compressed, both
    /// exist.
    fn all(&self) -> io::Result<BTreeMap<String, Vec<PathBuf>>> {
        let (stem, ending) = self.split_file_name();
        let mut backups = BTreeMap::<String, Vec<PathBuf>>::new();
        for entry in fs::read_dir(self.folder())? {
            let entry = entry?;
            let name = entry.file_name();
            let name = name.as_bytes();
            let name = name.strip_suffix(COMPRESSED.as_bytes()).unwrap_or(name);
            let moment = name.strip_prefix(stem).and_then(|rest| {
                str::from_utf8(rest.strip_prefix(b"-")?.strip_suffix(ending)?).ok()
            });
            if let Some(moment) = moment.filter(|text| is_backup_timestamp(text)) {
                backups.entry(moment.to_owned()).or_default().push(entry.path());
            }
        }
        Ok(backups)
    }

    /// Starts the thread that compresses backups each time it is asked.
    fn start_compressor(self) -> io::Result<SyncSender<()>> {
        let (ask, asked): (_, Receiver<()>) = sync_channel(1);
        let body = move || {
            for () in asked {
                // What cannot be compressed stays as it is until the next time.
                let _ = self.compress();
            }
        };
        thread::Builder::new().name(String::from("keel-log-files")).spawn(body)?;
        Ok(ask)
    }

    fn compress(&self) -> io::Result<()> {
        for path in self.all()?.into_values().flatten() {
            if path.extension().is_none_or(|ending| ending != &COMPRESSED[1..]) {
                compress(&path)?;
            }
        }
        Ok(())
    }
}

/// Replaces a file by a compressed one. What an interrupted attempt left is overwritten.
fn compress(path: &Path) -> io::Result<()> {
    let mut target = path.as_os_str().to_owned();
    target.push(COMPRESSED);
    let mut source = File::open(path)?;
    let mut options = OpenOptions::new();
    let options = options.write(true).create(true).truncate(true);
    let file = create_like(&source.metadata()?, options, Path::new(&target))?;
    let mut encoder = GzEncoder::new(file, Compression::default());
    let written = io::copy(&mut source, &mut encoder).and_then(|_| encoder.finish());
    fs::remove_file(if written.is_ok() { path } else { Path::new(&target) })?;
    written.map(drop)
}

/// What a zone's clocks show, in the form `2026-11-26T10-10-06.606`.
fn backup_timestamp(unix: Duration, zone: TimeZone) -> String {
    timestamp(unix).to_zoned_datetime(zone).strftime("%Y-%m-%dT%H-%M-%S%.3f").to_string()
}

fn is_backup_timestamp(text: &str) -> bool {
    let form = |(at, byte): (usize, u8)| match at {
        4 | 7 | 13 | 16 => byte == b'-',
        10 => byte == b'T',
        19 => byte == b'.',
        _ => byte.is_ascii_digit(),
    };
    text.len() == 23 && text.bytes().enumerate().all(form)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);

    fn rotation(bytes_max: u64) -> Rotation {
        let (local_time, compress) = (false, false);
        Rotation { bytes_max, age_max: None, backups_max: 0, local_time, compress }
    }

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).expect("a folder");
        let name = |entry: io::Result<fs::DirEntry>| {
            entry.expect("an entry").file_name().to_string_lossy().into_owned()
        };
        let mut names: Vec<String> = entries.map(name).collect();
        names.sort();
        names
    }

    #[test]
    fn a_full_file_becomes_a_backup_and_the_oldest_go() {
        let folder = tempfile::TempDir::new().expect("a folder");
        let path = folder.path().join("etcd.log");
        fs::write(folder.path().join("etcd-other.log"), "not ours").expect("a file");
        let rotation = Rotation { backups_max: 2, ..rotation(10) };
        let noon = Duration::from_secs(1_787_238_795);
        let mut log = RotatingFile::open(&path, rotation, noon).expect("it can be made");
        for second in 0..8 {
            log.write(b"12345", noon + Duration::from_secs(second)).expect("it is written");
        }
        let expected = [
            "etcd-2026-08-20T15-13-19.000.log",
            "etcd-2026-08-20T15-13-21.000.log",
            "etcd-other.log",
            "etcd.log",
        ];
        assert_eq!(names(folder.path()), expected);
        assert_eq!(fs::read(&path).expect("it is there"), b"1234512345");

        let rotation = Rotation { age_max: Some(DAY), backups_max: 0, ..rotation };
        let mut log = RotatingFile::open(&path, rotation, noon).expect("it goes on");
        log.write(b"1", noon + DAY + Duration::from_secs(5)).expect("it is written");
        let expected = [
            "etcd-2026-08-20T15-13-21.000.log",
            "etcd-2026-08-21T15-13-20.000.log",
            "etcd-other.log",
            "etcd.log",
        ];
        assert_eq!(names(folder.path()), expected);
    }

    #[test]
    fn a_line_that_is_larger_than_a_file_has_one_of_its_own() {
        let folder = tempfile::TempDir::new().expect("a folder");
        let path = folder.path().join("log");
        let mut log = RotatingFile::open(&path, rotation(2), DAY).expect("it can be made");
        log.write(b"12345", DAY).expect("it is written");
        log.write(b"6", DAY).expect("it is written");
        assert_eq!(names(folder.path()), ["log", "log-1970-01-02T00-00-00.000"]);
    }

    #[test]
    fn a_backup_has_the_bytes_of_its_files_name() {
        let folder = tempfile::TempDir::new().expect("a folder");
        let path = |name: &[u8]| folder.path().join(OsStr::from_bytes(name));
        let mut log =
            RotatingFile::open(&path(b"f\xfcr.log"), rotation(1), DAY).expect("it can be made");
        log.write(b"1", DAY).expect("it is written");
        log.write(b"2", DAY).expect("it is written");
        assert!(path(b"f\xfcr-1970-01-02T00-00-00.000.log").exists());
    }

    #[test]
    fn backups_are_compressed_and_count_as_before() {
        let home = tempfile::TempDir::new().expect("a folder");
        // As by lumberjack, a missing folder is made, and an extension may be the whole name.
        let path = home.path().join("logs/.log");
        let rotation = Rotation { backups_max: 2, compress: true, ..rotation(5) };
        let mut log = RotatingFile::open(&path, rotation, DAY).expect("it can be made");
        for second in 0..5 {
            log.write(b"12345", DAY + Duration::from_secs(second)).expect("it is written");
        }
        let folder = path.parent().expect("it lies in one");
        let expected =
            ["-1970-01-02T00-00-03.000.log.gz", "-1970-01-02T00-00-04.000.log.gz", ".log"];
        let begun = std::time::Instant::now();
        while names(folder) != expected {
            assert!(begun.elapsed().as_secs() < 60, "{:?}", names(folder));
            let _ = log.clean_up(DAY);
            thread::yield_now();
        }
        let backup = File::open(folder.join(expected[0])).expect("it is there");
        let mut text = String::new();
        flate2::read::GzDecoder::new(backup).read_to_string(&mut text).expect("it is whole");
        assert_eq!(text, "12345");
    }

    #[test]
    fn local_time_is_that_of_the_zone() {
        let offset = |hours| TimeZone::fixed(jiff::tz::offset(hours));
        let table = [
            (0, "1970-01-02T00-00-00.000"),
            (-5, "1970-01-01T19-00-00.000"),
            (2, "1970-01-02T02-00-00.000"),
        ];
        for (hours, expected) in table {
            assert_eq!(backup_timestamp(DAY, offset(hours)), expected);
        }
    }
}
