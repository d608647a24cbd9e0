//! Revocation lists.

use super::der::{Algorithm, Signed, Timestamp, read, without_zeros};
use asn1::{Asn1Read, BigInt, Sequence, SequenceOf};
use keel_base::text::without_marks;
use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::{self, PemObject};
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
    let text = without_marks(file);
    let lists =
        CertificateRevocationListDer::pem_slice_iter(&text).map(|list| serials_in(&list.ok()?));
    lists.collect::<Option<Vec<_>>>()?.into_iter().reduce(|all, more| &all | &more)
}

/// Whether a file that is no revocation list may be the beginning of one.
pub(crate) fn is_cut_short(file: &[u8]) -> bool {
    if file.first() == Some(&SEQUENCE) {
        return asn1::strip_tlv(file).is_err();
    }
    let text = without_marks(file);
    let mut lists = CertificateRevocationListDer::pem_slice_iter(&text);
    b"-----BEGIN X509 CRL-----".starts_with(&text)
        || lists.any(|list| matches!(list, Err(pem::Error::MissingSectionEnd { .. })))
}

fn serials_in(der: &[u8]) -> Option<BTreeSet<Vec<u8>>> {
    let (first, _) = asn1::strip_tlv(der).ok()?;
    let signed: Signed<'_> = read(first.full_data())?;
    let list: RevocationList<'_> = read(signed.content.full_data())?;
    let revoked = list.revoked.into_iter().flatten();
    Some(revoked.map(|one| without_zeros(one.serial.as_bytes()).to_vec()).collect())
}
