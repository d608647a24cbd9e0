//! Passwords from standard input. On a terminal they are prompted for, and not echoed.

use keel_host::text::invisible_end;
use keel_tools::exit::ExitError;
use keel_tools::{go_errors, stdout};
#[cfg(unix)]
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use secrecy::{ExposeSecret, SecretString};
use std::fs::File;
use std::io::{self, Read};

/// Prompts for a password.
#[cfg(unix)]
pub(super) fn ask(prompt: &str) -> Result<SecretString, ExitError> {
    // Before the prompt: the response may come at once.
    let hidden = Hidden::typing();
    stdout::print(prompt.as_bytes())?;
    let line = line();
    drop(hidden);
    // The end of the typed line was not echoed.
    stdout::print(b"\n")?;
    Ok(password_in(&line?))
}

/// Prompts for a password.
#[cfg(windows)]
pub(super) fn ask(prompt: &str) -> Result<SecretString, ExitError> {
    stdout::print(prompt.as_bytes())?;
    let line = match io::IsTerminal::is_terminal(&io::stdin()) {
        true => rpassword::read_password().map_err(|error| unread(&error)),
        false => line(),
    };
    Ok(password_in(&line?))
}

/// Prompts for a user's new password, twice.
pub(super) fn ask_for_new(name: &str) -> Result<SecretString, ExitError> {
    let ask = |prompt: String| {
        ask(&prompt).map_err(|failed| failed.behind("failed to ask password").with_code(128))
    };
    let password = ask(format!("Password of {name}: "))?;
    if password.expose_secret().is_empty() {
        return Err(ExitError::arguments("empty password"));
    }
    let again = ask(format!("Type password of {name} again for confirmation: "))?;
    if again.expose_secret() != password.expose_secret() {
        return Err(ExitError::arguments("given passwords are different"));
    }
    Ok(password)
}

/// Reads a password without a prompt. As at the prompt, it may have spaces inside.
pub(super) fn read() -> Result<SecretString, ExitError> {
    Ok(password_in(&line()?))
}

/// A line without white space at its ends. Other invisible characters stay, as in etcd, such as the
/// byte-order mark of a file.
fn password_in(line: &str) -> SecretString {
    let password = line.trim();
    if let Some(end) = invisible_end(password) {
        eprintln!("Warning: an invisible character at the {end} of the password is part of it.");
    }
    password.into()
}

/// Reads a line and not a byte more: what follows may be a value, or another program's input.
fn line() -> Result<String, ExitError> {
    #[cfg(unix)]
    let stdin = std::os::fd::AsFd::as_fd(&io::stdin()).try_clone_to_owned();
    #[cfg(windows)]
    let stdin = std::os::windows::io::AsHandle::as_handle(&io::stdin()).try_clone_to_owned();
    let mut stdin = File::from(stdin.map_err(|error| unread(&error))?);
    let mut line = Vec::new();
    let mut byte = [0];
    while stdin.read(&mut byte).map_err(|error| unread(&error))? > 0 && byte != *b"\n" {
        line.extend(byte);
    }
    String::from_utf8(line).map_err(|_| unread(&io::Error::other("the password is not UTF-8")))
}

fn unread(error: &io::Error) -> ExitError {
    ExitError::new(format!("failed during password entry: {}", go_errors::why(error)))
}

/// A terminal that does not echo; dropping this restores it. If a signal ends the program, the
/// shell restores its terminal's modes.
#[cfg(unix)]
struct Hidden(Termios);

#[cfg(unix)]
impl Hidden {
    /// `None` if standard input is no terminal, or its echo cannot be turned off.
    fn typing() -> Option<Hidden> {
        let shown = tcgetattr(io::stdin()).ok()?;
        let mut modes = shown.clone();
        modes.local_modes.remove(LocalModes::ECHO);
        tcsetattr(io::stdin(), OptionalActions::Now, &modes).ok()?;
        Some(Hidden(shown))
    }
}

#[cfg(unix)]
impl Drop for Hidden {
    fn drop(&mut self) {
        // A closed terminal echoes nothing anyway.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}
