//! What Go does on curves and ring does not: signatures on P-224 and P-521 or over SHA-512, and key
//! exchange on P-521 with clients that offer nothing else. The crates `p224` and `p521` compute with
//! private keys in constant time, and derive the number that must never repeat from key and message.

use super::x509::Purpose;
use p521::ecdh::EphemeralSecret;
use p521::ecdsa::Error as SignatureError;
use p521::ecdsa::signature::hazmat::{PrehashSigner, PrehashVerifier};
use p521::ecdsa::signature::{Keypair, SignatureEncoding};
use p521::elliptic_curve::Generate;
use p521::pkcs8::{DecodePrivateKey, EncodePublicKey};
use p521::{PublicKey, Sec1Point};
use rsa::sha2::{Digest, Sha256, Sha384, Sha512};
use rustls::crypto::{ActiveKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey};
use rustls::{Error, NamedGroup, PeerMisbehaved, SignatureAlgorithm, SignatureScheme};
use sec1::DecodeEcPrivateKey;
use std::fmt;
use std::sync::Arc;

/// A public key on P-224, in DER: `id-ecPublicKey` and `secp224r1`.
const ECDSA_P224: AlgorithmIdentifier = AlgorithmIdentifier::from_slice(&[
    0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, 0x21,
]);

/// Takes a public key, a message and its signature.
type VerifySignature = fn(&[u8], &[u8], &[u8]) -> Result<(), SignatureError>;

/// Verifies signatures over one kind of hash, on one curve.
#[derive(Debug)]
pub(super) struct Ecdsa {
    key: AlgorithmIdentifier,
    signature: AlgorithmIdentifier,
    verify: VerifySignature,
}

impl Ecdsa {
    pub(super) const fn on_p224<D: Digest>(signature: AlgorithmIdentifier) -> Ecdsa {
        let verify = verify::<p224::ecdsa::VerifyingKey, p224::ecdsa::DerSignature, D>;
        Ecdsa { key: ECDSA_P224, signature, verify }
    }

    pub(super) const fn on_p256<D: Digest>(signature: AlgorithmIdentifier) -> Ecdsa {
        let verify = verify::<p256::ecdsa::VerifyingKey, p256::ecdsa::DerSignature, D>;
        Ecdsa { key: alg_id::ECDSA_P256, signature, verify }
    }

    pub(super) const fn on_p384<D: Digest>(signature: AlgorithmIdentifier) -> Ecdsa {
        let verify = verify::<p384::ecdsa::VerifyingKey, p384::ecdsa::DerSignature, D>;
        Ecdsa { key: alg_id::ECDSA_P384, signature, verify }
    }

    pub(super) const fn on_p521<D: Digest>(signature: AlgorithmIdentifier) -> Ecdsa {
        let verify = verify::<p521::ecdsa::VerifyingKey, p521::ecdsa::DerSignature, D>;
        Ecdsa { key: alg_id::ECDSA_P521, signature, verify }
    }
}

/// Verifies with a curve's types of public keys and signatures.
fn verify<K, S, D>(key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), SignatureError>
where
    K: for<'a> TryFrom<&'a [u8], Error = SignatureError> + PrehashVerifier<S>,
    S: for<'a> TryFrom<&'a [u8], Error = SignatureError>,
    D: Digest,
{
    K::try_from(key)?.verify_prehash(&D::digest(message), &S::try_from(signature)?)
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        (self.verify)(public_key, message, signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.key
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature
    }
}

/// A way to sign in a handshake, with the hash that it takes.
type Scheme = (SignatureScheme, fn(&[u8]) -> Vec<u8>);

/// In TLS 1.2, the name of a scheme tells the hash, and not the curve: a key signs with each.
static SCHEMES: [Scheme; 3] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, hash::<Sha256>),
    (SignatureScheme::ECDSA_NISTP384_SHA384, hash::<Sha384>),
    (SignatureScheme::ECDSA_NISTP521_SHA512, hash::<Sha512>),
];

fn hash<D: Digest>(message: &[u8]) -> Vec<u8> {
    D::digest(message).to_vec()
}

/// The scheme of a curve in TLS 1.3, if it has one.
type CurveScheme = Option<SignatureScheme>;

const P224: CurveScheme = None;
const P521: CurveScheme = Some(SignatureScheme::ECDSA_NISTP521_SHA512);

/// With this begins all that is signed in TLS 1.3, and nothing that is signed in TLS 1.2.
const TLS13_MESSAGE: [u8; 64] = [b' '; 64];

/// Signs a hash.
type SignHash = dyn Fn(&[u8]) -> Result<Vec<u8>, SignatureError> + Send + Sync;

/// A private key on one of these curves.
#[derive(Clone)]
pub(super) struct OtherCurveKey {
    in_tls13: CurveScheme,
    purpose: Purpose,
    /// The public half, as certificates have it.
    public: SubjectPublicKeyInfoDer<'static>,
    sign: Arc<SignHash>,
}

impl OtherCurveKey {
    pub(super) fn read(der: &PrivateKeyDer<'_>, purpose: Purpose) -> Option<OtherCurveKey> {
        use {p224::ecdsa as on_p224, p521::ecdsa as on_p521};
        decode::<p521::SecretKey, on_p521::SigningKey, on_p521::DerSignature>(der, P521, purpose)
            .or_else(|| {
                decode::<p224::SecretKey, on_p224::SigningKey, on_p224::DerSignature>(
                    der, P224, purpose,
                )
            })
    }
}

/// Reads a key with a curve's types of decoded keys, keys that sign, and signatures.
fn decode<D, K, S>(
    der: &PrivateKeyDer<'_>,
    in_tls13: CurveScheme,
    purpose: Purpose,
) -> Option<OtherCurveKey>
where
    D: DecodeEcPrivateKey + DecodePrivateKey,
    K: From<D> + Keypair<VerifyingKey: EncodePublicKey> + PrehashSigner<S> + Send + Sync + 'static,
    S: SignatureEncoding,
{
    let key = match der {
        PrivateKeyDer::Sec1(der) => D::from_sec1_der(der.secret_sec1_der()).ok()?,
        PrivateKeyDer::Pkcs8(der) => D::from_pkcs8_der(der.secret_pkcs8_der()).ok()?,
        _ => return None,
    };
    let key = K::from(key);
    let public = key.verifying_key().to_public_key_der().ok()?.into_vec().into();
    let sign = Arc::new(move |hash: &[u8]| Ok(key.sign_prehash(hash)?.to_vec()));
    Some(OtherCurveKey { in_tls13, purpose, public, sign })
}

impl SigningKey for OtherCurveKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        // The library does not name the version, but only in TLS 1.3 it offers schemes for RSA to a server's
        // key on a curve.
        let is_tls13 =
            self.purpose == Purpose::Server && offered.contains(&SignatureScheme::RSA_PSS_SHA256);
        let in_tls13 = self.in_tls13.filter(|scheme| offered.contains(scheme));
        // As in Go, the other side's order counts.
        let mut known = offered.iter().filter(|offer| SCHEMES.iter().any(|(it, _)| it == *offer));
        let in_tls12 = known.next().copied();
        let chosen = match self.purpose {
            Purpose::Server if is_tls13 => in_tls13,
            Purpose::Server => in_tls12,
            // The version is not known here: the scheme of TLS 1.3 fits both.
            Purpose::Client => in_tls13.or(in_tls12),
        }?;
        let (scheme, hash) = *SCHEMES.iter().find(|(scheme, _)| *scheme == chosen)?;
        Some(Box::new(OtherCurveSigner { key: self.clone(), scheme, hash }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.public.clone())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl fmt::Debug for OtherCurveKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OtherCurveKey").field("public", &self.public).finish_non_exhaustive()
    }
}

/// The key with the scheme of one handshake.
#[derive(Debug)]
struct OtherCurveSigner {
    key: OtherCurveKey,
    scheme: SignatureScheme,
    hash: fn(&[u8]) -> Vec<u8>,
}

impl Signer for OtherCurveSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        if self.key.in_tls13 != Some(self.scheme) && message.starts_with(&TLS13_MESSAGE) {
            return Err(Error::General(String::from(match self.key.in_tls13 {
                None => "tls: unsupported certificate curve (P-224)",
                Some(_) => {
                    "tls: peer doesn't support any of the certificate's signature algorithms"
                }
            })));
        }
        let signature = (self.key.sign)(&(self.hash)(message));
        signature.map_err(|error| Error::General(error.to_string()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}

/// Key exchange on P-521.
#[derive(Debug)]
pub(super) struct Secp521r1;

/// A key exchange that has begun.
struct Exchange {
    secret: EphemeralSecret,
    public: Sec1Point,
}

impl SupportedKxGroup for Secp521r1 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let secret = EphemeralSecret::try_generate().map_err(|_| Error::FailedToGetRandomBytes)?;
        let public = Sec1Point::from(secret.public_key());
        Ok(Box::new(Exchange { secret, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, theirs: &[u8]) -> Result<SharedSecret, Error> {
        let theirs = PublicKey::from_sec1_bytes(theirs);
        let theirs = theirs.map_err(|_| Error::from(PeerMisbehaved::InvalidKeyShare))?;
        let shared = self.secret.diffie_hellman(&theirs);
        Ok(SharedSecret::from(&shared.raw_secret_bytes()[..]))
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_bytes()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}
