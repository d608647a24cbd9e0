//! A network for a test: each member has a network namespace with a single device, and the test
//! holds the other side of the device. The relay of `keel-sim real` cannot give members their own
//! addresses, or drop packets beneath the kernel's TCP.
//!
//! ```text
//!   [member 1] eth0 ─┐
//!   [member 2] eth0 ─┼─ wire
//!   [member 3] eth0 ─┤
//!   [hub]      eth0 ─┘   this test's thread: the clients
//! ```

mod wire;

pub use wire::address;

use crate::cannot_run;
use crate::server::Launch;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tun_rs::{DeviceBuilder, SyncDevice};
use wire::{MTU, Wire};

/// The namespaces and the wire between them; dropping this removes them.
pub struct Net {
    spaces: Spaces,
    wire: Wire,
}

/// Namespaces, the hub last.
struct Spaces(Vec<String>);

impl Drop for Spaces {
    fn drop(&mut self) {
        for space in &self.0 {
            run(&["ip", "netns", "del", space]);
        }
    }
}

fn run(words: &[&str]) -> bool {
    let output = Command::new(words[0]).args(&words[1..]).output();
    output.is_ok_and(|output| output.status.success())
}

impl Net {
    /// Creates the network, and moves this thread into the hub. Equal seeds lose equal packets.
    pub fn enter(members: usize, seed: u64) -> Net {
        static NETS: AtomicU32 = AtomicU32::new(0);
        let nth = NETS.fetch_add(1, Ordering::Relaxed);
        let mut spaces = Spaces(Vec::new());
        let mut ends = Vec::new();
        for end in 0..=members {
            let space = format!("keel-{}-{nth}-{}", std::process::id(), end + 1);
            if !run(&["ip", "netns", "add", &space]) {
                cannot_run("this user may not make network namespaces, or has no `ip`");
            }
            spaces.0.push(space.clone());
            assert!(run(&["ip", "-n", &space, "link", "set", "lo", "up"]), "{space}");
            let device = std::thread::spawn(move || device(&space, end)).join();
            ends.push(device.expect("no panic").expect("whoever makes namespaces makes devices"));
        }
        let hub = spaces.0.last().expect("the hub was made last");
        move_into(hub).expect("whoever may make a namespace may enter it");
        Net { spaces, wire: Wire::between(ends, seed).expect("a wire") }
    }

    fn hub(&self) -> usize {
        self.spaces.0.len() - 1
    }

    /// How to start a member in this network.
    pub fn launch(&self, member: usize, binary: &Path, dir: &Path) -> Launch {
        let name = format!("m{}", member + 1);
        let space = &self.spaces.0[member];
        let [client, peer] = [2379, 2380].map(|port| format!("{}:{port}", address(member)));
        Launch::at(&name, binary, &dir.join(&name), &client, &peer)
            .wrapped_in(&["ip", "netns", "exec", space])
    }

    /// Drops all packets from and to the member, as if its cable were unplugged.
    pub fn cut(&self, member: usize) {
        for other in 0..=self.hub() {
            self.wire.silence(member, other);
            self.wire.silence(other, member);
        }
    }

    /// Delivers the member's packets again.
    pub fn join(&self, member: usize) {
        for other in 0..=self.hub() {
            self.wire.unsilence(member, other);
            self.wire.unsilence(other, member);
        }
    }

    /// Drops the packets from one member to another, in this direction only.
    pub fn silence(&self, from: usize, to: usize) {
        self.wire.silence(from, to);
    }

    /// Delivers the packets from one member to another again.
    pub fn unsilence(&self, from: usize, to: usize) {
        self.wire.unsilence(from, to);
    }

    /// Delays each packet from now on, and loses `loss` percent of them.
    pub fn disturb(&self, delay: Duration, loss: u64) {
        self.wire.disturb(delay, loss);
    }

    /// Number of packets that were lost by chance.
    pub fn lost(&self) -> u64 {
        self.wire.lost()
    }
}

/// Moves this thread into a network namespace.
fn move_into(space: &str) -> io::Result<()> {
    let space = File::open(format!("/var/run/netns/{space}"))?;
    Ok(move_into_link_name_space(space.as_fd(), Some(LinkNameSpaceType::Network))?)
}

/// Creates the device of one end, in its namespace.
fn device(space: &str, end: usize) -> io::Result<SyncDevice> {
    move_into(space)?;
    DeviceBuilder::new().name("eth0").ipv4(address(end), 24, None).mtu(MTU).build_sync()
}
