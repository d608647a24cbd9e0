//! The parameters of an RSA-PSS signature (RFC 4055), which have several encodings.

use super::der::{Algorithm, Oid, read};
use asn1::{Asn1Read, Tlv};

const MGF1: Oid<'_> = Oid(&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 8]);
const NULL: &[u8] = &[5, 0];

/// The first three have defaults, too, but those mean SHA-1.
#[derive(Asn1Read)]
struct PssParameters<'a> {
    #[explicit(0)]
    hash: Option<Algorithm<'a>>,
    #[explicit(1)]
    mask: Option<Algorithm<'a>>,
    #[explicit(2)]
    salt_len: Option<u8>,
    #[explicit(3)]
    trailer: Option<u8>,
}

/// Whether two encodings are valid and mean the same.
pub(super) fn are_equivalent(one: &[u8], other: &[u8]) -> bool {
    hash_and_salt_len(one).is_some_and(|one| Some(one) == hash_and_salt_len(other))
}

/// As in Go, the mask must use the message's hash.
fn hash_and_salt_len(encoded: &[u8]) -> Option<(Oid<'_>, u8)> {
    let PssParameters { hash, mask, salt_len, trailer } = read(encoded)?;
    let hash = hash_id(hash?)?;
    let mask_hash = mask.filter(|mask| mask.id == MGF1)?.parameters?;
    let is_valid = hash_id(read(mask_hash.full_data())?)? == hash && trailer.unwrap_or(1) == 1;
    is_valid.then_some((hash, salt_len?))
}

/// A hash has NULL as its parameters, or none.
fn hash_id(hash: Algorithm<'_>) -> Option<Oid<'_>> {
    hash.parameters.is_none_or(|it: Tlv<'_>| it.full_data() == NULL).then_some(hash.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use webpki::ring::{RSA_PKCS1_2048_8192_SHA256, RSA_PSS_2048_8192_SHA256_LEGACY_KEY};

    fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let body = parts.concat();
        [&[tag, body.len() as u8], &body[..]].concat()
    }

    #[test]
    fn only_the_encoding_may_differ() {
        let sha2 = |nth: u8, parameters: &[u8]| {
            der(0x30, &[&[6, 9, 0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, nth], parameters])
        };
        let (usual, bare, odd, sha384) =
            (sha2(1, NULL), sha2(1, &[]), sha2(1, &[4, 0]), sha2(2, NULL));
        for (hash, mask_hash, salt_len, trailer, is_taken) in [
            (&usual, &usual, 32, None, true),
            (&bare, &bare, 32, None, true),
            (&usual, &bare, 32, Some(1), true),
            (&bare, &bare, 32, Some(2), false),
            (&bare, &bare, 20, None, false),
            (&odd, &bare, 32, None, false),
            (&bare, &sha384, 32, None, false),
            (&sha384, &sha384, 32, None, false),
        ] {
            let mask = der(0xa1, &[&der(0x30, &[&der(6, &[MGF1.0]), mask_hash])]);
            let trailer = trailer.map(|value| vec![0xa3, 3, 2, 1, value]).unwrap_or_default();
            let all =
                der(0x30, &[&der(0xa0, &[hash]), &mask, &[0xa2, 3, 2, 1, salt_len], &trailer]);
            let encoded = der(0x30, &[&der(6, &[super::super::public_key::RSA_PSS.0]), &all]);
            let algorithm: Algorithm<'_> = read(&encoded).expect("it is DER");
            assert_eq!(algorithm.names(RSA_PSS_2048_8192_SHA256_LEGACY_KEY), is_taken, "{all:x?}");
            assert!(!algorithm.names(RSA_PKCS1_2048_8192_SHA256));
        }
    }
}
