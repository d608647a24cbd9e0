//! etcdutl: it prints what etcd's own tool prints, keel's server starts on what it restores, it
//! rejects damaged files, and it does not change what it reads.

mod archive;
mod archive_damage;
mod archive_losses;
mod azure;
mod compression;
mod damage;
mod encryption;
mod faulty_proxy;
mod fixtures;
mod import;
mod locations;
mod mock_store;
mod put_back;
mod restore;
mod sessions;
mod timelines;
mod two_copies;

use keel_testing::block_on;
use keel_testing::files::temp_dir;
use std::path::Path;

/// Runs a test in a temporary directory, on a runtime of its own.
fn with_dir(test: impl AsyncFnOnce(&Path)) {
    let dir = temp_dir();
    block_on(test(dir.path()));
}
