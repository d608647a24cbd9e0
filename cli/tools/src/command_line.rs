//! Command lines as etcd's tools read them: the behaviour of Go's flags, on top of clap's parser.
//!
//! Flags may stand anywhere, also before the command. A switch takes a value after `=`, the last of
//! repeated flags counts, commands can be abbreviated, global flags have environment variables, and
//! errors have the text that scripts look for.

mod candidates;
mod completion;
mod find;
mod refusal;
mod secrets;
pub mod tools;
mod unread;

pub use completion::complete;
pub use refusal::{mistake, usage};
pub use unread::ToolVariables;

use crate::exit::{self, ExitError};
use clap::builder::{StyledStr, ValueParser};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, Parser};
use find::{Found, WORDS, find, needs_value};
use keel_host::settings::values;
use std::any::TypeId;
use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;
use unread::WholeLine;

/// Parses the process's command line.
///
/// # Errors
///
/// The exit code, after help or an error was printed.
pub fn parse<P: Parser>() -> Result<(P, ArgMatches), ExitCode> {
    parse_words(&Vec::from_iter(std::env::args_os().skip(1)))
}

/// [`parse`], for these words in the place of the process's arguments.
pub fn parse_words<P: Parser>(words: &[OsString]) -> Result<(P, ArgMatches), ExitCode> {
    let tool = with_help(P::command());
    if let Some(answered) = candidates::answer(&tool, words) {
        return Err(answered);
    }
    let found = find(&tool, words);
    if found.names() == [HELP] {
        return Err(refusal::topic(&found));
    }
    if found.command().has_subcommands() {
        return Err(refusal::without_command(&found));
    }
    matched(&found, &found.ordered())
}

/// A line in the order that clap reads: the tool's name, its commands, and then all else.
pub fn commands_first(tool: &Command, words: &[OsString]) -> Vec<OsString> {
    find(tool, words).ordered()
}

fn matched<P: Parser>(found: &Found<'_>, words: &[OsString]) -> Result<(P, ArgMatches), ExitCode> {
    let matches = found.tool.clone().try_get_matches_from(words);
    let parsed = matches.and_then(|matches| Ok((P::from_arg_matches(&matches)?, matches)));
    let (args, matches) = parsed.map_err(|error| refusal::report(found, &error))?;
    secrets::refuse_misplaced(found, innermost(&matches)).map_err(refused)?;
    Ok((args, matches))
}

/// The matches of the command that runs.
fn innermost(matches: &ArgMatches) -> &ArgMatches {
    matches.subcommand().map_or(matches, |(_, inner)| innermost(inner))
}

fn refused(error: ExitError) -> ExitCode {
    exit::exit_code("Error: ", Err(error))
}

/// The exit code of a tool that has ended; prints its error, and the command's usage where that
/// helps.
pub fn exit_code(tree: fn() -> Command, end: Result<(), ExitError>) -> ExitCode {
    let command = end.as_ref().err().and_then(|error| error.usage);
    let code = exit::exit_code("Error: ", end);
    if let Some(command) = command {
        eprintln!("{}", usage(&tree(), command));
    }
    code
}

/// The command that explains the others.
const HELP: &str = "help";

/// A tool's command tree with a `help` command that takes any words, as cobra's does.
fn with_help(command: Command) -> Command {
    let words = Arg::new(WORDS).num_args(0..).value_name("COMMAND").help("Command to explain");
    let help = Command::new(HELP).about("Shows the help of any command").arg(words);
    shaped(command.subcommand(help)).disable_help_subcommand(true)
}

/// Like [`parse`], with the environment variables of the flags that the command inherits:
/// `PREFIX_WRITE_OUT` sets `--write-out`.
///
/// # Errors
///
/// The exit code, as with [`parse`]. A variable in conflict with its flag is an error, too, and so is
/// one that nearly names a protecting flag.
pub fn with_environment<P: Parser>(
    variables: ToolVariables<'_>,
    matches: &ArgMatches,
) -> Result<(P, ArgMatches), ExitCode> {
    let tool = with_help(P::command());
    let typed: Vec<OsString> = std::env::args_os().skip(1).collect();
    let found = find(&tool, &typed);
    let mut words = found.ordered();
    let mut names = Vec::new();
    let matches = innermost(matches);
    for arg in found.inherited() {
        let Some(flag) = arg.get_long() else { continue };
        let name = variable(variables.prefix, flag);
        if let Some(value) = std::env::var_os(&name) {
            if matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine) {
                let what = "conflicting environment variable is shadowed by corresponding \
                            command-line flag (either unset environment variable or disable flag)";
                eprintln!("{}", log_line("fatal", what, &name));
                return Err(ExitCode::FAILURE);
            }
            if let Some(value) = in_force(arg, &name, value) {
                let mut word = OsString::from(format!("--{flag}="));
                word.push(value);
                words.insert(1 + found.path.len(), word);
            }
        }
        names.push(name);
    }
    let (args, matches) = matched(&found, &words)?;
    let line = WholeLine { found: &found, words: &words, matches: innermost(&matches) };
    variables.check_unread(&names, &line).map_err(refused)?;
    Ok((args, matches))
}

/// The name of a flag's environment variable.
pub fn variable(prefix: &str, flag: &str) -> String {
    format!("{prefix}_{}", flag.to_ascii_uppercase().replace('-', "_"))
}

/// The value that a variable gives its flag. An invalid one gets a warning, and changes nothing,
/// except that it turns a switch off, as in etcd: `INSECURE_TRANSPORT=no` must not mean plaintext.
fn in_force(flag: &Arg, name: &str, value: OsString) -> Option<OsString> {
    if value.is_empty() {
        return None;
    }
    let parser = Arg::new(WORDS).value_parser(flag.get_value_parser().clone());
    let parsed =
        Command::new("").arg(parser).try_get_matches_from(["".into(), "--".into(), value.clone()]);
    // An error of another kind is reported with the whole line.
    if !parsed.is_err_and(|error| error.kind() == ErrorKind::ValueValidation) {
        return Some(value);
    }
    if needs_value(flag) {
        warning("environment variable cannot be read", name);
        return None;
    }
    warning("environment variable is neither true nor false, and counts as false", name);
    Some("false".into())
}

fn warning(what: &str, variable: &str) {
    eprintln!("{}", log_line("warn", what, variable));
}

fn log_line(level: &str, what: &str, variable: &str) -> String {
    let line = serde_json::json!({
        "level": level, "msg": what, "environment-variable": variable,
    });
    line.to_string()
}

/// Makes a command tree behave like Go's. The text after the root's help follows every command's
/// help.
pub fn shaped(command: Command) -> Command {
    let hint = command.get_after_help().cloned().unwrap_or_default();
    shape(command, &hint, true)
}

fn shape(command: Command, hint: &StyledStr, root: bool) -> Command {
    // Where the root's help hides the global flags, it hides `--help`, too.
    let hidden = root && command.get_arguments().all(Arg::is_hide_set);
    let help = help_flag().action(ArgAction::Help).hide(hidden);
    let name = command.get_name().to_owned();
    let command = command
        .after_help(hint.clone())
        .infer_subcommands(true)
        .args_override_self(true)
        .disable_help_subcommand(!root)
        .disable_help_flag(true)
        .arg(help.help(format!("help for {name}")))
        .mut_args(shaped_arg);
    command.mut_subcommands(|inner| shape(inner, hint, false))
}

fn help_flag() -> Arg {
    Arg::new(HELP).short('h').long(HELP)
}

fn shaped_arg(arg: Arg) -> Arg {
    if matches!(arg.get_action(), ArgAction::SetTrue) {
        let default = arg.get_default_values().first().cloned().unwrap_or_else(|| "false".into());
        return arg
            .action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_value(default)
            .default_missing_value("true")
            .value_parser(ValueParser::new(values::boolean))
            .hide_default_value(true);
    }
    if arg.is_positional() {
        return arg;
    }
    let kind = arg.get_value_parser().type_id();
    let arg = if kind == TypeId::of::<i64>() {
        arg.value_parser(ValueParser::new(values::integer))
    } else if kind == TypeId::of::<u64>() {
        arg.value_parser(ValueParser::new(values::unsigned))
    } else if kind == TypeId::of::<Duration>() {
        arg.value_parser(ValueParser::new(values::duration))
    } else {
        arg
    };
    if arg.get_action().takes_values() { arg.allow_hyphen_values(true) } else { arg }
}

/// Parses a duration; [`shaped`] replaces this parser by Go's.
pub fn duration(text: &str) -> Result<Duration, String> {
    values::duration(text)
}
