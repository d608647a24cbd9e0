//! What grows in a cluster: how it is made, kept and ended.

use super::{PAUSE, insist, status};
use crate::rows::put_request;
use crate::secure::below;
use futures_util::future::try_join_all;
use keel_load::http2::{Conn, ConnectionEvent};
use keel_load::rpc::{Rpc, call_on};
use keel_wire::messages::pb::{authpb, etcdserverpb as pb};
use pb::watch_request::RequestUnion;
use prost::Message;
use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout_at};

const PREFIX: &str = "/growth/";
const VALUE_BYTES: usize = 100;
/// The calls in flight at each member while something is made.
const CALLS_IN_FLIGHT: usize = 64;
/// etcd reads all users at each change of one, so more of those would time out.
const USER_CALLS_IN_FLIGHT: usize = 4;
const STREAMS_PER_CONNECTION: usize = 100;
const WATCHES_PER_CONNECTION: usize = 1000;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// The time to live of a lease that must not expire, in seconds.
const LONG_TTL: i64 = 3600;
/// The other leases outlast their making at this many a second, and a margin.
const LEASES_PER_SECOND: usize = 1500;
const TTL_MARGIN: Duration = Duration::from_secs(10);
/// Between two compactions so many keys are put. One in so many of them is new, and is never put again.
const PUTS_PER_COMPACTION: usize = 1000;
const PUTS_PER_NEW_KEY: usize = 100;
const ROLE: &str = "growth";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Growing {
    Keys,
    /// Each has one key.
    Leases,
    /// Each renews a lease of its own.
    KeepAliveStreams,
    /// Each has a key of its own.
    Watches,
    Connections,
    /// Each has one role.
    Users,
    Compactions,
}

pub(super) struct Population {
    kind: Growing,
    size: usize,
    /// The members that it uses.
    addrs: Vec<String>,
    /// That of the leases which expire.
    ttl: Duration,
    /// The revision after it has grown.
    revision: i64,
    /// One task for each connection that stays open. It ends if a member ends the connection or one of its streams.
    clients: JoinSet<io::Result<()>>,
}

impl Population {
    /// For phases that last for `span` beyond their work.
    pub(super) fn new(
        kind: Growing,
        size: usize,
        addrs: Vec<String>,
        span: Duration,
    ) -> Population {
        let ttl = Duration::from_secs((size / LEASES_PER_SECOND) as u64) + 2 * span + TTL_MARGIN;
        Population { kind, size, addrs, ttl, revision: 0, clients: JoinSet::new() }
    }

    pub(super) async fn grow(&mut self) -> io::Result<()> {
        let all = 0..self.size;
        match self.kind {
            Growing::Keys => self.call_each(all, put).await?,
            Growing::Leases => {
                self.grant_leases(self.ttl.as_secs().cast_signed()).await?;
                self.call_each(all, |nth| pb::PutRequest { lease: lease(nth), ..put(nth) }).await?;
            }
            Growing::KeepAliveStreams => self.open_keep_alive_streams().await?,
            Growing::Watches => self.create_watches().await?,
            Growing::Connections => self.open_connections().await?,
            Growing::Users => self.add_users().await?,
            Growing::Compactions => self.overwrite_and_compact().await?,
        }
        self.revision = self.read_revision().await?;
        Ok(())
    }

    /// Fails if a lease has expired too early.
    pub(super) async fn check_intact(&self) -> io::Result<()> {
        match self.read_revision().await? == self.revision {
            true => Ok(()),
            false => Err(io::Error::other("leases have expired too early: raise --seconds")),
        }
    }

    /// The connections on which a member has ended something; `None` if it has no connections.
    pub(super) fn lost_clients(&mut self) -> Option<usize> {
        let has_clients = !self.clients.is_empty();
        has_clients.then(|| std::iter::from_fn(|| self.clients.try_join_next()).count())
    }

    /// For how long after a leader's end it stays by itself. The successor gives all leases their whole time, so they
    /// expire together.
    pub(super) fn lasts_after_election(&self) -> Duration {
        if self.kind == Growing::Leases {
            self.ttl - Duration::from_secs(1)
        } else {
            Duration::ZERO
        }
    }

    pub(super) async fn end(mut self) -> io::Result<()> {
        match self.kind {
            Growing::Keys | Growing::Compactions => {
                let pb::RangeRequest { key, range_end, .. } = below(PREFIX);
                let delete = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
                insist(&self.addrs[0], &delete).await?;
                self.compact().await?;
            }
            // Each takes one revision. To count their keys would be a load of its own.
            Growing::Leases => {
                let end = self.revision + self.size as i64;
                while status(&self.addrs[0]).await?.header.unwrap_or_default().revision < end {
                    sleep(5 * PAUSE).await;
                }
            }
            Growing::KeepAliveStreams | Growing::Watches | Growing::Connections => {
                self.clients.shutdown().await;
            }
            Growing::Users => {
                let delete = |nth| pb::AuthUserDeleteRequest { name: user(nth) };
                self.call_each(0..self.size, delete).await?;
            }
        }
        Ok(())
    }

    async fn grant_leases(&self, ttl: i64) -> io::Result<()> {
        self.call_each(0..self.size, |nth| pb::LeaseGrantRequest { id: lease(nth), ttl }).await
    }

    async fn open_keep_alive_streams(&mut self) -> io::Result<()> {
        self.grant_leases(LONG_TTL).await?;
        for (nth, leases) in chunks(self.size, STREAMS_PER_CONNECTION).enumerate() {
            let mut conn = self.connect(nth).await?;
            let method = pb::LeaseKeepAliveRequest::method();
            let streams: Vec<_> = leases.map(|nth| (conn.open(&method), lease(nth))).collect();
            renew(&mut conn, &streams).await?;
            self.clients.spawn_local(async move {
                loop {
                    let due = Instant::now() + RENEWAL_INTERVAL;
                    renew(&mut conn, &streams).await?;
                    timeout_at(due.into(), stay_open(&mut conn)).await.unwrap_or(Ok(()))?;
                }
            });
        }
        Ok(())
    }

    async fn create_watches(&mut self) -> io::Result<()> {
        for (nth, keys) in chunks(self.size, WATCHES_PER_CONNECTION).enumerate() {
            let mut conn = self.connect(nth).await?;
            let stream = conn.open(&pb::WatchRequest::method());
            for nth in keys.clone() {
                let create = pb::WatchCreateRequest { key: key(nth).into(), ..Default::default() };
                let request_union = Some(RequestUnion::CreateRequest(create));
                conn.send(stream, &pb::WatchRequest { request_union }.encode_to_vec());
            }
            for _ in keys {
                if next_response::<pb::WatchResponse>(&mut conn).await?.canceled {
                    return Err(io::Error::other("a watch was refused"));
                }
            }
            self.clients.spawn_local(async move { stay_open(&mut conn).await });
        }
        Ok(())
    }

    async fn open_connections(&mut self) -> io::Result<()> {
        let get = pb::RangeRequest { key: key(0).into(), serializable: true, ..Default::default() };
        for nth in 0..self.size {
            let mut conn = self.connect(nth).await?;
            call_on(&mut conn, &get).await?;
            self.clients.spawn_local(async move { stay_open(&mut conn).await });
        }
        Ok(())
    }

    async fn add_users(&self) -> io::Result<()> {
        self.call_each(0..1, |_| pb::AuthRoleAddRequest { name: ROLE.into() }).await?;
        // A password would make this a measurement of bcrypt.
        let options = Some(authpb::UserAddOptions { no_password: true });
        let add = |nth| pb::AuthUserAddRequest { name: user(nth), options, ..Default::default() };
        self.call_each(0..self.size, add).await?;
        let grant = |nth| pb::AuthUserGrantRoleRequest { user: user(nth), role: ROLE.into() };
        self.call_each(0..self.size, grant).await
    }

    async fn overwrite_and_compact(&self) -> io::Result<()> {
        let among_hot_keys = |nth: usize| match nth.is_multiple_of(PUTS_PER_NEW_KEY) {
            true => put(nth),
            false => put(nth % PUTS_PER_COMPACTION),
        };
        for puts in chunks(self.size * PUTS_PER_COMPACTION, PUTS_PER_COMPACTION) {
            self.call_each(puts, among_hot_keys).await?;
            self.compact().await?;
        }
        Ok(())
    }

    async fn compact(&self) -> io::Result<()> {
        let request =
            pb::CompactionRequest { revision: self.read_revision().await?, physical: true };
        call_on(&mut self.connect(0).await?, &request).await.map(drop)
    }

    async fn read_revision(&self) -> io::Result<i64> {
        let get = pb::RangeRequest { key: key(0).into(), ..Default::default() };
        Ok(insist(&self.addrs[0], &get).await?.header.unwrap_or_default().revision)
    }

    /// Makes one call for each number, spread over the members. Fails if any call does.
    async fn call_each<R: Rpc>(
        &self,
        numbers: Range<usize>,
        request: impl Fn(usize) -> R,
    ) -> io::Result<()> {
        let in_flight =
            if self.kind == Growing::Users { USER_CALLS_IN_FLIGHT } else { CALLS_IN_FLIGHT };
        let call_at = async |member: usize| {
            let (mut conn, method) = (self.connect(member).await?, R::method());
            let mut numbers = numbers.clone().skip(member).step_by(self.addrs.len());
            let (mut sent, mut answered, mut ended) = (0, 0, 0);
            loop {
                for nth in numbers.by_ref().take(in_flight + ended - sent) {
                    conn.call(&method, &request(nth).encode_to_vec());
                    sent += 1;
                }
                if ended == sent {
                    return Ok(());
                }
                match conn.next().await? {
                    ConnectionEvent::Message(..) => answered += 1,
                    ConnectionEvent::End(_) if ended < answered => ended += 1,
                    ConnectionEvent::End(_) => {
                        return Err(io::Error::other(format!("{} failed", R::PATH)));
                    }
                }
            }
        };
        try_join_all((0..self.addrs.len()).map(call_at)).await.map(drop)
    }

    async fn connect(&self, nth: usize) -> io::Result<Conn> {
        Conn::connect(&self.addrs[nth % self.addrs.len()]).await
    }
}

/// Renews the lease of each stream once.
async fn renew(conn: &mut Conn, streams: &[(u32, i64)]) -> io::Result<()> {
    for &(stream, id) in streams {
        conn.send(stream, &pb::LeaseKeepAliveRequest { id }.encode_to_vec());
    }
    for _ in streams {
        if next_response::<pb::LeaseKeepAliveResponse>(conn).await?.ttl == 0 {
            return Err(io::Error::other("a lease is gone"));
        }
    }
    Ok(())
}

/// Reads until the member ends a stream or the connection, which is an error.
async fn stay_open(conn: &mut Conn) -> io::Result<()> {
    loop {
        next_response::<()>(conn).await?;
    }
}

async fn next_response<M: Message + Default>(conn: &mut Conn) -> io::Result<M> {
    match conn.next().await? {
        ConnectionEvent::Message(_, message) => Ok(M::decode(message)?),
        ConnectionEvent::End(_) => Err(io::Error::other("a stream has ended")),
    }
}

fn chunks(count: usize, size: usize) -> impl Iterator<Item = Range<usize>> {
    (0..count).step_by(size).map(move |first| first..count.min(first + size))
}

fn key(nth: usize) -> String {
    format!("{PREFIX}{nth:010}")
}

fn put(nth: usize) -> pb::PutRequest {
    put_request(key(nth), VALUE_BYTES)
}

fn lease(nth: usize) -> i64 {
    nth as i64 + 1
}

fn user(nth: usize) -> String {
    format!("user-{nth}")
}
