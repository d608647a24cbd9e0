//! A certificate, and the rules that concern it alone.

use super::der::{Algorithm, Malformed, Oid, Signed, Timestamp, read, whole_bytes, without_zeros};
use super::extensions::{Extension, Extensions};
use super::names::{self, AltName};
use super::public_key::PublicKey;
use crate::tls::algorithms::ALGORITHMS;
use asn1::{Asn1Read, BigUint, BitString, SequenceOf, Tlv};
use rustls::pki_types::UnixTime;
use rustls::{CertificateError, Error};
use std::net::IpAddr;
use std::ops::Range;

/// The number of X.509 v3, the version with extensions.
const V3: u8 = 2;

const ANY_PURPOSE: Oid<'_> = Oid(&[0x55, 0x1d, 37, 0]);
const SERVER_AUTH: Oid<'_> = Oid(&[0x2b, 6, 1, 5, 5, 7, 3, 1]);
const CLIENT_AUTH: Oid<'_> = Oid(&[0x2b, 6, 1, 5, 5, 7, 3, 2]);

/// What a certificate is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Client,
    Server,
}

/// A parsed certificate.
pub(crate) struct Certificate<'a> {
    /// The serial number, by which its issuer revokes it.
    pub(crate) serial: &'a [u8],
    /// The subject's common name; empty if it has none.
    pub(crate) common_name: String,
    pub(crate) key: PublicKey<'a>,
    pub(super) encoded: &'a [u8],
    pub(crate) subject: &'a [u8],
    pub(crate) issuer: &'a [u8],
    pub(super) extensions: Extensions<'a>,
    version: u8,
    /// In seconds since 1970.
    pub(crate) validity: Range<i64>,
    /// What the issuer has signed, and how.
    content: &'a [u8],
    algorithm: Algorithm<'a>,
    signature: &'a [u8],
}

#[derive(Asn1Read)]
struct Content<'a> {
    #[explicit(0)]
    version: Option<u8>,
    serial: BigUint<'a>,
    algorithm: Algorithm<'a>,
    issuer: Tlv<'a>,
    validity: Validity,
    subject: Tlv<'a>,
    key: Tlv<'a>,
    #[implicit(1)]
    _issuer_id: Option<BitString<'a>>,
    #[implicit(2)]
    _subject_id: Option<BitString<'a>>,
    #[explicit(3)]
    extensions: Option<SequenceOf<'a, Extension<'a>>>,
}

#[derive(Asn1Read)]
struct Validity {
    not_before: Timestamp,
    not_after: Timestamp,
}

impl<'a> Certificate<'a> {
    pub(crate) fn parse(encoded: &'a [u8]) -> Result<Certificate<'a>, Malformed> {
        let signed: Signed<'a> = read(encoded).ok_or(Malformed("certificate"))?;
        let content: Content<'a> =
            read(signed.content.full_data()).ok_or(Malformed("tbs certificate"))?;
        let version = content.version.unwrap_or(0);
        if version > V3 {
            return Err(Malformed("version"));
        }
        if content.algorithm.encoded != signed.algorithm.encoded {
            return Err(Malformed("signature algorithm identifier"));
        }
        let (subject, issuer) = (content.subject.full_data(), content.issuer.full_data());
        names::common_name(issuer).ok_or(Malformed("issuer"))?;
        let seconds = |time: Timestamp| time.seconds().ok_or(Malformed("validity"));
        let extensions = content.extensions.filter(|_| version == V3).into_iter().flatten();
        Ok(Certificate {
            serial: without_zeros(content.serial.as_bytes()),
            common_name: names::common_name(subject).ok_or(Malformed("subject"))?,
            key: PublicKey::parse(content.key.full_data()).ok_or(Malformed("public key"))?,
            encoded,
            subject,
            issuer,
            extensions: Extensions::parse(extensions)?,
            version,
            validity: seconds(content.validity.not_before)?..seconds(content.validity.not_after)?,
            content: signed.content.full_data(),
            algorithm: signed.algorithm,
            signature: whole_bytes(&signed.signature).ok_or(Malformed("signature"))?,
        })
    }

    /// The host names that it is valid for.
    pub(crate) fn host_names(&self) -> impl Iterator<Item = &str> {
        self.extensions.alt_names.iter().filter_map(|name| match name {
            AltName::Host(host) => Some(*host),
            _ => None,
        })
    }

    /// The addresses that it is valid for.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.extensions.alt_names.iter().filter_map(|name| match name {
            AltName::Address(address) => Some(address.to_canonical()),
            _ => None,
        })
    }

    /// Whether it is valid for a host name or an address. The common name does not count.
    pub(crate) fn is_for_host(&self, host: &str) -> bool {
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        match bare.parse::<IpAddr>() {
            Ok(address) => self.addresses().any(|one| one == address.to_canonical()),
            Err(_) => self.host_names().any(|name| names::matches_host(name, host)),
        }
    }

    /// Checks what holds for each certificate of a chain, the root included.
    pub(super) fn check_usable(&self, now: UnixTime) -> Result<(), Error> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if self.extensions.has_unhandled {
            Err(super::invalid("unhandled critical extension"))
        } else if now < self.validity.start {
            Err(CertificateError::NotValidYet.into())
        } else if now >= self.validity.end {
            Err(CertificateError::Expired.into())
        } else {
            Ok(())
        }
    }

    pub(super) fn allows(&self, purpose: Purpose) -> bool {
        let wanted = match purpose {
            Purpose::Client => CLIENT_AUTH,
            Purpose::Server => SERVER_AUTH,
        };
        let purposes = &self.extensions.purposes;
        purposes.is_empty() || purposes.contains(&wanted) || purposes.contains(&ANY_PURPOSE)
    }

    /// Whether it says that it is an authority's, which X.509 v1 cannot say.
    pub(super) fn is_authority(&self) -> bool {
        self.extensions.basic_constraints.is_some_and(|basic| basic.is_authority == Some(true))
    }

    /// Whether it has signed another certificate, and nothing in it forbids that.
    pub(super) fn has_issued(&self, other: &Certificate<'_>) -> bool {
        let may_sign =
            (self.is_authority() || self.version < V3) && !self.extensions.forbids_signing;
        let algorithms = ALGORITHMS.all.iter().copied().filter(|one| other.algorithm.names(*one));
        may_sign && self.key.has_signed(other.content, other.signature, algorithms)
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    /// Whether both are for the same subject, key and names: a chain with both would be a loop.
    pub(super) fn is_equivalent(&self, other: &Certificate<'_>) -> bool {
        self.subject == other.subject
            && self.key.encoded == other.key.encoded
            && self.extensions.encoded_alt_names == other.extensions.encoded_alt_names
    }
}
