//! Authentication: which user sends a request.
//!
//! ```text
//!   name, password ─► passwords ─► Authenticate through the log ─► a token
//!   token ──────────► Tokens of the core, or jwt ─► Identity ─► the core checks permissions
//! ```

pub mod jwt;
pub mod passwords;

use jwt::Keys;
use passwords::{PasswordThreads, Passwords};
use std::sync::Arc;
use std::time::Duration;

/// How users authenticate, by the operator's flags.
#[derive(Clone, Debug)]
pub struct Authentication {
    /// The kind of tokens.
    pub tokens: TokenKind,
    /// The lifetime of a simple token that is not used (`--auth-token-ttl`).
    pub ttl: Duration,
    /// Computes and verifies password hashes.
    pub passwords: Passwords,
}

/// etcd's `--auth-token`.
#[derive(Clone, Debug)]
pub enum TokenKind {
    /// No token is valid.
    None,
    /// Random strings that all members remember.
    Simple,
    /// Tokens signed by a member, or by a third party.
    Signed(Arc<Keys>),
}

impl Authentication {
    /// The settings of an etcd without flags; `aside` comes from the runtime.
    #[must_use]
    pub fn new(aside: PasswordThreads) -> Authentication {
        Authentication {
            tokens: TokenKind::Simple,
            ttl: Duration::from_secs(300),
            passwords: Passwords::new(passwords::COST, aside),
        }
    }
}
