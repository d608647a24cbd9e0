//! Secrets that stand where a path or an address belongs. Messages and logs would show them, so the line is refused first.

use super::find::Found;
use crate::exit::ExitError;
use clap::ArgMatches;
use keel_host::settings::endpoint::refuse_credentials;
use keel_host::settings::keys::has_key;

/// The flags with addresses that a log or a member list shows.
const ADDRESSES: [&str; 3] = ["endpoints", "advertise-client-url", "metrics-addr"];

/// Checks the values of a command's flags. Its other arguments are data, which may be anything.
pub(super) fn refuse_misplaced(found: &Found<'_>, matches: &ArgMatches) -> Result<(), ExitError> {
    for arg in found.command().get_arguments().chain(found.inherited()) {
        let Some(flag) = arg.get_long() else { continue };
        for value in matches.try_get_raw(arg.get_id().as_str()).ok().flatten().into_iter().flatten()
        {
            let value = value.to_string_lossy();
            if has_key(&value) {
                return Err(ExitError::new(format!(
                    "--{flag} holds a key or a certificate itself: save that in a PEM file, and name the file"
                )));
            }
            if ADDRESSES.contains(&flag) {
                value.split(',').try_for_each(refuse_credentials)?;
            }
        }
    }
    Ok(())
}
