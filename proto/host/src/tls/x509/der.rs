//! The ASN.1 types that certificates and revocation lists are made of (RFC 5280).
//!
//! Fields with a default are optional here: Go takes a default that is written out, and some
//! authorities write it.

use super::refusal;
use asn1::{
    Asn1Read, Asn1Readable, BitString, Depth, ObjectIdentifier, ParseError, ParseErrorKind,
    ParseResult, Sequence, SimpleAsn1Readable, Tag, Tlv, UtcTime, X509GeneralizedTime,
};
use jiff::civil::{DateTime, datetime};

/// The part of a certificate that cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("x509: malformed {0}")]
pub(crate) struct Malformed(pub(super) &'static str);

impl From<Malformed> for rustls::Error {
    fn from(why: Malformed) -> rustls::Error {
        refusal(format!("tls: failed to parse certificate: {why}"))
    }
}

/// Reads bytes that are exactly one value.
pub(super) fn read<'a, T: Asn1Readable<'a>>(der: &'a [u8]) -> Option<T> {
    asn1::parse_single(der).ok()
}

/// A certificate or a revocation list.
#[derive(Asn1Read)]
pub(super) struct Signed<'a> {
    pub(super) content: Tlv<'a>,
    pub(super) algorithm: Algorithm<'a>,
    pub(super) signature: BitString<'a>,
}

/// An algorithm of keys, signatures or hashes.
#[derive(Clone, Copy)]
pub(super) struct Algorithm<'a> {
    /// The identifier and the parameters together, as rustls names algorithms.
    pub(super) encoded: &'a [u8],
    pub(super) id: Oid<'a>,
    pub(super) parameters: Option<Tlv<'a>>,
}

impl<'a> SimpleAsn1Readable<'a> for Algorithm<'a> {
    const TAG: Tag = <Sequence<'a> as SimpleAsn1Readable<'a>>::TAG;

    fn parse_data(encoded: &'a [u8], _: Depth) -> ParseResult<Algorithm<'a>> {
        asn1::parse(encoded, |fields| {
            Ok(Algorithm {
                encoded,
                id: fields.read_element()?,
                parameters: fields.read_element()?,
            })
        })
    }
}

/// An object identifier in its encoding. Go refuses numbers above 31 bits in it, except in policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Oid<'a, const BITS: usize = 31>(pub(super) &'a [u8]);

impl<'a, const BITS: usize> SimpleAsn1Readable<'a> for Oid<'a, BITS> {
    const TAG: Tag = <ObjectIdentifier as SimpleAsn1Readable<'a>>::TAG;

    fn parse_data(encoded: &'a [u8], _: Depth) -> ParseResult<Oid<'a, BITS>> {
        // Each byte has seven bits of a number, and its highest bit is set if more follow.
        let is_last = |byte: &u8| byte & 0x80 == 0;
        let bits =
            |number: &[u8]| 7 * number.len() + 1 - (number[0] & 0x7f).leading_zeros() as usize;
        let is_valid = |number: &[u8]| number[0] != 0x80 && bits(number) <= BITS;
        match encoded.last().is_some_and(is_last) && encoded.split_inclusive(is_last).all(is_valid)
        {
            true => Ok(Oid(encoded)),
            false => Err(ParseError::new(ParseErrorKind::InvalidValue)),
        }
    }
}

/// A moment in UTC.
#[derive(Asn1Read)]
pub(super) enum Timestamp {
    Utc(UtcTime),
    Generalized(X509GeneralizedTime),
}

impl Timestamp {
    /// The seconds since 1970.
    pub(super) fn seconds(&self) -> Option<i64> {
        let time = match self {
            Timestamp::Utc(time) => time.as_datetime(),
            Timestamp::Generalized(time) => time.as_datetime(),
        };
        let parts = [time.month(), time.day(), time.hour(), time.minute(), time.second()];
        let [month, day, hour, minute, second] = parts.map(u8::cast_signed);
        let time = DateTime::new(time.year().cast_signed(), month, day, hour, minute, second, 0);
        Some(time.ok()?.duration_since(datetime(1970, 1, 1, 0, 0, 0, 0)).as_secs())
    }
}

/// The bytes of a key or a signature.
pub(super) fn whole_bytes<'a>(bits: &BitString<'a>) -> Option<&'a [u8]> {
    (bits.padding_bits() == 0).then(|| bits.as_bytes())
}

/// A serial number without the zero that keeps it positive.
pub(super) fn without_zeros(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    &number[zeros..]
}
