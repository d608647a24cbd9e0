//! etcd's Go client as the load. A small program takes the clients' calls and makes them through that
//! library, so the calls and their checks stay the same, and Go chooses members and retries.

use super::access::{LoadRoutes, Route};
use super::cluster::RealCluster;
use super::host::process::spawn_background;
use super::host::scratch::ScratchDir;
use keel_load::process::free_addr;
use std::fs::{self, File};
use std::io;
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::time::Duration;

const SOURCES: [(&str, &str); 2] =
    [("main.go", include_str!("go/main.go")), ("sessions.go", include_str!("go/sessions.go"))];
const MODULE: &str = "module client\n\ngo 1.27\n\nrequire go.etcd.io/etcd/client/v3";
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The built program. It is removed when this is dropped.
#[derive(Debug)]
pub struct GoClient(ScratchDir);

impl GoClient {
    /// Builds it with the user's `go`, which fetches and caches this release of the library.
    ///
    /// # Errors
    ///
    /// If Go or the library is not available.
    pub async fn build(release: &str) -> io::Result<GoClient> {
        let dir = ScratchDir::new()?;
        SOURCES.iter().try_for_each(|(name, text)| fs::write(dir.path().join(name), text))?;
        fs::write(dir.path().join("go.mod"), format!("{MODULE} {release}\n"))?;
        let (log, work) = (dir.path().join("build.log"), dir.path().join("work"));
        fs::create_dir(&work)?;
        let mut go = Command::new("go");
        go.args([
            "build",
            "-mod=mod",
            "-buildvcs=false",
            "-gcflags=all=-dwarf=false",
            "-ldflags=-w",
        ]);
        go.current_dir(dir.path()).env("GOTMPDIR", work).env("GOWORK", "off");
        go.stdin(dir.guard()?).stderr(File::create(&log)?);
        if !spawn_background(go)?.wait().await?.success() {
            let log = fs::read_to_string(log)?;
            return Err(io::Error::other(log.lines().last().unwrap_or("go build has failed")));
        }
        Ok(GoClient(dir))
    }

    /// Starts it with the endpoints of all members, for the rest of the run.
    pub(super) async fn start(&self, cluster: &Rc<RealCluster>) -> io::Result<LoadRoutes> {
        let (address, endpoints) = (free_addr()?, cluster.client_urls(0..cluster.members.len()));
        let sessions =
            cluster.members.iter().map(|_| free_addr()).collect::<io::Result<Rc<[_]>>>()?;
        let mut command = Command::new(self.0.path().join("client"));
        command.args([&endpoints, &address]).args(&*sessions).stdin(Stdio::null());
        let mut process = spawn_background(command)?;
        cluster.spawn(async move {
            Err(io::Error::other(format!("Go's client has ended ({})", process.wait().await?)))
        });
        let access = cluster.access(Route::Go(address));
        let served = tokio::time::timeout(START_TIMEOUT, access.until_served(0)).await;
        served.map_err(|_| io::Error::other("Go's client does not reach the cluster"))?;
        Ok(LoadRoutes { clients: access.route, sessions: Route::GoSessions(sessions) })
    }
}
