//! A connection between two hosts under each fault.

use super::*;
use crate::language::{Action, Knobs, Size, Target};
use crate::machine::faults::{Faults, ResolvedAction};
use std::time::Duration;

const SERVER: HostPort = (1, 80);
const STEP: Duration = Duration::from_millis(1);

impl Network {
    fn for_test() -> Network {
        let mut network = Network::new(Links::new(&Knobs::default(), STEP));
        network.listen(SERVER);
        network
    }

    fn pair(&mut self) -> (SocketId, SocketId) {
        let client = self.connect(0, SERVER);
        self.run(10);
        assert_eq!(self.poll_accept(SERVER, Waker::noop()), Poll::Ready(client.peer()));
        (client, client.peer())
    }

    fn run(&mut self, millis: u64) {
        (0..millis).for_each(|_| self.advance(self.now.after(STEP)));
    }

    fn inject(&mut self, action: Action) {
        let mut faults = Faults::none(3);
        faults.apply(self.now, &ResolvedAction { action, these: vec![0], those: vec![1] });
        self.links_mut().set_faults(&faults);
    }

    fn write(&mut self, id: SocketId, count: usize) -> usize {
        match self.poll_write(id, &vec![0; count], Waker::noop()) {
            Poll::Ready(written) => written.expect("it is open"),
            Poll::Pending => 0,
        }
    }

    /// What a socket reads after this time.
    fn read(&mut self, id: SocketId, millis: u64) -> Result<usize, ErrorKind> {
        self.run(millis);
        let mut bytes = vec![0; WINDOW];
        let mut buffer = ReadBuf::new(&mut bytes);
        match self.poll_read(id, &mut buffer, Waker::noop()) {
            Poll::Ready(read) => read.map(|()| buffer.filled().len()).map_err(|why| why.kind()),
            Poll::Pending => Err(ErrorKind::WouldBlock),
        }
    }
}

#[test]
fn lost_data_comes_with_the_next_retransmission_and_held_data_at_once() {
    use Target::All;
    for (fault, backoff) in [
        (Action::Cut(All, All), 390),
        (Action::LoseLargePackets(All, All), 390),
        (Action::Hold(All, All), 0),
    ] {
        let mut network = Network::for_test();
        let (client, server) = network.pair();
        network.inject(fault);
        let written = network.write(client, 2000) + network.write(client, 1);
        network.run(1000);
        network.inject(Action::Heal);
        assert_eq!(network.read(server, backoff), Err(ErrorKind::WouldBlock));
        assert_eq!(network.read(server, 20), Ok(written));
    }
}

#[test]
fn connections_share_the_bandwidth_of_their_link() {
    let mut network = Network::for_test();
    let pairs = [network.pair(), network.pair()];
    network.inject(Action::LimitBandwidth(Target::All, Target::All, Size(100 * BURST as u64)));
    assert_eq!(pairs.map(|(client, _)| network.write(client, WINDOW)), [WINDOW; 2]);
    network.run(1005);
    assert_eq!(pairs.map(|(_, server)| network.read(server, 0)), [Ok(50 * BURST); 2]);
}

#[test]
fn a_writer_waits_for_its_reader() {
    let mut network = Network::for_test();
    let (client, server) = network.pair();
    assert_eq!([WINDOW + 1, 1].map(|count| network.write(client, count)), [WINDOW, 0]);
    assert_eq!(network.read(server, 10), Ok(WINDOW));
    assert_eq!(network.write(client, 1), 1);
}

#[test]
fn a_dead_process_closes_and_refuses_connections() {
    let mut network = Network::for_test();
    let (client, server) = network.pair();
    network.close(server);
    network.stop_listening(SERVER);
    let late = network.connect(0, SERVER);
    assert_eq!(network.read(client, 10), Ok(0));
    assert_eq!(network.read(late, 0), Err(ErrorKind::ConnectionRefused));
    network.close(client);
    network.close(late);
    assert!(network.connections.is_empty());
}

#[test]
fn a_host_without_power_is_silent_and_resets_when_it_is_back() {
    let mut network = Network::for_test();
    let (client, server) = network.pair();
    network.close(server);
    network.power_off(SERVER.0);
    network.write(client, 1);
    assert_eq!(network.read(client, 1000), Err(ErrorKind::WouldBlock));
    network.links_mut().powered_off.clear();
    assert_eq!(network.read(client, 1000), Err(ErrorKind::ConnectionReset));
}

#[test]
fn a_reader_that_never_writes_learns_of_a_power_failure_by_a_keep_alive_probe() {
    let mut network = Network::for_test();
    let (client, server) = network.pair();
    network.close(server);
    network.power_off(SERVER.0);
    network.links_mut().powered_off.clear();
    assert_eq!(network.read(client, 29_000), Err(ErrorKind::WouldBlock));
    assert_eq!(network.read(client, 2000), Err(ErrorKind::ConnectionReset));
}
