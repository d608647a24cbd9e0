//! Searches for a chain from a certificate to a trusted one. Every connection that verifies the other
//! side does it here.

use super::certificate::{Certificate, Purpose};
use super::der::Malformed;
use super::public_key::KeyKind;
use super::{invalid, policies, refusal};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error};
use std::collections::BTreeMap;

/// The most issuers that are tried for one leaf. A client chooses what it sends, and its thread,
/// which may be the driver's, does nothing else meanwhile: a signature on P-521 takes a
/// millisecond, and each valid one leads through all certificates again. Go tries a hundred.
const ISSUERS_MAX: usize = 20;

/// The longest RSA key that the other side may send, in bits.
const RSA_BITS_MAX: usize = 8192;

/// The trusted certificates, by subject.
#[derive(Clone, Debug, Default)]
pub(crate) struct Roots(BTreeMap<Vec<u8>, Vec<CertificateDer<'static>>>);

impl Roots {
    pub(crate) fn add(&mut self, root: CertificateDer<'static>) -> Result<(), Malformed> {
        let subject = Certificate::parse(&root)?.subject.to_vec();
        let namesakes = self.0.entry(subject).or_default();
        if !namesakes.contains(&root) {
            namesakes.push(root);
        }
        Ok(())
    }

    /// The issuers that a server names when it asks for a certificate.
    pub(crate) fn subjects(&self) -> Vec<DistinguishedName> {
        self.0.keys().cloned().map(DistinguishedName::from).collect()
    }

    /// Verifies that a leaf is trusted now, and returns it and the others that were sent with it.
    pub(crate) fn verify<'a>(
        &self,
        leaf: &'a CertificateDer<'_>,
        others: &'a [CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(Certificate<'a>, Vec<Certificate<'a>>), Error> {
        let leaf = parse_sent(leaf)?;
        let others = others.iter().map(|one| parse_sent(one)).collect::<Result<Vec<_>, _>>()?;
        leaf.check_usable(now)?;
        if self.named(leaf.subject).any(|root| root == leaf.encoded) {
            check_chain(&[&leaf], purpose)?;
        } else {
            let mut search = ChainSearch { roots: self, others: &others, purpose, now, tried: 0 };
            search.complete(&[&leaf])?;
        }
        Ok((leaf, others))
    }

    fn named(&self, subject: &[u8]) -> impl Iterator<Item = &[u8]> {
        self.0.get(subject).into_iter().flatten().map(AsRef::as_ref)
    }
}

fn parse_sent(encoded: &[u8]) -> Result<Certificate<'_>, Error> {
    let certificate = Certificate::parse(encoded)?;
    if matches!(certificate.key.kind, KeyKind::Rsa(bits) if bits > RSA_BITS_MAX) {
        return Err(refusal(format!(
            "tls: certificate contains an RSA key larger than {RSA_BITS_MAX} bits"
        )));
    }
    Ok(certificate)
}

/// Where an issuer's certificate comes from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum IssuerKind {
    Root,
    Intermediate,
}

/// A depth-first search from the leaf upwards.
struct ChainSearch<'a> {
    roots: &'a Roots,
    others: &'a [Certificate<'a>],
    purpose: Purpose,
    now: UnixTime,
    /// The number of issuers tried so far.
    tried: usize,
}

impl ChainSearch<'_> {
    /// Continues a chain, leaf first, up to a root. The error is that of the last issuer that has
    /// signed.
    fn complete(&mut self, chain: &[&Certificate<'_>]) -> Result<(), Error> {
        let last = chain.last().expect("a chain begins with its leaf");
        let roots = self.roots.named(last.issuer).map(Certificate::parse);
        let roots = roots.collect::<Result<Vec<_>, _>>()?;
        let mut why = CertificateError::UnknownIssuer.into();
        for (kind, issuer) in possible_issuers(last, &roots, self.others) {
            self.tried += 1;
            if self.tried > ISSUERS_MAX {
                return Err(invalid(
                    "signature check attempts limit reached while verifying certificate chain",
                ));
            }
            if chain.iter().any(|one| one.is_equivalent(issuer)) || !issuer.has_issued(last) {
                continue;
            }
            match self.continue_with(chain, kind, issuer) {
                Ok(()) => return Ok(()),
                Err(error) => why = error,
            }
        }
        Err(why)
    }

    fn continue_with(
        &mut self,
        chain: &[&Certificate<'_>],
        kind: IssuerKind,
        issuer: &Certificate<'_>,
    ) -> Result<(), Error> {
        issuer.check_usable(self.now)?;
        // Otherwise each client with a certificate of X.509 v1 could sign others.
        if kind == IssuerKind::Intermediate && !issuer.is_authority() {
            return Err(invalid("certificate is not authorized to sign other certificates"));
        }
        let path_length = issuer.extensions.basic_constraints.and_then(|basic| basic.path_length);
        if path_length.is_some_and(|most| chain.len() - 1 > most as usize) {
            return Err(invalid("too many intermediates for path length constraint"));
        }
        let chain = [chain, &[issuer]].concat();
        match kind {
            IssuerKind::Root => check_chain(&chain, self.purpose),
            IssuerKind::Intermediate => self.complete(&chain),
        }
    }
}

/// The certificates with the name of a certificate's issuer, in Go's order: roots first, and among
/// each kind those whose key has the right identifier.
fn possible_issuers<'a, 'b>(
    of: &Certificate<'_>,
    roots: &'a [Certificate<'b>],
    others: &'a [Certificate<'b>],
) -> Vec<(IssuerKind, &'a Certificate<'b>)> {
    let roots = roots.iter().map(|root| (IssuerKind::Root, root));
    let others = others.iter().map(|other| (IssuerKind::Intermediate, other));
    let mut all: Vec<_> = roots.chain(others).filter(|(_, one)| one.subject == of.issuer).collect();
    let wanted = of.extensions.authority_key_id;
    all.sort_by_key(|(kind, one)| {
        let id = one.extensions.subject_key_id;
        (*kind, id != wanted, !id.is_empty() && !wanted.is_empty())
    });
    all
}

/// Checks the rules that concern a whole chain, from its leaf to its root.
fn check_chain(chain: &[&Certificate<'_>], purpose: Purpose) -> Result<(), Error> {
    if !policies::are_satisfied(chain) {
        return Err(invalid("no valid chains built: the chain has invalid policies"));
    }
    if !chain.iter().all(|one| one.allows(purpose)) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    for (height, authority) in chain.iter().enumerate() {
        let Some(constraints) = &authority.extensions.name_constraints else { continue };
        let mut names = chain[..height].iter().flat_map(|below| &below.extensions.alt_names);
        names.try_for_each(|name| constraints.check(*name)).map_err(|why| {
            let what = "a root or intermediate certificate is not authorized to sign for this name";
            invalid(&format!("{what}: {why}"))
        })?;
    }
    Ok(())
}
