//! Sends the clients of a sick member elsewhere, by ending their connections and streams.
//!
//! A member that is cut off cannot tell whether any other serves. So on silence alone, it does only what would be
//! harmless if all were cut off: it ends the streams that [cost nothing](super::resume::ResumeCost) to resume, and
//! accepts whoever comes back. All others wait as with etcd, until the core has [grounds](MemberHealth::redirects_all)
//! for more. A client that balances over all members comes back at once, which is why Go's also has its [`calls`]
//! refused.

mod attempts;
mod calls;
mod connections;

use super::open_streams::{Eviction, EvictionScope, LEADERLESS_CHECKS_MAX, LeaderCheck};
use super::{ServiceContext, Services};
use crate::node::published_health::HealthCondition;
use crate::rpcs::{self, Rpc};
use attempts::RefusedCalls;
pub(super) use calls::{CallHead, mark_refusal};
pub(crate) use connections::ConnectionRedirects;
use http::{Extensions, HeaderMap, header};
use keel_core::{HealthCause, MemberHealth, NodeId};
use keel_host::Time;
use keel_transport::control::ConnectionControl;
use keel_wire::messages::health::{CANNOT_SERVE, FAILOVER_HEADER};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tonic::Status;

/// Headers that proxies add.
const FORWARDED: [&str; 4] = ["forwarded", "via", "x-forwarded-for", "x-forwarded-proto"];

/// The header with which etcd's own clients name their version.
pub(super) const CLIENT_VERSION: &str = "client-api-version";

/// How often an unavailable member looks at its connections and streams.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);

/// What a member does about clients that would be better off at another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RedirectMode {
    /// Nothing, like etcd.
    #[default]
    Off,
    /// It invites them to leave.
    Redirect,
    /// It also refuses the calls of clients that may not repeat them, and looks dead if a peer serves.
    Disconnect,
}

/// A member's redirection, common to all shards.
#[derive(Debug, Default)]
pub(crate) struct Redirection {
    mode: RedirectMode,
    election: Duration,
    refused: Mutex<RefusedCalls>,
}

impl Redirection {
    pub(crate) fn new(mode: RedirectMode, election: Duration) -> Redirection {
        Redirection { mode, election, refused: Mutex::default() }
    }

    fn disconnects(&self) -> bool {
        self.mode == RedirectMode::Disconnect
    }

    /// The time after which etcd gives up on clients that require a leader.
    fn outage(&self) -> Duration {
        self.election * LEADERLESS_CHECKS_MAX
    }

    /// When handshakes fail. Clients then back off for up to two minutes, so it takes a peer that serves them.
    fn looks_dead(&self) -> HealthCondition {
        match self.mode {
            RedirectMode::Off => |_| false,
            RedirectMode::Redirect => MemberHealth::is_out_of_room,
            RedirectMode::Disconnect => is_outdone,
        }
    }
}

/// How many reasons there are to send all clients away: a peer that serves, and a long outage.
fn grounds_for_all(health: MemberHealth) -> u8 {
    u8::from(health.redirects_all()) + u8::from(health.is_outage_long())
}

/// A starved member needs as long to refuse a call as to serve it, so only a failed handshake helps its clients.
fn is_outdone(health: MemberHealth) -> bool {
    health.is_peer_serving()
        && (!health.is_serving() || health.cause == Some(HealthCause::CpuStarved))
}

impl Services {
    /// Ends streams while the member cannot serve them.
    pub(crate) async fn redirect_streams(&self, clock: impl Time) {
        loop {
            self.context.handle.until_unavailable().await;
            self.context.evict_during_outage(&clock).await;
        }
    }
}

impl ServiceContext {
    async fn evict_during_outage(&self, clock: &impl Time) {
        let ServiceContext { handle, redirection, metrics, open_streams, .. } = self;
        // All streams end once for a peer that serves, and once for a long outage. Either comes a round late, so
        // that GOAWAY is ahead of it.
        let (since, mut grounds, mut used_grounds) = (clock.now(), 0, 0);
        // Rounds become rarer, until new grounds let further clients search for another member.
        let mut last_grounds_at = since;
        while handle.is_unavailable() {
            let (now, health) = (clock.now(), handle.health());
            let scope = match redirection.mode {
                _ if grounds > used_grounds || self.looks_dead() => EvictionScope::All,
                RedirectMode::Disconnect => EvictionScope::ResumingAndRenewing,
                RedirectMode::Off | RedirectMode::Redirect => EvictionScope::Resuming,
            };
            used_grounds = used_grounds.max(grounds);
            grounds = grounds_for_all(health);
            if grounds > used_grounds {
                last_grounds_at = now;
            }
            if self.may_redirect() {
                let eviction = Eviction {
                    now,
                    since,
                    scope,
                    election: redirection.election,
                    may_renew: self.may_renew_leases(),
                    is_peer_serving: health.is_peer_serving() && health.redirects_all(),
                    store: &handle.latest().kv,
                };
                metrics
                    .redirected("stream", open_streams.redirect(eviction, &cannot_serve(health)));
            }
            if handle.is_damaged() {
                open_streams.end_all(&cannot_serve(health));
            }
            let pause = now.since(last_grounds_at) / 8;
            clock.sleep(pause.min(redirection.election).max(REVIEW_INTERVAL)).await;
        }
    }

    fn looks_dead(&self) -> bool {
        self.handle.redirects_with(self.redirection.looks_dead())
    }

    pub(super) fn may_redirect(&self) -> bool {
        self.redirection.mode != RedirectMode::Off
    }

    pub(super) fn is_redirecting(&self) -> bool {
        self.handle.redirects() && self.may_redirect()
    }

    /// Why the member cannot serve, if it sends clients elsewhere for that.
    pub(super) fn outage(&self) -> Option<Status> {
        (self.is_redirecting() && self.handle.is_unavailable())
            .then(|| cannot_serve(self.handle.health()))
    }

    /// Waits until the member sends all its clients away, and returns the reason.
    pub(super) async fn unavailability(&self) -> Status {
        let condition: HealthCondition = match self.redirection.mode {
            RedirectMode::Off => |_| false,
            RedirectMode::Redirect => {
                |it| it.is_outage_long() || it.is_peer_serving() && !it.is_serving()
            }
            RedirectMode::Disconnect => |it| it.is_outage_long() || is_outdone(it),
        };
        self.handle.until_redirects_with(condition).await;
        cannot_serve(self.handle.health())
    }

    /// Renewals need neither the disk nor a current store, only a path to the leader.
    fn may_renew_leases(&self) -> bool {
        self.reaches_leader() && !self.handle.is_damaged()
    }

    /// Raft may name a leader for as long as its heartbeats arrive, even if nothing gets back to it.
    pub(super) fn reaches_leader(&self) -> bool {
        use HealthCause::{LeaderUnreachable, NoLeader};
        let is_cut_off = self.is_redirecting()
            && matches!(self.handle.health().cause, Some(LeaderUnreachable | NoLeader));
        self.handle.status().leader != NodeId::NONE && !is_cut_off
    }

    pub(super) fn check_leader(&self) -> LeaderCheck {
        match self.handle.status().leader {
            NodeId::NONE if self.is_redirecting() => LeaderCheck::MissingHere,
            NodeId::NONE => LeaderCheck::Missing,
            _ if self.reaches_leader() => LeaderCheck::Reached,
            _ => LeaderCheck::Unreachable,
        }
    }

    /// A damaged member only says how it is and who its peers are, whether or not the client can go elsewhere.
    pub(super) fn refuse_if_damaged(&self, rpc: &Rpc) -> Result<(), Status> {
        match (rpc.service, rpc.name) {
            _ if !self.handle.is_damaged() => Ok(()),
            (rpcs::HEALTH | rpcs::LOAD, _) | (_, "Status" | "MemberList") => Ok(()),
            _ => Err(cannot_serve(self.handle.health())),
        }
    }
}

/// Whether a client is known to open an ended stream again, without an error for its caller. A proxy may answer
/// that attempt with an error of its own, which is final.
pub(super) fn resumes_streams(headers: &HeaderMap, extensions: &Extensions) -> bool {
    headers.contains_key(FAILOVER_HEADER) && !is_forwarded(headers)
        || is_go_client(headers) && is_grpc_channel(headers, extensions)
}

/// Whether the other end of the connection is a gRPC library, and no proxy.
fn is_grpc_channel(headers: &HeaderMap, extensions: &Extensions) -> bool {
    let control = extensions.get::<Arc<ConnectionControl>>();
    control.is_some_and(|it| it.has_awaited_handshake()) && !is_forwarded(headers)
}

fn is_forwarded(headers: &HeaderMap) -> bool {
    FORWARDED.into_iter().any(|name| headers.contains_key(name))
}

/// Whether the caller's library repeats a refused call, and logs in again for an ended stream.
pub(super) fn fails_over(headers: &HeaderMap) -> bool {
    headers.contains_key(FAILOVER_HEADER) || is_go_client(headers)
}

/// In etcd's Go client, the interceptor that repeats calls also adds the version.
fn is_go_client(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    headers.contains_key(CLIENT_VERSION) && agent.is_some_and(|agent| agent.contains("grpc-go/"))
}

fn cannot_serve(health: MemberHealth) -> Status {
    let cause = health.cause.map(|cause| format!(": {cause}")).unwrap_or_default();
    Status::unavailable(format!("{CANNOT_SERVE}{cause}"))
}
