//! The Rust programs of the last release's manual still compile, each in a crate of its own outside the workspace. They
//! come from git's history, so no change to today's examples can hide a break.

use keel_testing::builds::{LAST_RELEASE, lock, workspace};
use keel_testing::files::{self, temp_dir};
use keel_testing::tool::Tool;

/// Where the manual has a program.
#[derive(Clone, Copy, Debug)]
enum Source {
    Example(&'static str),
    /// The Rust block of a page with this number, from 0, in place of `SNIPPET` in a frame.
    Snippet(&'static str, usize, &'static str),
}

const TESTING: &str = "docs/applications/testing.md";

/// This page's program uses no crate of ours. The suite `clients` runs it.
const CONNECT: &str = "docs/applications/connect.md";

/// The frames also make the calls that the text around their snippets names.
const EMBED_FRAME: &str = "
    use keel_runtime_tokio::embed::{Config, Server};
    fn main() -> Result<(), Box<dyn std::error::Error>> {
        SNIPPET
        for member in Server::start_cluster([Config::default(), Config::default()])? {
            drop(member.stop_async());
        }
        Ok(())
    }";
const FLAGS_FRAME: &str = r#"
    use keel_turmoil::Cluster;
    fn main() {
        let mut sim = turmoil::Builder::new().build();
        SNIPPET
        cluster.set_flags("keel-1", ["--self-repair"]);
        cluster.pause("keel-1");
        cluster.resume("keel-1");
        cluster.set_sync_time("keel-1", std::time::Duration::MAX);
        cluster.wipe_disk("keel-1");
        println!("{}", cluster.log("keel-1"));
    }"#;

/// Each program, with the lines of its `Cargo.toml`: those that the manual shows, or else the crates that it imports.
const PROGRAMS: [(Source, &[&str]); 7] = [
    (
        Source::Example("core/examples/failover.rs"),
        &["keel-core.path = 'KEEL/core'", "bytes = '1'"],
    ),
    (
        Source::Example("runtime-tokio/examples/embedded.rs"),
        &["keel-runtime-tokio.path = 'KEEL/runtime-tokio'", "keel-host.path = 'KEEL/proto/host'"],
    ),
    (
        Source::Snippet("docs/getting-started/install.md", 0, EMBED_FRAME),
        &["keel-runtime-tokio.path = 'KEEL/runtime-tokio'"],
    ),
    (
        Source::Example("sim/turmoil/examples/election.rs"),
        &[
            "keel-turmoil.path = 'KEEL/sim/turmoil'",
            "tokio = '1'",
            "tokio-stream = '0.1'",
            "tonic = '0.14'",
            "turmoil = '0.7'",
        ],
    ),
    (
        Source::Snippet(TESTING, 0, "SNIPPET\nfn main() {}"),
        &[
            "keel-turmoil.path = 'KEEL/sim/turmoil'",
            "etcd-client = { version = '0.21', features = ['raw-channel'] }",
            "tonic = '0.14'",
            "turmoil = '0.7'",
        ],
    ),
    (
        Source::Snippet(TESTING, 1, FLAGS_FRAME),
        &[
            "keel-turmoil = { path = 'KEEL/sim/turmoil', features = ['flags'] }",
            "tonic = '0.14'",
            "turmoil = '0.7'",
        ],
    ),
    (
        Source::Example("sim/examples/fencing.rs"),
        &[
            "keel-sim.path = 'KEEL/sim'",
            "keel-wire.path = 'KEEL/proto/wire'",
            "tokio = '1'",
            "tonic = '0.14'",
        ],
    ),
];

/// Their dependencies are checked once, with the features that any of them asks for.
#[test]
fn the_programs_of_the_last_manual_compile() {
    check(&["--workspace"]);
}

/// Cargo then gives the dependencies only the features that this one program asks for.
#[test]
fn each_program_of_the_last_manual_compiles_alone() {
    for (nth, (source, _)) in PROGRAMS.iter().enumerate() {
        println!("checking {source:?}");
        check(&["--package", &crate_name(nth)]);
    }
}

/// Checks the selected crates of a workspace that has one for each program.
fn check(selection: &[&str]) {
    let target = super::dependents().join("target");
    let _turn = lock(&target);
    let keel = workspace().to_str().expect("the path is text");
    let outside = temp_dir();
    let manifest =
        "[workspace]\nresolver = '3'\nmembers = ['program-*']\n[profile.dev]\ndebug = false\n";
    files::write(outside.path().join("Cargo.toml"), manifest);
    files::write(outside.path().join("Cargo.lock"), files::read(workspace().join("Cargo.lock")));
    for (nth, (source, dependencies)) in PROGRAMS.into_iter().enumerate() {
        let name = crate_name(nth);
        let dependencies = dependencies.join("\n").replace("KEEL", keel);
        let manifest = format!(
            "[package]\nname = '{name}'\nedition = '2024'\n[dependencies]\n{dependencies}\n"
        );
        let folder = outside.path().join(name);
        files::create_dir_all(folder.join("src"));
        files::write(folder.join("Cargo.toml"), manifest);
        files::write(folder.join("src/main.rs"), source.text());
    }
    let args = [&["check", "--all-targets", "--keep-going"], selection].concat();
    super::cargo_outside(outside.path(), &target, &args);
}

/// The crate of the program at this index of [`PROGRAMS`].
fn crate_name(nth: usize) -> String {
    format!("program-{nth}")
}

/// So the next release cannot add a snippet that nothing compiles.
#[test]
fn each_snippet_of_the_last_manual_is_among_them() {
    let found =
        git().ok(&["grep", "--fixed-strings", "```rust", LAST_RELEASE, "--", "docs", "README.md"]);
    let mut pages: Vec<_> = found.lines().filter_map(|line| line.split(':').nth(1)).collect();
    let page = |(source, _): &(Source, _)| match source {
        Source::Snippet(page, ..) => Some(*page),
        Source::Example(_) => None,
    };
    let mut known: Vec<_> = PROGRAMS.iter().filter_map(page).chain([CONNECT]).collect();
    pages.sort_unstable();
    known.sort_unstable();
    assert_eq!(pages, known);
}

impl Source {
    fn text(self) -> String {
        let released = |path| git().ok(&["show", &format!("{LAST_RELEASE}:{path}")]);
        match self {
            Source::Example(path) => released(path),
            Source::Snippet(page, nth, frame) => {
                let page = released(page);
                let mut snippets =
                    page.split("```").filter_map(|block| block.strip_prefix("rust\n"));
                frame.replace("SNIPPET", snippets.nth(nth).expect("the page has that snippet"))
            }
        }
    }
}

fn git() -> Tool {
    Tool::new("git").in_dir(workspace())
}
