//! Shows one report after the other: in the same place on a terminal, else below each other.

use super::layout::{ListStyle, ReportText, ScreenSize};
use keel_tools::exit::ExitError;
use keel_tools::stdout::{print, say};
#[cfg(unix)]
use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use std::io::{self, IsTerminal, Read};
use tokio::sync::oneshot;

/// Another screen without a cursor, on which long lines are cut off.
const OPEN: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const CLOSE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// Where reports are shown. A terminal is as before once this is dropped.
pub(super) struct Screen {
    style: ListStyle,
    is_live: bool,
    keyboard: Option<Keyboard>,
}

impl Screen {
    pub(super) fn open(live: bool, style: ListStyle) -> Result<Screen, ExitError> {
        let is_live = live && io::stdout().is_terminal();
        let keyboard = is_live.then(Keyboard::take).flatten();
        if is_live {
            print(OPEN.as_bytes())?;
        }
        Ok(Screen { style, is_live, keyboard })
    }

    /// Whether each report replaces the one before.
    pub(super) fn is_live(&self) -> bool {
        self.is_live
    }

    pub(super) fn show(&self, report: ReportText) -> Result<(), ExitError> {
        let Some(size) = terminal_size() else {
            let home = if self.is_live { "\x1b[H\x1b[J" } else { "" };
            return print(format!("{home}{}", report.whole(self.style)).as_bytes());
        };
        if !self.is_live {
            return say(report
                .fitted(self.style, ScreenSize { height: usize::MAX, ..size })
                .join("\n"));
        }
        let mut lines = report.fitted(self.style, size);
        lines.resize(size.height, String::new());
        // A line is erased before it is written: afterwards a full one would lose its last character.
        print(format!("\x1b[H\x1b[K{}", lines.join("\r\n\x1b[K")).as_bytes())
    }

    /// Waits until `q` is typed.
    pub(super) async fn quit(&self) {
        let (typed, quit) = oneshot::channel();
        if self.keyboard.is_some() {
            // The read cannot be cancelled, so the thread ends with the process.
            std::thread::spawn(move || {
                let mut keys = io::stdin().lock().bytes().map_while(Result::ok);
                keys.any(|key| key.eq_ignore_ascii_case(&b'q')).then(|| typed.send(()))
            });
        } else {
            drop(typed);
        }
        if quit.await.is_err() {
            std::future::pending().await
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        if self.is_live {
            // The terminal may be gone.
            let _ = print(CLOSE.as_bytes());
        }
    }
}

/// A terminal that hands over each key at once, without an echo; on Windows whole lines.
struct Keyboard {
    /// The modes that it gets back.
    #[cfg(unix)]
    former: Termios,
}

#[cfg(unix)]
impl Keyboard {
    /// `None` if standard input is no terminal, or another job's: touching that would stop this process.
    fn take() -> Option<Keyboard> {
        if termios::tcgetpgrp(io::stdin()).is_ok_and(|job| job != rustix::process::getpgrp()) {
            return None;
        }
        let former = termios::tcgetattr(io::stdin()).ok()?;
        let mut modes = former.clone();
        modes.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        modes.special_codes[SpecialCodeIndex::VMIN] = 1;
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &modes).ok()?;
        Some(Keyboard { former })
    }
}

#[cfg(unix)]
impl Drop for Keyboard {
    fn drop(&mut self) {
        // The terminal may be gone.
        let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.former);
    }
}

#[cfg(windows)]
impl Keyboard {
    fn take() -> Option<Keyboard> {
        io::stdin().is_terminal().then_some(Keyboard {})
    }
}

/// `None` if standard output is no terminal, or does not tell it.
fn terminal_size() -> Option<ScreenSize> {
    #[cfg(unix)]
    if let Ok(size) = termios::tcgetwinsize(io::stdout())
        && size.ws_row > 0
        && size.ws_col > 0
    {
        return Some(ScreenSize { width: size.ws_col.into(), height: size.ws_row.into() });
    }
    None
}
