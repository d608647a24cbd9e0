//! Snapshots from standard input or an object store, and encrypted ones. They are kept in a file without a
//! name while the command runs, because a database is not read from its beginning to its end.

use crate::decryption::undecryptable;
use crate::exit::ExitError;
use crate::snapshot_location::SnapshotLocation;
use crate::{go_errors, progress};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use keel_storage::encryption::{Identities, Undecryptable, is_encrypted};
use keel_storage::object_storage::StoredObject;
use keel_storage::offline::{map_open, spill};
use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

/// Bytes per read.
const PIECE: usize = 1024 * 1024;
/// What `age --armor` writes around its lines of Base64.
const ARMOR_BEGIN: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";
const ARMOR_END: &[u8] = b"-----END AGE ENCRYPTED FILE-----";

/// The snapshot at a location, decrypted; `None` if it is a file that can be read in place. The copy is in
/// `dir`.
pub async fn receive(
    from: &SnapshotLocation,
    identities: &Identities,
    dir: &Path,
) -> Result<Option<Bytes>, ExitError> {
    let received = match from {
        SnapshotLocation::File(path) => return decrypt_file(Path::new(path), identities, dir),
        SnapshotLocation::Stdio => read_stdin(dir)?,
        SnapshotLocation::Object(object) => download(object, dir).await?,
    };
    match is_age_file(&received) {
        true => decrypt(&from.to_string(), &received, identities, dir).map(Some),
        false => Ok(Some(received)),
    }
}

/// A decrypted copy of a file, in `dir`; `None` if the path names no encrypted file.
pub fn decrypt_file(
    path: &Path,
    identities: &Identities,
    dir: &Path,
) -> Result<Option<Bytes>, ExitError> {
    let Some(file) = open_encrypted(path) else { return Ok(None) };
    let name = path.display().to_string();
    let encrypted = map_open(file).map_err(|error| go_errors::path("open", &name, &error))?;
    decrypt(&name, &encrypted, identities, dir).map(Some)
}

/// What is wrong with any other path is left to who reads it in place.
fn open_encrypted(path: &Path) -> Option<File> {
    let mut file = path.is_file().then(|| File::open(path))?.ok()?;
    let mut first = [0; ARMOR_BEGIN.len()];
    file.read_exact(&mut first).ok()?;
    is_age_file(&first).then_some(file)
}

fn is_age_file(bytes: &[u8]) -> bool {
    is_encrypted(bytes) || bytes.starts_with(ARMOR_BEGIN)
}

fn decrypt(
    name: &str,
    encrypted: &[u8],
    identities: &Identities,
    dir: &Path,
) -> Result<Bytes, ExitError> {
    let binary =
        encrypted.strip_prefix(ARMOR_BEGIN).map(|it| unarmor(name, it, dir)).transpose()?;
    let encrypted = binary.as_deref().unwrap_or(encrypted);
    let plain = identities.reader(encrypted).map_err(|why| undecryptable(name, identities, why))?;
    let bar = progress::bytes(encrypted.len() as u64);
    let copied = copy(bar.wrap_read(plain), dir, |_| {
        undecryptable(name, identities, Undecryptable::Damaged)
    });
    bar.finish_and_clear();
    copied
}

/// Decodes what follows the armor's first line. The decryption authenticates the result.
fn unarmor(name: &str, text: &[u8], dir: &Path) -> Result<Bytes, ExitError> {
    let damaged = || ExitError::new(format!("{name} {}", Undecryptable::Damaged));
    let text = text.trim_ascii_end().strip_suffix(ARMOR_END).ok_or_else(damaged)?;
    let (mut file, mut piece) = (spill(dir).map_err(no_room(dir))?, Vec::new());
    for line in text.split(u8::is_ascii_whitespace) {
        BASE64_STANDARD.decode_vec(line, &mut piece).map_err(|_| damaged())?;
        if piece.len() >= PIECE {
            file.append(&std::mem::take(&mut piece)).map_err(no_room(dir))?;
        }
    }
    file.append(&piece).and_then(|()| file.share()).map_err(no_room(dir))
}

fn read_stdin(dir: &Path) -> Result<Bytes, ExitError> {
    let stdin = io::stdin().lock();
    if stdin.is_terminal() {
        return Err(ExitError::new("standard input is a terminal: pipe a snapshot into it"));
    }
    copy(stdin, dir, |error| go_errors::path("read", "-", &error))
}

fn copy(
    mut from: impl Read,
    dir: &Path,
    unreadable: impl FnOnce(io::Error) -> ExitError,
) -> Result<Bytes, ExitError> {
    let mut file = spill(dir).map_err(no_room(dir))?;
    let mut piece = vec![0; PIECE];
    loop {
        match from.read(&mut piece) {
            Ok(0) => return file.share().map_err(no_room(dir)),
            Ok(len) => file.append(&piece[..len]).map_err(no_room(dir))?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(unreadable(error)),
        }
    }
}

async fn download(object: &StoredObject, dir: &Path) -> Result<Bytes, ExitError> {
    let mut file = spill(dir).map_err(no_room(dir))?;
    let mut download = object.download().await?;
    let bar = progress::bytes(download.len());
    while let Some(piece) = download.next().await? {
        file.append(&piece).map_err(no_room(dir))?;
        bar.inc(piece.len() as u64);
    }
    bar.finish_and_clear();
    file.share().map_err(no_room(dir))
}

fn no_room(dir: &Path) -> impl FnOnce(io::Error) -> ExitError {
    move |error| {
        let failed = go_errors::path("write", &dir.display().to_string(), &error);
        failed.behind("the snapshot cannot be stored")
    }
}
