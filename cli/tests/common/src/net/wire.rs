//! The wire between the members of a network: one thread that takes packets from their devices and
//! delivers them, with a delay, only some of them, or none. Which are lost depends on the seed and
//! on the order of arrival.

use keel_core::basics::Rng;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tun_rs::SyncDevice;

/// Maximum size of a packet.
pub(super) const MTU: u16 = 1500;
/// Maximum number of packets in flight; a switch also drops what exceeds its memory.
const UNDER_WAY: usize = 10_000;
/// Packets taken from one device before the others have their turn.
const TURN: usize = 64;

/// The address of a network's n-th end.
pub fn address(end: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, u8::try_from(end + 1).expect("a network of a test is small"))
}

/// The faults of the network.
#[derive(Debug, Default)]
struct Weather {
    /// Pairs of sender and receiver whose packets are dropped.
    silent: BTreeSet<(usize, usize)>,
    delay: Duration,
    /// Percentage of lost packets.
    loss: u64,
    /// Number of packets lost so far.
    lost: u64,
}

/// A running wire; it ends when it is dropped.
#[derive(Debug)]
pub(super) struct Wire {
    weather: Arc<Mutex<Weather>>,
    /// When this is closed, the forwarder thread ends.
    line: Option<UnixStream>,
    forwarder: Option<JoinHandle<()>>,
}

impl Wire {
    /// Carries packets between these devices, whose addresses are [`address`]es in this order.
    pub(super) fn between(ends: Vec<SyncDevice>, seed: u64) -> io::Result<Wire> {
        for end in &ends {
            end.set_nonblocking(true)?;
        }
        let weather = Arc::<Mutex<Weather>>::default();
        let (line, other) = UnixStream::pair()?;
        let forwarder = Forwarder {
            ends,
            weather: Arc::clone(&weather),
            rng: Rng::new(seed),
            late: BTreeMap::new(),
            taken: 0,
        };
        let forwarder = std::thread::spawn(move || forwarder.run(&other));
        Ok(Wire { weather, line: Some(line), forwarder: Some(forwarder) })
    }

    fn weather(&self) -> MutexGuard<'_, Weather> {
        self.weather.lock().expect("nobody panics who holds it")
    }

    /// Drops the packets from one end to another, in this direction only.
    pub(super) fn silence(&self, from: usize, to: usize) {
        self.weather().silent.insert((from, to));
    }

    /// Delivers the packets from one end to another again.
    pub(super) fn unsilence(&self, from: usize, to: usize) {
        self.weather().silent.remove(&(from, to));
    }

    /// Delays each packet from now on, and loses `loss` percent of them.
    pub(super) fn disturb(&self, delay: Duration, loss: u64) {
        let mut weather = self.weather();
        (weather.delay, weather.loss) = (delay, loss);
    }

    /// Number of packets that were lost by chance.
    pub(super) fn lost(&self) -> u64 {
        self.weather().lost
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        drop(self.line.take());
        let ended = self.forwarder.take().map(JoinHandle::join);
        if !std::thread::panicking() {
            assert!(ended.is_none_or(|ended| ended.is_ok()), "the wire broke");
        }
    }
}

struct Forwarder {
    ends: Vec<SyncDevice>,
    weather: Arc<Mutex<Weather>>,
    rng: Rng,
    /// Delayed packets by due time, then by order of arrival: the receiver and the contents.
    late: BTreeMap<(Instant, u64), (usize, Vec<u8>)>,
    taken: u64,
}

impl Forwarder {
    fn run(mut self, line: &UnixStream) {
        while !self.wait(line) {
            for from in 0..self.ends.len() {
                self.take(from);
            }
            self.deliver();
        }
    }

    /// Waits until a packet arrives or is due; `true` once the wire was dropped.
    fn wait(&self, line: &UnixStream) -> bool {
        let mut fds = vec![PollFd::new(line, PollFlags::IN)];
        fds.extend(self.ends.iter().map(|end| PollFd::new(end, PollFlags::IN)));
        let due = self.late.first_key_value().map(|((due, _), _)| {
            let left = due.saturating_duration_since(Instant::now());
            Timespec::try_from(left).expect("a delay is short")
        });
        match poll(&mut fds, due.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => !fds[0].revents().is_empty(),
            Err(error) => panic!("the devices cannot be waited for: {error}"),
        }
    }

    /// Takes the packets that one end has sent.
    fn take(&mut self, from: usize) {
        let mut packet = [0; MTU as usize];
        for _ in 0..TURN {
            // A device whose namespace is gone behaves like an idle one.
            let Ok(len) = self.ends[from].recv(&mut packet) else { return };
            let Some(to) = self.addressee(&packet[..len]) else { continue };
            let mut weather = self.weather.lock().expect("nobody panics who holds it");
            let lost = self.rng.below(100) < weather.loss;
            weather.lost += u64::from(lost);
            if lost || weather.silent.contains(&(from, to)) || self.late.len() == UNDER_WAY {
                continue;
            }
            self.taken += 1;
            let due = Instant::now() + weather.delay;
            self.late.insert((due, self.taken), (to, packet[..len].to_vec()));
        }
    }

    /// The receiver of a packet; `None` for anything but IPv4 between two ends.
    fn addressee(&self, packet: &[u8]) -> Option<usize> {
        let to: [u8; 4] = packet.get(16..20)?.try_into().ok()?;
        let to = (0..self.ends.len()).find(|end| address(*end).octets() == to);
        to.filter(|_| packet[0] >> 4 == 4)
    }

    /// Delivers the packets that are due. What a device does not accept is lost, as on a wire.
    fn deliver(&mut self) {
        let now = Instant::now();
        while let Some(first) = self.late.first_entry()
            && first.key().0 <= now
        {
            let (to, packet) = first.remove();
            let _ = self.ends[to].send(&packet);
        }
    }
}
