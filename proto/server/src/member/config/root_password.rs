//! The password with which the autopilot creates the user root.

use crate::identity::passwords::PASSWORD_BYTES_MAX;
use keel_host::Logger;
use keel_host::text::{decode, invisible_end};
use secrecy::{ExposeSecret, SecretString};

/// A password that can be hashed.
#[derive(Clone, Debug)]
pub struct RootPassword(SecretString);

impl RootPassword {
    /// Checks a password.
    ///
    /// # Errors
    ///
    /// It is empty, too long, or not one line of text.
    pub fn new(password: String) -> Result<RootPassword, String> {
        if password.trim().is_empty() {
            Err(String::from("the password must not be empty"))
        } else if password.contains(['\n', '\r', '\0']) {
            Err(String::from("the password must be one line of text"))
        } else if password.len() > PASSWORD_BYTES_MAX {
            Err(format!("the password must have at most {PASSWORD_BYTES_MAX} bytes"))
        } else {
            Ok(RootPassword(password.into()))
        }
    }

    /// Reads the content of a file, without a byte-order mark and final line breaks. Spaces count.
    ///
    /// # Errors
    ///
    /// As [`new`](RootPassword::new), or the file has an unknown encoding.
    pub fn from_file_content(content: &[u8]) -> Result<RootPassword, String> {
        let text = decode(content).exact().map_err(|error| error.to_string())?;
        RootPassword::new(text.trim_end_matches(['\r', '\n']).to_owned())
    }

    /// Warns if whoever reads the file would type another password. It stays as it is: it may be in use.
    pub(in crate::member) fn warn_of_invisible_end(&self, logger: &Logger) {
        if let Some(end) = invisible_end(self.expose()) {
            logger.warn(
                "a space or an invisible character in --autopilot-root-password-file is part of \
                 the password; if it is a mistake, remove it and run `etcdctl user passwd root`",
                &[("position", end.into())],
            );
        }
    }

    pub(in crate::member) fn expose(&self) -> &str {
        self.0.expose_secret()
    }
}
