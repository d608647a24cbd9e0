//! Progress bars for long work; hidden unless standard error is a terminal.

use indicatif::{ProgressBar, ProgressStyle};
use std::io::IsTerminal;

/// A bar that counts bytes.
#[must_use]
pub fn bytes(total: u64) -> ProgressBar {
    bar(total, "{bar:40} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left")
}

/// A bar that counts items.
#[must_use]
pub fn things(total: u64, what: &str) -> ProgressBar {
    bar(total, &format!("{{bar:40}} {{pos}} of {{len}} {what}, {{eta}} left"))
}

/// A bar that counts the seconds of work with a known duration.
#[must_use]
pub fn seconds(total: u64) -> ProgressBar {
    bar(total, "{bar:40} {pos} of {len} s")
}

fn bar(total: u64, template: &str) -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new(total);
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}
