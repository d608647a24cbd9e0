//! Clients as many programs have them: each knows one member, and makes no effort to survive.

use super::Fates;
use super::playbook::{USER, log_in, token_of};
use crate::clients::grpc::{Connection, Testbed, origin};
use crate::drivers::world::net::WorldNet;
use crate::drivers::world::watcher::proxy;
use keel_core::Instant;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout, timeout_at};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::metadata::MetadataValue;
use tonic::{Request, Status, Streaming};

pub(super) const KEY: &str = "naive";
const CALL_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than a member lets a call wait.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// A watch that has had no event for this long at the end of the run counts as hung.
const SILENCE: Duration = Duration::from_secs(5);

/// What a lease holder does about its stream.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holder {
    Reopens,
    HasOneStream,
    /// Go's client logs in for each stream. When all do so at once, some wait for longer than their leases last.
    /// Its keep-alives always require a leader.
    GoWithPassword,
}

/// The naive clients of one member.
#[derive(Clone)]
pub(super) struct NaiveClients {
    pub(super) net: WorldNet,
    pub(super) member: usize,
    pub(super) has_users: bool,
    pub(super) fates: Fates,
}

impl NaiveClients {
    pub(super) async fn run(self) {
        tokio::join!(
            biased;
            self.live("the watch", self.watch(|it| it)),
            // It has the headers of Go's client, but does not wait for the handshake.
            self.live("the watch behind a proxy", self.watch(Connection::like_go)),
            self.live("the watch through the gRPC proxy", self.watch_through_grpc_proxy()),
            self.live("Go's quiet watch", self.watch_quiet_key_like_go()),
            self.live("Go's watch with progress", self.watch_with_progress_like_go()),
            self.live("the lease holder that reopens its stream", self.hold_lease(Holder::Reopens)),
            self.live("the lease holder with one stream", self.hold_lease(Holder::HasOneStream)),
            async {
                if self.has_users {
                    self.live("Go's lease holder", self.hold_lease(Holder::GoWithPassword)).await;
                }
            },
            self.call_without_retries(),
        );
    }

    async fn live(&self, client: &str, life: impl Future<Output = Result<(), Status>>) {
        let end = timeout(self.time_left() + CALL_TIMEOUT, life).await;
        self.fates.record(&self.net, self.member, client, end.unwrap_or_else(|_| Err(gave_up())));
    }

    async fn watch(&self, disguise: fn(Connection) -> Connection) -> Result<(), Status> {
        let create = pb::WatchCreateRequest { key: KEY.into(), ..Default::default() };
        let mut client = WatchClient::with_origin(disguise(self.connect(USER).await?), origin());
        self.follow(client.watch(only(create)).await?.into_inner()).await
    }

    async fn watch_through_grpc_proxy(&self) -> Result<(), Status> {
        let create = pb::WatchCreateRequest { key: KEY.into(), ..Default::default() };
        let mut request = Request::new(only(create));
        if self.has_users {
            let token = token_of(Connection::open(&self.net, self.member).await?, USER).await?;
            request.metadata_mut().insert("token", token.parse().expect("a token is ASCII"));
        }
        let proxy = proxy(self.net.clone(), self.member..self.member + 1);
        let mut client = WatchClient::with_origin(proxy, origin());
        self.follow(client.watch(request).await?.into_inner()).await
    }

    async fn follow(&self, mut responses: Streaming<pb::WatchResponse>) -> Result<(), Status> {
        let mut heard = Instant(0);
        while let Ok(response) = timeout(self.time_left(), responses.message()).await {
            match response?.ok_or_else(gave_up)? {
                response if response.canceled => {
                    return Err(Status::cancelled(response.cancel_reason));
                }
                _ => heard = self.net.now(),
            }
        }
        if self.net.now().since(heard) < SILENCE { Ok(()) } else { Err(gave_up()) }
    }

    /// Gives up when the lease's time has passed without a renewal.
    async fn hold_lease(&self, holder: Holder) -> Result<(), Status> {
        let ttl = self.net.knobs().lease_ttl;
        let mut client = LeaseClient::with_origin(self.connect("root").await?, origin());
        let grant = pb::LeaseGrantRequest { id: 0, ttl: ttl.as_secs().cast_signed() };
        let id = client.lease_grant(grant).await?.into_inner().id;
        let mut deadline = tokio::time::Instant::now() + ttl;
        while let Ok(Err(why)) =
            timeout(self.time_left(), self.renew(holder, id, &mut deadline)).await
        {
            if holder != Holder::Reopens || tokio::time::Instant::now() >= deadline {
                return Err(why);
            }
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    async fn renew(
        &self,
        holder: Holder,
        id: i64,
        deadline: &mut tokio::time::Instant,
    ) -> Result<Infallible, Status> {
        let (ttl, (requests, outbox)) = (self.net.knobs().lease_ttl, mpsc::unbounded_channel());
        let request = || requests.send(pb::LeaseKeepAliveRequest { id }).map_err(|_| gave_up());
        request()?;
        let open = async {
            let connection = match holder {
                Holder::Reopens | Holder::HasOneStream => self.connect("root").await?,
                Holder::GoWithPassword => self.connect_like_go("root").await?,
            };
            let mut stream = Request::new(UnboundedReceiverStream::new(outbox));
            if holder == Holder::GoWithPassword {
                stream.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
            }
            LeaseClient::with_origin(connection, origin()).lease_keep_alive(stream).await
        };
        let mut responses = timeout_at(*deadline, open).await.map_err(|_| gave_up())??.into_inner();
        loop {
            let response =
                timeout_at(*deadline, responses.message()).await.map_err(|_| gave_up())??;
            response
                .filter(|it| it.ttl > 0)
                .ok_or_else(|| Status::not_found("the lease has expired"))?;
            *deadline = tokio::time::Instant::now() + ttl;
            sleep(ttl / 3).await;
            request()?;
        }
    }

    /// Each call has a fate of its own. Like any library, the caller replaces a connection that has closed.
    async fn call_without_retries(&self) {
        let (mut calls, mut connection) = (JoinSet::new(), None::<Connection>);
        while !self.time_left().is_zero() {
            let next = sleep(CALL_INTERVAL);
            if !connection.as_ref().is_some_and(Connection::is_open) {
                connection =
                    timeout(CALL_INTERVAL, self.connect("root")).await.ok().and_then(Result::ok);
            }
            let (this, connection, name) =
                (self.clone(), connection.clone(), format!("call {}", calls.len()));
            let put = async move {
                let mut client = KvClient::with_origin(connection.ok_or_else(gave_up)?, origin());
                let put = client.put(pb::PutRequest { key: KEY.into(), ..Default::default() });
                timeout(CALL_TIMEOUT, put).await.map_err(|_| gave_up())?.map(drop)
            };
            calls.spawn_local(async move { this.live(&name, put).await });
            next.await;
        }
        calls.join_all().await;
    }

    pub(super) async fn connect(&self, user: &str) -> Result<Connection, Status> {
        self.identify(Connection::without_pings(&self.net, self.member).await?, user).await
    }

    pub(super) async fn connect_like_go(&self, user: &str) -> Result<Connection, Status> {
        self.identify(Connection::of_go(&self.net, self.member).await?, user).await
    }

    async fn identify(&self, connection: Connection, user: &str) -> Result<Connection, Status> {
        if self.has_users { log_in(connection, user).await } else { Ok(connection) }
    }

    pub(super) fn time_left(&self) -> Duration {
        Instant(0).after(self.net.knobs().run).since(self.net.now())
    }
}

/// The requests of a stream with one watch.
pub(super) fn only(create: pb::WatchCreateRequest) -> impl Stream<Item = pb::WatchRequest> {
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    tokio_stream::once(create).chain(tokio_stream::pending())
}

fn gave_up() -> Status {
    Status::deadline_exceeded("it gets no answer")
}
