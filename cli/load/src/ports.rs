//! Ports for the servers that tests and benchmarks start.
//!
//! A port is unused until its server listens, and again during a restart. So that no other process takes
//! it then, each claims whole blocks of ports, by holding a UDP socket on the first one.

use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::process;

/// Ports that systems do not assign to outgoing connections. One that they do could become the local end
/// of a connection before its server listens: a client that connects to it could even reach itself.
const PORTS: Range<u16> = 10_000..30_000;
const BLOCK_PORTS: u16 = 100;
const BLOCKS: u32 = ((PORTS.end - PORTS.start) / BLOCK_PORTS) as u32;

/// The blocks of one process.
#[derive(Debug)]
pub(super) struct ClaimedPorts {
    claims: Vec<UdpSocket>,
    /// The number of blocks that were tried.
    tried: u32,
    /// The rest of the newest block.
    left: Range<u16>,
}

impl ClaimedPorts {
    pub(super) const fn new() -> ClaimedPorts {
        ClaimedPorts { claims: Vec::new(), tried: 0, left: 0..0 }
    }

    /// A port of loopback that is not in use, and was not returned before.
    pub(super) fn take(&mut self) -> io::Result<u16> {
        loop {
            match self.left.find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()) {
                Some(port) => return Ok(port),
                None => self.claim_block()?,
            }
        }
    }

    fn claim_block(&mut self) -> io::Result<()> {
        // Processes begin far from each other: a claim from another network namespace keeps nobody away.
        let start = process::id().wrapping_mul(37) % BLOCKS;
        for _ in 0..BLOCKS {
            let first = PORTS.start + ((start + self.tried) % BLOCKS) as u16 * BLOCK_PORTS;
            self.tried += 1;
            if let Ok(claim) = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)) {
                self.claims.push(claim);
                self.left = first..first + BLOCK_PORTS;
                return Ok(());
            }
        }
        Err(io::ErrorKind::AddrNotAvailable.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn processes_never_get_the_same_port() {
        let mut processes = [ClaimedPorts::new(), ClaimedPorts::new()];
        let mut taken = BTreeSet::new();
        for nth in 0..3 * usize::from(BLOCK_PORTS) {
            let port = processes[nth % 2].take().expect("there are ports");
            assert!(PORTS.contains(&port) && taken.insert(port), "{port}");
        }
    }
}
