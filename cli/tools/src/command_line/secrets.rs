//! Secrets that stand where a path or an address belongs. Messages and logs would show them, so the line is refused first.

use super::find::Found;
use crate::exit::ExitError;
use clap::ArgMatches;
use keel_host::settings::endpoint::refuse_credentials;

/// Signs of a private key: its label in PEM, and the start of PEM in base64, as a kubeconfig has it.
const KEY_SIGNS: [&str; 2] = ["PRIVATE KEY-----", "LS0tLS1CRUdJTi"];

/// Checks the values of a command's flags. Its other arguments are data, which may be anything.
pub(super) fn refuse_misplaced(found: &Found<'_>, matches: &ArgMatches) -> Result<(), ExitError> {
    for arg in found.command().get_arguments().chain(found.inherited()) {
        let Some(flag) = arg.get_long() else { continue };
        for value in matches.try_get_raw(arg.get_id().as_str()).ok().flatten().into_iter().flatten()
        {
            let value = value.to_string_lossy();
            if KEY_SIGNS.iter().any(|sign| value.contains(sign)) {
                return Err(ExitError::new(format!(
                    "--{flag} holds a key or a certificate itself: save that in a PEM file, and name the file"
                )));
            }
            if flag == "endpoints" {
                value.split(',').try_for_each(refuse_credentials)?;
            }
        }
    }
    Ok(())
}
