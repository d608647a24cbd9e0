//! Addresses that change, and names that are stale.

use crate::machine::member::name;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

/// How the second name of a host ends.
pub(super) const RENAMED: &str = ".renamed";

/// A peer URL with the first or the second name of a host.
pub(super) fn peer_url(host: usize, is_renamed: bool) -> String {
    format!("http://{}{}:2380", name(host), if is_renamed { RENAMED } else { "" })
}

/// Where the hosts are, and where their names point.
pub(super) struct Addresses {
    current: Vec<IpAddr>,
    stale_names: BTreeMap<usize, IpAddr>,
    /// The address that was given up last.
    vacant: Option<IpAddr>,
    drawn: u32,
    /// The hosts that peers reach by their second name, and not by their first.
    renamed: BTreeSet<usize>,
}

impl Addresses {
    /// An address that no host ever has.
    pub(super) const NOWHERE: IpAddr = IpAddr::V4(Addresses::NETWORK);
    const NETWORK: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

    pub(super) fn new(hosts: usize) -> Addresses {
        let current = (1..).take(hosts).map(|last: u8| IpAddr::from([192, 168, 0, last])).collect();
        Addresses {
            current,
            stale_names: BTreeMap::new(),
            vacant: None,
            drawn: 0,
            renamed: BTreeSet::new(),
        }
    }

    /// The address of a host.
    pub(super) fn of(&self, host: usize) -> IpAddr {
        self.current[host]
    }

    /// The address to which a host's name points.
    pub(super) fn named(&self, host: usize) -> IpAddr {
        self.stale_names.get(&host).copied().unwrap_or_else(|| self.of(host))
    }

    /// The host that has an address.
    pub(super) fn host_at(&self, address: IpAddr) -> Option<usize> {
        self.current.iter().position(|current| *current == address)
    }

    /// Gives a host a new address, or with `reuses` the one that another host has had. Its name stays behind.
    pub(super) fn relocate(&mut self, host: usize, reuses: bool) {
        self.misname(host, self.named(host));
        self.drawn += 1;
        let fresh = Ipv4Addr::from_bits(Addresses::NETWORK.to_bits() + self.drawn).into();
        let vacant = self.vacant.replace(self.of(host));
        self.current[host] = vacant.filter(|_| reuses).unwrap_or(fresh);
    }

    /// Gives a host the address that was given up last, and points its name there.
    pub(super) fn inherit(&mut self, host: usize) {
        self.relocate(host, true);
        self.stale_names.remove(&host);
    }

    /// Exchanges the addresses of two hosts. Their names stay behind.
    pub(super) fn swap(&mut self, one: usize, other: usize) {
        [one, other].into_iter().for_each(|host| self.misname(host, self.named(host)));
        self.current.swap(one, other);
    }

    /// Points a host's name to an address.
    pub(super) fn misname(&mut self, host: usize, address: IpAddr) {
        self.stale_names.insert(host, address);
    }

    /// Gives a host its other name.
    pub(super) fn rename(&mut self, host: usize) {
        if !self.renamed.remove(&host) {
            self.renamed.insert(host);
        }
    }

    pub(super) fn is_renamed(&self, host: usize) -> bool {
        self.renamed.contains(&host)
    }

    /// The peer URL that a host has now.
    pub(super) fn peer_url(&self, host: usize) -> String {
        peer_url(host, self.is_renamed(host))
    }

    /// Points all names to their hosts.
    pub(super) fn refresh_names(&mut self) {
        self.stale_names.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_name_leads_nowhere_and_then_to_the_heir_of_the_address() {
        let [one, other] = [0, 1];
        let mut addresses = Addresses::new(2);
        let reached = |addresses: &Addresses| addresses.host_at(addresses.named(one));
        assert_eq!(reached(&addresses), Some(one));
        addresses.relocate(one, true);
        assert_eq!((reached(&addresses), addresses.host_at(addresses.of(one))), (None, Some(one)));
        addresses.relocate(other, true);
        assert_eq!(reached(&addresses), Some(other));
        addresses.refresh_names();
        assert_eq!(reached(&addresses), Some(one));
        assert_eq!(addresses.host_at(Addresses::NOWHERE), None);
    }
}
