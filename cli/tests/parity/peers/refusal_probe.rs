//! The errors that gRPC clients get while members are added and removed.

use keel_testing::calls::{get_request, put_request, watch_request};
use keel_testing::wait::POLL_INTERVAL;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::watch_client::WatchClient;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::error::Error;
use std::rc::Rc;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

const LEASE: i64 = 4712;
const TTL: i64 = 60;
const KEY: &str = "/told";
/// Longer than a server waits before it reports a timeout.
const DEADLINE: Duration = Duration::from_secs(20);
/// A lost connection, whatever the library calls it.
pub(crate) const LOST: &str = "the connection is lost";

/// Status and message of each error, and its count.
pub(crate) type Refusals = BTreeMap<String, usize>;

/// Clients that write, read, renew a lease and watch until `finish`.
#[derive(Clone, Default)]
pub(crate) struct RefusalProbe {
    addrs: Rc<RefCell<Vec<String>>>,
    stop: Rc<Cell<bool>>,
    refusals: Rc<RefCell<Refusals>>,
    answered: Rc<Cell<usize>>,
}

impl RefusalProbe {
    pub(crate) fn begin(addrs: Vec<String>) -> RefusalProbe {
        let probe = RefusalProbe::default();
        probe.move_to(addrs);
        tokio::task::spawn_local(probe.clone().write());
        tokio::task::spawn_local(probe.clone().read());
        tokio::task::spawn_local(probe.clone().renew());
        tokio::task::spawn_local(probe.clone().watch());
        probe
    }

    /// Uses these members from now on.
    pub(crate) fn move_to(&self, addrs: Vec<String>) {
        *self.addrs.borrow_mut() = addrs;
    }

    /// The errors; there must have been successful calls, too.
    pub(crate) fn finish(self) -> Refusals {
        self.stop.set(true);
        assert!(self.answered.get() > 0, "nobody was answered");
        self.refusals.take()
    }

    async fn write(self) {
        self.ask(async |channel| {
            KvClient::new(channel).put(put_request(KEY, "value")).await.map(drop)
        })
        .await;
    }

    async fn read(self) {
        let range = get_request(KEY);
        self.ask(async |channel| KvClient::new(channel).range(range.clone()).await.map(drop)).await;
    }

    async fn renew(self) {
        let grant = pb::LeaseGrantRequest { id: LEASE, ttl: TTL };
        self.ask(async |channel| {
            let mut client = LeaseClient::new(channel);
            match client.lease_grant(grant).await {
                Err(status) if status.code() != Code::FailedPrecondition => return Err(status),
                // It exists since the first call.
                _ => {}
            }
            let request = pb::LeaseKeepAliveRequest { id: LEASE };
            let mut renewed = client.lease_keep_alive(tokio_stream::once(request)).await?;
            let answer = renewed.get_mut().message().await?;
            match answer {
                Some(answer) if answer.ttl == TTL => Ok(()),
                other => Err(Status::data_loss(format!("the lease is lost: {other:?}"))),
            }
        })
        .await;
    }

    /// Watches until the next change: there are writes all the time.
    async fn watch(self) {
        self.ask(async |channel| {
            let asked = tokio_stream::once(watch_request(KEY));
            let mut responses = WatchClient::new(channel).watch(asked).await?.into_inner();
            while let Some(answer) = responses.message().await? {
                if answer.canceled {
                    return Err(Status::cancelled(answer.cancel_reason));
                }
                if !answer.events.is_empty() {
                    return Ok(());
                }
            }
            Err(Status::cancelled("the watch ended without a word"))
        })
        .await;
    }

    /// Calls one member after the other, each over a connection that is kept.
    async fn ask(&self, call: impl AsyncFn(Channel) -> Result<(), Status>) {
        let mut channels: BTreeMap<String, Channel> = BTreeMap::new();
        for turn in 0.. {
            if self.stop.get() {
                return;
            }
            let addr = {
                let addrs = self.addrs.borrow();
                addrs[turn % addrs.len()].clone()
            };
            let channel = channels.entry(addr).or_insert_with_key(|addr| connect(addr)).clone();
            match tokio::time::timeout(DEADLINE, call(channel)).await {
                Ok(Ok(())) => self.answered.set(self.answered.get() + 1),
                Ok(Err(status)) => self.refused(text(&status)),
                Err(_) => self.refused(String::from("no answer at all")),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn refused(&self, text: String) {
        *self.refusals.borrow_mut().entry(text).or_default() += 1;
    }
}

fn connect(addr: &str) -> Channel {
    let endpoint =
        Endpoint::from_shared(format!("http://{addr}")).expect("the address makes a valid URL");
    endpoint.connect_timeout(DEADLINE).connect_lazy()
}

/// The member's own message, or [`LOST`] if the connection broke.
fn text(status: &Status) -> String {
    match status.source() {
        Some(_) => String::from(LOST),
        None => format!("{:?}: {}", status.code(), status.message()),
    }
}
