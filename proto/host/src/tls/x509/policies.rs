//! Certificate policies (RFC 5280, 6.1). etcd asks for no particular policy, so they matter only if
//! an authority requires that the chain has one in common.

use super::certificate::Certificate;
use super::der::{Oid, read};
use asn1::{Asn1Read, Sequence, SequenceOf};
use std::collections::BTreeSet;

/// Identifies a policy, possibly with a UUID.
type Policy<'a> = Oid<'a, 128>;

const ANY_POLICY: Policy<'_> = Oid(&[0x55, 0x1d, 32, 0]);

/// What a certificate says about policies.
#[derive(Default)]
pub(super) struct Policies<'a> {
    pub(super) asserted: BTreeSet<Policy<'a>>,
    pub(super) mappings: Vec<Mapping<'a>>,
    pub(super) constraints: PolicyConstraints,
    /// After how many further certificates `anyPolicy` stands for nothing.
    pub(super) inhibit_any: Option<u32>,
}

/// An authority's policy, and one that stands for it in the certificates below.
#[derive(Asn1Read)]
pub(super) struct Mapping<'a> {
    issuer: Policy<'a>,
    subject: Policy<'a>,
}

/// After how many further certificates each rule begins.
#[derive(Asn1Read, Default)]
pub(super) struct PolicyConstraints {
    #[implicit(0)]
    require_explicit: Option<u32>,
    #[implicit(1)]
    inhibit_mapping: Option<u32>,
}

#[derive(Asn1Read)]
struct PolicyInformation<'a> {
    id: Policy<'a>,
    _qualifiers: Option<Sequence<'a>>,
}

/// The policies in their extension, where none may be twice.
pub(super) fn asserted(extension: &[u8]) -> Option<BTreeSet<Policy<'_>>> {
    let mut policies = BTreeSet::new();
    let mut all = read::<SequenceOf<'_, PolicyInformation<'_>>>(extension)?;
    all.all(|policy| policies.insert(policy.id)).then_some(policies)
}

/// Whether a chain, leaf first, satisfies its own requirements. Those of the root do not count.
pub(super) fn are_satisfied(chain: &[&Certificate<'_>]) -> bool {
    let [leaf, intermediates @ .., _root] = chain else { return true };
    let mut path = PolicyPath::new();
    intermediates.iter().rev().all(|one| path.add_intermediate(one)) && path.ends_with(leaf)
}

/// The state on the way from the root to the leaf. The RFC's tree is not needed to tell whether any
/// policy is left: its last level is enough.
struct PolicyPath<'a> {
    /// The policies that the next certificate can continue; `None` after a certificate without any.
    expected: Option<BTreeSet<Policy<'a>>>,
    /// The numbers of certificates until each rule begins.
    require_explicit: u32,
    inhibit_mapping: u32,
    inhibit_any: u32,
}

impl<'a> PolicyPath<'a> {
    fn new() -> PolicyPath<'a> {
        PolicyPath {
            expected: Some([ANY_POLICY].into()),
            require_explicit: u32::MAX,
            inhibit_mapping: u32::MAX,
            inhibit_any: u32::MAX,
        }
    }

    /// Returns whether the certificate is acceptable.
    fn add_intermediate(&mut self, certificate: &Certificate<'a>) -> bool {
        let (policies, is_self_issued) =
            (&certificate.extensions.policies, certificate.is_self_issued());
        self.intersect(&policies.asserted, self.inhibit_any > 0 || is_self_issued);
        let is_acceptable = self.map(&policies.mappings);
        for (remaining, limit) in [
            (&mut self.require_explicit, policies.constraints.require_explicit),
            (&mut self.inhibit_mapping, policies.constraints.inhibit_mapping),
            (&mut self.inhibit_any, policies.inhibit_any),
        ] {
            let counted = remaining.saturating_sub(u32::from(!is_self_issued));
            *remaining = counted.min(limit.unwrap_or(u32::MAX));
        }
        is_acceptable
    }

    /// Whether a policy is left at the leaf, or none is required.
    fn ends_with(mut self, leaf: &Certificate<'a>) -> bool {
        let policies = &leaf.extensions.policies;
        self.intersect(&policies.asserted, self.inhibit_any > 0);
        let is_required =
            self.require_explicit <= 1 || policies.constraints.require_explicit == Some(0);
        !is_required || self.expected.is_some_and(|left| !left.is_empty())
    }

    /// Keeps the policies that a certificate continues.
    fn intersect(&mut self, asserted: &BTreeSet<Policy<'a>>, any_counts: bool) {
        self.expected = self.expected.take().filter(|_| !asserted.is_empty()).map(|expected| {
            let is_expected = |policy| expected.contains(policy) || expected.contains(&ANY_POLICY);
            let named =
                asserted.iter().filter(|policy| **policy != ANY_POLICY && is_expected(policy));
            let mut continued: BTreeSet<_> = named.copied().collect();
            if any_counts && asserted.contains(&ANY_POLICY) {
                continued.extend(&expected);
            }
            continued
        });
    }

    /// Replaces policies by those that stand for them. Returns whether the mappings are acceptable.
    fn map(&mut self, mappings: &[Mapping<'a>]) -> bool {
        let Some(expected) = &mut self.expected else { return true };
        let applies =
            |one: &&Mapping<'_>| expected.contains(&one.issuer) || expected.contains(&ANY_POLICY);
        let mapped: Vec<_> = mappings.iter().filter(applies).map(|one| one.subject).collect();
        for mapping in mappings {
            expected.remove(&mapping.issuer);
        }
        if self.inhibit_mapping == 0 {
            return true;
        }
        expected.extend(mapped);
        mappings.iter().all(|one| one.issuer != ANY_POLICY && one.subject != ANY_POLICY)
    }
}
