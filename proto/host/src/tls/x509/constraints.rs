//! Name constraints: for which hosts, addresses and mailboxes an authority may sign. The rules are
//! Go's: a domain includes what is below it, and `.a.b` only that.

use super::der::read;
use super::names::{self, ADDRESS, AltName, HOST, MAILBOX, URI};
use asn1::{Asn1Read, SequenceOf, Tlv};
use std::net::IpAddr;

/// The constraints of one authority.
pub(super) struct NameConstraints<'a> {
    permitted: Vec<Subtree<'a>>,
    excluded: Vec<Subtree<'a>>,
}

/// A set of names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subtree<'a> {
    Hosts(&'a str),
    Uris(&'a str),
    Mailboxes(&'a str),
    /// A local part and a domain.
    Mailbox(&'a str, &'a str),
    /// An address and a mask.
    Network(IpAddr, u128),
    /// Names of a kind that Go does not constrain.
    Unknown,
}

#[derive(Asn1Read)]
struct EncodedConstraints<'a> {
    #[implicit(0)]
    permitted: Option<SequenceOf<'a, EncodedSubtree<'a>>>,
    #[implicit(1)]
    excluded: Option<SequenceOf<'a, EncodedSubtree<'a>>>,
}

#[derive(Asn1Read)]
struct EncodedSubtree<'a> {
    base: Tlv<'a>,
    #[implicit(0)]
    _minimum: Option<u64>,
    #[implicit(1)]
    _maximum: Option<u64>,
}

impl<'a> NameConstraints<'a> {
    pub(super) fn parse(extension: &'a [u8]) -> Option<NameConstraints<'a>> {
        let EncodedConstraints { permitted, excluded } = read(extension)?;
        let [permitted, excluded] = [permitted, excluded].map(|list| {
            let subtrees = list.into_iter().flatten();
            subtrees.map(|subtree| Subtree::parse(subtree.base)).collect::<Option<Vec<_>>>()
        });
        let (permitted, excluded) = (permitted?, excluded?);
        (permitted.len() + excluded.len() > 0).then_some(NameConstraints { permitted, excluded })
    }

    /// Whether all of them are followed here.
    pub(super) fn are_known(&self) -> bool {
        !self.permitted.contains(&Subtree::Unknown) && !self.excluded.contains(&Subtree::Unknown)
    }

    /// Whether the authority may sign for a name; the error says why not.
    pub(super) fn check(&self, name: AltName<'_>) -> Result<(), String> {
        let (kind, text) = match name {
            AltName::Host(host) => ("DNS name", host.to_owned()),
            AltName::Mailbox(mailbox) => ("email address", mailbox.to_owned()),
            AltName::Uri(uri) => ("URI", uri.to_owned()),
            AltName::Address(address) => ("IP address", address.to_string()),
        };
        let refused = |why| Err(format!("{kind} {text:?} {why}"));
        let Some(name) = Subtree::of(name) else {
            return refused("cannot be matched against constraints");
        };
        let mut permitted = self.permitted.iter().filter_map(|tree| tree.includes(name)).peekable();
        if permitted.peek().is_some() && !permitted.any(|is_included| is_included) {
            return refused("is not permitted by any constraint");
        }
        if self.excluded.iter().any(|tree| tree.overlaps(name)) {
            return refused("is excluded by a constraint");
        }
        Ok(())
    }
}

impl<'a> Subtree<'a> {
    fn parse(base: Tlv<'a>) -> Option<Subtree<'a>> {
        let text = || names::ascii(base.data());
        let is_domain =
            |text: &&str| *text != "." && names::is_domain(text.strip_prefix('.').unwrap_or(text));
        match base.tag().as_u8()? {
            HOST => text().filter(is_domain).map(Subtree::Hosts),
            URI => text().filter(is_domain).filter(|text| !is_address(text)).map(Subtree::Uris),
            MAILBOX if base.data().contains(&b'@') => Subtree::of(AltName::Mailbox(text()?)),
            MAILBOX => text().filter(is_domain).map(Subtree::Mailboxes),
            ADDRESS => {
                let (address, mask) = base.data().split_at(base.data().len() / 2);
                let (address, bits) =
                    (names::address(address)?, left_aligned(names::address(mask)?));
                let is_prefix = bits.leading_ones() == bits.count_ones();
                is_prefix.then_some(Subtree::Network(address, bits))
            }
            _ => Some(Subtree::Unknown),
        }
    }

    /// The part of a name that constraints are about. `None` if it has none, or if it is written in
    /// a way that could evade them: with a final dot, or as an IPv4 address inside an IPv6 address.
    fn of(name: AltName<'a>) -> Option<Subtree<'a>> {
        match name {
            AltName::Host(host) => names::is_domain(host).then_some(Subtree::Hosts(host)),
            AltName::Mailbox(mailbox) => {
                names::split_mailbox(mailbox).map(|(local, domain)| Subtree::Mailbox(local, domain))
            }
            AltName::Uri(uri) => {
                let host = names::uri_host(uri)?;
                let is_name = !host.is_empty() && !host.starts_with('[') && !is_address(host);
                (is_name && names::is_domain(host)).then_some(Subtree::Uris(host))
            }
            AltName::Address(address) => {
                (address.to_canonical() == address).then_some(Subtree::Network(address, u128::MAX))
            }
        }
    }

    /// Whether a name is in it; `None` if it is about another kind of name.
    fn includes(self, name: Subtree<'_>) -> Option<bool> {
        match (self, name) {
            (Subtree::Mailbox(local, domain), Subtree::Mailbox(other, at)) => {
                Some(local == other && domain.eq_ignore_ascii_case(at))
            }
            (Subtree::Network(network, mask), Subtree::Network(address, _)) => Some(
                network.is_ipv4() == address.is_ipv4()
                    && (left_aligned(network) ^ left_aligned(address)) & mask == 0,
            ),
            _ => self.domains(name).map(|(domain, host)| is_in_domain(host, domain)),
        }
    }

    /// Whether a name is in it, or has a star that may stand for a name in it.
    fn overlaps(self, name: Subtree<'_>) -> bool {
        let parent =
            |domain: &str| domain.split_once('.').map(|(_, rest)| rest.to_ascii_lowercase());
        let is_covered = |(domain, host): (&str, &str)| {
            host.starts_with('*') && parent(host).is_some_and(|above| Some(above) == parent(domain))
        };
        self.includes(name) == Some(true) || self.domains(name).is_some_and(is_covered)
    }

    /// Its domain and that of a name of its kind.
    fn domains<'b>(self, name: Subtree<'b>) -> Option<(&'a str, &'b str)> {
        match (self, name) {
            (Subtree::Hosts(domain), Subtree::Hosts(host))
            | (Subtree::Uris(domain), Subtree::Uris(host))
            | (Subtree::Mailboxes(domain), Subtree::Mailbox(_, host)) => Some((domain, host)),
            _ => None,
        }
    }
}

fn is_address(text: &str) -> bool {
    text.parse::<IpAddr>().is_ok()
}

fn left_aligned(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// Whether a host is in a domain. An empty domain has all hosts, and `.a.b` those below `a.b`.
fn is_in_domain(host: &str, domain: &str) -> bool {
    let Some(start) = host.len().checked_sub(domain.len()) else { return false };
    let (below, end) = host.as_bytes().split_at(start);
    end.eq_ignore_ascii_case(domain.as_bytes())
        && (below.is_empty()
            || domain.is_empty()
            || domain.starts_with('.')
            || below.ends_with(b"."))
}
