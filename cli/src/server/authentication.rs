//! The authentication flags: `--auth-token`, `--auth-token-ttl` and `--bcrypt-cost`.

use super::settings::Settings;
use keel_server::identity::jwt::{self, Keys};
use keel_server::identity::passwords::{self, Passwords};
use keel_server::identity::{Authentication, TokenKind};
use keel_tools::duration;
use keel_tools::exit::ExitError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Checks the flags, and reads the key files that they name.
pub(super) fn authentication(settings: &Settings) -> Result<Authentication, ExitError> {
    let aside = keel_process::aside();
    let defaults = Authentication::new(aside);
    let cost: u32 = settings.parsed(flag!("bcrypt-cost"))?;
    // As in etcd, an invalid cost does not keep the server from starting.
    let cost = if passwords::COSTS.contains(&cost) { cost } else { passwords::COST };
    let ttl = match settings.parsed(flag!("auth-token-ttl"))? {
        0 => defaults.ttl,
        seconds => Duration::from_secs(seconds),
    };
    let text = settings.text(flag!("auth-token"));
    let tokens = tokens(text).map_err(|why| settings.invalid(flag!("auth-token"), &why))?;
    Ok(Authentication { tokens, ttl, passwords: Passwords::new(cost, aside) })
}

fn tokens(text: &str) -> Result<TokenKind, String> {
    let invalid = || String::from("auth: invalid auth options");
    let mut words = text.split(',');
    let kind = words.next().unwrap_or_default();
    let mut options = BTreeMap::new();
    for option in words {
        let (name, value) = option.split_once('=').ok_or_else(invalid)?;
        if value.contains('=') || options.insert(name, value).is_some() {
            return Err(invalid());
        }
    }
    match kind {
        "" => Ok(TokenKind::None),
        "simple" => Ok(TokenKind::Simple),
        "jwt" => signed(&options).map(|keys| TokenKind::Signed(Arc::new(keys))),
        _ => Err(invalid()),
    }
}

fn signed(options: &BTreeMap<&str, &str>) -> Result<Keys, String> {
    let file = |name| {
        let path = options.get(name).filter(|path| !path.is_empty());
        let read = |path: &&str| std::fs::read(path).map_err(|error| format!("{path}: {error}"));
        path.map(read).transpose()
    };
    let ttl = match options.get("ttl").filter(|ttl| !ttl.is_empty()) {
        Some(ttl) => duration::parse(ttl).ok_or_else(|| format!("invalid duration {ttl:?}"))?,
        None => jwt::TTL,
    };
    let method = options.get("sign-method").copied().unwrap_or_default();
    Keys::new(method, file("pub-key")?.as_deref(), file("priv-key")?.as_deref(), ttl)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_what_etcd_takes() {
        assert!(matches!(tokens(""), Ok(TokenKind::None)));
        assert!(matches!(tokens("simple"), Ok(TokenKind::Simple)));
        for text in ["other", "jwt,", "jwt,sign-method", "jwt,priv-key=a=b", "jwt,ttl=1s,ttl=2s"] {
            assert_eq!(tokens(text).err().as_deref(), Some("auth: invalid auth options"), "{text}");
        }
        let method = tokens("jwt,sign-method=XS256").err();
        assert_eq!(method.as_deref(), Some("auth: invalid auth signature method"));
        let key = tokens("jwt,sign-method=RS256").err();
        assert_eq!(key.as_deref(), Some("auth: missing key data"));
    }
}
