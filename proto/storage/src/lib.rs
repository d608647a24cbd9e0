//! A member's files on a real disk, and object stores. Nothing here needs a particular executor, except the
//! connections to object stores, which run on tokio.
//!
//! - [`DataDir`]: the data directory, its lock and its layout
//! - [`disk`]: carries out the planner's plans for a server, on Unix
//! - [`offline`]: reads and writes the files of members that are stopped
//! - [`EtcdDir`]: a directory that etcd wrote, which a server imports before anything else
//! - [`object_storage`], [`ArchiveStore`]: where snapshots and archives go
//! - [`encryption`]: of both, to public keys

// What only the server calls is unused elsewhere.
#![cfg_attr(not(unix), allow(dead_code))]

mod archive_store;
mod background_sync;
pub mod compression;
mod data_dir;
pub mod encryption;
mod entropy;
mod etcd_dir;
mod mapped;
mod new_data_dir;
pub mod object_storage;
pub mod offline;
pub mod portable;
mod upgrade;

// Imported only to enable a feature of the crate, which `keel-core` must not ask for itself.
use crc32fast as _;

pub use archive_store::ArchiveStore;
pub use background_sync::SyncedFile;
pub use data_dir::{DataDir, LOCK_FILE, WAL_STAND_IN, is_stand_in_file, lock};
pub use etcd_dir::EtcdDir;

cfg_select! {
    unix => {
        pub mod disk;
        mod import;
        pub mod tuning;

        pub use data_dir::LockWait;
        pub use import::claim_etcd_files;
    }
    _ => {}
}
