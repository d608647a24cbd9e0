//! A real S3 server with TLS: MinIO, from conda-forge.

use crate::calls::{POLL_INTERVAL, TIMEOUT};
use crate::certificates::Authority;
use crate::installed::installed;
use crate::skipped;
use keel_load::process::free_addr;
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;
use tempfile::TempDir;

/// The bucket that each server begins with.
pub const BUCKET: &str = "backups";
const USER: &str = "keel";
const PASSWORD: &str = "only for tests";
/// Number of attempts to start, since another process may take the port.
const ATTEMPTS: usize = 3;

/// A running server with an empty bucket. Killed when dropped.
pub struct Minio {
    child: Child,
    dir: TempDir,
    address: String,
}

impl Minio {
    /// Starts a server; `None`, and the test counts as skipped, if MinIO cannot be installed.
    pub fn start() -> Option<Minio> {
        let binary = install().map_err(skipped).ok()?;
        for _ in 0..ATTEMPTS {
            let mut server = Minio::spawn(&binary);
            if server.is_ready() {
                return Some(server);
            }
        }
        panic!("MinIO does not start");
    }

    fn spawn(binary: &Path) -> Minio {
        let dir = TempDir::new().expect("a temporary directory can be made");
        // Here a directory is a bucket.
        fs::create_dir_all(dir.path().join("data").join(BUCKET)).expect("there is room");
        // These are the names for which it looks.
        let [_, key] = Authority::new(dir.path(), "ca").sign("public", 1);
        fs::rename(key, dir.path().join("private.key")).expect("there is room");
        let address = free_addr().expect("a free port");
        let child = Command::new(binary)
            .args(["server", "--quiet", "--certs-dir", ".", "--address", &address, "data"])
            .current_dir(&dir)
            .env_clear()
            .env("HOME", dir.path())
            .env("MINIO_ROOT_USER", USER)
            .env("MINIO_ROOT_PASSWORD", PASSWORD)
            // It serves nothing but S3, and asks nobody for newer versions.
            .envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off")])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("it was installed");
        Minio { child, dir, address }
    }

    /// Waits until it accepts connections; `false` if it has ended.
    fn is_ready(&mut self) -> bool {
        let end = Instant::now() + TIMEOUT;
        while TcpStream::connect(&self.address).is_err() {
            if self.child.try_wait().expect("our own child can be waited for").is_some() {
                return false;
            }
            assert!(Instant::now() < end, "MinIO does not serve");
            std::thread::sleep(POLL_INTERVAL);
        }
        true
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
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        self.kill();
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
