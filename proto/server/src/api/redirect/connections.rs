//! Has clients connect again, so that a balancer in between can choose another member.
//!
//! A balancer that has dropped all members takes no new connection, while the old one would have outlived the
//! outage. So on silence alone, connections are drained only before any balancer can have reacted, or while they
//! are so new that their balancer, if they have one, has just taken a connection.

use super::{REVIEW_INTERVAL, RedirectMode, grounds_for_all, is_outdone};
use crate::api::{ServiceContext, Services};
use crate::node::published_health::HealthCondition;
use keel_core::{Instant, MemberHealth};
use keel_host::Time;
use keel_transport::control::ConnectionControl;
use std::future::pending;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// For how long a client is left alone that has connected although the member sends everybody away.
const RESPITE: Duration = Duration::from_secs(30);

/// What is known of a connection's client; an extension of its requests.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionRedirects(Arc<Mutex<ConnectedClient>>);

#[derive(Debug, Default)]
pub(super) struct ConnectedClient {
    pub(super) ip: Option<IpAddr>,
    /// Whether Go's client has called without a proxy while the member was sick.
    pub(super) is_go: bool,
    pub(super) does_maintenance: bool,
    /// Until when a slow member takes all its calls.
    pub(super) stays_until: Instant,
    /// Until when it is new, and no call that has come back shows it to be its client's only one.
    pub(super) replaceable_until: Instant,
}

impl ConnectionRedirects {
    pub(crate) fn new(ip: Option<IpAddr>) -> ConnectionRedirects {
        ConnectionRedirects(Arc::new(Mutex::new(ConnectedClient { ip, ..Default::default() })))
    }

    pub(in crate::api) fn ip(&self) -> Option<IpAddr> {
        self.lock().ip
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, ConnectedClient> {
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
        let context @ ServiceContext { handle, redirection, metrics, .. } = &*self.context;
        if context.looks_dead() {
            metrics.redirected("connection", 1);
            return fail_handshake(control, clock).await;
        }
        client.lock().replaceable_until = context.info.timing.now().after(redirection.election);
        context.until_drain_is_due(client, clock).await;
        metrics.redirected("connection", 1);
        control.drain();
        // Closing releases the calls that wait, but it would also end keep-alives that still work.
        loop {
            clock.sleep(REVIEW_INTERVAL).await;
            handle.until_redirects_with(redirection.looks_dead()).await;
            if handle.is_unavailable()
                && !context.may_renew_leases()
                && !client.lock().does_maintenance
            {
                return;
            }
        }
    }
}

impl ServiceContext {
    async fn until_drain_is_due(&self, client: &ConnectionRedirects, clock: &impl Time) {
        let ServiceContext { handle, redirection, .. } = self;
        let may_be_due: HealthCondition = match redirection.mode {
            RedirectMode::Off => pending().await,
            RedirectMode::Redirect => drains_some,
            RedirectMode::Disconnect => |it| drains_some(it) || is_outdone(it),
        };
        let (opened, has_returned) =
            (clock.now(), handle.redirects_with(MemberHealth::redirects_all));
        let known_grounds = if has_returned { grounds_for_all(handle.health()) } else { 0 };
        loop {
            handle.until_redirects_with(may_be_due).await;
            let (health, age) = (handle.health(), clock.now().since(opened));
            // The minimum ages limit the rate of handshakes of a client that keeps coming back.
            let is_due = match client.lock().is_go || redirection.disconnects() {
                true if health.is_outage_new() => age >= REVIEW_INTERVAL,
                true if health.is_peer_serving() => age >= redirection.election,
                _ => {
                    grounds_for_all(health) > known_grounds
                        || health.redirects_all() && age >= RESPITE
                }
            };
            if is_due || self.looks_dead() {
                return;
            }
            clock.sleep(if has_returned { redirection.election } else { REVIEW_INTERVAL }).await;
        }
    }
}

pub(super) fn drains_some(health: MemberHealth) -> bool {
    health.is_outage_new()
        || health.is_outage_long()
        || health.is_peer_serving() && !health.is_serving()
}

/// A gRPC channel avoids only an address whose handshake fails. Probes send their request without waiting for it,
/// and keel's `etcdctl` sends no settings before the server's, so both are still answered.
async fn fail_handshake(control: &ConnectionControl, clock: &impl Time) {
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
    pending().await
}
