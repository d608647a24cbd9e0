//! Examples of what no seed draws: logs, certificates, odd URLs, complete setups, and what only one server takes. The
//! table has what a real etcd said to each line; no server is started here.

use crate::only_keel_refuses;
use keel_process::parser::{Invocation, Settings, check};
use keel_testing::cannot_run;
use keel_testing::files::{self, temp_dir};
use keel_testing::openssl::openssl;
use keel_tools::exit::ExitError;
use std::ffi::OsString;
use std::path::Path;

/// What the table has for a setting with which a server starts, and for one with which it does not.
const TAKES: &str = "takes";
const REFUSES: &str = "refuses";
/// Below this line of the table, ours refuses what etcd takes.
const MISSING: &str = "## Where ours refuses what starts an etcd";

#[test]
fn what_starts_an_etcd_starts_ours() {
    let dir = temp_dir();
    if let Err(why) = make_files(dir.path()) {
        cannot_run(why);
    }
    // Default data directories are relative. No other test here uses a relative path.
    std::env::set_current_dir(dir.path()).expect("the directory is there");
    let table = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/parity/settings/recorded.txt");
    let written = files::read_to_string(&table);
    let (mut actual, mut unexpected, mut missing) = (String::new(), Vec::new(), false);
    for line in written.lines() {
        missing |= line == MISSING;
        if line.is_empty() || line.starts_with('#') {
            actual.push_str(&format!("{line}\n"));
            continue;
        }
        let (etcd, setting) = line.split_once(' ').expect("three columns");
        let (_, setting) = setting.trim_start().split_once(' ').expect("three columns");
        let setting = setting.trim_start();
        let refused = ours(setting, dir.path()).err();
        let ours = if refused.is_none() { TAKES } else { REFUSES };
        let is_listed = refused.as_ref().is_none_or(|it| only_keel_refuses(&it.line).is_ok());
        if etcd == TAKES && ((ours == REFUSES) != missing || !is_listed) {
            let why = refused.map_or(String::from("it is there by now"), |refused| refused.line);
            unexpected.push(format!("{setting}: {why}"));
        }
        actual.push_str(&format!("{etcd:8}{ours:8}{setting}\n"));
    }
    if std::env::var_os("REWRITE").is_some() {
        files::write(&table, &actual);
    }
    assert!(unexpected.is_empty(), "etcd starts with these:\n{}", unexpected.join("\n"));
    assert!(actual == written, "REWRITE=1 writes the table anew");
}

/// The files that settings name.
fn make_files(dir: &Path) -> Result<(), String> {
    let new = "req -x509 -newkey rsa:2048 -nodes -days 30";
    openssl(dir, &format!("{new} -keyout ca.key -out ca.crt -subj /CN=ca"))?;
    let signed = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE";
    openssl(dir, &format!("{new} {signed} -keyout server.key -out server.crt -subj /CN=root"))?;
    openssl(dir, "genrsa -out jwt.key 2048")?;
    openssl(dir, "rsa -in jwt.key -pubout -out jwt.pub")
}

/// What ours says to a setting; the head of the table explains its form.
fn ours(setting: &str, dir: &Path) -> Result<(), ExitError> {
    let setting = setting.replace("{dir}", &dir.display().to_string());
    let (args, environment) = match setting.strip_prefix("file:") {
        Some(text) => {
            let file = dir.join("etcd.yaml");
            let escaped = [("\\n", "\n"), ("\\r", "\r"), ("\\t", "\t"), ("\\ufeff", "\u{feff}")];
            let text = text.strip_prefix(' ').unwrap_or(text).to_owned();
            let text = escaped.iter().fold(text, |text, (from, to)| text.replace(from, to));
            files::write(&file, text);
            (vec![format!("--config-file={}", file.display())], Vec::new())
        }
        None => words(&setting),
    };
    match Settings::read(args, environment)? {
        Invocation::Serve(settings) => Ok(check(&settings)?),
        other => panic!("{setting} asks for no server: {other:?}"),
    }
}

/// The arguments and variables in a line.
fn words(line: &str) -> (Vec<String>, Vec<(OsString, OsString)>) {
    let mut all: Vec<String> = Vec::new();
    for word in line.split(' ') {
        let name = word.split_once('=').map_or("", |(name, _)| name);
        let variable = !name.is_empty() && name.chars().all(|c| c.is_ascii_uppercase() || c == '_');
        let flag = word
            .strip_prefix('-')
            .is_some_and(|rest| rest.starts_with(|c: char| c == '-' || c.is_ascii_lowercase()));
        match all.last_mut().filter(|_| !variable && !flag) {
            Some(last) => last.push_str(&format!(" {word}")),
            None => all.push(word.to_owned()),
        }
    }
    let (flags, variables): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|word| word.starts_with('-'));
    // `--name value` is two arguments.
    let apart = |word: String| match word.split_once(' ') {
        Some((flag, value)) if !flag.contains('=') => vec![flag.to_owned(), value.to_owned()],
        _ => vec![word],
    };
    let variable = |word: String| {
        let (name, value) = word.split_once('=').expect("a variable has a value");
        (name.into(), value.into())
    };
    (flags.into_iter().flat_map(apart).collect(), variables.into_iter().map(variable).collect())
}
