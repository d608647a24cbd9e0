//! What keel gets right and etcd does not, as `docs/reference/compatibility.md` lists it.
//!
//! Each test states the results of both, so it also tells when a release of etcd has caught up.

mod passwords;
mod store;
mod tokens;
mod tools;
mod watches;

use keel_testing::files::temp_dir;
use keel_testing::server::Server;
use keel_testing::tool::Tool;
use keel_testing::{block_on, in_parallel, ours, releases};
use std::path::PathBuf;
use tempfile::TempDir;

/// The programs of keel, or those of etcd.
struct Programs {
    etcd: PathBuf,
    dir: TempDir,
}

/// Runs a test with keel's programs and with etcd's.
fn with_both(test: impl AsyncFn(&Programs) + Sync) {
    let both =
        [ours(), releases::newest().etcd.clone()].map(|etcd| Programs { etcd, dir: temp_dir() });
    in_parallel(&both, |programs| block_on(test(programs)));
}

impl Programs {
    /// Provokes a race, which keel must never lose. etcd usually does, but may be lucky.
    async fn race(&self, is_lost: impl AsyncFn() -> bool) {
        for _ in 0..self.either(3, 8) {
            if is_lost().await {
                return assert!(!self.are_ours(), "keel has lost the race");
            }
        }
        if !self.are_ours() {
            println!("etcd has not lost its race");
        }
    }

    fn are_ours(&self) -> bool {
        self.etcd == ours()
    }

    fn either<T>(&self, keel: T, etcd: T) -> T {
        if self.are_ours() { keel } else { etcd }
    }

    async fn start(&self, flags: &[&str]) -> Server {
        let flags = [&["--unsafe-no-fsync", "--bcrypt-cost=4", "--log-level=warn"], flags].concat();
        crate::start("member", &self.etcd, self.dir.path(), &flags).await
    }

    fn tool(&self, name: &str) -> Tool {
        Tool::new(self.etcd.with_file_name(name)).in_dir(self.dir.path())
    }

    fn ctl(&self, server: &Server) -> Tool {
        self.tool("etcdctl")
            .endpoints(server.endpoint())
            .args("--dial-timeout=60s --command-timeout=60s")
    }
}
