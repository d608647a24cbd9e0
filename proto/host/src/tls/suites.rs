//! TLS versions and cipher suites, by their names in Go.

use super::algorithms::ALGORITHMS;
use super::other_curves::Secp521r1;
use super::post_quantum::X25519MlKem768;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{CryptoProvider, SupportedKxGroup, ring};
use rustls::version::{TLS12, TLS13};
use rustls::{ProtocolVersion, SupportedProtocolVersion};
use std::sync::Arc;

/// The versions and cipher suites to offer.
#[derive(Clone, Debug)]
pub struct Suites {
    pub(super) provider: Arc<CryptoProvider>,
    pub(super) versions: Vec<&'static SupportedProtocolVersion>,
    /// Suites that were asked for and are not offered, since they are not safe any more.
    pub left_out: Vec<String>,
}

/// The groups for key exchange that a port offers to most clients.
pub(super) static USUAL_GROUPS: [&dyn SupportedKxGroup; 3] = [&X25519MlKem768, X25519, SECP256R1];
/// Those for clients that know neither X25519 nor P-256.
pub(super) static SLOW_GROUPS: [&dyn SupportedKxGroup; 3] =
    [&X25519MlKem768, SECP384R1, &Secp521r1];

impl Default for Suites {
    fn default() -> Suites {
        #[expect(deprecated, reason = "it has no post-quantum key exchange, which is added here")]
        let provider = ring::default_provider();
        // A client sends key shares for the first two, and every server accepts one of them.
        let kx_groups = vec![&X25519MlKem768, X25519, SECP256R1, SECP384R1];
        let signature_verification_algorithms = ALGORITHMS;
        let provider = CryptoProvider { kx_groups, signature_verification_algorithms, ..provider };
        let versions = vec![&TLS13, &TLS12];
        Suites { provider: Arc::new(provider), versions, left_out: Vec::new() }
    }
}

/// Suites that Go knows and that are not supported here: without forward secrecy, or with broken
/// ciphers.
const UNSPOKEN: [&str; 16] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

impl Suites {
    /// From `--cipher-suites`, `--tls-min-version` and `--tls-max-version`; the error is etcd's.
    pub fn of(suites: &str, oldest: &str, newest: &str) -> Result<Suites, String> {
        let (least, most) = (version(oldest)?, version(newest)?);
        if let (Some(least), Some(most)) = (least, most)
            && least > most
        {
            return Err(format!("min version ({oldest}) is greater than max version ({newest})"));
        }
        let is_set = !suites.is_empty();
        let suites: Vec<&str> = suites.split(',').filter(|suite| !suite.is_empty()).collect();
        if is_set && suites.is_empty() {
            return Err(String::from("unexpected TLS cipher suite \"\""));
        }
        if least == Some(ProtocolVersion::TLSv1_3.into()) && !suites.is_empty() {
            let why = "cipher suites cannot be configured when only TLS1.3 is enabled";
            return Err(String::from(why));
        }
        let Suites { provider, mut versions, .. } = Suites::default();
        versions.retain(|one| {
            let this = u16::from(one.version);
            least.is_none_or(|least| this >= least) && most.is_none_or(|most| this <= most)
        });
        let (weak, strong): (Vec<&str>, Vec<&str>) =
            suites.into_iter().partition(|suite| UNSPOKEN.contains(suite));
        if strong.is_empty() && !weak.is_empty() && !versions.contains(&&TLS13) {
            let weak = weak.join(",");
            return Err(format!(
                "--cipher-suites names no secure suite ({weak}), and TLS 1.3 is off"
            ));
        }
        let left_out = weak.iter().map(|suite| (*suite).to_owned()).collect();
        let provider = match strong.is_empty() && weak.is_empty() {
            true => provider,
            false => only(&provider, &strong)?,
        };
        Ok(Suites { provider, versions, left_out })
    }

    /// The provider with other groups for key exchange.
    pub(super) fn with_groups(&self, groups: &[&'static dyn SupportedKxGroup]) -> CryptoProvider {
        CryptoProvider { kx_groups: groups.to_vec(), ..(*self.provider).clone() }
    }
}

/// The number of a version; `None` means the library's default.
fn version(text: &str) -> Result<Option<u16>, String> {
    match text {
        "" => Ok(None),
        "TLS1.2" => Ok(Some(ProtocolVersion::TLSv1_2.into())),
        "TLS1.3" => Ok(Some(ProtocolVersion::TLSv1_3.into())),
        _ => Err(format!("unexpected TLS version {text:?} (must be one of: TLS1.2, TLS1.3)")),
    }
}

/// Selects these suites for TLS 1.2; those of 1.3 cannot be selected, as in Go.
fn only(provider: &CryptoProvider, names: &[&str]) -> Result<Arc<CryptoProvider>, String> {
    let named = provider.cipher_suites.iter().map(|suite| (in_go(&suite.suite()), suite));
    let named: Vec<(String, _)> = named.collect();
    let mut wanted = Vec::new();
    for name in names {
        // Go also knows these by an older name.
        let whole = match *name {
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305" | "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305" => {
                format!("{name}_SHA256")
            }
            name => name.to_owned(),
        };
        if named.iter().all(|(known, _)| *known != whole) {
            return Err(format!("unexpected TLS cipher suite {name:?}"));
        }
        wanted.push(whole);
    }
    let suites = named.into_iter().filter(|(name, suite)| {
        suite.version().version == ProtocolVersion::TLSv1_3 || wanted.contains(name)
    });
    let cipher_suites = suites.map(|(_, suite)| *suite).collect();
    Ok(Arc::new(CryptoProvider { cipher_suites, ..provider.clone() }))
}

/// A suite's name in Go; rustls marks those of TLS 1.3.
fn in_go(suite: &rustls::CipherSuite) -> String {
    format!("{suite:?}").replace("TLS13_", "TLS_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_and_suites_are_chosen_as_in_etcd() {
        let default = Suites::of("", "TLS1.2", "").expect("etcd's default");
        assert_eq!(default.versions.len(), 2);
        assert_eq!(Suites::of("", "TLS1.3", "").expect("one").versions, [&TLS13]);
        assert_eq!(Suites::of("", "TLS1.2", "TLS1.2").expect("one").versions, [&TLS12]);
        let chosen = "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,\
                      TLS_AES_128_GCM_SHA256";
        let chosen = Suites::of(chosen, "TLS1.2", "").expect("all are known");
        assert_eq!(chosen.provider.cipher_suites.len(), 2 + 3, "those of 1.3 stay");
        let weak = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_GCM_SHA256";
        let weak = Suites::of(weak, "TLS1.2", "").expect("one of them is safe");
        assert_eq!(weak.provider.cipher_suites.len(), 1 + 3);
        assert_eq!(weak.left_out, ["TLS_RSA_WITH_AES_128_GCM_SHA256"]);
        for (suites, oldest, newest, why) in [
            (
                "",
                "TLS1.1",
                "",
                "unexpected TLS version \"TLS1.1\" (must be one of: TLS1.2, TLS1.3)",
            ),
            ("", "TLS1.3", "TLS1.2", "min version (TLS1.3) is greater than max version (TLS1.2)"),
            ("x", "TLS1.3", "", "cipher suites cannot be configured when only TLS1.3 is enabled"),
            (",", "TLS1.2", "", "unexpected TLS cipher suite \"\""),
            ("x", "TLS1.2", "", "unexpected TLS cipher suite \"x\""),
            (
                "TLS_RSA_WITH_AES_128_GCM_SHA256",
                "",
                "TLS1.2",
                "--cipher-suites names no secure suite (TLS_RSA_WITH_AES_128_GCM_SHA256), and TLS \
                 1.3 is off",
            ),
        ] {
            assert_eq!(Suites::of(suites, oldest, newest).expect_err("no sense"), why);
        }
    }
}
