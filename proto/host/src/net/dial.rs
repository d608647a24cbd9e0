//! Connects to whichever address of a name responds first ("Happy Eyeballs", RFC 8305).

use super::resolve::resolve;
use crate::keepalive::keepalive;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use socket2::SockRef;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};

/// How long an address may be silent before the next one is tried as well, as in Go.
const FALLBACK_DELAY: Duration = Duration::from_millis(300);

/// Connects to `host:port` on tokio, from the address `local` if that is set.
///
/// # Errors
///
/// As [`dial`].
pub async fn connect(place: &str, local: Option<IpAddr>) -> io::Result<TcpStream> {
    dial(place, local, |to| connect_to_address(to, local), tokio::time::sleep).await
}

async fn connect_to_address(to: SocketAddr, local: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(local) = local {
        socket.bind(SocketAddr::new(local, 0))?;
    }
    let stream = socket.connect(to).await?;
    tune(SockRef::from(&stream));
    Ok(stream)
}

/// Sets the options of an outgoing connection. It works without them, and a sandbox may lack them.
pub fn tune(socket: SockRef<'_>) {
    let _ = socket.set_tcp_nodelay(true);
    let _ = socket.set_tcp_keepalive(&keepalive());
}

/// Connects to `host:port` with a runtime's sockets and timers. If `local` is set, only addresses of its
/// family are tried.
///
/// # Errors
///
/// The name is unknown, or all addresses have failed: then the error is that of the preferred one.
pub async fn dial<S, C: Future<Output = io::Result<S>>, T: Future<Output = ()>>(
    place: &str,
    local: Option<IpAddr>,
    connect: impl Fn(SocketAddr) -> C,
    sleep: impl Fn(Duration) -> T,
) -> io::Result<S> {
    let mut addresses = resolve(place).await?;
    addresses.retain(|to| local.is_none_or(|local| local.is_ipv4() == to.is_ipv4()));
    race(alternate_families(addresses), connect, sleep).await
}

/// So that a family that is filtered costs one delay, however many addresses it has.
fn alternate_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let mut counts = [0_usize; 2];
    let mut rounds = Vec::new();
    for address in addresses {
        let count = &mut counts[usize::from(address.is_ipv4())];
        rounds.push((*count, address));
        *count += 1;
    }
    rounds.sort_by_key(|(round, _)| *round);
    rounds.into_iter().map(|(_, address)| address).collect()
}

/// Starts the next attempt after each failure or delay. Earlier ones go on: their link may just be slow.
async fn race<S, C: Future<Output = io::Result<S>>, T: Future<Output = ()>>(
    addresses: Vec<SocketAddr>,
    connect: impl Fn(SocketAddr) -> C,
    sleep: impl Fn(Duration) -> T,
) -> io::Result<S> {
    let mut untried = addresses.into_iter().enumerate();
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    loop {
        if let Some((nth, address)) = untried.next() {
            let attempt = connect(address);
            attempts.push(async move { (nth, attempt.await) });
        }
        let ended = match untried.len() {
            0 => attempts.next().await,
            _ => tokio::select! {
                biased;
                ended = attempts.next() => ended,
                () = sleep(FALLBACK_DELAY) => continue,
            },
        };
        match ended {
            Some((_, Ok(stream))) => return Ok(stream),
            Some((0, Err(error))) => failure = error,
            Some(_) => {}
            None => return Err(failure),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, sleep};

    /// Races addresses that each accept or fail after some milliseconds of simulated time. Returns whose
    /// result it is, and when.
    async fn outcome(plan: &[(u64, bool)]) -> (Result<u16, String>, u128) {
        let addresses = (0..plan.len() as u16).map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let connect = |to: SocketAddr| async move {
            let (millis, accepts) = plan[usize::from(to.port())];
            sleep(Duration::from_millis(millis)).await;
            if accepts { Ok(to.port()) } else { Err(io::Error::other(to.port().to_string())) }
        };
        let start = Instant::now();
        let result = race(addresses.collect(), connect, sleep).await;
        (result.map_err(|error| error.to_string()), start.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn silence_costs_one_delay_and_a_refusal_none() {
        const SILENT: (u64, bool) = (120_000, false);
        assert_eq!(outcome(&[(200, true), (10, true)]).await, (Ok(0), 200));
        assert_eq!(outcome(&[SILENT, SILENT, (10, true)]).await, (Ok(2), 610));
        assert_eq!(outcome(&[(10, false), (10, true)]).await, (Ok(1), 20));
        assert_eq!(outcome(&[(900, true), (10, false), SILENT]).await, (Ok(0), 900));
        let all_fail = [(400, false), (10, false), (500, false)];
        assert_eq!(outcome(&all_fail).await, (Err(String::from("0")), 810));
        assert!(outcome(&[]).await.0.is_err());
    }

    #[test]
    fn families_take_turns() {
        let all = ["[::1]:1", "[::1]:2", "[::1]:3", "127.0.0.1:4", "127.0.0.1:5"];
        let all = alternate_families(all.map(|text| text.parse().expect("an address")).into());
        assert_eq!(all.iter().map(SocketAddr::port).collect::<Vec<_>>(), [1, 4, 2, 5, 3]);
    }
}
