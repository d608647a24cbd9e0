//! Revocation lists.

use super::der::{Algorithm, Signed, Time, read, without_zeros};
use asn1::{Asn1Read, BigInt, Sequence, SequenceOf};
use std::collections::BTreeSet;

#[derive(Asn1Read)]
struct RevocationList<'a> {
    _version: Option<u8>,
    _algorithm: Algorithm<'a>,
    _issuer: Sequence<'a>,
    _this_update: Time,
    _next_update: Option<Time>,
    revoked: Option<SequenceOf<'a, Revocation<'a>>>,
    #[explicit(0)]
    _extensions: Option<Sequence<'a>>,
}

#[derive(Asn1Read)]
struct Revocation<'a> {
    serial: BigInt<'a>,
    _date: Time,
    _extensions: Option<Sequence<'a>>,
}

/// The serial numbers on a revocation list, which is in DER, as in etcd. Its signature is not
/// checked: the operator provided the file.
pub(in crate::tls) fn revoked_serials(file: &[u8]) -> Option<BTreeSet<Vec<u8>>> {
    let (first, _) = asn1::strip_tlv(file).ok()?;
    let signed: Signed<'_> = read(first.full_data())?;
    let list: RevocationList<'_> = read(signed.content.full_data())?;
    let revoked = list.revoked.into_iter().flatten();
    Some(revoked.map(|one| without_zeros(one.serial.as_bytes()).to_vec()).collect())
}
