//! etcd's own programs, built from the Go module proxy.

use crate::{cannot_run, kept_files};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// The latest release of each supported line, the newest first: keel is compared with that one, and
/// can replace all of them.
pub const RELEASES: [&str; 3] = ["v3.7.5", "v3.6.18", "v3.5.37"];

/// How the older releases are built: they do little work in the tests, and nothing is measured beside
/// them. The standard library keeps the flags of [`go_tool`], and so is built once.
const UNOPTIMISED: [&str; 2] = ["-gcflags=all=-dwarf=false -N -l", "-gcflags=std=-dwarf=false"];

/// The programs of one release.
#[derive(Debug)]
pub struct Release {
    /// The server.
    pub etcd: PathBuf,
    /// The client.
    pub etcdctl: PathBuf,
    /// The tool for files.
    pub etcdutl: PathBuf,
}

/// The programs of the newest release, built on the first call.
pub fn newest() -> &'static Release {
    release(RELEASES[0])
}

/// The programs of a given release.
pub fn release(version: &str) -> &'static Release {
    static FOUND: [OnceLock<Release>; RELEASES.len()] = [const { OnceLock::new() }; RELEASES.len()];
    let nth = RELEASES.iter().position(|known| *known == version).expect("it is a release in use");
    FOUND[nth].get_or_init(|| {
        find(version).unwrap_or_else(|why| cannot_run(format!("no etcd {version}: {why}")))
    })
}

fn find(version: &str) -> Result<Release, String> {
    let dir = match std::env::var_os("KEEL_PEERS").map(PathBuf::from) {
        Some(newest) if version == RELEASES[0] => Ok(newest),
        Some(newest) => Ok(newest.with_file_name(version)),
        None => build(version),
    };
    let dir = dir.and_then(|dir| match dir.join("etcd").exists() {
        true => Ok(dir),
        false => Err(format!("{} does not hold it", dir.display())),
    })?;
    Ok(Release {
        etcd: dir.join("etcd"),
        etcdctl: dir.join("etcdctl"),
        etcdutl: dir.join("etcdutl"),
    })
}

fn build(version: &str) -> Result<PathBuf, String> {
    let dir = kept_files().join(format!("peers-{version}"));
    let done = dir.join("done");
    fs::create_dir_all(&dir).map_err(|error| error.to_string())?;
    // Two test programs may need them at the same time: one builds, the other waits.
    let turn = fs::File::create(dir.join("lock")).map_err(|error| error.to_string())?;
    turn.lock().map_err(|error| error.to_string())?;
    if done.exists() {
        return Ok(dir);
    }
    // The line `go` selects the defaults of TLS and HTTP, which must be those of etcd's own builds.
    fs::write(dir.join("go.mod"), "module peers\n\ngo 1.26\n").map_err(|e| e.to_string())?;
    let programs =
        ["server", "etcdctl", "etcdutl"].map(|name| format!("go.etcd.io/etcd/{name}/v3"));
    let imports: String = programs.iter().map(|name| format!("import _ \"{name}\"\n")).collect();
    fs::write(dir.join("tools.go"), format!("//go:build tools\n\npackage peers\n\n{imports}"))
        .map_err(|error| error.to_string())?;
    let versions = programs.each_ref().map(|name| format!("{name}@{version}"));
    go(&dir, &["get"], &versions.each_ref().map(String::as_str))?;
    let mut build = vec!["build", "-o", "."];
    if version != RELEASES[0] {
        build.extend(UNOPTIMISED);
    }
    // In one command, so that all cores are busy until the end.
    go(&dir, &build, &programs.each_ref().map(String::as_str))?;
    fs::rename(dir.join("server"), dir.join("etcd")).map_err(|error| error.to_string())?;
    fs::write(done, "").map_err(|error| error.to_string())?;
    Ok(dir)
}

/// Go's tool, set to build quickly: without debug information, and with less garbage collection in the
/// compiler. The programs are as fast as ever. All builds use it, since they share packages only if their
/// flags are equal.
#[must_use]
pub fn go_tool(dir: &Path) -> Command {
    let flags = std::env::var("GOFLAGS").unwrap_or_default();
    let mut go = Command::new("go");
    go.env("GOFLAGS", flags + " -gcflags=all=-dwarf=false -ldflags=-w");
    go.env("GOGC", "400").current_dir(dir);
    go
}

fn go(dir: &Path, verb: &[&str], what: &[&str]) -> Result<(), String> {
    let run = go_tool(dir).args(verb).args(what).output();
    match run {
        Err(error) => Err(format!("go cannot be run ({error}): install Go 1.27 or later")),
        Ok(out) if out.status.success() => Ok(()),
        Ok(out) => {
            let stderr = String::from_utf8_lossy(&out.stderr);
            Err(format!("go {verb:?} {what:?}: {}", stderr.lines().last().unwrap_or("failed")))
        }
    }
}
