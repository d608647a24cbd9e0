//! Completion scripts: there is one for each shell, and those that Debian has can parse theirs.

use crate::tool::{Tool, ToolOutput};
use std::io::Write;
use std::path::Path;
use tempfile::NamedTempFile;

const SHELLS: [&str; 4] = ["bash", "zsh", "fish", "powershell"];

/// Checks that all scripts of a tool contain these commands and can be parsed.
pub fn check_completion(tool: &Path, commands: &[&str]) {
    for shell in SHELLS {
        let script = Tool::new(tool).ok(&["completion", shell]);
        for command in commands {
            assert!(script.contains(command), "{shell} lacks {command}");
        }
        let mut file = NamedTempFile::new().expect("a temporary file can be made");
        file.write_all(script.as_bytes()).expect("it can be written");
        if shell != "powershell" {
            // Parses the script without running it.
            Tool::new(shell).args("-n").ok(&[file.path()]);
        }
    }
}

/// What a tool answers a completion script of cobra's for the last word of a line: the candidates and
/// cobra's directive.
pub fn answer(tool: &Path, line: &str) -> String {
    let output = ToolOutput::of(crate::command(tool).arg("__completeNoDesc").args(line.split(' ')));
    output.ok().lines().collect::<Vec<_>>().join(" ")
}

/// The candidates for the last word of a line in bash, with the tool's own script; sorted.
pub fn candidates(tool: &Path, line: &str) -> String {
    let name = tool.file_name().expect("a tool has a name").to_string_lossy();
    let program = format!(
        r#"source <("$1" completion bash); COMP_WORDS=({name} "${{@:2}}"); COMP_CWORD=$(($# - 1))
        _{name} {name} "${{@: -1}}" "${{COMP_WORDS[-2]}}"; echo "${{COMPREPLY[@]}}""#
    );
    let mut bash = crate::command("bash");
    let bash = bash.args(["-c", &program, "bash"]).arg(tool).args(line.split(' '));
    let output = ToolOutput::of(bash).ok();
    let mut words: Vec<&str> = output.split_whitespace().collect();
    words.sort_unstable();
    words.join(" ")
}
