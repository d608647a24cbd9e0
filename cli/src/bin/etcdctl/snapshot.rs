//! `snapshot save`: to a file, to standard output, or into an object store.

use super::client::CtlClient;
use super::interrupt::interrupted;
use bytes::Bytes;
use clap::Subcommand;
use indicatif::ProgressBar;
use keel_storage::SyncedFile;
use keel_storage::encryption::{EncryptedStream, Recipients};
use keel_storage::object_storage::StoredObject;
use keel_storage::portable::private_file;
use keel_tools::exit::ExitError;
use keel_tools::formats::human;
use keel_tools::snapshot_location::SnapshotLocation;
use keel_tools::status::with_code;
use keel_tools::stdout::say;
use keel_tools::{go_errors, progress};
use keel_wire::files::bbolt::Trailer;
use keel_wire::messages::health::UNHEALTHY;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs::{self, File};
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};
use tonic::{Status, Streaming};

/// etcd's exit code for a snapshot that could not be saved to a file.
const NOT_SAVED: u8 = 5;
/// How long to wait for a store that is to delete what it got.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Subcommands of `snapshot`.
#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Saves a snapshot of the storage to a file, standard output or an object store
    Save {
        /// Path of the file, - for standard output, or a URL such as s3://BUCKET/PATH
        words: Vec<String>,
        /// Encrypt it to this age public key, or to those in this file; may be repeated; not in etcd
        #[arg(long, value_name = "KEY")]
        recipient: Vec<String>,
    },
    /// The same as `etcdutl snapshot restore`; as in etcd 3.5
    #[command(hide = true)]
    Restore(Box<keel_cli::utl::Restore>),
    /// The same as `etcdutl snapshot status`; as in etcd 3.5
    #[command(hide = true)]
    Status {
        /// Snapshot file
        words: Vec<String>,
    },
}

/// Who is asked for a snapshot, and for whom it is encrypted.
struct SnapshotOrder<'a> {
    client: &'a CtlClient,
    recipients: Option<Recipients>,
}

pub(super) async fn run(
    client: &CtlClient,
    words: &[String],
    recipient: &[String],
) -> Result<(), ExitError> {
    let [to] = words else {
        return Err(ExitError::arguments("snapshot save expects one argument <filename>"));
    };
    let to = SnapshotLocation::parse(to)?;
    if recipient.iter().any(|list| list.trim().is_empty()) {
        return Err(ExitError::arguments(
            "--recipient is empty: name a public key or a file of them",
        ));
    }
    let recipients = (!recipient.is_empty()).then(|| Recipients::parse(&recipient.join(",")));
    let recipients = recipients
        .transpose()
        .map_err(|why| ExitError::arguments(format!("--recipient: {why}")))?;
    let order = SnapshotOrder { client, recipients };
    let (is_stdout, code) = match &to {
        SnapshotLocation::Stdio => (true, NOT_SAVED),
        SnapshotLocation::File(path) => (is_stdout(path), NOT_SAVED),
        SnapshotLocation::Object(_) => (false, 1),
    };
    if is_stdout && io::stdout().is_terminal() {
        let line = "standard output is a terminal: redirect the snapshot to a file or program";
        return Err(ExitError::new(line));
    }
    let version = saved(&order, &to).await.map_err(|failed| failed.with_code(code))?;
    let report = |line: String| {
        if is_stdout {
            eprintln!("{line}");
            return Ok(());
        }
        say(line)
    };
    report(format!("Snapshot saved at {to}"))?;
    if !version.is_empty() {
        report(format!("Server version {version}"))?;
    }
    Ok(())
}

/// Saves a snapshot; returns the server's version.
async fn saved(order: &SnapshotOrder<'_>, to: &SnapshotLocation) -> Result<String, ExitError> {
    let client = order.client;
    let [endpoint] = client.endpoints.as_slice() else {
        let all = client.endpoints.join(" ");
        return Err(ExitError::new(format!(
            "snapshot must be requested to one selected node, not multiple [{all}]"
        )));
    };
    let begun = Instant::now();
    let shown = to.to_string();
    let stream = match to {
        SnapshotLocation::Stdio => Some(stdout().map_err(|error| cannot_open(&shown, &error))?),
        SnapshotLocation::File(path) => stream(path)?,
        SnapshotLocation::Object(_) => None,
    };
    let (size, version) = match (to, stream) {
        (SnapshotLocation::Object(object), _) => upload(order, object).await?,
        (_, Some(mut stream)) => {
            client.in_explicit_timeout(write(order, &shown, &mut stream)).await?
        }
        (_, None) => replace(order, &shown).await?,
    };
    let (size, took) = (human(size), format!("{:?}", begun.elapsed()));
    eprintln!(
        "{}",
        serde_json::json!({
            "level": "info", "msg": "saved", "endpoint": endpoint, "path": shown, "size": size,
            "took": took,
        })
    );
    Ok(version)
}

/// Standard output as a file. It is duplicated, because opening it again would start at its beginning.
fn stdout() -> io::Result<File> {
    #[cfg(unix)]
    let stdout = std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned()?;
    #[cfg(windows)]
    let stdout = std::os::windows::io::AsHandle::as_handle(&io::stdout()).try_clone_to_owned()?;
    Ok(File::from(stdout))
}

/// What a path names if it is a pipe or a device: the snapshot is written into it. A file would take
/// its place, and after `snapshot save /dev/null` everything would fill the disk.
#[cfg(unix)]
fn stream(path: &str) -> Result<Option<File>, ExitError> {
    use std::os::unix::fs::FileTypeExt;
    let cannot = |error| cannot_open(path, &error);
    if is_stdout(path) {
        return stdout().map(Some).map_err(cannot);
    }
    match fs::metadata(path).map(|found| found.file_type()) {
        Ok(kind) if kind.is_block_device() => {
            Err(ExitError::new(format!("could not open {path} (it is a disk)")))
        }
        Ok(kind) if !kind.is_file() && !kind.is_dir() => {
            File::options().write(true).open(path).map(Some).map_err(cannot)
        }
        _ => Ok(None),
    }
}

/// On Windows only files have a path.
#[cfg(windows)]
fn stream(_: &str) -> Result<Option<File>, ExitError> {
    Ok(None)
}

/// Whether a path names what standard output is, as `/dev/stdout` does.
#[cfg(unix)]
fn is_stdout(path: &str) -> bool {
    use std::os::unix::fs::MetadataExt;
    let identity = |found: fs::Metadata| (found.dev(), found.ino());
    let stdout = stdout().and_then(|stdout| stdout.metadata()).map(identity);
    matches!((fs::metadata(path).map(identity), stdout), (Ok(one), Ok(other)) if one == other)
}

#[cfg(windows)]
fn is_stdout(_: &str) -> bool {
    false
}

/// Saves a snapshot to a file, completely or not at all.
async fn replace(order: &SnapshotOrder<'_>, path: &str) -> Result<(i64, String), ExitError> {
    let part = format!("{path}.part");
    let written = order.client.in_explicit_timeout(async {
        let mut file = SyncedFile::new(private(&part)?);
        let saved = write(order, &part, &mut file).await?;
        file.finish().map_err(|error| disk(&part, &error))?;
        Ok(saved)
    });
    let saved = match written.await {
        Ok(saved) => saved,
        Err(failed) => {
            // An incomplete snapshot is useless.
            let _ = fs::remove_file(&part);
            return Err(failed);
        }
    };
    if let Err(error) = fs::rename(&part, path) {
        let _ = fs::remove_file(&part);
        let why = format!("rename {part} {path}: {}", go_errors::why(&error));
        return Err(ExitError::new(format!("could not rename {part} to {path} ({why})")));
    }
    Ok(saved)
}

/// Writes a snapshot as it comes; returns its size and the server's version.
async fn write(
    order: &SnapshotOrder<'_>,
    path: &str,
    file: &mut impl Write,
) -> Result<(i64, String), ExitError> {
    let mut snapshot = IncomingSnapshot::request(order).await?;
    while let Some(piece) = snapshot.next().await? {
        file.write_all(&piece).map_err(|error| disk(path, &error))?;
    }
    Ok(snapshot.summary())
}

/// Saves a snapshot as an object, which appears only after the snapshot was verified.
async fn upload(
    order: &SnapshotOrder<'_>,
    object: &StoredObject,
) -> Result<(i64, String), ExitError> {
    let interrupted = interrupted()?;
    let mut upload = object.upload();
    let sent = order.client.in_explicit_timeout(async {
        let mut snapshot = IncomingSnapshot::request(order).await?;
        while let Some(piece) = snapshot.next().await? {
            upload.expect(snapshot.total);
            upload.write(&piece).await?;
        }
        upload.finish().await?;
        Ok(snapshot.summary())
    });
    let saved = tokio::select! {
        biased;
        saved = sent => saved,
        () = interrupted => Err(ExitError::new("context canceled")),
    };
    if saved.is_err() {
        let _ = tokio::time::timeout(ABORT_TIMEOUT, upload.abort()).await;
    }
    saved
}

/// A snapshot that a server sends, with a progress bar.
struct IncomingSnapshot {
    pieces: Streaming<pb::SnapshotResponse>,
    bar: ProgressBar,
    /// Encrypts it, if that is asked for, until it has ended.
    encryption: Option<EncryptedStream>,
    has_ended: bool,
    hash: Trailer,
    /// The hash that follows the snapshot and is saved with it.
    trailer: Option<Bytes>,
    /// Bytes that have come, and those that come in all.
    size: u64,
    total: u64,
    version: String,
}

impl IncomingSnapshot {
    async fn request(order: &SnapshotOrder<'_>) -> Result<IncomingSnapshot, ExitError> {
        // A snapshot may take any time, but a server that is down must not hold up a cron job.
        let client = order.client.connected().await?;
        let mut maintenance = client.maintenance().await?;
        let is_current =
            tokio::time::timeout(client.optional_step_limit(), catch_up(&client)).await;
        // Only here etcd's client shows a server's error with its code.
        let pieces = maintenance.snapshot(pb::SnapshotRequest {}).await.map_err(refused)?;
        if !matches!(is_current, Ok(Ok(true))) {
            let msg = "the member does not reach a quorum, so its snapshot may lack recent writes; save \
                       one from another member, if any is healthy";
            let endpoint = client.endpoints.concat();
            eprintln!("{}", serde_json::json!({"level": "warn", "msg": msg, "endpoint": endpoint}));
        }
        Ok(IncomingSnapshot {
            pieces: pieces.into_inner(),
            bar: progress::bytes(0),
            encryption: order.recipients.as_ref().map(Recipients::stream).transpose()?,
            has_ended: false,
            hash: Trailer::new(),
            trailer: None,
            size: 0,
            total: 0,
            version: String::new(),
        })
    }

    /// The next bytes to save. The end comes only if everything before it has the server's hash.
    async fn next(&mut self) -> Result<Option<Bytes>, ExitError> {
        if self.has_ended {
            return Ok(None);
        }
        let Some(piece) = self.pieces.message().await? else {
            self.has_ended = true;
            self.verify()?;
            return Ok(self.encryption.take().map(EncryptedStream::finish).transpose()?);
        };
        if self.trailer.is_some() {
            return Err(ExitError::new("the server sent more data after the snapshot's hash"));
        }
        if piece.remaining_bytes == 0 && self.size > 0 && piece.blob.len() == 32 {
            self.trailer = Some(piece.blob.clone());
        } else {
            self.hash.update(&piece.blob);
        }
        self.size += piece.blob.len() as u64;
        self.total = self.size + piece.remaining_bytes;
        self.bar.set_length(self.total);
        self.bar.set_position(self.size);
        self.version = piece.version;
        match &mut self.encryption {
            Some(encryption) => Ok(Some(encryption.push(&piece.blob)?)),
            None => Ok(Some(piece.blob)),
        }
    }

    fn verify(&mut self) -> Result<(), ExitError> {
        self.bar.finish_and_clear();
        let Some(trailer) = &self.trailer else {
            return Err(ExitError::new("the snapshot ended before its hash"));
        };
        if std::mem::take(&mut self.hash).finish() != trailer {
            return Err(ExitError::new("the snapshot does not have the hash that the server sent"));
        }
        Ok(())
    }

    /// Its size, and the server's version.
    fn summary(self) -> (i64, String) {
        (i64::try_from(self.size).unwrap_or(i64::MAX), self.version)
    }
}

/// Waits until the member has all acknowledged writes. A learner serves no linearizable call, so for one it returns
/// whether that follows a leader.
async fn catch_up(client: &CtlClient) -> Result<bool, ExitError> {
    let request = pb::MemberListRequest { linearizable: true };
    if client.cluster().await?.member_list(request).await.is_ok() {
        return Ok(true);
    }
    let status = client.maintenance().await?.status(pb::StatusRequest {}).await?.into_inner();
    let is_healthy = !status.errors.iter().any(|error| error.starts_with(UNHEALTHY));
    Ok(status.is_learner && status.leader != 0 && is_healthy)
}

fn refused(status: Status) -> ExitError {
    match status.message() {
        text if text.starts_with("etcdserver:") => ExitError::new(with_code(status.code(), text)),
        _ => status.into(),
    }
}

fn disk(path: &str, error: &io::Error) -> ExitError {
    go_errors::path("write", path, error).wrapped(&format!("could not write {path}"))
}

/// A new file that only its owner may read. It replaces one that an interrupted command left, since
/// others may read that, or have it open.
fn private(path: &str) -> Result<File, ExitError> {
    // If it cannot be removed, it cannot be created either.
    let _ = fs::remove_file(path);
    let file = private_file().write(true).create_new(true).open(path);
    file.map_err(|error| cannot_open(path, &error))
}

fn cannot_open(path: &str, error: &io::Error) -> ExitError {
    go_errors::path("open", path, error).wrapped(&format!("could not open {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    #[test]
    fn a_file_that_was_left_keeps_neither_its_rights_nor_its_readers() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("a.db.part");
        fs::write(&path, "old").expect("there is room");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).expect("it is ours");
        let reader = File::open(&path).expect("it is there");
        let mut file = private(path.to_str().expect("it is text")).expect("it is replaced");
        file.write_all(b"a secret").expect("there is room");
        assert_eq!(file.metadata().expect("it is open").mode() & 0o777, 0o600);
        assert_eq!(reader.metadata().expect("it is open").len(), 3, "it reads the old one");
    }
}
