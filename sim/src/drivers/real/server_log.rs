//! Follows what a member prints, over all its starts. keel and etcd use the same words.

use super::privacy::create_log;
use serde_json::Value;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

pub(super) struct ServerLog {
    writer: File,
    reader: BufReader<File>,
    /// A line whose end is not written yet.
    partial: Vec<u8>,
    last_error: String,
    /// After a fatal error come stack traces and usage texts, which say less.
    has_fatal_error: bool,
}

impl ServerLog {
    pub(super) fn create(path: &Path) -> io::Result<ServerLog> {
        Ok(ServerLog {
            writer: create_log(path)?,
            reader: BufReader::new(File::open(path)?),
            partial: Vec::new(),
            last_error: String::new(),
            has_fatal_error: false,
        })
    }

    pub(super) fn writer(&self) -> io::Result<File> {
        self.writer.try_clone()
    }

    pub(super) fn next_line(&mut self) -> io::Result<Option<String>> {
        self.reader.read_until(b'\n', &mut self.partial)?;
        if !self.partial.ends_with(b"\n") {
            return Ok(None);
        }
        let line = String::from_utf8_lossy(&self.partial).trim().to_owned();
        self.partial.clear();
        if !self.has_fatal_error && !line.is_empty() && !line.starts_with(r#"{"level":"info""#) {
            (self.last_error, self.has_fatal_error) = error_in(&line);
        }
        Ok(Some(line))
    }

    pub(super) fn last_error(&self) -> &str {
        &self.last_error
    }

    pub(super) fn forget_error(&mut self) {
        (self.last_error, self.has_fatal_error) = (String::new(), false);
    }
}

/// The message of a line, and whether it is fatal. Panics and wrong flags are printed as plain text.
fn error_in(line: &str) -> (String, bool) {
    let Ok(fields) = serde_json::from_str::<Value>(line) else { return (line.to_owned(), true) };
    let parts: Vec<&str> = ["msg", "error"].iter().filter_map(|it| fields[it].as_str()).collect();
    let is_fatal = matches!(fields["level"].as_str(), Some("fatal" | "panic"));
    (parts.join(": ").replace(char::is_control, " "), is_fatal)
}

/// The role and the term in a line such as "8e9e05c5 became leader at term 2".
pub(super) fn role_change(line: &str) -> Option<(&str, u64)> {
    let (role, rest) = line.split_once(" became ")?.1.split_once(" at term ")?;
    Some((role, rest.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()?))
}
