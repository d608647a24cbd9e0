//! `/etc/hosts`, in which every line and every name counts. glibc takes only a name's first line unless
//! `/etc/host.conf` says otherwise, and only an address's first name.

use super::resolve::{literal, read_text};
use std::net::{IpAddr, SocketAddr};

/// The file's text.
pub(super) struct HostsFile(String);

impl HostsFile {
    pub(super) fn read() -> HostsFile {
        HostsFile(read_text("/etc/hosts"))
    }

    /// The addresses of a name, with port 0.
    pub(super) fn addresses(&self, host: &str) -> Vec<SocketAddr> {
        let host = host.trim_end_matches('.');
        let entries = self.entries().filter(|(_, name)| name.eq_ignore_ascii_case(host));
        entries.filter_map(|(address, _)| literal(address)).collect()
    }

    pub(super) fn names(&self, of: IpAddr) -> Vec<String> {
        let is_it = |text| literal(text).is_some_and(|address| address.ip().to_canonical() == of);
        let entries = self.entries().filter(|(address, _)| is_it(*address));
        entries.map(|(_, name)| name.to_owned()).collect()
    }

    /// Each pair of an address and a name.
    fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.lines().flat_map(|line| {
            let mut words = line.split('#').next().unwrap_or_default().split_ascii_whitespace();
            let address = words.next().unwrap_or_default();
            words.map(move |name| (address, name.trim_end_matches('.')))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_and_every_name_counts() {
        let text = "::1 a.x\r\n\n#10.0.0.2 a.x\nbad a.x\n10.0.0.1\ta A.x. # b\n10.0.0.1 c";
        let file = HostsFile(text.into());
        for name in ["a.x", "a.X."] {
            assert_eq!(format!("{:?}", file.addresses(name)), "[[::1]:0, 10.0.0.1:0]");
        }
        assert!(file.addresses("b").is_empty());
        assert_eq!(file.names([10, 0, 0, 1].into()), ["a", "A.x", "c"]);
    }
}
