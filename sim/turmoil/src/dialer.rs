//! Opens connections within the limits of turmoil's TCP.
//!
//! turmoil panics when more attempts to connect arrive at once than a listener's backlog holds, as they would
//! after a long `hold`. It also never frees the port of a refused attempt. So the attempts of one dialer take
//! turns, also those whose caller has given up, and they slow down while they are refused.

use crate::CLIENT_PORT;
use crate::connector::MemberNetwork;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::cell::Cell;
use std::io;
use std::panic::resume_unwind;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};
use turmoil::net::TcpStream;

const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// The shortest pause between two probes of a link.
const PROBE_PAUSE_MIN: Duration = Duration::from_secs(1);
/// A port on which no member listens, so that a probe takes no place in a backlog.
const PROBE_PORT: u16 = 9;

/// Connects one host to one port of another.
#[derive(Clone)]
pub(crate) struct Dialer {
    to: String,
    /// The last pause. An attempt holds the lock.
    backoff: Arc<Mutex<Duration>>,
}

impl Dialer {
    pub(crate) fn new(to: String) -> Dialer {
        Dialer { to, backoff: Arc::default() }
    }

    pub(crate) async fn connect(self) -> io::Result<TcpStream> {
        let mut backoff = self.backoff.lock_owned().await;
        // If the caller has given up, the task's end closes the connection.
        let attempt = spawn_local(async move {
            let stream = connect_past_holds(&self.to).await;
            *backoff = match stream {
                Ok(_) => Duration::ZERO,
                Err(_) => (*backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX),
            };
            spawn_local(async move { sleep(*backoff).await });
            stream
        });
        attempt.await.unwrap_or_else(|ended| resume_unwind(ended.into_panic()))
    }
}

/// `repair` opens a link, but leaves its held packets where they are. An attempt among those would never end, and
/// would block all later ones. So it is made again once a later packet has overtaken it.
async fn connect_past_holds(to: &str) -> io::Result<TcpStream> {
    let host = to.rsplit_once(':').map_or(to, |(host, _)| host);
    loop {
        tokio::select! {
            biased;
            stream = TcpStream::connect(to) => return stream,
            () = probe_until_refused(host) => {}
        }
    }
}

/// Each probe uses up a port, so they become rarer.
async fn probe_until_refused(host: &str) {
    let (begun, mut probes) = (Instant::now(), FuturesUnordered::new());
    loop {
        let pause = PROBE_PAUSE_MIN.max(begun.elapsed() / 8);
        tokio::select! {
            biased;
            Some(_) = probes.next() => return,
            () = sleep(pause) => probes.push(TcpStream::connect((host, PROBE_PORT))),
        }
    }
}

/// The dialers from one client to all members.
#[derive(Clone)]
pub(crate) struct MemberDialers {
    members: Rc<[(String, Dialer)]>,
    /// The member that is tried first for the next connection to any.
    next: Rc<Cell<usize>>,
}

impl MemberDialers {
    pub(crate) fn new(names: &[&str], first: usize) -> MemberDialers {
        let member =
            |name: &&str| ((*name).to_owned(), Dialer::new(format!("{name}:{CLIENT_PORT}")));
        MemberDialers { members: names.iter().map(member).collect(), next: Rc::new(first.into()) }
    }
}

impl MemberNetwork for MemberDialers {
    type Stream = TcpStream;

    fn names(&self) -> Vec<String> {
        self.members.iter().map(|(name, _)| name.clone()).collect()
    }

    fn any_member(&self) -> Vec<usize> {
        (self.next.get()..self.members.len()).chain(0..self.next.get()).collect()
    }

    async fn dial(&self, member: usize) -> io::Result<TcpStream> {
        self.next.set((member + 1) % self.members.len());
        self.members[member].1.clone().connect().await
    }
}
