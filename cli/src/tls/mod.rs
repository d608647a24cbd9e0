//! TLS as the flags describe it: turns files into what each handshake needs, for the server and the
//! tools.
//!
//! ```text
//!   files ─► Reloading (parsed again after a change) ─► ServerTls | ClientTls ─► the handshake
//!                                                          │
//!            x509 (chains to trusted certificates) · AllowedNames (their names) · origin (their hosts)
//! ```

mod algorithms;
mod allowed;
mod client;
mod files;
mod keys;
mod other_curves;
mod other_rsa;
mod post_quantum;
mod reloading;
mod suites;
mod system;
mod verifiers;
mod x509;

pub(crate) use allowed::AllowedNames;
pub(crate) use client::{ClientTls, Trust};
pub(crate) use files::CertifiedPair;
pub(crate) use suites::Suites;

cfg_if::cfg_if! {
    if #[cfg(target_os = "linux")] {
        mod inspect;
        mod origin;
        mod self_signed;
        mod server;

        pub(crate) use inspect::{common_name, key_advice};
        pub(crate) use files::CertificateSource;
        pub(crate) use self_signed::SelfSigned;
        pub(crate) use server::{ClientRequirements, ServerTls};
    }
}
