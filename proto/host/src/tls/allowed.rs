//! Restricts which of the trusted certificates are accepted.

use super::x509::Certificate;
use rustls::{CertificateError, Error};

/// The names that a certificate has to have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AllowedNames {
    /// Any.
    #[default]
    Everybody,
    /// One of these common names (`--peer-cert-allowed-cn`).
    Names(Vec<String>),
    /// One of these hosts (`--peer-cert-allowed-hostname`, `--client-cert-allowed-hostname`).
    Hosts(Vec<String>),
}

impl AllowedNames {
    pub(super) fn check(&self, leaf: &Certificate<'_>) -> Result<(), Error> {
        let allowed = match self {
            AllowedNames::Everybody => true,
            // An unset variable leaves an empty name, which must not match the certificates without one.
            AllowedNames::Names(names) => {
                !leaf.common_name.is_empty() && names.contains(&leaf.common_name)
            }
            AllowedNames::Hosts(hosts) => hosts.iter().any(|host| leaf.is_for_host(host)),
        };
        // The client gets the alert of a Go server: "bad certificate".
        if allowed { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DnType, KeyPair};

    #[test]
    fn an_empty_name_admits_nobody() {
        let key = KeyPair::generate().expect("a key");
        for name in ["", "a"] {
            let mut params = CertificateParams::new([name.to_owned()]).expect("a host");
            params.distinguished_name.push(DnType::CommonName, name);
            let made = params.self_signed(&key).expect("a certificate");
            let leaf = Certificate::parse(made.der()).expect("it is valid");
            for kind in [AllowedNames::Names, AllowedNames::Hosts] {
                for list in [&[][..], &[""], &["", "a"]] {
                    let allowed = kind(list.iter().copied().map(String::from).collect());
                    let is_named = name == "a" && list.contains(&"a");
                    assert_eq!(allowed.check(&leaf).is_ok(), is_named, "{allowed:?}, {name:?}");
                }
            }
        }
    }
}
