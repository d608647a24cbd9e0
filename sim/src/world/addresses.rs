//! Addresses that change, and names that are stale. turmoil's hosts keep their addresses, so these are
//! translated when a connection is made.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

/// Where the hosts are, and where their names point. A host is known by turmoil's address.
#[derive(Default)]
pub(super) struct Addresses {
    moved: BTreeMap<IpAddr, IpAddr>,
    stale_names: BTreeMap<IpAddr, IpAddr>,
    /// The address that was given up last.
    vacant: Option<IpAddr>,
    drawn: u32,
}

impl Addresses {
    /// An address that no host ever has.
    pub(super) const NOWHERE: IpAddr = IpAddr::V4(Addresses::NETWORK);
    const NETWORK: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

    /// The address of a host.
    pub(super) fn of(&self, host: IpAddr) -> IpAddr {
        self.moved.get(&host).copied().unwrap_or(host)
    }

    /// The address to which a host's name points.
    pub(super) fn named(&self, host: IpAddr) -> IpAddr {
        self.stale_names.get(&host).copied().unwrap_or_else(|| self.of(host))
    }

    /// The host that has an address.
    pub(super) fn host_at(&self, address: IpAddr) -> Option<IpAddr> {
        let moved = self.moved.iter().find(|(_, now)| **now == address).map(|(host, _)| *host);
        let is_turmoils = !matches!(address, IpAddr::V4(it) if it.octets()[0] == 10);
        moved.or_else(|| (is_turmoils && !self.moved.contains_key(&address)).then_some(address))
    }

    /// Gives a host a new address, or with `reuses` the one that another host has had. Its name stays behind.
    pub(super) fn relocate(&mut self, host: IpAddr, reuses: bool) {
        self.misname(host, self.named(host));
        self.drawn += 1;
        let fresh = Ipv4Addr::from_bits(Addresses::NETWORK.to_bits() + self.drawn).into();
        let vacant = self.vacant.replace(self.of(host));
        self.moved.insert(host, vacant.filter(|_| reuses).unwrap_or(fresh));
    }

    /// Points a host's name to an address.
    pub(super) fn misname(&mut self, host: IpAddr, address: IpAddr) {
        self.stale_names.insert(host, address);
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
        let [one, other] = [1, 2].map(|last| IpAddr::from([192, 168, 0, last]));
        let mut addresses = Addresses::default();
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
