//! RSA keys that Go takes and ring does not: with less than 2048 bits, and as one's own also with more
//! than 4096 bits, a length that is no multiple of 512 bits, a small exponent, or more than two primes.
//!
//! The crate `rsa` blinds the key with fresh random numbers, and checks each signature before it returns
//! it. But it has an open advisory about timing (`docs/security.md`), and ring signs ten times as fast, so
//! all other keys are left to ring.

use rsa::errors::Result as RsaResult;
use rsa::pkcs1::{
    self, DecodeRsaPublicKey, EncodeRsaPublicKey, RsaPrivateKeyRef as EncodedKey, UintRef,
};
use rsa::pkcs8::PrivateKeyInfoRef;
use rsa::sha2::{Sha256, Sha384, Sha512};
use rsa::traits::PublicKeyParts;
use rsa::{BoxedUint, PrivateKey, PublicKey};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use std::fmt;
use std::sync::Arc;

/// The lengths of keys, in bits: Go refuses shorter ones, and its clients longer ones.
const LENGTHS: std::ops::RangeInclusive<u32> = 1024..=8192;

/// Verifies signatures over one kind of hash, with keys of any length.
pub(super) struct AnyRsa {
    /// For keys from 2048 bits on.
    pub(super) long: &'static dyn SignatureVerificationAlgorithm,
    /// For all others.
    pub(super) short: fn(&PublicKey, &[u8], &[u8]) -> RsaResult<()>,
}

impl SignatureVerificationAlgorithm for AnyRsa {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        self.long.verify_signature(public_key, message, signature).or_else(|refused| {
            // ring has refused the length, or the signature.
            let key = PublicKey::from_pkcs1_der(public_key).map_err(|_| refused)?;
            let is_short = (*LENGTHS.start()..2048).contains(&key.n().bit_width());
            let fits = is_short && (self.short)(&key, message, signature).is_ok();
            if fits { Ok(()) } else { Err(refused) }
        })
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.long.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.long.signature_alg_id()
    }
}

impl fmt::Debug for AnyRsa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AnyRsa").field("long", &self.long).finish_non_exhaustive()
    }
}

/// Signs a message.
type Sign = fn(&PrivateKey, &[u8]) -> RsaResult<Vec<u8>>;

/// The schemes that rustls has for RSA, in its order of preference.
static SCHEMES: [(SignatureScheme, Sign); 6] = [
    (SignatureScheme::RSA_PSS_SHA512, PrivateKey::pss_sign::<Sha512>),
    (SignatureScheme::RSA_PSS_SHA384, PrivateKey::pss_sign::<Sha384>),
    (SignatureScheme::RSA_PSS_SHA256, PrivateKey::pss_sign::<Sha256>),
    (SignatureScheme::RSA_PKCS1_SHA512, PrivateKey::pkcs1v15_sign::<Sha512>),
    (SignatureScheme::RSA_PKCS1_SHA384, PrivateKey::pkcs1v15_sign::<Sha384>),
    (SignatureScheme::RSA_PKCS1_SHA256, PrivateKey::pkcs1v15_sign::<Sha256>),
];

/// A private key.
#[derive(Debug)]
pub(super) struct OtherRsaKey(Arc<PrivateKey>);

impl OtherRsaKey {
    pub(super) fn read(der: &PrivateKeyDer<'_>) -> Option<OtherRsaKey> {
        let key = match der {
            PrivateKeyDer::Pkcs8(der) => {
                let info = PrivateKeyInfoRef::try_from(der.secret_pkcs8_der()).ok()?;
                let is_rsa = info.algorithm.oid == pkcs1::ALGORITHM_OID;
                decode(is_rsa.then(|| info.private_key.as_bytes())?)
            }
            // With more than two primes, the library takes it for a key on a curve.
            der => decode(der.secret_der()),
        };
        let key = key.filter(|key| LENGTHS.contains(&key.n().bit_width()))?;
        Some(OtherRsaKey(Arc::new(key)))
    }
}

/// Decodes a key in PKCS #1. The crate's own function refuses those with more than two primes.
fn decode(der: &[u8]) -> Option<PrivateKey> {
    let key = EncodedKey::try_from(der).ok()?;
    let bits = u32::try_from(key.modulus.as_bytes().len()).ok()?.checked_mul(8)?;
    // All with the modulus' width, so that the time of a calculation does not tell a secret's length.
    let number = |number: &UintRef<'_>| BoxedUint::from_be_slice(number.as_bytes(), bits).ok();
    let others = key.other_prime_infos.iter().flatten().map(|other| &other.prime);
    let primes = [&key.prime1, &key.prime2].into_iter().chain(others).map(number);
    let [n, e, d] = [&key.modulus, &key.public_exponent, &key.private_exponent].map(number);
    PrivateKey::from_components(n?, e?, d?, primes.collect::<Option<_>>()?).ok()
}

impl SigningKey for OtherRsaKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        // With this scheme, 130 bytes are signed, which the shortest keys do not have.
        let has_room = self.0.n().bit_width() > 8 * 129 + 1;
        let fits = |scheme| has_room || scheme != SignatureScheme::RSA_PSS_SHA512;
        let (scheme, sign) =
            SCHEMES.iter().find(|(scheme, _)| offered.contains(scheme) && fits(*scheme))?;
        Some(Box::new(OtherRsaSigner { key: Arc::clone(&self.0), scheme: *scheme, sign: *sign }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let key = self.0.as_public_key().to_pkcs1_der().ok()?;
        Some(public_key_to_spki(&alg_id::RSA_ENCRYPTION, key.as_bytes()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::RSA
    }
}

/// The key with the scheme of one handshake.
struct OtherRsaSigner {
    key: Arc<PrivateKey>,
    scheme: SignatureScheme,
    sign: Sign,
}

impl Signer for OtherRsaSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        (self.sign)(&self.key, message).map_err(|error| Error::General(error.to_string()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}

impl fmt::Debug for OtherRsaSigner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OtherRsaSigner").field("scheme", &self.scheme).finish_non_exhaustive()
    }
}
