//! A token becomes valid at a member once: a restart does not bring it back.

use super::Violation;
use std::collections::BTreeSet;

/// The tokens that have ever been valid at one member.
#[derive(Clone, Debug, Default)]
pub struct IssuedTokens(BTreeSet<String>);

impl IssuedTokens {
    /// Records that a token becomes valid.
    ///
    /// # Errors
    ///
    /// If it was valid before, and may have expired since.
    pub fn record(&mut self, name: &str, token: &str) -> Result<(), Violation> {
        match self.0.insert(token.to_owned()) {
            true => Ok(()),
            false => Err(Violation::new("tokens", format!("{name} issues {token} again"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_that_comes_back_is_seen() {
        let mut issued = IssuedTokens::default();
        assert_eq!(
            ["a.1", "b.2", "a.1"].map(|it| issued.record("n1", it).is_ok()),
            [true, true, false]
        );
    }
}
