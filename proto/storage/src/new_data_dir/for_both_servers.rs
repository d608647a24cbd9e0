//! Ends a restore with etcd's files, on which both servers start.
//!
//! A kill leaves no directory on which a server would begin without the data. The database's stand-in stops etcd until
//! the complete database replaces it. keel refuses the directory until its own unfinished files are gone.

use super::{NewDataDir, sync_name};
use crate::data_dir::change::DirChange;
use crate::data_dir::volume::{cannot, rename};
use crate::data_dir::{LOG_DIR, MEMBER_DIR, WAL_STAND_IN, sync_dir};
use crate::portable::private_file;
use crate::{EtcdDir, SyncedFile};
use bytes::Bytes;
use keel_core::storage::disk_budget::{Demand, DiskBudget, FreeSpace, Shortfall, SpacePriority};
use keel_core::storage::planner::FileOptions;
use keel_core::store::mvcc::Usage;
use keel_host::Failure;
use keel_host::disk::DiskFailure;
use keel_wire::files::import::{RECORD_OVERHEAD, import_demand};
use keel_wire::files::restored_dir::RestoredFiles;
use std::io::{self, Write};
use std::path::Path;
use std::{fs, iter};

/// Bytes of the database per write.
const PIECE_BYTES: usize = 1024 * 1024;

impl NewDataDir {
    /// What the disk lacks to hold etcd's files and, beside them, keel's import of a store of this size.
    ///
    /// # Errors
    ///
    /// An earlier write has failed.
    pub fn shortfall(
        &mut self,
        files: &RestoredFiles,
        store: Usage,
    ) -> Result<Option<Shortfall>, Failure> {
        let written = self.writer.files()?.open.values();
        let written = written.filter_map(|file| file.metadata().ok()).map(|it| it.len()).sum();
        let free = FreeSpace::shared(free_bytes(&self.path)).freeing(Demand::state(written));
        let options = FileOptions::default();
        let bytes = store.in_use.cast_unsigned() + store.records * RECORD_OVERHEAD;
        let import = import_demand(bytes.max(written), true, &options);
        let demand = Demand::state(files.database.total_len()).and(import);
        Ok(DiskBudget::new(&options, free).admit(SpacePriority::Data, demand).err())
    }

    /// Writes these files durably, in place of all that was written so far. `wrote` is told the progress, in bytes of the
    /// database. The caller must have dropped the state, since Windows removes no file that is mapped.
    ///
    /// # Errors
    ///
    /// Names what cannot be written.
    pub fn finish_for_both_servers(
        mut self,
        RestoredFiles { mut database, others }: RestoredFiles,
        wrote: impl Fn(usize),
    ) -> Result<(), Failure> {
        let own = self.writer.files()?;
        let etcds = EtcdDir::of(&self.path, own.dir.log_dir());
        let unfinished = etcds.database_path().with_added_extension("tmp");
        let pieces = iter::from_fn(move || database.try_next_piece(PIECE_BYTES).transpose());
        let pieces = pieces.map(|it| it.inspect(|it| wrote(it.len())).map_err(io::Error::other));
        write_file(&unfinished, pieces)?;
        for (file, bytes) in others {
            write_file(&etcds.path_of(file), iter::once(Ok(bytes)))?;
        }
        etcds.homes().into_iter().try_for_each(sync_dir)?;
        rename(&unfinished, &etcds.database_path())?;

        self.planner = None;
        own.close_all();
        let [inside, logs] = etcds.log_homes();
        DirChange::Remove(inside.join(WAL_STAND_IN)).make()?;
        // Each of them stays if it is the log's directory.
        for unused in [inside, self.path.join(LOG_DIR)] {
            let _ = fs::remove_dir(unused);
        }
        let state = own.dir.layout().state_home();
        fs::remove_dir_all(&state).map_err(cannot("remove", &state))?;
        sync_dir(&self.path.join(MEMBER_DIR))?;
        Ok(sync_name(&logs).and_then(|()| sync_name(&self.path))?)
    }
}

fn write_file(
    path: &Path,
    mut pieces: impl Iterator<Item = io::Result<Bytes>>,
) -> Result<(), DiskFailure> {
    let written = private_file().write(true).create_new(true).open(path).and_then(|file| {
        let mut file = SyncedFile::new(file);
        pieces.try_for_each(|piece| file.write_all(&piece?))?;
        file.finish()
    });
    written.map_err(cannot("write", path))
}

/// Some file systems do not count their blocks.
#[cfg(unix)]
fn free_bytes(dir: &Path) -> u64 {
    let about = rustix::fs::statvfs(dir).ok().filter(|about| about.f_blocks > 0);
    about.map_or(u64::MAX, |about| about.f_bavail.saturating_mul(about.f_frsize))
}

/// keel's server runs on another disk than this system's.
#[cfg(not(unix))]
fn free_bytes(_: &Path) -> u64 {
    u64::MAX
}
