//! Snapshots from standard input or an object store. They are kept in a file without a name while the
//! command runs, because a database is not read from its beginning to its end.

use bytes::Bytes;
use keel_storage::object_storage::StoredObject;
use keel_storage::offline::spill;
use keel_tools::exit::ExitError;
use keel_tools::snapshot_location::SnapshotLocation;
use keel_tools::{go_errors, progress};
use keel_wire::files::Spill;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

/// Bytes per read of standard input.
const PIECE: usize = 1024 * 1024;

/// Everything that comes from a location; `None` if it is a file, which can be read in place. The copy is
/// in `dir`.
pub(super) async fn receive(
    from: &SnapshotLocation,
    dir: &Path,
) -> Result<Option<Bytes>, ExitError> {
    let shown = dir.display().to_string();
    let no_room = |error: io::Error| {
        go_errors::path("write", &shown, &error).behind("the snapshot cannot be stored")
    };
    let create = || spill(dir).map_err(no_room);
    let mut file = match from {
        SnapshotLocation::File(_) => return Ok(None),
        SnapshotLocation::Stdio => read_stdin(create()?, no_room)?,
        SnapshotLocation::Object(object) => download(object, create()?, no_room).await?,
    };
    file.share().map(Some).map_err(no_room)
}

fn read_stdin(
    mut file: Box<dyn Spill>,
    no_room: impl Fn(io::Error) -> ExitError,
) -> Result<Box<dyn Spill>, ExitError> {
    let mut stdin = io::stdin().lock();
    if stdin.is_terminal() {
        return Err(ExitError::new("standard input is a terminal: pipe a snapshot into it"));
    }
    let mut piece = vec![0; PIECE];
    loop {
        match stdin.read(&mut piece) {
            Ok(0) => return Ok(file),
            Ok(len) => file.append(&piece[..len]).map_err(&no_room)?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(go_errors::path("read", "-", &error)),
        }
    }
}

async fn download(
    object: &StoredObject,
    mut file: Box<dyn Spill>,
    no_room: impl Fn(io::Error) -> ExitError,
) -> Result<Box<dyn Spill>, ExitError> {
    let mut download = object.download().await?;
    let bar = progress::bytes(download.len());
    while let Some(piece) = download.next().await? {
        file.append(&piece).map_err(&no_room)?;
        bar.inc(piece.len() as u64);
    }
    bar.finish_and_clear();
    Ok(file)
}
