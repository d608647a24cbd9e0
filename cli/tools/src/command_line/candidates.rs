//! Completion candidates, as the scripts that cobra writes ask for them:
//! `etcdctl __complete get --order ''`. Distributions ship such scripts.

use super::completion::{FORMATS, SHELLS};
use super::find::{Found, WORDS, find, needs_value};
use super::refusal::mistake;
use crate::stdout::print;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use std::ffi::OsString;
use std::process::ExitCode;

/// What the shell offers besides the candidates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Directive {
    Files,
    Nothing,
    Directories,
}

impl Directive {
    /// Cobra's number and name.
    fn shown(self) -> (u8, &'static str) {
        match self {
            Directive::Files => (0, "ShellCompDirectiveDefault"),
            Directive::Nothing => (4, "ShellCompDirectiveNoFileComp"),
            Directive::Directories => (16, "ShellCompDirectiveFilterDirs"),
        }
    }
}

/// Words that fit, each with a description, which may be empty.
type Candidates = (Vec<(String, String)>, Directive);

/// Answers a completion script. `None` if the line is none of its questions.
pub(super) fn answer(tool: &Command, words: &[OsString]) -> Option<ExitCode> {
    let (question, line) = words.split_first()?;
    let described = match question.to_str()? {
        "__complete" => true,
        "__completeNoDesc" => false,
        _ => return None,
    };
    let Some((typed, before)) = line.split_last() else {
        eprintln!("Error: requires at least 1 arg(s), only received 0");
        return Some(ExitCode::FAILURE);
    };
    let (list, directive) =
        candidates(tool, before, &typed.to_string_lossy()).unwrap_or_else(|why| {
            eprintln!("[Debug] [Error] {why}");
            (Vec::new(), Directive::Files)
        });
    let (number, name) = directive.shown();
    let lines = list.into_iter().map(|(word, about)| match about.as_str() {
        about if described && !about.is_empty() => format!("{word}\t{about}\n"),
        _ => format!("{word}\n"),
    });
    let text = lines.collect::<String>() + &format!(":{number}\n");
    if let Err(why) = print(text.as_bytes()) {
        eprintln!("Error: {why}");
        return Some(ExitCode::FAILURE);
    }
    eprintln!("Completion ended with directive: {name}");
    Some(ExitCode::SUCCESS)
}

/// The candidates for the last word of a line, of which `typed` is there already.
fn candidates(tool: &Command, before: &[OsString], typed: &str) -> Result<Candidates, String> {
    let mut found = find(tool, before);
    if found.path.is_empty() && found.first_word().is_some() {
        return Err(format!("unable to find a command for arguments: {}", shown(before)));
    }
    let only_words = found.rest.iter().any(|word| word == "--");
    let flag = if only_words { None } else { unfinished(&mut found, typed)? };
    let given = match found.parse_rest() {
        Ok(given) => given,
        Err(error) if error.kind() == ErrorKind::DisplayHelp => {
            return Ok((Vec::new(), Directive::Nothing));
        }
        Err(error) => {
            let (rest, why) = (shown(&found.rest), mistake(tool, found.command(), &error));
            return Err(format!("Error while parsing flags from args {rest}: {why}"));
        }
    };
    if let Some(flag) = flag {
        return Ok(values(flag));
    }
    let missing = flags(&found, &given, typed, Arg::is_required_set);
    if typed.starts_with('-') && !only_words {
        let all = || flags(&found, &given, typed, |_| true);
        return Ok((if missing.is_empty() { all() } else { missing }, Directive::Nothing));
    }
    let (mut list, directive) = match given.contains_id(WORDS) {
        true => (Vec::new(), Directive::Files),
        false => commands(found.command(), typed),
    };
    list.extend(missing);
    Ok((list, directive))
}

/// Words as Go prints a list.
fn shown(words: &[OsString]) -> String {
    let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
    format!("[{}]", words.join(" "))
}

/// The flag whose value is being typed. Its name is taken out of the line, which could not be
/// parsed with it.
fn unfinished<'a>(found: &mut Found<'a>, typed: &str) -> Result<Option<&'a Arg>, String> {
    let before = found.rest.last().map(|word| word.to_string_lossy().into_owned());
    let (name, joined) = match (typed.split_once('='), before) {
        (Some((name, _)), _) if name.starts_with('-') => (name.to_owned(), true),
        (_, Some(name)) if !typed.starts_with('-') && is_bare_flag(&name) => (name, false),
        _ => return Ok(None),
    };
    let Some(flag) = found.flag(&name) else {
        let (command, name) = (found.command().get_name(), name.trim_start_matches('-'));
        return Err(format!("Subcommand '{command}' does not support flag '{name}'"));
    };
    if !joined && !needs_value(flag) {
        return Ok(None);
    }
    if !joined {
        found.rest.pop();
    }
    Ok(Some(flag))
}

/// Whether a word is a flag without a value in it.
fn is_bare_flag(word: &str) -> bool {
    word.len() > 1 && word.starts_with('-') && !word.contains('=')
}

/// The values that a flag takes. As with cobra, the script leaves out those that do not fit.
fn values(flag: &Arg) -> Candidates {
    let values: &[&str] = match flag.get_long().unwrap_or_default() {
        "write-out" => &FORMATS,
        "consistency" => &["l", "s"],
        "order" => &["ASCEND", "DESCEND"],
        "sort-by" => &["CREATE", "KEY", "MODIFY", "VALUE", "VERSION"],
        "load" => &["small", "medium", "large", "xLarge"],
        name if name.ends_with("-dir") => return (Vec::new(), Directive::Directories),
        _ => &[],
    };
    (plain(values), Directive::Files)
}

fn plain(words: &[&str]) -> Vec<(String, String)> {
    words.iter().map(|word| (String::from(*word), String::new())).collect()
}

/// The names of flags that are `wanted`, without those that were given and can be given only once.
fn flags(
    found: &Found<'_>,
    given: &ArgMatches,
    typed: &str,
    wanted: impl Fn(&Arg) -> bool,
) -> Vec<(String, String)> {
    let open = |flag: &&Arg| {
        let on_command_line =
            given.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine);
        let again = !on_command_line || matches!(flag.get_action(), ArgAction::Append);
        again && !flag.is_hide_set() && wanted(flag)
    };
    let mut inherited: Vec<&Arg> = found.inherited().filter(&open).collect();
    let mut own: Vec<&Arg> = found.own().filter(&open).collect();
    inherited.sort_by_key(|flag| flag.get_long());
    own.sort_by_key(|flag| flag.get_long());
    let names = inherited.into_iter().chain(own).flat_map(|flag| {
        let long = flag.get_long().map(|long| format!("--{long}"));
        let short = flag.get_short().map(|short| format!("-{short}"));
        let about = flag.get_help().map(ToString::to_string).unwrap_or_default();
        [long, short].into_iter().flatten().map(move |name| (name, about.clone()))
    });
    names.filter(|(name, _)| name.starts_with(typed)).collect()
}

/// The subcommands, or what a command takes as its first argument.
fn commands(command: &Command, typed: &str) -> Candidates {
    let mut list: Vec<_> = command
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set())
        .map(|inner| {
            let about = inner.get_about().map(ToString::to_string).unwrap_or_default();
            (inner.get_name().to_owned(), about)
        })
        .collect();
    list.sort();
    if command.get_name() == "completion" {
        list = plain(&SHELLS);
    }
    let directive = if list.is_empty() { Directive::Files } else { Directive::Nothing };
    list.retain(|(name, _)| name.starts_with(typed));
    (list, directive)
}
