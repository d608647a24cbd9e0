//! Revocation lists.

use super::der::{Algorithm, Signed, Timestamp, read, without_zeros};
use crate::tls::sections::sections;
use asn1::{Asn1Read, BigInt, Sequence, SequenceOf};
use std::collections::BTreeSet;

/// The first byte of a list in DER.
const SEQUENCE: u8 = 0x30;

#[derive(Asn1Read)]
struct RevocationList<'a> {
    _version: Option<u8>,
    _algorithm: Algorithm<'a>,
    _issuer: Sequence<'a>,
    _this_update: Timestamp,
    _next_update: Option<Timestamp>,
    revoked: Option<SequenceOf<'a, Revocation<'a>>>,
    #[explicit(0)]
    _extensions: Option<Sequence<'a>>,
}

#[derive(Asn1Read)]
struct Revocation<'a> {
    serial: BigInt<'a>,
    _date: Timestamp,
    _extensions: Option<Sequence<'a>>,
}

/// The serial numbers in a file of revocation lists: in DER, or in PEM as etcd 3.5 takes them. Signatures are
/// not checked: the operator provided the file.
pub(crate) fn revoked_serials(file: &[u8]) -> Option<BTreeSet<Vec<u8>>> {
    if file.first() == Some(&SEQUENCE) {
        return serials_in(file);
    }
    let mut revoked = None::<BTreeSet<_>>;
    for section in sections(file) {
        let section = section.ok()?;
        if section.label == "X509 CRL" {
            revoked.get_or_insert_default().extend(serials_in(&section.der)?);
        }
    }
    revoked
}

/// The serial numbers of all lists that follow each other in DER. As in Go, other bytes may come after them.
fn serials_in(mut der: &[u8]) -> Option<BTreeSet<Vec<u8>>> {
    let mut serials = BTreeSet::new();
    loop {
        let (first, rest) = asn1::strip_tlv(der).ok()?;
        let signed: Signed<'_> = read(first.full_data())?;
        let list: RevocationList<'_> = read(signed.content.full_data())?;
        let revoked = list.revoked.into_iter().flatten();
        serials.extend(revoked.map(|one| without_zeros(one.serial.as_bytes()).to_vec()));
        if rest.first() != Some(&SEQUENCE) {
            return Some(serials);
        }
        der = rest;
    }
}
