//! The member list that a proxy's clients get: the proxies with the same prefix
//! (`--resolver-prefix`), or this one alone.

use super::kv::Kv;
use super::message::read;
use super::session::{RETRY_DELAY, Session};
use super::upstream::Upstream;
use bytes::Bytes;
use keel_host::Logger;
use keel_tools::key_levels::behind_prefix;
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use serde::{Deserialize, Serialize};
use std::rc::Rc;
use std::time::Duration;
use tonic::Status;
use tonic::codegen::http::HeaderMap;

/// An endpoint in the format in which etcd's clients register one.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
struct ListedEndpoint {
    op: u8,
    addr: String,
    metadata: serde_json::Value,
}

impl Default for ListedEndpoint {
    fn default() -> ListedEndpoint {
        ListedEndpoint { op: 0, addr: String::new(), metadata: serde_json::Value::Null }
    }
}

/// The metadata of an endpoint, which is JSON in a string.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct EndpointMetadata {
    name: String,
}

/// The registration of a proxy.
pub(super) struct Listing {
    pub(super) kv: Rc<Kv>,
    pub(super) upstream: Rc<Upstream>,
    pub(super) logger: Logger,
    /// Client URL of this proxy; empty if clients are to see the cluster's members.
    pub(super) address: String,
    /// Key prefix of all registered proxies; empty if this one is alone.
    pub(super) prefix: String,
    /// TTL of the registration, in seconds.
    pub(super) ttl: i64,
}

impl Listing {
    /// The encoded member list for clients; `None` if the cluster has to respond.
    ///
    /// # Errors
    ///
    /// The registered proxies cannot be read from the cluster.
    pub(super) async fn members(&self) -> Result<Option<Bytes>, Status> {
        if self.address.is_empty() {
            return Ok(None);
        }
        let mut members = if self.prefix.is_empty() { Vec::new() } else { self.listed().await? };
        if members.is_empty() {
            members.push(member(host(), self.address.clone()));
        }
        let list = pb::MemberListResponse { header: None, members };
        Ok(Some(list.encode_to_vec().into()))
    }

    async fn listed(&self) -> Result<Vec<pb::Member>, Status> {
        let key = format!("{}/", self.prefix);
        let range = pb::RangeRequest {
            range_end: behind_prefix(key.as_bytes()).into(),
            key: key.into(),
            ..Default::default()
        };
        let answer: pb::RangeResponse = self.ask("Range", &range).await?;
        let listed = answer.kvs.iter().filter_map(|kv| {
            let listed: ListedEndpoint = serde_json::from_slice(&kv.value).ok()?;
            let meta = listed.metadata.as_str().and_then(|meta| serde_json::from_str(meta).ok());
            let EndpointMetadata { name } = meta.unwrap_or_default();
            Some(member(name, listed.addr))
        });
        Ok(listed.collect())
    }

    async fn ask<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<A, Status> {
        let (path, message) = (format!("/etcdserverpb.KV/{method}"), request.encode_to_vec());
        let window = &mut self.upstream.windows.for_own_call();
        let answer = self.kv.call(&path, HeaderMap::new(), message.into(), window).await;
        read(answer.expect("the request names keys")?.whole(window).await?)
    }

    /// Keeps this proxy registered, for as long as it is polled.
    pub(super) async fn stay(&self) {
        loop {
            match self.enter().await {
                Ok(session) => {
                    let fields =
                        [("addr", self.address.as_str().into()), ("lease-ttl", self.ttl.into())];
                    self.logger.info("registered session with lease", &fields);
                    session.keep_alive().await;
                    let text = "session expired; possible network partition or server restart";
                    self.logger.warn(text, &[]);
                    self.logger.warn("creating a new session to rejoin", &[]);
                }
                Err(status) => {
                    let fields = [("error", status.message().into())];
                    self.logger.warn("failed to create a session", &fields);
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Registers this proxy with a new lease.
    async fn enter(&self) -> Result<Session, Status> {
        let session = Session::begin(&self.upstream, self.ttl).await?;
        let meta =
            serde_json::to_string(&EndpointMetadata { name: host() }).expect("a name is a string");
        let listed = ListedEndpoint { addr: self.address.clone(), metadata: meta.into(), op: 0 };
        let put = pb::PutRequest {
            key: format!("{}/{}", self.prefix, self.address).into(),
            value: serde_json::to_vec(&listed).expect("strings are JSON").into(),
            lease: session.lease,
            ..Default::default()
        };
        let _: pb::PutResponse = self.ask("Put", &put).await?;
        Ok(session)
    }
}

/// Updates the endpoints from the cluster's member list at an interval; zero means never.
pub(super) async fn follow(upstream: &Upstream, every: Duration, logger: &Logger) {
    if every.is_zero() {
        std::future::pending::<()>().await;
    }
    loop {
        tokio::time::sleep(every).await;
        let request = pb::MemberListRequest { linearizable: true }.encode_to_vec();
        let path = "/etcdserverpb.Cluster/MemberList";
        let followed = async {
            let answer = upstream.ask(path, HeaderMap::new(), &request).await?;
            let list: pb::MemberListResponse = read(answer)?;
            let learns = |member: &pb::Member| member.is_learner;
            let members = list.members.into_iter().filter(|member| !learns(member));
            let urls: Vec<String> = members.flat_map(|member| member.client_ur_ls).collect();
            if urls.is_empty() {
                return Err(Status::unavailable("no member advertises client URLs"));
            }
            let followed = upstream.follow(&urls);
            if followed.map_err(|failure| Status::internal(failure.to_string()))? {
                logger.info("set etcd endpoints by autoSync", &[("endpoints", urls.into())]);
            }
            Ok(())
        };
        if let Err(status) = followed.await {
            let fields = [("error", status.message().into())];
            logger.info("Auto sync endpoints failed.", &fields);
        }
    }
}

fn member(name: String, address: String) -> pb::Member {
    pb::Member { name, client_ur_ls: vec![address], ..Default::default() }
}

/// The host name of this machine.
fn host() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    name.trim_end().to_owned()
}
