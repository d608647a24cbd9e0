//! Go's error messages for files, which scripts look for.

use crate::exit::ExitError;
use std::io::{Error, ErrorKind};

/// The error for a file or directory that cannot be used: `open path: no such file or directory`.
pub fn path(verb: &str, path: &str, error: &Error) -> ExitError {
    ExitError::new(match error.kind() {
        ErrorKind::TimedOut => format!("timeout: another process holds the lock of {path}"),
        _ => format!("{verb} {path}: {}", why(error)),
    })
}

/// The system's error message as Go prints it: in lower case and without the number.
pub fn why(error: &Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error ") {
        Some((words, _)) => words.to_ascii_lowercase(),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_reported_in_gos_words() {
        let missing = std::fs::File::open("").expect_err("there is no such file");
        assert_eq!(path("stat", "x", &missing).line, "stat x: no such file or directory");
        assert_eq!(why(&Error::other("ours")), "ours");
    }
}
