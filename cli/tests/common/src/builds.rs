//! Other builds of keel: the last release, and `cargo install` from a git repository.

use crate::tool::{Tool, ToolOutput};
use crate::{command, files, kept_files, ours};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The commit of the last release, 0.6.0.
pub const LAST_RELEASE: &str = "194aa5413038df1e620b1b802a12c89a61fa3278";

/// Large dependencies that `cargo install` cannot take from the build of the tests, in which crates below them have more
/// features. No test waits for their code.
const COMPILED_AGAIN: [&str; 4] = ["clap_builder", "glommio", "object_store", "prost-reflect"];

/// The folder of a profile in which cargo keeps all that it has built, by package.
const PACKAGES: &str = "build";

/// The root of this checkout.
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("a workspace above")
}

/// The server of the last release, which the first call builds from this repository's history.
pub fn released_server() -> PathBuf {
    let root = kept_files().join(format!("keel-{LAST_RELEASE}"));
    let (_turn, server) = (lock(&root), root.join("bin/etcd"));
    if !server.exists() {
        files::create_dir_all(root.join("bin"));
        build_last_release(&server);
    }
    server
}

/// Compiles little more than the release's own crates, since its dependencies get the versions and the features that
/// they have in the build of the tests.
fn build_last_release(server: &Path) {
    let source = files::temp_dir();
    let archive =
        ["archive", "--output", &format!("{}/source.tar", source.path().display()), LAST_RELEASE];
    Tool::new("git").in_dir(workspace()).ok(&archive);
    Tool::new("tar").in_dir(source.path()).ok("-xf source.tar");
    let profile = profile_flags(source.path(), &[]);
    files::write(source.path().join("Cargo.lock"), files::read(workspace().join("Cargo.lock")));

    let target = SharedTarget::take();
    let mut build = target.cargo(source.path(), "build");
    // With an example among the targets, cargo also counts the features that tests ask for.
    build.args(["--workspace", "--bin=etcd", "--example=failover"]);
    ToolOutput::of(build.args(profile)).ok();
    files::rename(target.dir.join(profile_folder()).join("etcd"), server);
}

/// Runs `cargo install` with these flags, which puts the programs into `bin` below `root`.
pub fn install(repository: &Path, root: &Path, flags: &[&str]) {
    let target = SharedTarget::take();
    // Cargo looks for its configuration above the directory in which it runs.
    let outside = files::temp_dir();
    let mut install = target.cargo(outside.path(), "install");
    install.arg("keel-cli").arg(format!("--git=file://{}", repository.display())).args(flags);
    install.arg("--root").arg(root);
    ToolOutput::of(install.args(profile_flags(workspace(), &COMPILED_AGAIN))).ok();
}

/// The target directory of these builds, which has the tests' dependencies and none of our crates.
struct SharedTarget {
    dir: PathBuf,
    _turn: File,
}

impl SharedTarget {
    fn take() -> SharedTarget {
        let dir = kept_files().join("install/target");
        let turn = lock(&dir);
        let built = dir.join(profile_folder());
        copy_built_dependencies(&ours().with_file_name(""), &built);
        forget_own_crates(&built);
        SharedTarget { dir, _turn: turn }
    }

    fn cargo(&self, current_dir: &Path, verb: &str) -> Command {
        let mut cargo = command("nice");
        cargo.current_dir(current_dir).args(["-n", "19", env!("CARGO"), verb]);
        cargo.arg("--target-dir").arg(&self.dir).env("CARGO_INCREMENTAL", "0");
        hide_own_package(&mut cargo);
        cargo
    }
}

/// Cargo describes a test's package in variables. The build script of `ring` watches those, so `ring` and all that needs
/// it would be compiled again.
fn hide_own_package(cargo: &mut Command) {
    for (name, _) in std::env::vars_os() {
        let begins = |prefix: &str| name.as_encoded_bytes().starts_with(prefix.as_bytes());
        if ["CARGO_MANIFEST_", "CARGO_PKG_", "OUT_DIR"].into_iter().any(begins) {
            cargo.env_remove(name);
        }
    }
}

/// Two test programs may need a directory at the same time: one builds there, and the other waits.
pub fn lock(dir: &Path) -> File {
    files::create_dir_all(dir);
    let turn = File::create(dir.join("lock")).expect("the target directory can be written");
    turn.lock().expect("a file can be locked");
    turn
}

/// The folder of the profile in which the tests were built.
fn profile_folder() -> String {
    let built = ours().with_file_name("");
    built.file_name().and_then(|name| name.to_str()).expect("it names a profile").to_owned()
}

/// The dependencies get the profile of the tests, in which most are built already. Our crates in a checkout, and the
/// `others`, compile several times faster without optimisation.
fn profile_flags(checkout: &Path, others: &[&str]) -> Vec<String> {
    let folder = profile_folder();
    let profile = if folder == "debug" { "dev" } else { &folder };
    let packages = files::read_to_string(checkout.join("Cargo.lock"));
    let names =
        packages.lines().filter_map(|line| line.strip_prefix("name = \"")?.strip_suffix('"'));
    let unoptimised = names
        .filter(|name| name.starts_with("keel-") || others.contains(name))
        .map(|name| format!("--config=profile.{profile}.package.{name}.opt-level=0"));
    unoptimised.chain([format!("--profile={profile}")]).collect()
}

/// Saves minutes: cargo takes from these what has the version, features and flags that it needs.
fn copy_built_dependencies(built: &Path, to: &Path) {
    files::create_dir_all(to.join(PACKAGES));
    let mut dependencies = files::list(&built.join(PACKAGES));
    dependencies.retain(|it| !is_ours(it));
    Tool::new("cp").args("-pRu").args(&dependencies).ok(&[to.join(PACKAGES)]);
}

/// Cargo does not look for changes in its checkouts, and would install the crates of an earlier run.
pub fn forget_own_crates(built: &Path) {
    // The directory is missing before the first build.
    for entry in fs::read_dir(built.join(PACKAGES)).into_iter().flatten() {
        let package = entry.expect("the directory can be listed").path();
        if is_ours(&package) {
            files::remove_dir_all(package);
        }
    }
}

fn is_ours(package: &Path) -> bool {
    package.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"keel-"))
}
