//! Completion scripts.

use crate::exit::ExitError;
use crate::stdout::print;
use clap::Command;
use clap_complete::Shell;

pub(super) const SHELLS: [&str; 4] = ["bash", "zsh", "fish", "powershell"];
pub(super) const FORMATS: [&str; 5] = ["fields", "json", "protobuf", "simple", "table"];

/// Prints a tool's completion script for a shell.
pub fn complete(tree: Command, words: &[String]) -> Result<(), ExitError> {
    let name = tree.get_name().to_owned();
    let [word] = words else {
        let line = format!("accepts 1 arg(s), received {}", words.len());
        return Err(ExitError::new(line).with_usage(&["completion"]));
    };
    let shell = match word.as_str() {
        "bash" => Shell::Bash,
        "zsh" => Shell::Zsh,
        "fish" => Shell::Fish,
        "powershell" => Shell::PowerShell,
        _ => {
            let line = format!("invalid argument {word:?} for \"{name} completion\"");
            return Err(ExitError::new(line).with_usage(&["completion"]));
        }
    };
    // Values that are only checked after parsing can be completed, too.
    let mut tree = tree
        .mut_arg("write_out", |arg| arg.value_parser(FORMATS))
        .mut_subcommand("completion", |command| {
            command.mut_arg("words", |arg| arg.value_parser(SHELLS))
        });
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut tree, name, &mut script);
    print(&script)
}
