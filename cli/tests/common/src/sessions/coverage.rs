//! Checks that the sessions contain every command in every format.

use super::formats::Format;
use super::text::{Line, steps};
use clap::Command;
use std::collections::BTreeSet;

/// A command that needs fewer formats.
pub struct Exception {
    /// The command; its subcommands are included.
    pub command: &'static str,
    /// The number of formats that are enough.
    pub enough: usize,
    /// Why they are.
    pub reason: &'static str,
}

/// A command and a format.
type Covered = (String, String);

/// The commands and formats that no session contains, and the exceptions that are not needed.
pub fn missing(
    tree: &Command,
    sessions: &[String],
    formats: &[Format],
    exceptions: &[Exception],
) -> Vec<String> {
    let covered: BTreeSet<Covered> =
        sessions.iter().flat_map(|session| covered(tree, session)).collect();
    let mut missing = Vec::new();
    let mut needed = BTreeSet::new();
    for command in leaves(tree, "") {
        let lacks: Vec<String> = formats
            .iter()
            .map(|format| format.name())
            .filter(|format| !covered.contains(&(command.clone(), format.clone())))
            .collect();
        if lacks.is_empty() {
            continue;
        }
        let exception = exceptions.iter().find(|one| covers(one.command, &command));
        if let Some(exception) = exception {
            assert!(!exception.reason.is_empty(), "an exception says why");
            needed.insert(exception.command);
        }
        if formats.len() - lacks.len() < exception.map_or(formats.len(), |one| one.enough) {
            missing.push(format!("no session runs `{command}` as {}", lacks.join(", ")));
        }
    }
    let idle = exceptions.iter().filter(|one| !needed.contains(one.command));
    missing.extend(idle.map(|one| format!("`{}` is no exception", one.command)));
    missing
}

fn covers(exception: &str, command: &str) -> bool {
    command.strip_prefix(exception).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

/// All commands without subcommands, under their full names.
pub fn leaves(command: &Command, path: &str) -> Vec<String> {
    let mut found = Vec::new();
    for inner in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        let path = format!("{path} {}", inner.get_name()).trim_start().to_owned();
        let below = leaves(inner, &path);
        found.extend(if below.is_empty() { vec![path] } else { below });
    }
    found
}

/// The commands and formats in a session: those that succeeded, and formats that are not supported.
fn covered(tree: &Command, session: &str) -> Vec<Covered> {
    let steps = steps(session);
    let mut covered = Vec::new();
    for (at, step) in steps.iter().enumerate() {
        let (line, output) = step.split_once('\n').expect("a step is a line at least");
        let Some((verb, rest)) = line.split_at_checked(2) else { continue };
        match verb {
            "$ " | "% " => covered.extend(format_of(tree, rest).filter(|_| is_good(output))),
            "& " => {
                let (name, rest) = rest.split_once(' ').expect("a job has a name");
                let end = steps[at..].iter().find(|step| step.starts_with(&format!(". {name}")));
                let output = end.and_then(|end| end.split_once('\n')).map_or("", |end| end.1);
                covered.extend(format_of(tree, rest).filter(|_| is_good(output)));
            }
            "* " | "^ " => {
                let Some((command, _)) = format_of(tree, rest) else { continue };
                for (formats, output) in sections(output) {
                    let formats = formats.filter(|_| is_good(&output)).map(String::from);
                    covered.extend(formats.map(|format| (command.clone(), format)));
                }
            }
            _ => {}
        }
    }
    covered
}

/// The formats above each output, and the output.
fn sections(output: &str) -> Vec<(impl Iterator<Item = &str>, String)> {
    let mut sections: Vec<(&str, String)> = Vec::new();
    for line in output.lines() {
        let formats = line.strip_prefix('[').and_then(|line| line.strip_suffix(']'));
        let known = |format: &str| super::formats::WITH_HEX.iter().any(|one| one.name() == format);
        match formats.filter(|formats| formats.split(", ").all(known)) {
            Some(formats) => sections.push((formats, String::new())),
            None => sections.iter_mut().last().into_iter().for_each(|(_, output)| {
                output.push_str(line);
                output.push('\n');
            }),
        }
    }
    sections.into_iter().map(|(formats, output)| (formats.split(", "), output)).collect()
}

/// Whether the output contains no error, except for an unsupported format.
fn is_good(output: &str) -> bool {
    let mut errors = output.lines().filter_map(|line| line.strip_prefix("! Error: "));
    errors.all(|error| {
        error.ends_with("not supported as output format")
            || error.contains("is only for `--write-out=")
            || error.starts_with("marshal unsupported for type ")
    })
}

/// The command in a line, and its format.
fn format_of(tree: &Command, line: &str) -> Option<Covered> {
    let words = [vec![tree.get_name().to_owned()], Line::of(line).words].concat();
    let matches = tree.clone().try_get_matches_from(words).ok()?;
    let (mut path, mut inner) = (Vec::new(), &matches);
    while let Some((name, below)) = inner.subcommand() {
        path.push(name);
        inner = below;
    }
    let format = inner.get_raw("write_out")?.next_back()?.to_str()?;
    let hex = matches!(inner.try_get_one::<bool>("hex"), Ok(Some(true)));
    Some((path.join(" "), format!("{format}{}", if hex { " --hex" } else { "" })))
}
