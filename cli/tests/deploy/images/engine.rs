//! A container engine for the test, in a network namespace of its own: it publishes the guide's
//! ports without a conflict with other programs on this machine.

use keel_testing::{cannot_run, files};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::thread;
use std::time::Duration;
use tempfile::TempDir;

/// The images of this test.
pub(crate) const RUNTIME: &str = "keel-test/runtime";
pub(crate) const DEV: &str = "keel-test/dev";
/// The build stage from which both are copied.
pub(crate) const BUILT: &str = "keel-test/built";
/// The images that they are based on.
pub(crate) const BUILD_BASE: &str = "keel-test/base-build";
pub(crate) const DEV_BASE: &str = "keel-test/base-dev";

/// The Debian packages with the programs that this test runs.
const PACKAGES: [&str; 5] = ["docker.io", "docker-compose", "iptables", "iproute2", "debootstrap"];
const PROGRAMS: [&str; 5] = ["dockerd", "docker-compose", "iptables", "ip", "debootstrap"];

/// The space that the engine's images, layers and volumes may need.
const ROOM_GIB: u64 = 12;

/// Maximum number of checks of a condition, and the interval between them. Counted so, time in
/// which the whole machine was suspended does not matter.
const LOOKS: usize = 900;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The running engine; dropping this removes it and its namespace.
pub(crate) struct Engine {
    daemon: Child,
    space: String,
    dir: TempDir,
}

/// The build argument that tells `.ci/dist` how to make the programs.
fn dist_argument() -> &'static str {
    match std::env::var("KEEL_IMAGES").as_deref() {
        Ok("1") => "DIST=--quick",
        Ok("built") => "DIST=--built",
        _ => "DIST=",
    }
}

impl Engine {
    pub(crate) fn start() -> Engine {
        Engine::try_start().unwrap_or_else(|why| cannot_run(format!("no container engine: {why}")))
    }

    fn try_start() -> Result<Engine, String> {
        if std::env::var_os("KEEL_IMAGES").is_none() {
            return Err(String::from("KEEL_IMAGES is not set (it installs packages, as root)"));
        }
        if PROGRAMS.iter().any(|program| !is_there(program)) {
            install()?;
        }
        let dir = TempDir::new().map_err(|error| error.to_string())?;
        room(dir.path())?;
        let space = format!("keel-images-{}", std::process::id());
        let output = run("ip", &["netns", "add", &space]);
        check_success(&output, "a network namespace")?;
        let daemon = daemon(&space, dir.path())?;
        let engine = Engine { daemon, space, dir };
        let output = run("ip", &["-n", &engine.space, "link", "set", "lo", "up"]);
        check_success(&output, "the namespace's loopback")?;
        let up = engine.eventually(|engine| engine.docker(&["info"]).status.success());
        up.then_some(()).ok_or_else(|| format!("dockerd does not come up:\n{}", engine.log()))?;
        Ok(engine)
    }

    /// The engine's address, for clients.
    fn host(&self) -> String {
        format!("unix://{}/socket", self.dir.path().display())
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// Creates a folder for the test.
    pub(crate) fn folder(&self, name: &str) -> PathBuf {
        let folder = self.dir.path().join(name);
        files::create_dir_all(&folder);
        folder
    }

    /// Runs a program that talks to the engine.
    pub(crate) fn client(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("DOCKER_HOST", self.host()).env("DOCKER_BUILDKIT", "0").env("IMAGE", RUNTIME);
        command
    }

    /// Runs `docker`, which may fail; returns its output.
    pub(crate) fn docker(&self, args: &[&str]) -> Output {
        self.client("docker").args(args).output().expect("docker can be started")
    }

    /// Runs `docker`, which must succeed; returns its standard output.
    pub(crate) fn must(&self, args: &[&str]) -> String {
        let output = self.docker(args);
        assert!(output.status.success(), "docker {args:?}\n{}", words(&output));
        String::from(String::from_utf8_lossy(&output.stdout).trim())
    }

    /// Runs `docker`, which must fail; returns its whole output.
    pub(crate) fn must_not(&self, args: &[&str]) -> String {
        let output = self.docker(args);
        assert!(!output.status.success(), "docker {args:?} succeeds\n{}", words(&output));
        words(&output)
    }

    /// Builds an image from this repository alone.
    pub(crate) fn build_ours(&self, target: &str, image: &str, more: &[&str]) {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a workspace above");
        let (base, dev) = (format!("BUILD_BASE={BUILD_BASE}"), format!("DEV_BASE={DEV_BASE}"));
        let root = root.display().to_string();
        let build = ["build", "--network=none", "--target", target, "--tag", image];
        let bases = ["--build-arg", &base, "--build-arg", &dev, "--build-arg", dist_argument()];
        self.must(&[&build[..], more, &bases, &[&root]].concat());
    }

    /// Waits until a container is healthy by its own check.
    pub(crate) fn healthy(&self, container: &str) {
        let status = ["inspect", "--format", "{{.State.Health.Status}}", container];
        let well = self.eventually(|engine| {
            let output = engine.docker(&status);
            String::from_utf8_lossy(&output.stdout).trim() == "healthy"
        });
        assert!(well, "{container} is not healthy:\n{}", words(&self.docker(&["logs", container])));
    }

    /// The output of a command in the dev image, which can use the ports that containers publish.
    pub(crate) fn beside(&self, more: &[&str], command: &[&str]) -> String {
        let start = ["run", "--rm", "--network", "host"];
        self.must(&[&start, more, &[DEV], command].concat())
    }

    /// Checks a condition until it holds, or until the timeout.
    pub(crate) fn eventually(&self, is_so: impl Fn(&Engine) -> bool) -> bool {
        (0..LOOKS).any(|_| {
            let so = is_so(self);
            if !so {
                thread::sleep(POLL_INTERVAL);
            }
            so
        })
    }

    /// Removes every container and volume.
    pub(crate) fn sweep(&self) {
        let containers = self.docker(&["ps", "--all", "--quiet"]).stdout;
        for container in String::from_utf8_lossy(&containers).lines() {
            self.docker(&["rm", "--force", "--volumes", container]);
        }
        self.docker(&["volume", "prune", "--force"]);
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.sweep();
        // By its id: it stops its containers, which takes a while.
        let asked = check_success(&run("kill", &[&self.daemon.id().to_string()]), "kill");
        let ended = self.daemon.wait().map_err(|error| error.to_string());
        // A mount that it left would keep its folder, which has some gigabytes.
        let space = self.dir.path().join("exec/netns/default").display().to_string();
        let freed = check_success(&run("umount", &[&space]), "umount");
        let removed =
            check_success(&run("ip", &["netns", "delete", &self.space]), "ip netns delete");
        let folder = std::fs::remove_dir_all(self.dir.path()).map_err(|error| error.to_string());
        if let Err(why) = asked.and(ended.map(drop)).and(freed).and(removed).and(folder) {
            eprintln!("something of the container engine is left: {why}");
        }
    }
}

/// Checks the free disk space: base images with a toolchain, a release build and its layers are
/// large.
fn room(dir: &Path) -> Result<(), String> {
    let disk = rustix::fs::statvfs(dir).map_err(|error| error.to_string())?;
    let free = (disk.f_bavail * disk.f_frsize) >> 30;
    let enough = free >= ROOM_GIB;
    enough.then_some(()).ok_or(format!("it wants {ROOM_GIB} GiB of disk, and {free} are free"))
}

fn daemon(space: &str, dir: &Path) -> Result<Child, String> {
    let log = File::create(dir.join("log")).map_err(|error| error.to_string())?;
    let at = |name: &str| dir.join(name).display().to_string();
    // Not `ip netns exec`, which hides the control groups that the engine needs.
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{space}")).args(["dockerd", "--host"]);
    command.arg(format!("unix://{}", at("socket")));
    command.args(["--data-root", &at("data"), "--exec-root", &at("exec")]);
    command.args(["--pidfile", &at("pid")]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
    command.spawn().map_err(|error| format!("dockerd: {error}"))
}

fn install() -> Result<(), String> {
    check_success(&run("apt-get", &["update", "--quiet"]), "the list of packages")?;
    let words = ["install", "--yes", "--quiet", "--no-install-recommends"];
    check_success(&run("apt-get", &[&words[..], &PACKAGES[..]].concat()), "Debian's packages")
}

fn is_there(program: &str) -> bool {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&paths).any(|path| path.join(program).exists())
}

fn run(program: &str, args: &[&str]) -> std::io::Result<Output> {
    Command::new(program).args(args).env("DEBIAN_FRONTEND", "noninteractive").output()
}

fn check_success(output: &std::io::Result<Output>, what: &str) -> Result<(), String> {
    match output {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!("{what}: {}", words(output).trim())),
        Err(error) => Err(format!("{what}: {error}")),
    }
}

/// The whole output of a command.
pub(crate) fn words(output: &Output) -> String {
    let (out, error) = (&output.stdout, &output.stderr);
    format!("{}{}", String::from_utf8_lossy(out), String::from_utf8_lossy(error))
}
