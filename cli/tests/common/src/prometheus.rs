//! Prometheus and promtool, unpacked from Debian's package: conda-forge's has no promtool.

use crate::cannot_run;
use crate::http::http_exchange;
use crate::installed::installed;
use crate::server::free_addr;
use crate::tool::RunningTool;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

const UNPACK: &str = r#"mkdir -p "$0" && cd "$0" &&
    { apt-get download prometheus || { apt-get update && apt-get download prometheus; }; } &&
    dpkg --extract prometheus_*.deb ."#;

/// The program, which the first call installs.
pub fn promtool() -> PathBuf {
    let found = installed("prometheus", "usr/bin/promtool", |dir| {
        let mut command = Command::new("sh");
        command.args(["-c", UNPACK]).arg(dir);
        command
    });
    found.unwrap_or_else(|why| cannot_run(why))
}

/// A running server. Killed when dropped.
pub struct Prometheus {
    _process: RunningTool,
    address: String,
}

impl Prometheus {
    /// Starts a server with the `prometheus.yml` of a directory.
    pub fn start(dir: &Path) -> Prometheus {
        let mut command = Command::new(promtool().with_file_name("prometheus"));
        let address = free_addr();
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=series"]);
        command.args(["--log.level=error", "--web.listen-address", &address]);
        let process = RunningTool::start(command.current_dir(dir).env_clear());
        Prometheus { _process: process, address }
    }

    /// The labels of each alert that fires; `None` while the server starts.
    pub fn firing(&self) -> Option<Vec<Value>> {
        // HTTP/1.0 has no chunks.
        let response = http_exchange(&self.address, "GET /api/v1/alerts HTTP/1.0\r\n\r\n")?;
        let page: Value = serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?;
        let firing = page["data"]["alerts"].as_array()?.iter().filter(|it| it["state"] == "firing");
        Some(firing.map(|alert| alert["labels"].clone()).collect())
    }
}
