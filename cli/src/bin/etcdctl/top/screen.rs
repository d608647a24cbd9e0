//! Shows one report after the other: in the same place on a terminal, else below each other.

use keel_tools::exit::ExitError;
use keel_tools::stdout::print;
use std::io::IsTerminal;

/// Another screen without a cursor, on which long lines are cut off.
const OPEN: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const CLOSE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// Where reports are shown. A terminal is as before once this is dropped.
pub(super) struct Screen {
    is_terminal: bool,
}

impl Screen {
    pub(super) fn open(live: bool) -> Result<Screen, ExitError> {
        let is_terminal = live && std::io::stdout().is_terminal();
        if is_terminal {
            print(OPEN.as_bytes())?;
        }
        Ok(Screen { is_terminal })
    }

    pub(super) fn show(&mut self, report: &str) -> Result<(), ExitError> {
        if !self.is_terminal {
            return print(report.as_bytes());
        }
        let lines: Vec<&str> = report.lines().take(rows()).collect();
        print(format!("\x1b[H{}\x1b[K\x1b[J", lines.join("\x1b[K\r\n")).as_bytes())
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        if self.is_terminal {
            // The terminal may be gone.
            let _ = print(CLOSE.as_bytes());
        }
    }
}

/// The rows of the terminal.
fn rows() -> usize {
    #[cfg(unix)]
    if let Ok(size) = rustix::termios::tcgetwinsize(std::io::stdout())
        && size.ws_row > 0
    {
        return size.ws_row.into();
    }
    usize::MAX
}
