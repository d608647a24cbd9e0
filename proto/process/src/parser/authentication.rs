//! The authentication flags: `--auth-token`, `--auth-token-ttl` and `--bcrypt-cost`.

use super::flags::{FlagText, Options};
use keel_host::settings::{SettingError, duration};
use keel_server::identity::jwt::{self, Keys};
use keel_server::identity::passwords::{self, Passwords};
use keel_server::identity::{Authentication, TokenKind};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// etcd ignores any other option, so a misspelt `ttl` would leave tokens valid for longer.
const JWT_OPTIONS: [&str; 4] = ["pub-key", "priv-key", "sign-method", "ttl"];

/// The value of `--auth-token`.
#[derive(Debug)]
pub enum TokenOptions {
    None,
    Simple,
    Signed(JwtOptions),
}

#[derive(Debug)]
pub struct JwtOptions {
    method: String,
    public_file: Option<String>,
    private_file: Option<String>,
    ttl: Duration,
}

impl TokenOptions {
    /// No error quotes the value or a path in it, since an HMAC secret may stand in the place of its file's name.
    pub(super) fn of(flag: FlagText<'_>) -> Result<TokenOptions, SettingError> {
        TokenOptions::parse(flag.text()).map_err(|why| flag.refused(why))
    }

    /// The files of the keys.
    pub(super) fn files(&self) -> impl Iterator<Item = &Path> {
        let jwt = if let TokenOptions::Signed(jwt) = self { Some(jwt) } else { None };
        let files = jwt.into_iter().flat_map(|jwt| [&jwt.public_file, &jwt.private_file]);
        files.flatten().map(Path::new)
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
        let known: &[&str] = if kind == "jwt" { &JWT_OPTIONS } else { &[] };
        if options.keys().any(|name| !known.contains(name)) {
            let known = JWT_OPTIONS.join(", ");
            return Err(format!("{}: only jwt has options, and they are {known}", invalid()));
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
        let read = |option: &str, path: &Option<String>| {
            let key = path.as_ref().map(std::fs::read).transpose();
            key.map_err(|error| format!("{option} must name a file that can be read: {error}"))
        };
        let public = read("pub-key", &self.public_file)?;
        let private = read("priv-key", &self.private_file)?;
        Keys::new(&self.method, public.as_deref(), private.as_deref(), self.ttl)
    }
}

/// Zero means the default. etcd also takes the default for any other invalid cost.
pub(super) fn cost(flag: FlagText<'_>) -> Result<u32, SettingError> {
    match flag.plain()? {
        0 => Ok(passwords::COST),
        cost if passwords::COSTS.contains(&cost) => Ok(cost),
        _ => Err(flag.refused("the cost of a password must be from 4 to 31")),
    }
}

/// Refuses a limit on the life of tokens that would not hold: `--auth-token-ttl` applies only to simple ones.
pub(super) fn check(options: &Options) -> Result<(), SettingError> {
    match idle_ttl(options) {
        Some((asked, jwt)) if asked < jwt.ttl => Err(SettingError::new(format!(
            "{} does not shorten the life of a JWT: add ttl={}s to {} in its place",
            options.written.place(flag!("auth-token-ttl")),
            asked.as_secs(),
            options.written.spelling(flag!("auth-token")),
        ))),
        _ => Ok(()),
    }
}

/// The flag that has no effect on these tokens, if there is one, and why.
pub(super) fn moot(options: &Options) -> Option<(&'static str, &'static str)> {
    idle_ttl(options).map(|_| (flag!("auth-token-ttl"), "a JWT has the ttl of --auth-token"))
}

fn idle_ttl(options: &Options) -> Option<(Duration, &JwtOptions)> {
    let TokenOptions::Signed(jwt) = &options.auth_token else { return None };
    let is_asked = options.written.is_changed(flag!("auth-token-ttl"));
    options.auth_token_ttl.filter(|_| is_asked).map(|ttl| (ttl, jwt))
}

/// Seconds; `None` for the default.
pub(super) fn ttl(flag: FlagText<'_>) -> Result<Option<Duration>, SettingError> {
    Ok(Some(Duration::from_secs(flag.plain()?)).filter(|ttl| !ttl.is_zero()))
}

/// All but the kind of [`tokens`].
pub(super) fn passwords(options: &Options) -> Authentication {
    let aside = crate::aside();
    let defaults = Authentication::new(aside);
    let ttl = options.auth_token_ttl.unwrap_or(defaults.ttl);
    Authentication { ttl, passwords: Passwords::new(options.bcrypt_cost, aside), ..defaults }
}

/// Reads the key files that `--auth-token` names.
pub(super) fn tokens(options: &Options) -> Result<TokenKind, SettingError> {
    match &options.auth_token {
        TokenOptions::None => Ok(TokenKind::None),
        TokenOptions::Simple => Ok(TokenKind::Simple),
        TokenOptions::Signed(jwt) => match jwt.read_keys() {
            Ok(keys) => Ok(TokenKind::Signed(Arc::new(keys))),
            Err(why) => {
                let place = options.written.place(flag!("auth-token"));
                Err(SettingError::new(format!("{place}: {why}")))
            }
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
