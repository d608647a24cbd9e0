//! The authentication flags: `--auth-token`, `--auth-token-ttl` and `--bcrypt-cost`.

use super::flags::{FlagText, Options};
use keel_server::identity::jwt::{self, Keys};
use keel_server::identity::passwords::{self, Passwords};
use keel_server::identity::{Authentication, TokenKind};
use keel_tools::duration;
use keel_tools::exit::ExitError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The value of `--auth-token`.
#[derive(Debug)]
pub(super) enum TokenOptions {
    None,
    Simple,
    Signed(JwtOptions),
}

#[derive(Debug)]
pub(super) struct JwtOptions {
    method: String,
    public_file: Option<String>,
    private_file: Option<String>,
    ttl: Duration,
}

impl TokenOptions {
    pub(super) fn of(flag: FlagText<'_>) -> Result<TokenOptions, ExitError> {
        TokenOptions::parse(flag.text()).map_err(|why| flag.invalid(why))
    }

    fn parse(text: &str) -> Result<TokenOptions, String> {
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
            "" => Ok(TokenOptions::None),
            "simple" => Ok(TokenOptions::Simple),
            "jwt" => JwtOptions::parse(&options).map(TokenOptions::Signed),
            _ => Err(invalid()),
        }
    }
}

impl JwtOptions {
    fn parse(options: &BTreeMap<&str, &str>) -> Result<JwtOptions, String> {
        let option =
            |name| options.get(name).filter(|it| !it.is_empty()).map(|it| (*it).to_owned());
        let ttl = match option("ttl") {
            Some(ttl) => {
                duration::parse(&ttl).ok_or_else(|| format!("invalid duration {ttl:?}"))?
            }
            None => jwt::TTL,
        };
        let method = option("sign-method").unwrap_or_default();
        let (public_file, private_file) = (option("pub-key"), option("priv-key"));
        Keys::check_options(&method, public_file.is_some(), private_file.is_some())?;
        Ok(JwtOptions { method, public_file, private_file, ttl })
    }

    fn read_keys(&self) -> Result<Keys, String> {
        let read = |path: &String| std::fs::read(path).map_err(|error| format!("{path}: {error}"));
        let public = self.public_file.as_ref().map(read).transpose()?;
        let private = self.private_file.as_ref().map(read).transpose()?;
        Keys::new(&self.method, public.as_deref(), private.as_deref(), self.ttl)
    }
}

/// As in etcd, an invalid cost does not keep the server from starting.
pub(super) fn cost(flag: FlagText<'_>) -> Result<u32, ExitError> {
    let cost = flag.plain()?;
    Ok(if passwords::COSTS.contains(&cost) { cost } else { passwords::COST })
}

/// Seconds; `None` for the default.
pub(super) fn ttl(flag: FlagText<'_>) -> Result<Option<Duration>, ExitError> {
    Ok(Some(Duration::from_secs(flag.plain()?)).filter(|ttl| !ttl.is_zero()))
}

/// All but the kind of [`tokens`].
pub(super) fn passwords(options: &Options) -> Authentication {
    let aside = keel_process::aside();
    let defaults = Authentication::new(aside);
    let ttl = options.auth_token_ttl.unwrap_or(defaults.ttl);
    Authentication { ttl, passwords: Passwords::new(options.bcrypt_cost, aside), ..defaults }
}

/// Reads the key files that `--auth-token` names.
pub(super) fn tokens(options: &Options) -> Result<TokenKind, ExitError> {
    match &options.auth_token {
        TokenOptions::None => Ok(TokenKind::None),
        TokenOptions::Simple => Ok(TokenKind::Simple),
        TokenOptions::Signed(jwt) => match jwt.read_keys() {
            Ok(keys) => Ok(TokenKind::Signed(Arc::new(keys))),
            Err(why) => Err(options.written.invalid(flag!("auth-token"), &why)),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_what_etcd_takes() {
        let tokens = TokenOptions::parse;
        assert!(matches!(tokens(""), Ok(TokenOptions::None)));
        assert!(matches!(tokens("simple"), Ok(TokenOptions::Simple)));
        for text in ["other", "jwt,", "jwt,sign-method", "jwt,priv-key=a=b", "jwt,ttl=1s,ttl=2s"] {
            assert_eq!(tokens(text).err().as_deref(), Some("auth: invalid auth options"), "{text}");
        }
        let method = tokens("jwt,sign-method=XS256").err();
        assert_eq!(method.as_deref(), Some("auth: invalid auth signature method"));
        let key = tokens("jwt,sign-method=RS256").err();
        assert_eq!(key.as_deref(), Some("auth: missing key data"));
    }
}
