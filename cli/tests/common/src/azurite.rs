//! The emulator of Azure Blob Storage by its makers, from npm.

use crate::cannot_run;
use crate::http::http_exchange;
use crate::installed::installed;
use crate::server::free_addr;
use crate::tool::{RunningTool, Tool};
use crate::wait::within_blocking;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The account, and its key in base 64.
const ACCOUNT: &str = "keel";
const KEY: &str = "b25seSBmb3IgdGVzdHM=";
/// The request that creates the container `backups`. The signature is that of its lines with [`KEY`].
const CREATE: &str = "PUT /keel/backups?restype=container HTTP/1.1\r\n\
    Host: localhost\r\n\
    Connection: close\r\n\
    Content-Length: 0\r\n\
    x-ms-date: Thu, 01 Jan 2026 00:00:00 GMT\r\n\
    x-ms-version: 2021-08-06\r\n\
    Authorization: SharedKey keel:oO2ynRdNwqfXEXlYZwLSz8xn6QhBRH25xTz93uHQU90=\r\n\r\n";

/// Node loads thousands of modules first, which can take over a minute on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// A running emulator with the empty container `backups`. Killed when dropped.
pub struct Azurite {
    process: RunningTool,
    address: String,
}

impl Azurite {
    /// Starts an emulator, which the first call installs.
    pub fn start() -> Azurite {
        let script = install().unwrap_or_else(|why| cannot_run(why));
        let mut emulator = Azurite::spawn(&script);
        let started = within_blocking(START_TIMEOUT, || {
            emulator.process.assert_runs();
            emulator.has_container()
        });
        started.expect("Azurite creates a container");
        emulator
    }

    fn spawn(script: &Path) -> Azurite {
        let address = free_addr();
        let (host, port) = address.split_once(':').expect("a host and a port");
        let process = Tool::new("node")
            .args(&[script])
            .args(&["--blobHost", host, "--blobPort", port, "--inMemoryPersistence", "--silent"])
            .env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{KEY}"))
            // It asks and tells nobody else.
            .spawn("--disableTelemetry --disableProductStyleUrl");
        Azurite { process, address }
    }

    /// Creates the container; `false` if the emulator does not serve yet.
    fn has_container(&self) -> bool {
        http_exchange(&self.address, CREATE).is_some_and(|it| it.starts_with("HTTP/1.1 201 "))
    }

    /// What a program needs to use it. It should get no other variables: the library would look for
    /// credentials elsewhere.
    pub fn variables(&self) -> [(&'static str, String); 4] {
        [
            ("AZURE_ENDPOINT", format!("http://{}/{ACCOUNT}", self.address)),
            ("AZURE_ALLOW_HTTP", String::from("true")),
            ("AZURE_STORAGE_ACCOUNT_NAME", String::from(ACCOUNT)),
            ("AZURE_STORAGE_ACCOUNT_KEY", String::from(KEY)),
        ]
    }
}

/// The path of its program.
fn install() -> Result<PathBuf, String> {
    installed("azurite", "node_modules/.bin/azurite-blob", |dir| {
        let mut installer = Command::new("npm");
        installer.args(["install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix"]);
        installer.args([dir.as_os_str(), "azurite@3".as_ref()]);
        installer
    })
}
