//! Refuses single calls, always before the member has done anything for them.
//!
//! etcd's Go client repeats a unary call at its next endpoint, even a write, if it gets gRPC's own error for a call
//! that was never sent.

use super::attempts::{Attempt, Retries};
use super::connections::drains_some;
use super::{ConnectionRedirects, cannot_serve, is_go_client, is_grpc_channel};
use crate::api::ServiceContext;
use crate::deadline;
use crate::rpcs::{self, Kind, Rpc};
use http::{Extensions, HeaderMap, Response};
use keel_transport::control::Unprocessed;
use keel_wire::messages::health::{FAILOVER_HEADER, NEVER_SENT};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::PoisonError;
use tonic::body::Body;
use tonic::{Code, Status};

/// A call without its message.
#[derive(Clone, Copy)]
pub(in crate::api) struct CallHead<'a> {
    pub(in crate::api) rpc: &'a Rpc,
    pub(in crate::api) headers: &'a HeaderMap,
    pub(in crate::api) extensions: &'a Extensions,
}

impl<'a> CallHead<'a> {
    pub(in crate::api) fn of<B>(rpc: &'a Rpc, request: &'a http::Request<B>) -> CallHead<'a> {
        CallHead { rpc, headers: request.headers(), extensions: request.extensions() }
    }

    /// Whether the call needs a quorum whatever its message is, and any member gives the same answer.
    pub(in crate::api) fn always_needs_quorum(self) -> bool {
        match (self.rpc.service, self.rpc.name) {
            (rpcs::KV, "Range" | "RangeStream" | "Txn") | (rpcs::LEASE, "LeaseLeases") => false,
            (
                rpcs::KV | rpcs::LEASE | rpcs::AUTH | rpcs::LOCK | rpcs::ELECTION | rpcs::WATCH,
                _,
            ) => true,
            // Operators may mean this very member, so these move only if their tool offers that.
            (rpcs::CLUSTER, _) | (rpcs::MAINTENANCE, "Alarm") => {
                self.headers.contains_key(FAILOVER_HEADER)
            }
            _ => false,
        }
    }

    /// Keeps the connection from being closed under a long call that needs no leader.
    pub(in crate::api) fn protect_maintenance(self) {
        if matches!(self.rpc.name, "Snapshot" | "Defragment" | "Hash" | "HashKV")
            && let Some(client) = self.extensions.get::<ConnectionRedirects>()
        {
            client.lock().does_maintenance = true;
        }
    }

    /// Whether the call is refused so that gRPC itself repeats it. Nothing else repeats a `RangeStream` of Go's
    /// client. A proxy would turn this refusal into an error.
    fn takes_stream_refusal(self) -> bool {
        let is_needed = match self.rpc.kind {
            Kind::Unary => !super::fails_over(self.headers),
            // If the second attempt ends before gRPC has sent its request again, it reports `EOF`, which ends a watch.
            Kind::BidiStream => false,
            Kind::ServerStream => is_go_client(self.headers),
        };
        is_needed && is_grpc_channel(self.headers, self.extensions)
    }
}

impl ServiceContext {
    /// Refuses a call that needs a quorum, if its client should get that elsewhere. The `message` is empty if it
    /// was not read yet.
    pub(in crate::api) fn redirect(
        &self,
        call: CallHead<'_>,
        message: &[u8],
    ) -> Result<(), Status> {
        if !self.is_redirecting() {
            return Ok(());
        }
        let is_go = is_go_client(call.headers);
        // keel's tools leave the header out of a call's last attempt. Their streams always have it.
        let is_offered =
            call.headers.contains_key(FAILOVER_HEADER) && call.rpc.kind != Kind::BidiStream;
        let is_retried = is_offered || is_go && self.will_go_retry(call, message);
        let is_forced = self.refuses_any_client()
            && match self.looks_dead() {
                true => !(call.rpc.name == "LeaseKeepAlive" && self.may_renew_leases()),
                false => call.rpc.kind == Kind::Unary && !is_go,
            };
        let refusal = match (is_retried, is_forced) {
            (false, false) => return Ok(()),
            _ if is_offered || is_go || call.takes_stream_refusal() => {
                Status::unavailable(NEVER_SENT)
            }
            _ => cannot_serve(self.handle.health()),
        };
        self.metrics.redirected("call", 1);
        Err(refusal)
    }

    /// Whether it also refuses the calls of clients that may not repeat them.
    pub(in crate::api) fn refuses_any_client(&self) -> bool {
        self.handle.is_unavailable() && (self.redirection.disconnects() || self.looks_dead())
    }

    /// Records an attempt of Go's client, and returns whether the next one may reach another member.
    fn will_go_retry(&self, call: CallHead<'_>, message: &[u8]) -> bool {
        let Some(client) = call.extensions.get::<ConnectionRedirects>() else { return false };
        let (mut client, now) = (client.lock(), self.info.timing.now());
        client.is_go = is_grpc_channel(call.headers, call.extensions);
        let is_only_slow = !self.handle.is_unavailable();
        let retries = match call.rpc.kind {
            Kind::Unary if is_only_slow && now < client.stays_until => return false,
            Kind::Unary => Retries::Many,
            Kind::ServerStream if !is_only_slow && call.takes_stream_refusal() => Retries::One,
            Kind::BidiStream
                if client.is_go && call.rpc.service == rpcs::WATCH && !self.reaches_leader() =>
            {
                Retries::Many
            }
            _ => return false,
        };
        let mut digest = DefaultHasher::new();
        (client.ip, call.rpc.name, message).hash(&mut digest);
        let timeout = deadline::timeout(call.headers).ok().flatten();
        let attempt = Attempt { digest: digest.finish(), timeout, retries };
        let mut refused = self.redirection.refused.lock().unwrap_or_else(PoisonError::into_inner);
        let refuses = refused.refuses(now, attempt);
        if !refuses {
            client.replaceable_until = now;
        }
        // Calls that merely look alike are no evidence that their client has one endpoint.
        let is_distinct = !message.is_empty() && (call.rpc.writes || timeout.is_some());
        if !refuses && is_distinct {
            client.stays_until = now.after(self.redirection.outage());
        }
        refuses
    }

    /// Go's client logs in before it opens a stream again, and closes its watches for good if that fails with
    /// one of etcd's errors. So a login that times out gets the error with which the stream has ended.
    pub(in crate::api) fn keep_login_resumable(&self, response: Response<Body>) -> Response<Body> {
        let has_timed_out = Status::from_header_map(response.headers())
            .is_some_and(|it| matches!(it.code(), Code::Unavailable | Code::DeadlineExceeded));
        let health = self.handle.health();
        match has_timed_out && self.may_redirect() && health.cause.is_some() {
            true => cannot_serve(health).into_http(),
            false => response,
        }
    }

    /// How gRPC is made to repeat a refused call, if it can be. It does so only once, and may pick the same
    /// connection unless that is drained.
    pub(in crate::api) fn stream_refusal(&self, call: CallHead<'_>) -> Option<Unprocessed> {
        let is_replaceable = || {
            let client = call.extensions.get::<ConnectionRedirects>();
            client.is_some_and(|it| self.info.timing.now() < it.lock().replaceable_until)
        };
        call.takes_stream_refusal().then(|| Unprocessed {
            drains_connection: call.rpc.kind == Kind::ServerStream
                && (self.handle.redirects_with(drains_some) || is_replaceable()),
        })
    }
}

/// Turns a refusal into [that of a stream](ServiceContext::stream_refusal), if there is one.
pub(in crate::api) fn mark_refusal(
    mut response: Response<Body>,
    refusal: Option<Unprocessed>,
) -> Response<Body> {
    if let Some(refusal) = refusal
        && Status::from_header_map(response.headers()).is_some_and(|it| it.message() == NEVER_SENT)
    {
        response.extensions_mut().insert(refusal);
    }
    response
}
