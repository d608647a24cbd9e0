//! A terminal, and what programs print on it.

use keel_load::child::{OwnedProcess, Signal};
use rustix::fs::{Mode, OFlags, open};
use rustix::process::{Pid, kill_process};
use rustix::pty::{grantpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use std::fs::File;
use std::io::{Read, Write};
use std::process::{Child, Command, ExitStatus};

/// A program on a terminal of its own. Killed when dropped.
pub struct Terminal {
    screen: File,
    printed: Vec<u8>,
    program: OwnedProcess,
}

impl Terminal {
    /// Starts a program whose input and output is a terminal.
    pub fn start(mut command: Command) -> Terminal {
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        let screen =
            open("/dev/ptmx", flags, Mode::empty()).expect("there is a terminal to be had");
        grantpt(&screen).and_then(|()| unlockpt(&screen)).expect("it is ours");
        let name = ptsname(&screen, Vec::new()).expect("it has another side");
        let side = || open(&name, flags, Mode::empty()).expect("that is ours, too");
        command.env("TERM", "xterm").stdin(side()).stdout(side()).stderr(side());
        let size = Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
        tcsetwinsize(&screen, size).expect("it can be given a size");
        let program = OwnedProcess::spawn(&mut command).expect("our own tool can be started");
        // The terminal ends when the last handle of its other side is closed, and `command` has
        // some.
        drop(command);
        Terminal { screen: File::from(screen), printed: Vec::new(), program }
    }

    /// Reads until one of these texts was printed; returns `false` if the program ends before that.
    pub fn wait_for(&mut self, any: &[&str]) -> bool {
        loop {
            let printed = String::from_utf8_lossy(&self.printed);
            if any.iter().any(|one| printed.contains(one)) {
                return true;
            }
            if !self.read() {
                return false;
            }
        }
    }

    /// Types a line.
    pub fn type_line(&mut self, line: &str) {
        writeln!(self.screen, "{line}").expect("the program reads it");
    }

    /// Types keys, and no end of a line.
    pub fn press(&mut self, keys: &str) {
        write!(self.screen, "{keys}").expect("the program reads it");
    }

    /// Reads more; returns whether there was any.
    fn read(&mut self) -> bool {
        let mut more = [0; 4096];
        // A terminal whose other side is closed returns an error, not an end.
        let read = self.screen.read(&mut more).unwrap_or(0);
        self.printed.extend_from_slice(&more[..read]);
        read > 0
    }

    /// Asks the program to end.
    pub fn terminate(&self) {
        self.program.signal(Signal::TERM);
    }

    /// Everything that was printed until the end, and the exit status.
    pub fn wait(mut self) -> (String, ExitStatus) {
        while self.read() {}
        let status = self.program.wait_blocking().expect("our own child can be waited for");
        (String::from_utf8_lossy(&self.printed).into_owned(), status)
    }
}

/// Asks a program to end. Not as Ctrl-C does it, since programs in the background ignore that.
pub fn terminate(program: &Child) {
    kill_process(Pid::from_child(program), Signal::TERM)
        .expect("our own child can be sent a signal");
}
