//! The public key of a certificate, and the signatures that it verifies.

use super::der::{Algorithm, Oid, read, whole_bytes};
use super::pss;
use asn1::{Asn1Read, BigUint, BitString, Tlv};
use rustls::pki_types::{SignatureVerificationAlgorithm, alg_id};

const RSA: Oid<'_> = Oid(&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1]);
pub(super) const RSA_PSS: Oid<'_> = Oid(&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10]);
const ELLIPTIC_CURVE: Oid<'_> = Oid(&[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1]);
const ED25519: Oid<'_> = Oid(&[0x2b, 101, 112]);

const P224: Oid<'_> = Oid(&[0x2b, 0x81, 4, 0, 33]);
const P256: Oid<'_> = Oid(&[0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7]);
const P384: Oid<'_> = Oid(&[0x2b, 0x81, 4, 0, 34]);
const P521: Oid<'_> = Oid(&[0x2b, 0x81, 4, 0, 35]);

/// The first byte of a point with both coordinates, the only form that Go reads.
const UNCOMPRESSED: u8 = 4;

/// The kinds of keys, with their lengths in bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyKind {
    /// RSA.
    Rsa(usize),
    /// ECDSA on one of NIST's curves.
    Curve(usize),
    /// EdDSA.
    Ed25519,
    /// A key that verifies no signature.
    Other,
}

/// A public key.
pub(crate) struct PublicKey<'a> {
    /// The key with its algorithm.
    pub(crate) encoded: &'a [u8],
    /// The key alone.
    pub(crate) bytes: &'a [u8],
    pub(crate) kind: KeyKind,
    algorithm: Algorithm<'a>,
}

#[derive(Asn1Read)]
struct KeyInfo<'a> {
    algorithm: Algorithm<'a>,
    key: BitString<'a>,
}

#[derive(Asn1Read)]
struct RsaKey<'a> {
    modulus: BigUint<'a>,
    exponent: i32,
}

impl<'a> PublicKey<'a> {
    pub(crate) fn parse(encoded: &'a [u8]) -> Option<PublicKey<'a>> {
        let KeyInfo { algorithm, key } = read(encoded)?;
        let bytes = whole_bytes(&key)?;
        let kind = match algorithm.id {
            RSA if algorithm.encoded == &*alg_id::RSA_ENCRYPTION => KeyKind::Rsa(rsa_bits(bytes)?),
            ELLIPTIC_CURVE => KeyKind::Curve(curve_bits(algorithm.parameters?, bytes)?),
            ED25519 if algorithm.parameters.is_none() && bytes.len() == 32 => KeyKind::Ed25519,
            RSA | ED25519 => return None,
            _ => KeyKind::Other,
        };
        Some(PublicKey { encoded, bytes, kind, algorithm })
    }

    /// A key that an operator has configured, alone or in a certificate of which nothing else counts. A point of
    /// P-521 may be compressed.
    #[cfg(unix)]
    pub(crate) fn find(encoded: &'a [u8]) -> Option<PublicKey<'a>> {
        let fields = read::<asn1::SequenceOf<'a, asn1::Tlv<'a>>>;
        let parse = |encoded| match read(encoded)? {
            KeyInfo { algorithm, key } if algorithm.encoded == &*alg_id::ECDSA_P521 => {
                Some(PublicKey {
                    encoded,
                    bytes: whole_bytes(&key)?,
                    kind: KeyKind::Curve(521),
                    algorithm,
                })
            }
            _ => PublicKey::parse(encoded),
        };
        parse(encoded).or_else(|| {
            fields(fields(encoded)?.next()?.full_data())?.find_map(|it| parse(it.full_data()))
        })
    }

    /// Whether a signature is of this key, by the first of these algorithms that is for such keys.
    pub(crate) fn has_signed(
        &self,
        message: &[u8],
        signature: &[u8],
        algorithms: impl IntoIterator<Item = &'static dyn SignatureVerificationAlgorithm>,
    ) -> bool {
        let mut algorithms = algorithms.into_iter();
        let fitting = algorithms.find(|one| &*one.public_key_alg_id() == self.algorithm.encoded);
        fitting.is_some_and(|one| one.verify_signature(self.bytes, message, signature).is_ok())
    }
}

/// The length of a key in PKCS #1.
pub(crate) fn rsa_bits(key: &[u8]) -> Option<usize> {
    let RsaKey { modulus, exponent } = read(key)?;
    let modulus = super::der::without_zeros(modulus.as_bytes());
    let bits = 8 * modulus.len() - modulus.first()?.leading_zeros() as usize;
    (exponent > 0).then_some(bits)
}

/// The length of a curve, if the point is on it.
fn curve_bits(curve: Tlv<'_>, point: &[u8]) -> Option<usize> {
    let (bits, is_on_curve) = match read(curve.full_data())? {
        P224 => (224, p224::PublicKey::from_sec1_bytes(point).is_ok()),
        P256 => (256, p256::PublicKey::from_sec1_bytes(point).is_ok()),
        P384 => (384, p384::PublicKey::from_sec1_bytes(point).is_ok()),
        P521 => (521, p521::PublicKey::from_sec1_bytes(point).is_ok()),
        _ => return None,
    };
    (is_on_curve && point.first() == Some(&UNCOMPRESSED)).then_some(bits)
}

impl Algorithm<'_> {
    /// Whether a certificate that names this algorithm is signed by that one. As in Go, ECDSA and
    /// PKCS #1 may have any parameters: old versions of Java write NULL where none belong.
    pub(super) fn names(&self, that: &dyn SignatureVerificationAlgorithm) -> bool {
        let that = that.signature_alg_id();
        let Ok((id, parameters)) = asn1::strip_tlv(&that) else { return false };
        match self.id {
            own if own.0 != id.data() => false,
            RSA_PSS => {
                self.parameters.is_some_and(|own| pss::are_equivalent(own.full_data(), parameters))
            }
            ED25519 => self.parameters.is_none(),
            _ => true,
        }
    }
}
