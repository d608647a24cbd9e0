//! Discovery: the members of a new cluster find each other through a cluster that is running, as
//! with etcd's `--discovery-token`.
//!
//! ```text
//!   /_etcd/registry/TOKEN/_config/size   the size of the new cluster, set by its operator
//!   /_etcd/registry/TOKEN/members/ID     NAME=URL,…; the first members up to the size
//! ```

use crate::member::links::GrpcConnection;
use http::Uri;
use keel_core::NodeId;
use keel_host::logger::Logger;
use keel_host::{Failure, Host, Time};
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::urls::origin;
use pb::auth_client::AuthClient;
use pb::kv_client::KvClient;
use secrecy::{ExposeSecret, SecretString};
use std::io;
use std::time::Duration;
use thiserror::Error;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Status};

/// The pause between two checks for the other members.
const REGISTRY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest and the longest pause after a failure, doubling each time, as in etcd.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(256));

/// The running cluster, and the new cluster's entry in it.
#[derive(Clone, Debug)]
pub struct Registry {
    /// Its client URLs.
    pub endpoints: Vec<String>,
    /// The token that identifies the new cluster.
    pub token: String,
    /// A user and its password, if the running cluster requires authentication.
    pub user: Option<(String, SecretString)>,
    /// The timeout for connecting.
    pub dial: Duration,
    /// The timeout of a request.
    pub request_timeout: Duration,
}

impl Registry {
    /// Registers a member and waits until all are registered; returns them in the form of
    /// `--initial-cluster`.
    ///
    /// # Errors
    ///
    /// Why this member can never be one of them, in etcd's words.
    pub async fn join<H: Host>(
        &self,
        host: &H,
        logger: &Logger,
        id: NodeId,
        urls: &str,
    ) -> Result<String, Failure> {
        let mut pause = PAUSES.0;
        let mut there = 0;
        for endpoint in self.endpoints.iter().cycle() {
            let trouble = match self.ask(host, endpoint, id, urls).await {
                Ok(RegisteredMembers { members, size }) if members.len() == size => {
                    return Ok(members.join(","));
                }
                Ok(RegisteredMembers { members, size }) => {
                    if members.len() != there {
                        there = members.len();
                        let fields = [("found-peers", there.into()), ("needed-peers", size.into())];
                        logger.info("waiting for peers from discovery service", &fields);
                    }
                    pause = PAUSES.0;
                    host.time().sleep(REGISTRY_POLL_INTERVAL).await;
                    continue;
                }
                Err(AttemptError::Permanent(failure)) => return Err(failure),
                Err(trouble) => trouble.to_string(),
            };
            let fields = [("endpoint", endpoint.as_str().into()), ("error", trouble.into())];
            logger.warn("the request to the discovery service failed", &fields);
            host.time().sleep(pause).await;
            pause = (pause * 2).min(PAUSES.1);
        }
        Err(Failure::new("discovery failed: no endpoints"))
    }

    /// Reads the registered members, and adds this one if there is room.
    async fn ask<H: Host>(
        &self,
        host: &H,
        endpoint: &str,
        id: NodeId,
        urls: &str,
    ) -> Result<RegisteredMembers, AttemptError> {
        let grpc = host.time().within(self.dial, GrpcConnection::open(host, endpoint)).await;
        let grpc = grpc.map_err(io::Error::from)??;
        let origin: Uri = origin(endpoint).parse().map_err(io::Error::other)?;
        let asked = async {
            let token = self.log_in(&grpc, &origin).await?;
            let mut kv = KvClient::with_origin(grpc, origin);
            let dir = format!("/_etcd/registry/{}", self.token);
            let key = format!("{dir}/_config/size").into();
            let size = pb::RangeRequest { key, ..Default::default() };
            let size = size_of(&kv.range(with_token(&token, size)).await?.into_inner())?;

            let mine = format!("{dir}/members/{id}");
            // The end of the range with the directory's prefix.
            let (key, range_end) =
                (format!("{dir}/members/").into(), format!("{dir}/members0").into());
            let all = pb::RangeRequest { key, range_end, ..Default::default() };
            let listed = kv.range(with_token(&token, all.clone())).await?.into_inner();
            let found = RegisteredMembers::of(listed, size, &mine)?;
            if found.members.iter().any(|member| member == urls) {
                return Ok(found);
            }
            let (key, value) = (mine.clone().into(), urls.to_owned().into());
            kv.put(with_token(&token, pb::PutRequest { key, value, ..Default::default() })).await?;
            let listed = kv.range(with_token(&token, all)).await?.into_inner();
            RegisteredMembers::of(listed, size, &mine)
        };
        host.time().within(self.request_timeout, asked).await.map_err(io::Error::from)?
    }

    /// Requests a token, if there is a user.
    async fn log_in(&self, grpc: &GrpcConnection, origin: &Uri) -> Result<Token, AttemptError> {
        let Some((name, password)) = self.user.clone() else { return Ok(None) };
        let request = pb::AuthenticateRequest { name, password: password.expose_secret().into() };
        let mut token = AuthClient::with_origin(grpc.clone(), origin.clone());
        let token = token.authenticate(request).await?.into_inner().token;
        Ok(Some(token.parse().map_err(io::Error::other)?))
    }
}

/// Why a request to the running cluster has failed.
#[derive(Debug, Error)]
enum AttemptError {
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error("{}", .0.message())]
    Refused(#[from] Status),
    /// No retry will succeed.
    #[error(transparent)]
    Permanent(#[from] Failure),
}

/// The token of requests, if authentication is required.
type Token = Option<AsciiMetadataValue>;

fn with_token<T>(token: &Token, request: T) -> Request<T> {
    let mut request = Request::new(request);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.clone());
    }
    request
}

/// The error for an entry in which this member cannot register.
fn failed(why: &str) -> AttemptError {
    Failure::new(format!("discovery failed: discovery: {why}")).into()
}

/// The size of the new cluster.
fn size_of(found: &pb::RangeResponse) -> Result<usize, AttemptError> {
    let size = found.kvs.first().ok_or_else(|| failed("size key not found"))?;
    let size = std::str::from_utf8(&size.value).ok().and_then(|size| size.parse().ok());
    size.filter(|size| *size > 0).ok_or_else(|| failed("size key is bad"))
}

/// The registered members, in the order of their registration.
struct RegisteredMembers {
    members: Vec<String>,
    /// The size of the new cluster.
    size: usize,
}

impl RegisteredMembers {
    fn of(found: pb::RangeResponse, size: usize, mine: &str) -> Result<Self, AttemptError> {
        let mut all = found.kvs;
        all.sort_by_key(|member| member.create_revision);
        all.truncate(size);
        if all.len() == size && all.iter().all(|member| member.key != mine.as_bytes()) {
            return Err(failed("cluster is full"));
        }
        let members = all.iter().map(|member| String::from_utf8_lossy(&member.value).into_owned());
        Ok(RegisteredMembers { members: members.collect(), size })
    }
}
