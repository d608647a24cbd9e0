//! Reading what is encrypted. A key that is missing has an exit code of its own, since it says nothing
//! about the backup.

use crate::exit::ExitError;
use keel_storage::encryption::{Identities, Undecryptable};
use std::path::PathBuf;

/// The exit code for a secret key that is missing or wrong.
const NO_KEY: u8 = 3;

/// Reads the files that `--identity` names.
pub fn identities(paths: &[PathBuf]) -> Result<Identities, ExitError> {
    let read = Identities::read(paths);
    read.map_err(|why| ExitError::new(format!("--identity: {why}")).with_code(NO_KEY))
}

/// The error for an object or a file that cannot be decrypted.
pub(crate) fn undecryptable(name: &str, identities: &Identities, why: Undecryptable) -> ExitError {
    let error = ExitError::new(format!("{name} {}", identities.explain(why)));
    match why {
        Undecryptable::NoIdentity | Undecryptable::WrongIdentity => error.with_code(NO_KEY),
        Undecryptable::UnknownFormat | Undecryptable::Damaged => error,
    }
}

/// Whether an archive or a snapshot was not read for want of its secret key.
pub fn is_key_error(error: &ExitError) -> bool {
    error.code == NO_KEY
}
