//! Help, and the errors for invalid command lines.

use super::HELP;
use super::find::{Found, WORDS, find};
use super::tools;
use crate::exit::exit_code;
use crate::stdout::print;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};
use std::ffi::OsString;
use std::process::ExitCode;

/// etcd's exit code for an unsupported feature.
const BAD_FEATURE: u8 = 4;

/// Prints help, or what is wrong with a command's flags and arguments.
pub(super) fn report(found: &Found<'_>, error: &Error) -> ExitCode {
    match error.kind() {
        ErrorKind::DisplayHelp => match found.parse_rest() {
            Err(later) if later.kind() != ErrorKind::DisplayHelp => report(found, &later),
            _ => help(found),
        },
        ErrorKind::InvalidValue if !named(error, ContextKind::InvalidValue).is_empty() => {
            // Only the output format has a list of allowed values.
            eprintln!("Error: unsupported output format");
            ExitCode::from(BAD_FEATURE)
        }
        _ => {
            eprintln!("Error: {}", mistake(found.tool, found.command(), error));
            eprintln!("{}", usage(found.tool, &found.names()));
            ExitCode::FAILURE
        }
    }
}

/// For a line that names no command to run, but the tool or a group of commands: prints help, or
/// what is wrong with the line. Success means that the line asks for nothing but help: a script must
/// not go on after a command that does not exist.
pub(super) fn without_command(found: &Found<'_>) -> ExitCode {
    let elsewhere =
        |word: &str| tools::elsewhere(found.tool.get_name(), &[found.names(), vec![word]].concat());
    let word = found.first_word().map(|at| (at, found.rest[at].to_string_lossy()));
    match (found.parse_rest(), word) {
        (_, Some((_, word))) if found.path.is_empty() => {
            unknown_command(found, &word, elsewhere(&word))
        }
        (Err(error), _) if error.kind() == ErrorKind::DisplayHelp => help(found),
        // A word behind an unknown flag may be misread, unless another tool knows it.
        (Err(_), Some((at, word))) if at == 0 || elsewhere(&word).is_some() => {
            unknown_command(found, &word, elsewhere(&word))
        }
        (Err(error), _) => report(found, &error),
        (Ok(matches), _) => match matches.get_one::<OsString>(WORDS) {
            Some(word) if word != HELP => {
                let word = word.to_string_lossy();
                unknown_command(found, &word, elsewhere(&word))
            }
            _ => help(found),
        },
    }
}

/// Prints the help of the command that the words after `help` name.
pub(super) fn topic(found: &Found<'_>) -> ExitCode {
    if let Err(error) = found.parse_rest() {
        return report(found, &error);
    }
    let about = find(found.tool, &found.rest);
    if about.path.is_empty() && about.first_word().is_some() {
        let words: Vec<_> =
            about.rest.iter().map(|word| format!("`{}`", word.to_string_lossy())).collect();
        eprintln!("Unknown help topic [{}]", words.join(" "));
        // As in Go, where the help flag is not registered yet at this point.
        let tool = found.tool.clone().mut_arg("help", |help| help.hide(true));
        eprint!("{}", usage(&tool, &[]));
        return ExitCode::SUCCESS;
    }
    help(&about)
}

fn help(found: &Found<'_>) -> ExitCode {
    let names = found.names();
    let help = rendered(found.tool, &names, whole(found.tool, &names));
    exit_code("Error: ", print(help.as_bytes()))
}

/// A command's usage, which follows an error.
pub fn usage(root: &Command, names: &[&str]) -> String {
    let command = whole(root, names);
    rendered(root, names, command.about(None::<&str>).long_about(None::<&str>))
}

/// A command with its inherited flags.
fn whole(root: &Command, names: &[&str]) -> Command {
    let mut root = root.clone();
    root.build();
    let command = names.iter().try_fold(&root, |command, name| command.find_subcommand(name));
    command.unwrap_or(&root).clone()
}

/// A command's help, under its full name.
fn rendered(root: &Command, names: &[&str], command: Command) -> String {
    let mut name = root.get_name().to_owned();
    for one in names {
        name.push(' ');
        name.push_str(one);
    }
    command.bin_name(name).render_help().to_string()
}

/// The error message for a command line, as one line.
pub fn mistake(root: &Command, command: &Command, error: &Error) -> String {
    let flag = named(error, ContextKind::InvalidArg);
    let flag = flag.split([' ', '=', '[']).next().unwrap_or_default();
    let value = named(error, ContextKind::InvalidValue);
    match error.kind() {
        ErrorKind::UnknownArgument => match flag.strip_prefix("--") {
            Some(_) => format!("unknown flag: {flag}"),
            None if !flag.starts_with('-') => format!("unexpected argument {flag:?}"),
            None => {
                let first = flag.chars().nth(1).unwrap_or('-');
                format!("unknown shorthand flag: '{first}' in {flag}")
            }
        },
        ErrorKind::InvalidValue if value.is_empty() => match short_of(root, command, flag) {
            Some(short) if !std::env::args_os().any(|word| word == flag) => {
                format!("flag needs an argument: '{short}' in -{short}")
            }
            _ => format!("flag needs an argument: {flag}"),
        },
        ErrorKind::ValueValidation => {
            let why = std::error::Error::source(error).map_or(String::new(), ToString::to_string);
            let shown = match short_of(root, command, flag) {
                Some(short) => format!("-{short}, {flag}"),
                None => flag.to_owned(),
            };
            format!("invalid argument {value:?} for {shown:?} flag: {why}")
        }
        ErrorKind::MissingRequiredArgument => match error.get(ContextKind::InvalidArg) {
            Some(ContextValue::Strings(names)) => missing(names),
            _ => String::from("an argument is missing"),
        },
        _ => {
            let text = error.render().to_string();
            let line = text.lines().next().unwrap_or_default();
            line.strip_prefix("error: ").unwrap_or(line).to_owned()
        }
    }
}

/// The error for missing flags, or for missing arguments.
fn missing(names: &[String]) -> String {
    let flags = names.iter().filter_map(|name| name.strip_prefix("--")?.split(' ').next());
    let flags: Vec<String> = flags.map(|flag| format!("{flag:?}")).collect();
    match flags.is_empty() {
        true => format!("{} must be given", names.join(" and ")),
        false => format!("required flag(s) {} not set", flags.join(", ")),
    }
}

fn short_of(root: &Command, command: &Command, flag: &str) -> Option<char> {
    let args = command.get_arguments().chain(root.get_arguments());
    let mut args = args.filter(|arg| arg.get_long() == flag.strip_prefix("--"));
    args.find_map(clap::Arg::get_short)
}

/// `elsewhere` is another tool's command of that name.
fn unknown_command(found: &Found<'_>, word: &str, elsewhere: Option<String>) -> ExitCode {
    let name = found.full_name();
    eprintln!("Error: unknown command {word:?} for {name:?}");
    let lower = word.to_lowercase();
    let alike = |name: &&str| name.starts_with(&lower) || distance(&lower, name) <= 2;
    let names = found.command().get_subcommands().map(Command::get_name);
    let mut similar: Vec<String> = names.filter(alike).map(String::from).collect();
    similar.sort_unstable();
    similar.extend(elsewhere);
    if !similar.is_empty() {
        eprintln!("\nDid you mean this?");
        similar.iter().for_each(|name| eprintln!("\t{name}"));
        eprintln!();
    }
    eprintln!("Run '{name} --help' for usage.");
    ExitCode::FAILURE
}

/// The Levenshtein distance of two words.
pub(super) fn distance(one: &str, other: &str) -> usize {
    let other: Vec<char> = other.chars().collect();
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (at, c) in one.chars().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], at + 1);
        for (column, d) in other.iter().enumerate() {
            let changed = diagonal + usize::from(c != *d);
            diagonal = row[column + 1];
            row[column + 1] = changed.min(row[column] + 1).min(diagonal + 1);
        }
    }
    row[other.len()]
}

fn named(error: &Error, kind: ContextKind) -> &str {
    match error.get(kind) {
        Some(ContextValue::String(text)) => text,
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_alike_are_near() {
        assert_eq!(distance("wach", "watch"), 1);
        assert_eq!(distance("l", "del"), 2);
        assert_eq!(distance("", "abc"), 3);
        assert_eq!(distance("put", "put"), 0);
    }
}
