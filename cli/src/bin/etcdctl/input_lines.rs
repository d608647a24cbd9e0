//! The lines of standard input for `txn` and `watch`. They are bytes, as keys and values are.

use encoding_rs::{Encoding, UTF_8};
use keel_tools::exit::ExitError;
use std::io::BufRead;

/// A reader of standard input.
#[derive(Debug, Default)]
pub(super) struct InputLines {
    has_begun: bool,
}

impl InputLines {
    /// The next line, without its line feed. As in etcd, the end of the input is an error, also in
    /// the middle of a line: the line may be cut short.
    pub(super) fn read(&mut self) -> Result<Vec<u8>, ExitError> {
        let mut line = Vec::new();
        let length = std::io::stdin().lock().read_until(b'\n', &mut line);
        length.map_err(|error| ExitError::input(error.to_string()))?;
        if !std::mem::replace(&mut self.has_begun, true) {
            line = without_byte_order_mark(&line)?.to_vec();
        }
        match line.pop() {
            Some(b'\n') => Ok(line),
            _ => Err(ExitError::input("EOF")),
        }
    }
}

/// The input is not decoded, since a key or a value may be any bytes.
fn without_byte_order_mark(line: &[u8]) -> Result<&[u8], ExitError> {
    match Encoding::for_bom(line) {
        None => Ok(line),
        Some((encoding, length)) if encoding == UTF_8 => Ok(&line[length..]),
        Some(_) => Err(ExitError::input("the input is in UTF-16: save it as UTF-8")),
    }
}

/// A line without the white space at its ends, which includes that outside ASCII.
pub(super) fn trimmed(line: &[u8]) -> &[u8] {
    let head = line.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let line = &line[head.len() - head.trim_start().len()..];
    let last = line.utf8_chunks().last().filter(|chunk| chunk.invalid().is_empty());
    let tail = last.map_or("", |chunk| chunk.valid());
    &line[..line.len() - (tail.len() - tail.trim_end().len())]
}
