//! Closed loops: a number of clients, each with one call in flight.

use crate::stats::Samples;
use keel_load::http2::{Conn, ConnectionEvent, Method};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The load of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Push {
    /// Calls in flight.
    pub(crate) clients: usize,
    /// Connections that they share.
    pub(crate) conns: usize,
    /// Duration of the run.
    pub(crate) span: Duration,
    /// Maximum number of calls started per second.
    pub(crate) pace: Option<u32>,
}

/// Builds the message of the n-th call.
pub(crate) type Make = Rc<dyn Fn(u64) -> Vec<u8>>;

/// Calls one method as fast as it responds, with connections to all members. Must run on a
/// `LocalSet`.
///
/// # Errors
///
/// A connection broke, or a call failed: the figures would be those of errors.
pub(crate) async fn closed_loop(
    addrs: &[String],
    push: Push,
    method: &Method,
    make: Make,
) -> io::Result<Samples> {
    let conns = push.conns.clamp(1, push.clients);
    let until = Instant::now() + push.span;
    let mut tasks = JoinSet::new();
    for n in 0..conns {
        let mine = push.clients / conns + usize::from(n < push.clients % conns);
        let conn = Conn::connect(&addrs[n % addrs.len()]).await?;
        let numbers = Numbers { next: n as u64, step: conns as u64 };
        let pace = push.pace.map(|calls| Pace::new(conns, calls));
        let calls = Calls { method: method.clone(), make: Rc::clone(&make), numbers, pace };
        tasks.spawn_local(one_connection(conn, mine, until, calls));
    }
    let mut all = Samples::default();
    while let Some(done) = tasks.join_next().await {
        all.merge(done.map_err(io::Error::other)??);
    }
    if all.failed > 0 {
        return Err(io::Error::other(format!("{} calls failed", all.failed)));
    }
    Ok(all)
}

/// The numbers of one connection's calls: no two calls of a run share one.
struct Numbers {
    next: u64,
    step: u64,
}

impl Numbers {
    fn take(&mut self) -> u64 {
        let number = self.next;
        self.next += self.step;
        number
    }
}

/// When a connection's next call may start, if the number of calls per second is limited.
struct Pace {
    next: Instant,
    every: Duration,
}

impl Pace {
    /// One connection's share of a number of calls per second.
    fn new(conns: usize, calls: u32) -> Pace {
        let every = Duration::from_secs_f64(conns as f64 / f64::from(calls.max(1)));
        Pace { next: Instant::now(), every }
    }

    /// When the next call is due; it starts now.
    fn take(&mut self) -> Instant {
        let due = self.next;
        self.next += self.every;
        due
    }
}

/// The calls of a connection.
struct Calls {
    method: Method,
    make: Make,
    numbers: Numbers,
    pace: Option<Pace>,
}

impl Calls {
    /// When the next call may start.
    fn due(&self, now: Instant) -> Instant {
        self.pace.as_ref().map_or(now, |pace| pace.next)
    }

    /// Starts a call; returns its stream.
    fn begin(&mut self, conn: &mut Conn) -> u32 {
        if let Some(pace) = &mut self.pace {
            pace.take();
        }
        conn.call(&self.method, &(self.make)(self.numbers.take()))
    }
}

async fn one_connection(
    mut conn: Conn,
    clients: usize,
    until: Instant,
    mut calls: Calls,
) -> io::Result<Samples> {
    let mut samples = Samples::default();
    let mut flying: BTreeMap<u32, (Instant, bool)> = BTreeMap::new();
    let mut now = Instant::now();
    loop {
        while now < until && flying.len() < clients && calls.due(now) <= now {
            flying.insert(calls.begin(&mut conn), (now, false));
        }
        let due = (now < until && flying.len() < clients).then(|| calls.due(now));
        if flying.is_empty() && due.is_none() {
            return Ok(samples);
        }
        let event = tokio::select! {
            event = conn.next() => Some(event?),
            () = tokio::time::sleep_until(due.unwrap_or(now).into()), if due.is_some() => None,
        };
        now = Instant::now();
        let Some(event) = event else { continue };
        match event {
            ConnectionEvent::Message(stream, _) => {
                if let Some(call) = flying.get_mut(&stream) {
                    call.1 = true;
                }
            }
            ConnectionEvent::End(stream) => {
                let Some((begun, answered)) = flying.remove(&stream) else { continue };
                if answered {
                    samples.add(now - begun);
                } else {
                    samples.failed += 1;
                }
            }
        }
    }
}

/// Sends a message on each of many streams, and another after each response: lease keep-alives.
pub(crate) async fn ping_pong(
    addrs: &[String],
    push: Push,
    method: &Method,
    make: Make,
) -> io::Result<Samples> {
    let conns = push.conns.clamp(1, push.clients);
    let until = Instant::now() + push.span;
    let mut tasks = JoinSet::new();
    for n in 0..conns {
        let mine = push.clients / conns + usize::from(n < push.clients % conns);
        let mut conn = Conn::connect(&addrs[n % addrs.len()]).await?;
        let (method, make) = (method.clone(), Rc::clone(&make));
        let first = n as u64;
        tasks.spawn_local(async move {
            let mut samples = Samples::default();
            let mut streams: BTreeMap<u32, (u64, Instant)> = BTreeMap::new();
            for k in 0..mine as u64 {
                let number = first + k * conns as u64;
                let stream = conn.open(&method);
                conn.send(stream, &make(number));
                streams.insert(stream, (number, Instant::now()));
            }
            while Instant::now() < until {
                match conn.next().await? {
                    ConnectionEvent::End(_) => {
                        return Err(io::Error::other("a keep-alive stream ended"));
                    }
                    ConnectionEvent::Message(stream, _) => {
                        let Some(entry) = streams.get_mut(&stream) else { continue };
                        let now = Instant::now();
                        samples.add(now - entry.1);
                        entry.1 = now;
                        conn.send(stream, &make(entry.0));
                    }
                }
            }
            Ok::<Samples, io::Error>(samples)
        });
    }
    let mut all = Samples::default();
    while let Some(done) = tasks.join_next().await {
        all.merge(done.map_err(io::Error::other)??);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_begin_together_as_many_calls_as_asked() {
        let mut pace = Pace::new(20, 8000);
        let end = pace.next + Duration::from_secs(1);
        let calls = (0..).take_while(|_| pace.take() < end).count();
        assert_eq!(calls * 20, 8000);
    }
}
