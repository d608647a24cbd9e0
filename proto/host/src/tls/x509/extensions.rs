//! The extensions of a certificate. Each one that Go reads must be well-formed, even if no rule
//! depends on it.

use super::constraints::NameConstraints;
use super::der::{Malformed, Oid, read};
use super::names::{AltName, alt_names};
use super::policies::{self, Mapping, Policies};
use asn1::{Asn1Read, BitString, SequenceOf, Tlv};
use std::collections::BTreeSet;

const SUBJECT_KEY_ID: Oid<'_> = Oid(&[0x55, 0x1d, 14]);
const KEY_USAGE: Oid<'_> = Oid(&[0x55, 0x1d, 15]);
const ALT_NAMES: Oid<'_> = Oid(&[0x55, 0x1d, 17]);
const BASIC_CONSTRAINTS: Oid<'_> = Oid(&[0x55, 0x1d, 19]);
const NAME_CONSTRAINTS: Oid<'_> = Oid(&[0x55, 0x1d, 30]);
const DISTRIBUTION_POINTS: Oid<'_> = Oid(&[0x55, 0x1d, 31]);
const POLICIES: Oid<'_> = Oid(&[0x55, 0x1d, 32]);
const POLICY_MAPPINGS: Oid<'_> = Oid(&[0x55, 0x1d, 33]);
const AUTHORITY_KEY_ID: Oid<'_> = Oid(&[0x55, 0x1d, 35]);
const POLICY_CONSTRAINTS: Oid<'_> = Oid(&[0x55, 0x1d, 36]);
const EXTENDED_KEY_USAGE: Oid<'_> = Oid(&[0x55, 0x1d, 37]);
const INHIBIT_ANY_POLICY: Oid<'_> = Oid(&[0x55, 0x1d, 54]);
const AUTHORITY_ACCESS: Oid<'_> = Oid(&[0x2b, 6, 1, 5, 5, 7, 1, 1]);

/// The number of key usages, and the bit of `keyCertSign` among them.
const KEY_USAGES: usize = 9;
const KEY_CERT_SIGN: usize = 5;

/// An extension as it is encoded.
#[derive(Asn1Read)]
pub(super) struct Extension<'a> {
    id: Oid<'a>,
    critical: Option<bool>,
    value: &'a [u8],
}

/// What the extensions of a certificate say.
#[derive(Default)]
pub(super) struct Extensions<'a> {
    pub(super) basic_constraints: Option<BasicConstraints>,
    /// Whether its key usages are listed, and the signing of certificates is not among them.
    pub(super) forbids_signing: bool,
    /// The extended key usages; none means all.
    pub(super) purposes: Vec<Oid<'a>>,
    pub(super) alt_names: Vec<AltName<'a>>,
    pub(super) encoded_alt_names: Option<&'a [u8]>,
    pub(super) name_constraints: Option<NameConstraints<'a>>,
    pub(super) policies: Policies<'a>,
    pub(super) subject_key_id: &'a [u8],
    pub(super) authority_key_id: &'a [u8],
    /// Whether a critical extension has rules that are not followed here.
    pub(super) has_unhandled: bool,
}

#[derive(Asn1Read, Clone, Copy)]
pub(super) struct BasicConstraints {
    pub(super) is_authority: Option<bool>,
    /// The maximum number of intermediate certificates below it.
    pub(super) path_length: Option<u32>,
}

#[derive(Asn1Read)]
struct AuthorityKeyId<'a> {
    #[implicit(0)]
    id: Option<&'a [u8]>,
    _issuer: Option<Tlv<'a>>,
    _serial: Option<Tlv<'a>>,
}

#[derive(Asn1Read)]
struct DistributionPoint<'a> {
    #[explicit(0)]
    _name: Option<DistributionPointName<'a>>,
    #[implicit(1)]
    _reasons: Option<BitString<'a>>,
    #[implicit(2)]
    _issuer: Option<SequenceOf<'a, Tlv<'a>>>,
}

#[derive(Asn1Read)]
enum DistributionPointName<'a> {
    #[implicit(0)]
    Full(#[expect(dead_code, reason = "only its form matters")] SequenceOf<'a, Tlv<'a>>),
}

#[derive(Asn1Read)]
struct AccessDescription<'a> {
    _method: Oid<'a>,
    _location: Tlv<'a>,
}

impl<'a> Extensions<'a> {
    pub(super) fn parse(
        all: impl Iterator<Item = Extension<'a>>,
    ) -> Result<Extensions<'a>, Malformed> {
        let (mut extensions, mut seen) = (Extensions::default(), BTreeSet::new());
        for Extension { id, critical, value } in all {
            if !seen.insert(id) {
                return Err(Malformed("extensions: one is there twice"));
            }
            let is_handled = extensions.add(id, value).ok_or(Malformed("extension"))?;
            if critical == Some(true) {
                if matches!(id, SUBJECT_KEY_ID | AUTHORITY_KEY_ID | AUTHORITY_ACCESS) {
                    return Err(Malformed("extension: it is incorrectly marked critical"));
                }
                extensions.has_unhandled |= !is_handled;
            }
        }
        Ok(extensions)
    }

    /// Reads one extension, and returns whether its rules are followed here.
    fn add(&mut self, id: Oid<'a>, value: &'a [u8]) -> Option<bool> {
        match id {
            BASIC_CONSTRAINTS => self.basic_constraints = Some(read(value)?),
            KEY_USAGE => {
                let usages: BitString<'_> = read(value)?;
                self.forbids_signing = (0..KEY_USAGES).any(|bit| usages.has_bit_set(bit))
                    && !usages.has_bit_set(KEY_CERT_SIGN);
            }
            EXTENDED_KEY_USAGE => self.purposes = list(value)?,
            ALT_NAMES => {
                (self.alt_names, self.encoded_alt_names) = (alt_names(value)?, Some(value));
                return Some(!self.alt_names.is_empty());
            }
            NAME_CONSTRAINTS => {
                return Some(
                    self.name_constraints.insert(NameConstraints::parse(value)?).are_known(),
                );
            }
            POLICIES => self.policies.asserted = policies::asserted(value)?,
            POLICY_MAPPINGS => self.policies.mappings = list::<Mapping<'_>>(value)?,
            POLICY_CONSTRAINTS => self.policies.constraints = read(value)?,
            INHIBIT_ANY_POLICY => self.policies.inhibit_any = Some(read(value)?),
            SUBJECT_KEY_ID => self.subject_key_id = read(value)?,
            AUTHORITY_KEY_ID => {
                self.authority_key_id = read::<AuthorityKeyId<'_>>(value)?.id.unwrap_or_default();
            }
            DISTRIBUTION_POINTS => drop(list::<DistributionPoint<'_>>(value)?),
            AUTHORITY_ACCESS => drop(list::<AccessDescription<'_>>(value)?),
            _ => return Some(false),
        }
        Some(true)
    }
}

fn list<'a, T: asn1::Asn1Readable<'a> + 'a>(value: &'a [u8]) -> Option<Vec<T>> {
    read::<SequenceOf<'a, T>>(value).map(Iterator::collect)
}
