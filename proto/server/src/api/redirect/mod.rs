//! Sends the clients of a sick member elsewhere, by ending their connections and streams.
//!
//! A member that is cut off cannot tell whether any other serves, nor whether a client has another endpoint. So by
//! default it hurries only clients that [fail over](fails_over) unnoticed, and it accepts whoever comes back. A
//! client that balances over all members comes back at once, which is why Go's also has its [`calls`] refused.

mod attempts;
mod calls;

use super::open_streams::{Eviction, LEADERLESS_CHECKS_MAX};
use super::{ServiceContext, Services};
use crate::rpcs::{self, Rpc};
use attempts::RefusedCalls;
pub(super) use calls::{CallHead, mark_refusal};
use http::{HeaderMap, header};
use keel_core::{HealthCause, Instant, MemberHealth, NodeId};
use keel_host::Time;
use keel_transport::control::ConnectionControl;
use keel_wire::messages::health::{CANNOT_SERVE, FAILOVER_HEADER};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tonic::Status;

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
    /// It looks dead, even to a client that has no other endpoint.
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

    /// For how long clients that would see an error are left alone.
    fn grace(&self) -> Duration {
        if self.disconnects() { Duration::ZERO } else { self.outage() }
    }
}

/// What is known of a connection's client; an extension of its requests.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionRedirects(Arc<Mutex<ConnectedClient>>);

#[derive(Debug, Default)]
struct ConnectedClient {
    ip: Option<IpAddr>,
    /// Whether Go's client has called while the member was sick.
    is_go: bool,
    does_maintenance: bool,
    /// Until when a slow member takes all its calls.
    stays_until: Instant,
}

impl ConnectionRedirects {
    pub(crate) fn new(ip: Option<IpAddr>) -> ConnectionRedirects {
        ConnectionRedirects(Arc::new(Mutex::new(ConnectedClient { ip, ..Default::default() })))
    }

    fn lock(&self) -> MutexGuard<'_, ConnectedClient> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Services {
    /// Runs beside a client's connection, and returns if that has to be closed.
    pub(crate) async fn supervise_connection(
        &self,
        client: &ConnectionRedirects,
        control: &ConnectionControl,
        clock: &impl Time,
    ) {
        match self.context.redirection.mode {
            RedirectMode::Off => {}
            RedirectMode::Redirect => self.drain_when_unavailable(client, control, clock).await,
            RedirectMode::Disconnect => {
                return self.disconnect_when_unavailable(client, control, clock).await;
            }
        }
        std::future::pending().await
    }

    /// Has the client connect again, so that a balancer in between can choose another member.
    async fn drain_when_unavailable(
        &self,
        client: &ConnectionRedirects,
        control: &ConnectionControl,
        clock: &impl Time,
    ) {
        let (ServiceContext { handle, redirection, metrics, .. }, opened) =
            (&*self.context, clock.now());
        loop {
            handle.until_unavailable().await;
            let since = clock.now();
            while handle.is_unavailable() {
                // The minimum age limits the rate of handshakes of a client that keeps coming back.
                let is_due = match client.lock().is_go {
                    true => clock.now().since(opened) >= redirection.election,
                    false => clock.now().since(since) >= redirection.grace(),
                };
                if is_due {
                    metrics.redirected("connection", 1);
                    return control.drain();
                }
                clock.sleep(REVIEW_INTERVAL).await;
            }
        }
    }

    /// A gRPC channel avoids only an address whose handshake fails. Probes send their request without waiting
    /// for it, and keel's `etcdctl` sends no settings before the server's, so both are still answered.
    async fn disconnect_when_unavailable(
        &self,
        client: &ConnectionRedirects,
        control: &ConnectionControl,
        clock: &impl Time,
    ) {
        let ServiceContext { handle, metrics, .. } = &*self.context;
        // A starved member needs as long to refuse a call as to serve it, so only this helps its clients.
        let is_due =
            |it: MemberHealth| !it.is_serving() || it.cause == Some(HealthCause::CpuStarved);
        if handle.redirects_with(is_due) {
            metrics.redirected("connection", 1);
            control.withhold_handshake(true);
            clock.sleep(REVIEW_INTERVAL).await;
            if control.awaits_handshake() {
                return;
            }
            control.withhold_handshake(false);
            while !control.has_request() {
                clock.sleep(REVIEW_INTERVAL).await;
            }
            control.drain();
            return std::future::pending().await;
        }
        handle.until_redirects_with(is_due).await;
        metrics.redirected("connection", 1);
        control.drain();
        // Closing releases the calls that wait, but it would also end keep-alives that still work.
        loop {
            clock.sleep(REVIEW_INTERVAL).await;
            handle.until_unavailable().await;
            if !self.context.may_renew_leases() && !client.lock().does_maintenance {
                return;
            }
        }
    }

    /// Ends streams while the member cannot serve them. Those that come back are ended again, at growing
    /// intervals: their clients may have had bad luck, or have no other endpoint.
    pub(crate) async fn redirect_streams(&self, clock: impl Time) {
        let ServiceContext { handle, redirection, metrics, open_streams, .. } = &*self.context;
        loop {
            handle.until_unavailable().await;
            let since = clock.now();
            while handle.is_unavailable() {
                let (now, why) = (clock.now(), cannot_serve(handle.health()));
                if redirection.mode != RedirectMode::Off {
                    let eviction = Eviction {
                        now,
                        since,
                        grace: redirection.grace(),
                        timeout: redirection.election,
                        may_renew: self.context.may_renew_leases(),
                    };
                    metrics.redirected("stream", open_streams.redirect(eviction, &why));
                }
                if handle.is_damaged() {
                    open_streams.end_all(&why);
                }
                clock
                    .sleep((now.since(since) / 8).min(redirection.election).max(REVIEW_INTERVAL))
                    .await;
            }
        }
    }
}

impl ServiceContext {
    pub(super) fn is_redirecting(&self) -> bool {
        self.handle.redirects() && self.redirection.mode != RedirectMode::Off
    }

    /// Waits until the member sends its clients away because it cannot serve, and returns the reason.
    pub(super) async fn unavailability(&self) -> Status {
        match self.redirection.mode {
            RedirectMode::Off => std::future::pending().await,
            _ => self.handle.until_unavailable().await,
        }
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

    /// A damaged member only says how it is and who its peers are, whether or not the client can go elsewhere.
    pub(super) fn refuse_if_damaged(&self, rpc: &Rpc) -> Result<(), Status> {
        match (rpc.service, rpc.name) {
            _ if !self.handle.is_damaged() => Ok(()),
            (rpcs::HEALTH | rpcs::LOAD, _) | (_, "Status" | "MemberList") => Ok(()),
            _ => Err(cannot_serve(self.handle.health())),
        }
    }
}

/// Whether a client repeats a refused call and resumes its streams, without an error for its caller.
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
