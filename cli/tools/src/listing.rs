//! Long lists on standard output, as readable text or as one JSON object, and how keys and values
//! look in them.

use crate::exit::ExitError;
use crate::formats::quoted;
use crate::stdout;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use keel_host::text::readable_json;
use serde_json::Value;
use std::io::Write;

/// Buffered standard output.
#[derive(Default)]
pub struct Page(Vec<u8>);

impl Page {
    /// An empty one.
    pub fn new() -> Page {
        Page(Vec::new())
    }

    /// Adds a line.
    pub fn line(&mut self, line: impl std::fmt::Display) -> Result<(), ExitError> {
        // A write to memory does not fail.
        let _ = writeln!(self.0, "{line}");
        if self.0.len() < 64 * 1024 {
            return Ok(());
        }
        self.turn()
    }

    /// Prints the buffer.
    pub fn turn(&mut self) -> Result<(), ExitError> {
        let printed = stdout::print(&self.0);
        self.0.clear();
        printed
    }
}

/// A JSON object that ends with a list, whose items are printed one by one.
pub struct JsonList {
    page: Page,
    first: bool,
}

impl JsonList {
    /// Begins the object with the fields of `head`, and the list called `name`.
    pub fn begin(head: Value, name: &str) -> Result<JsonList, ExitError> {
        let mut page = Page::new();
        let head = readable_json(&head.to_string());
        let head = head.strip_suffix('}').unwrap_or(&head);
        let comma = if head.len() > 1 { "," } else { "" };
        page.line(format_args!("{head}{comma}{}:[", Value::from(name)))?;
        Ok(JsonList { page, first: true })
    }

    /// Adds an item to the list.
    pub fn push(&mut self, item: &Value) -> Result<(), ExitError> {
        let comma = if std::mem::take(&mut self.first) { "" } else { "," };
        self.page.line(format_args!("{comma}{}", readable_json(&item.to_string())))
    }

    /// Ends list and object.
    pub fn end(mut self) -> Result<(), ExitError> {
        self.page.line("]}")?;
        self.page.turn()
    }
}

/// How JSON shows keys and values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonBytes {
    /// As base64, like etcd.
    Base64,
    /// As text if they are UTF-8, else as base64 in a field whose name ends with `_base64`.
    Text,
}

impl JsonBytes {
    /// The name and the value of the field that shows `bytes`.
    pub fn field(self, name: &str, bytes: &[u8]) -> (String, String) {
        match (self, std::str::from_utf8(bytes)) {
            (JsonBytes::Text, Ok(text)) => (name.to_owned(), text.to_owned()),
            (JsonBytes::Text, Err(_)) => (format!("{name}_base64"), STANDARD.encode(bytes)),
            (JsonBytes::Base64, _) => (name.to_owned(), STANDARD.encode(bytes)),
        }
    }
}

/// Base64, as in etcd's JSON output.
pub fn base64(bytes: &[u8]) -> Value {
    Value::from(STANDARD.encode(bytes))
}

/// Of a longer key or value, most reports show only so many bytes.
pub const LONGEST: usize = 64;

/// A key or value in readable form; a long one is cut.
pub fn shown(bytes: &[u8]) -> String {
    shown_up_to(LONGEST, bytes)
}

/// The same, cut behind `longest` bytes.
pub fn shown_up_to(longest: usize, bytes: &[u8]) -> String {
    match bytes.get(..longest) {
        Some(front) if bytes.len() > longest => {
            format!("{}... ({} bytes)", quoted(front), bytes.len())
        }
        _ => quoted(bytes),
    }
}
