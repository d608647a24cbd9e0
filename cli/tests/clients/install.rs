//! Fetches clients from their languages' registries, and builds them once, in the target directory.

use keel_testing::tool::{Tool, ToolOutput};
use keel_testing::{files, program, releases};
use ring::digest::{Context, SHA256};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The language and origin of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// With this version of etcd's own client library.
    Go(&'static str),
    Java,
    /// With the program in this file.
    Python(&'static str),
    Rust,
    /// keel's `etcdctl`.
    Ours,
    /// etcd's `etcdctl`.
    Theirs,
}

const PYTHON: &[(&str, &str)] = &[
    ("with_etcd3.py", include_str!("python/with_etcd3.py")),
    ("with_aetcd.py", include_str!("python/with_aetcd.py")),
];
const JAVA: &[(&str, &str)] = &[
    ("pom.xml", include_str!("java/pom.xml")),
    ("Program.java", include_str!("java/Program.java")),
    ("Jetcd.java", include_str!("java/Jetcd.java")),
    ("Plain.java", include_str!("java/Plain.java")),
];
/// `etcd3` works neither with newer versions of `tenacity` nor with protobuf's C implementation.
/// `grpcio-tools` contains a protoc.
const PACKAGES: &[&str] = &["etcd3==0.12.0", "tenacity==6.1.0", "aetcd==1.0.0", "grpcio-tools"];
const NODE_PACKAGES: &[&str] = &["etcd3@1.1.2", "@grpc/grpc-js@1.14.7"];

/// Why a client is unavailable: a missing program, or an unreachable registry.
pub(crate) type Missing = String;

/// The command that starts a client, without its arguments.
pub(crate) fn command(source: Source) -> Result<Command, Missing> {
    match source {
        Source::Go(version) => go(version, "go").map(Command::new),
        Source::Java => java(Path::new("Program")),
        Source::Python(file) => python().map(|dir| python_command(&dir, &[file])),
        Source::Rust => rust("client", include_str!("rust/main.rs")),
        Source::Ours => Ok(keel_testing::command(program("etcdctl"))),
        Source::Theirs => Ok(keel_testing::command(&releases::newest().etcdctl)),
    }
}

/// The command that runs a program of one file. The language is named as on a Markdown code block.
pub(crate) fn example(language: &str, text: &str) -> Result<Command, Missing> {
    let newest = releases::RELEASES[0];
    match language {
        "go" if text.contains("func main()") => {
            go_build(newest, &["build"], &[("main.go", text)]).map(Command::new)
        }
        "go" => go_build(newest, &["test", "-c", "-vet=off"], &[("main_test.go", text)])
            .map(Command::new),
        "java" => java(&once("java", "", &[("Hello.java", text)], |_| Ok(()))?.join("Hello.java")),
        "python" => python().map(|dir| python_command(&dir, &["-c", text])),
        "js" => node(text),
        "rust" => rust("example", text),
        "sh" => Ok(Tool::new("bash").command(&["-euo", "pipefail", "-c", text])),
        _ => panic!("no client is installed for {language}"),
    }
}

/// Builds the Go program in one of the folders here.
pub(crate) fn go(version: &str, folder: &str) -> Result<PathBuf, Missing> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients").join(folder);
    let mut sources = BTreeMap::new();
    for entry in fs::read_dir(folder).expect("the directory can be listed").flatten() {
        let text = files::read_to_string(entry.path());
        sources.insert(entry.file_name().display().to_string(), text);
    }
    let sources: Vec<_> =
        sources.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    go_build(version, &["build"], &sources)
}

fn go_build(version: &str, verb: &[&str], sources: &[(&str, &str)]) -> Result<PathBuf, Missing> {
    let mut files = vec![("go.mod", "module client\n\ngo 1.27\n")];
    files.extend_from_slice(sources);
    let client = format!("go.etcd.io/etcd/client/v3@{version}");
    let dir = once("go", &client, &files, |dir| {
        fetched(releases::go_tool(dir).args(["get", &client]))?;
        ToolOutput::of(releases::go_tool(dir).args(verb).args(["-o", "client", "."])).ok();
        Ok(())
    })?;
    Ok(dir.join("client"))
}

/// `main` is one of the classes here, or a source file.
fn java(main: &Path) -> Result<Command, Missing> {
    // The libraries stay beside the program, which may outlive the home directory.
    let repository = "-Dmaven.repo.local=repository";
    let dir = once("java", repository, JAVA, |dir| {
        let list = ["-q", "-B", "dependency:build-classpath", "-Dmdep.outputFile=libraries"];
        fetched(Command::new("mvn").args(list).arg(repository).current_dir(dir))?;
        let sources = JAVA.iter().map(|(file, _)| file).filter(|file| file.ends_with(".java"));
        let mut compile = Command::new("javac");
        compile.args(["--release", "25", "-d", ".", "-cp", &libraries(dir)]).args(sources);
        ToolOutput::of(compile.current_dir(dir)).ok();
        Ok(())
    })?;
    // It runs for a minute next to many other processes: a fast start matters, not peak speed.
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", "-cp"]);
    java.arg(format!("{}:{}", libraries(&dir), dir.display())).arg(main);
    Ok(java)
}

fn libraries(dir: &Path) -> String {
    files::read_to_string(dir.join("libraries"))
}

fn python() -> Result<PathBuf, Missing> {
    // Some packages are compiled for one version of the interpreter.
    let interpreter = Command::new("python3").arg("--version").output().map(|it| it.stdout);
    once("python", &format!("{PACKAGES:?} {interpreter:?}"), PYTHON, |dir| {
        let pip = ["-m", "pip", "install", "--quiet", "--target", "packages"];
        fetched(Command::new("python3").args(pip).args(PACKAGES).current_dir(dir))
    })
}

fn python_command(dir: &Path, words: &[&str]) -> Command {
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", dir.join("packages"));
    python.env("PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION", "python");
    python.args(words).current_dir(dir);
    python
}

fn node(text: &str) -> Result<Command, Missing> {
    let dir = once("node", &format!("{NODE_PACKAGES:?}"), &[], |dir| {
        let install = ["install", "--no-audit", "--ignore-scripts", "--prefix", "."];
        fetched(Command::new("npm").args(install).args(NODE_PACKAGES).current_dir(dir))
    })?;
    Ok(Tool::new("node").in_dir(&dir).command(&["--input-type=module", "--eval", text]))
}

/// Each program needs a name of its own, because all share one target directory.
fn rust(name: &str, text: &str) -> Result<Command, Missing> {
    let manifest = include_str!("rust/Cargo.toml").replace(r#""client""#, &format!("{name:?}"));
    // Libraries have the same versions as in the workspace, if it uses them.
    let files = [
        ("Cargo.toml", manifest.as_str()),
        ("main.rs", text),
        ("Cargo.lock", include_str!("../../../Cargo.lock")),
    ];
    let tools = python()?.join("packages");
    let dir = once("rust", "", &files, |dir| {
        let cargo = || {
            let mut cargo = Command::new(env!("CARGO"));
            cargo
                .env("PYTHONPATH", &tools)
                .env("PROTOC", tools.join("bin/python-grpc-tools-protoc"));
            cargo.current_dir(dir);
            cargo
        };
        fetched(cargo().arg("fetch"))?;
        // The built libraries are kept when only the program changes.
        ToolOutput::of(cargo().args(["build", "--target-dir", "../target"])).ok();
        let program = dir.join("../target/debug").join(name);
        fs::copy(program, dir.join("client")).expect("the file can be copied");
        Ok(())
    })?;
    Ok(Command::new(dir.join("client")))
}

/// Creates a directory with these files and completes it, unless that was done before.
fn once(
    language: &str,
    version: &str,
    files: &[(&str, &str)],
    complete: impl FnOnce(&Path) -> Result<(), Missing>,
) -> Result<PathBuf, Missing> {
    let mut all = Context::new(&SHA256);
    all.update(version.as_bytes());
    files.iter().for_each(|(_, text)| all.update(text.as_bytes()));
    let mut name = format!("{language}-");
    for byte in &all.finish().as_ref()[..6] {
        write!(name, "{byte:02x}").expect("a string can grow");
    }
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("clients").join(name);
    files::create_dir_all(&dir);
    let turn = fs::File::create(dir.join("lock")).expect("the target directory can be written");
    turn.lock().expect("a file can be locked");
    if !dir.join("done").exists() {
        for (file, text) in files {
            files::write(dir.join(file), text);
        }
        complete(&dir)?;
        files::write(dir.join("done"), "");
    }
    Ok(dir)
}

/// Runs a command that needs a program and a registry, which may be unavailable.
fn fetched(command: &mut Command) -> Result<(), Missing> {
    let (program, output) = (command.get_program().display().to_string(), command.output());
    match output {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(format!("{program} is not installed"))
        }
        Err(error) => Err(format!("{program} cannot be run: {error}")),
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => {
            let printed = [output.stdout, output.stderr].concat();
            let printed = String::from_utf8_lossy(&printed).into_owned();
            let last =
                printed.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("it has failed");
            Err(format!("{program} could not fetch what the client needs: {last}"))
        }
    }
}
