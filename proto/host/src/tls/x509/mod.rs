//! Certificates and their chains, by the rules of Go's `crypto/x509`, so that a member admits no
//! client or peer that an etcd refuses.
//!
//! ```text
//!   bytes ─► der ─► Certificate (names, extensions, public_key) ─► chains ─► constraints, policies
//! ```
//!
//! The verifier of rustls has other rules: it refuses X.509 v1 and an authority's own certificate as
//! a client's, and it checks neither an authority's key usage nor policies.

#![expect(clippy::result_large_err, reason = "the parsers of `asn1` return its error")]

mod certificate;
mod chains;
mod constraints;
mod der;
mod extensions;
mod names;
mod policies;
mod pss;
mod public_key;

pub(super) use certificate::{Certificate, Purpose};
pub(super) use chains::Roots;
pub use public_key::KeyKind;

cfg_select! {
    unix => {
        mod revocation;

        pub(super) use der::Malformed;
        pub(super) use public_key::{PublicKey, rsa_bits};
        pub(super) use revocation::revoked_serials;
    }
    _ => {}
}

use rustls::{CertificateError, Error, OtherError};
use std::sync::Arc;

/// The error for a certificate that is rejected for a reason which rustls does not have.
pub(super) fn refusal(why: impl Into<String>) -> Error {
    CertificateError::Other(OtherError(Arc::from(Box::from(why.into())))).into()
}

/// The error for a chain that breaks a rule, in Go's words.
fn invalid(why: &str) -> Error {
    refusal(format!("tls: failed to verify certificate: x509: {why}"))
}
