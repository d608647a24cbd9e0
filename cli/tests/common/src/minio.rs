//! A real S3 server with TLS: MinIO, from conda-forge.

use crate::cannot_run;
use crate::certificates::Authority;
use crate::files::{self, temp_dir};
use crate::installed::installed;
use crate::server::free_addr;
use crate::tool::{RunningTool, Tool};
use crate::wait::until_blocking;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The bucket that each server begins with.
pub const BUCKET: &str = "backups";
const USER: &str = "keel";
const PASSWORD: &str = "only for tests";

/// A running server with an empty bucket. Killed when dropped.
pub struct Minio {
    process: RunningTool,
    dir: TempDir,
    address: String,
}

impl Minio {
    /// Starts a server, which the first call installs.
    pub fn start() -> Minio {
        let binary = install().unwrap_or_else(|why| cannot_run(why));
        let mut server = Minio::spawn(&binary);
        until_blocking("MinIO listens", || {
            server.process.assert_runs();
            TcpStream::connect(&server.address)
        });
        server
    }

    fn spawn(binary: &Path) -> Minio {
        let dir = temp_dir();
        // Here a directory is a bucket.
        files::create_dir_all(dir.path().join("data").join(BUCKET));
        // These are the names for which it looks.
        let [_, key] = Authority::new(dir.path(), "ca").sign("public", 1);
        files::rename(key, dir.path().join("private.key"));
        let address = free_addr();
        let process = Tool::new(binary)
            .in_dir(dir.path())
            .env_clear()
            .env("HOME", dir.path())
            .env("MINIO_ROOT_USER", USER)
            .env("MINIO_ROOT_PASSWORD", PASSWORD)
            // It serves nothing but S3, and asks nobody for newer versions.
            .envs(&[("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off")])
            .spawn(&["server", "--quiet", "--certs-dir", ".", "--address", &address, "data"]);
        Minio { process, dir, address }
    }

    /// What a program needs to use it. It should get no other variables: the library would look for
    /// credentials elsewhere.
    pub fn variables(&self) -> [(&'static str, String); 4] {
        [
            ("AWS_ENDPOINT", format!("https://{}", self.address)),
            ("SSL_CERT_FILE", self.dir.path().join("ca.crt").display().to_string()),
            ("AWS_ACCESS_KEY_ID", String::from(USER)),
            ("AWS_SECRET_ACCESS_KEY", String::from(PASSWORD)),
        ]
    }

    /// The directory in which it stores the bucket: a directory for each object, and nothing for one that
    /// is incomplete.
    pub fn bucket(&self) -> PathBuf {
        self.dir.path().join("data").join(BUCKET)
    }

    /// Kills it at once, as a crash would.
    pub fn kill(&mut self) {
        self.process.kill();
    }
}

/// The path of the server.
fn install() -> Result<PathBuf, String> {
    installed("minio", "bin/minio", |dir| {
        let mut installer = Command::new("micromamba");
        installer.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
        installer.args([dir.as_os_str(), "minio-server".as_ref()]);
        installer
    })
}
