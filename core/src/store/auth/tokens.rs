//! The valid auth tokens, as each member tracks them.
//!
//! Tokens are issued by applying an entry, so all members know them. As in etcd, each member tracks
//! by itself when a token was last used. A restart forgets all tokens; clients request new ones.

use crate::basics::Instant;
use crate::command::auth::SimpleToken;
use alloc::collections::BTreeMap;
use alloc::string::String;
use core::fmt;
use core::time::Duration;

/// A change of the tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Token {
    /// A token was issued.
    Issued {
        /// The token.
        token: SimpleToken,
        /// The user's name.
        user: String,
    },
    /// All tokens of a user were revoked.
    Ended {
        /// The user's name.
        user: String,
    },
    /// All tokens were revoked.
    AllEnded,
}

/// The valid tokens.
#[derive(Clone)]
pub struct Tokens {
    /// etcd's `--auth-token-ttl`: how long an unused token stays valid.
    ttl: Duration,
    /// The user of each token, and when it was last used.
    by_token: BTreeMap<String, (String, Instant)>,
    /// The number of open calls with each token. A call may begin before its token is issued here.
    holds: BTreeMap<String, usize>,
    /// When expired tokens are removed next.
    sweep: Instant,
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").field("count", &self.by_token.len()).finish_non_exhaustive()
    }
}

impl Tokens {
    /// An empty set of tokens.
    #[must_use]
    pub fn new(ttl: Duration) -> Tokens {
        Tokens { ttl, by_token: BTreeMap::new(), holds: BTreeMap::new(), sweep: Instant(0) }
    }

    /// Applies a change.
    pub fn hear(&mut self, now: Instant, news: Token) {
        match news {
            Token::Issued { token, user } => {
                if self.sweep <= now {
                    let ttl = self.ttl;
                    self.by_token.retain(|token, (_, used)| {
                        now.since(*used) <= ttl || self.holds.contains_key(token)
                    });
                    self.sweep = now.after(ttl);
                }
                self.by_token.insert(token.expose_secret().into(), (user, now));
            }
            Token::Ended { user } => self.by_token.retain(|_, (of, _)| *of != user),
            Token::AllEnded => self.by_token.clear(),
        }
    }

    /// The user of a valid token. This use extends the token's validity.
    pub fn holder(&mut self, now: Instant, token: &str) -> Option<&str> {
        let (user, used) = self.by_token.get_mut(token)?;
        if now.since(*used) > self.ttl && !self.holds.contains_key(token) {
            return None;
        }
        *used = now;
        Some(user)
    }

    /// Begins a use that lasts until [`release`](Tokens::release). It does not revive an expired token.
    #[doc(hidden)]
    pub fn hold(&mut self, now: Instant, token: &str) {
        if self.holder(now, token).is_none() {
            self.by_token.remove(token);
        }
        *self.holds.entry(token.into()).or_default() += 1;
    }

    /// Ends such a use. The token's lifetime counts from now.
    #[doc(hidden)]
    pub fn release(&mut self, now: Instant, token: &str) {
        self.holder(now, token);
        match self.holds.get_mut(token) {
            Some(holds) if *holds > 1 => *holds -= 1,
            _ => _ = self.holds.remove(token),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant(0).after(Duration::from_secs(seconds))
    }

    fn issued(token: &str, user: &str) -> Token {
        Token::Issued { token: token.into(), user: user.into() }
    }

    #[test]
    fn no_token_can_be_printed() {
        let mut tokens = Tokens::new(Duration::from_secs(10));
        let news = issued("hunter2", "ann");
        tokens.hear(at(0), news.clone());
        tokens.hold(at(0), "hunter2");
        assert!(!alloc::format!("{news:?} {tokens:?}").contains("hunter2"));
    }

    #[test]
    fn a_token_lives_as_long_as_it_is_used() {
        let mut tokens = Tokens::new(Duration::from_secs(10));
        tokens.hear(at(0), issued("t.1", "ann"));
        assert_eq!(tokens.holder(at(9), "t.1"), Some("ann"));
        assert_eq!(tokens.holder(at(19), "t.1"), Some("ann"));
        assert_eq!(tokens.holder(at(30), "t.1"), None);
        assert_eq!(tokens.holder(at(0), "t.2"), None);
    }

    #[test]
    fn tokens_end_with_their_user_and_unused_ones_are_forgotten() {
        let mut tokens = Tokens::new(Duration::from_secs(10));
        tokens.hear(at(0), issued("a", "ann"));
        tokens.hear(at(0), issued("b", "bob"));
        tokens.hear(at(1), Token::Ended { user: "ann".into() });
        assert_eq!(tokens.holder(at(1), "a"), None);
        assert_eq!(tokens.holder(at(1), "b"), Some("bob"));
        tokens.hear(at(60), issued("c", "ann"));
        assert_eq!(tokens.by_token.len(), 1);
        tokens.hear(at(60), Token::AllEnded);
        assert_eq!(tokens.holder(at(60), "c"), None);
    }

    #[test]
    fn a_held_token_does_not_expire_but_can_be_revoked() {
        let mut tokens = Tokens::new(Duration::from_secs(10));
        tokens.hold(at(0), "a");
        tokens.hear(at(0), issued("a", "ann"));
        tokens.hold(at(20), "a");
        tokens.release(at(40), "a");
        tokens.hear(at(60), issued("b", "bob"));
        tokens.hold(at(60), "b");
        tokens.release(at(80), "a");
        assert_eq!(tokens.holder(at(90), "a"), Some("ann"));
        tokens.hold(at(101), "a");
        assert_eq!(tokens.holder(at(101), "a"), None, "it had expired");
        tokens.hear(at(101), Token::Ended { user: "bob".into() });
        assert_eq!(tokens.holder(at(101), "b"), None);
    }
}
