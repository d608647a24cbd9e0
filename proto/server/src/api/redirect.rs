//! Redirects the clients of a sick member to their other endpoints.
//!
//! etcd's Go client repeats a call at its next endpoint, even a write, if it gets gRPC's own error for a call
//! that was never sent. So that error must come before the member has done anything for the call. Other
//! clients are never refused, unless they ask for it, as `etcdctl` and the proxy do.
//!
//! A server cannot see a client's endpoints, and Go's client gives up after 100 attempts. But a call that keeps
//! coming back has nowhere else to go. It is taken, and waits as it does with etcd.

use super::{ServiceContext, Services};
use crate::deadline;
use crate::rpcs::{self, Kind, Rpc};
use http::{HeaderMap, Request, Response, header};
use keel_core::{Instant, MemberHealth};
use keel_host::Time;
use keel_wire::messages::health::{CANNOT_SERVE, FAILOVER_HEADER, NEVER_SENT};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tonic::body::Body;
use tonic::{Code, Status};

/// The header with which etcd's own clients name their version.
pub(super) const CLIENT_VERSION: &str = "client-api-version";

/// A call is taken after so many refusals, and once its timeout shows that it has been trying for so long. Go's
/// client pauses 25 ms before it tries an endpoint again.
const REFUSALS_MAX: u32 = 4;
const TRYING_MAX: Duration = Duration::from_millis(60);
/// For how long a connection's other calls are taken after that.
const STAY: Duration = Duration::from_secs(10);
/// How many refused calls of a connection are remembered, and for how long.
const REMEMBERED: (usize, Duration) = (256, Duration::from_secs(1));

/// The calls that were refused on one connection; an extension of its requests.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionRedirects(Arc<Mutex<RefusedCalls>>);

#[derive(Debug, Default)]
struct RefusedCalls {
    by_digest: BTreeMap<u64, RefusedCall>,
    stays_until: Instant,
}

#[derive(Debug, Default)]
struct RefusedCall {
    refusals: u32,
    last: Instant,
    /// When it was first taken. Calls that look the same follow within one pause.
    taken: Option<Instant>,
    /// It tells a repeated call from a new one with the same content.
    longest_timeout: Duration,
}

/// What identifies a call across its attempts.
#[derive(Clone, Copy, Debug)]
struct CallAttempt {
    digest: u64,
    timeout: Option<Duration>,
    /// Whether different calls are unlikely to look like this one.
    is_distinct: bool,
}

impl RefusedCalls {
    fn refuses(&mut self, now: Instant, attempt: CallAttempt) -> bool {
        if now < self.stays_until {
            return false;
        }
        let (calls, (most, remembered)) = (&mut self.by_digest, REMEMBERED);
        calls.retain(|_, call| match call.taken {
            Some(at) => now.since(at) < TRYING_MAX,
            None => now.since(call.last) < remembered,
        });
        if calls.len() >= most && !calls.contains_key(&attempt.digest) {
            return true;
        }
        let call = calls.entry(attempt.digest).or_default();
        call.longest_timeout = call.longest_timeout.max(attempt.timeout.unwrap_or_default());
        let is_old = attempt.timeout.is_none_or(|left| call.longest_timeout - left >= TRYING_MAX);
        if call.refusals < REFUSALS_MAX || !is_old {
            (call.refusals, call.last) = (call.refusals.saturating_add(1), now);
            return true;
        }
        call.last = *call.taken.get_or_insert(now);
        // If another call has stayed away, there is another endpoint, and this one had bad luck.
        if attempt.is_distinct && calls.values().all(|call| now.since(call.last) < TRYING_MAX) {
            *self = RefusedCalls { stays_until: now.after(STAY), ..RefusedCalls::default() };
        }
        false
    }
}

impl ServiceContext {
    /// Refuses a call that needs a quorum, if its client will get that elsewhere. The `message` is empty if it
    /// was not read yet.
    pub(super) fn redirect<B>(
        &self,
        rpc: &Rpc,
        request: &Request<B>,
        message: &[u8],
    ) -> Result<(), Status> {
        if !self.is_redirecting() || !fails_over(request.headers()) {
            return Ok(());
        }
        let Some(ConnectionRedirects(refused)) = request.extensions().get() else { return Ok(()) };
        let mut digest = DefaultHasher::new();
        (rpc.name, message).hash(&mut digest);
        let timeout = deadline::timeout(request.headers()).ok().flatten();
        let is_distinct = !message.is_empty() && (rpc.writes || timeout.is_some());
        let attempt = CallAttempt { digest: digest.finish(), timeout, is_distinct };
        if !refused
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .refuses(self.info.timing.now(), attempt)
        {
            return Ok(());
        }
        self.metrics.redirected("call", 1);
        Err(Status::unavailable(NEVER_SENT))
    }

    /// A damaged member only says how it is and who its peers are, whether or not the client can go elsewhere.
    pub(super) fn refuse_if_damaged(&self, rpc: &Rpc) -> Result<(), Status> {
        match (rpc.service, rpc.name) {
            _ if !self.handle.is_damaged() => Ok(()),
            (rpcs::HEALTH | rpcs::LOAD, _) | (_, "Status" | "MemberList") => Ok(()),
            _ => Err(cannot_serve(self.handle.health())),
        }
    }

    pub(super) fn is_redirecting(&self) -> bool {
        self.redirects_clients && self.handle.redirects()
    }

    /// Go's client logs in before it opens a stream again, and closes its watches for good if that fails with
    /// one of etcd's errors. So a login that times out gets the error with which the stream has ended.
    pub(super) fn keep_login_resumable(&self, response: Response<Body>) -> Response<Body> {
        let has_timed_out = Status::from_header_map(response.headers())
            .is_some_and(|it| matches!(it.code(), Code::Unavailable | Code::DeadlineExceeded));
        match has_timed_out && self.redirects_clients && self.handle.health().cause.is_some() {
            true => cannot_serve(self.handle.health()).into_http(),
            false => response,
        }
    }
}

impl Services {
    /// Ends watch and keep-alive streams while the member cannot serve them. Those that come back are ended
    /// again, at growing intervals: their clients may have had bad luck, or have no other endpoint.
    pub(crate) async fn redirect_streams(&self, clock: impl Time, election: Duration) {
        let context = &self.context;
        loop {
            context.handle.until_streams_must_end().await;
            let since = clock.now();
            while context.handle.health().ends_streams() {
                let health = context.handle.health();
                if context.redirects_clients {
                    let ended = context.open_streams.redirect(&cannot_serve(health));
                    context.metrics.redirected("stream", ended);
                }
                if health.is_damaged() {
                    context.open_streams.end_all(&cannot_serve(health));
                }
                clock
                    .sleep((clock.now().since(since) / 4).clamp(election / 10, election * 2))
                    .await;
            }
        }
    }
}

/// Whether every call of a method needs a quorum, and any member gives the same answer.
pub(super) fn is_always_redirected(rpc: &Rpc) -> bool {
    match (rpc.service, rpc.name) {
        (rpcs::KV, "Range" | "Txn") | (rpcs::LEASE, "LeaseLeases") => false,
        (rpcs::KV | rpcs::LEASE | rpcs::AUTH | rpcs::LOCK | rpcs::ELECTION, _) => {
            rpc.kind == Kind::Unary
        }
        _ => false,
    }
}

/// Whether a client repeats a refused call. In Go's, the interceptor that does so also adds the version.
pub(super) fn fails_over(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    headers.contains_key(FAILOVER_HEADER)
        || headers.contains_key(CLIENT_VERSION)
            && agent.is_some_and(|agent| agent.contains("grpc-go/"))
}

pub(super) fn cannot_serve(health: MemberHealth) -> Status {
    let cause = health.cause.map(|cause| format!(": {cause}")).unwrap_or_default();
    Status::unavailable(format!("{CANNOT_SERVE}{cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `-` for each refusal and `+` for each call that is taken. Letters are contents, 25 ms apart. A capital
    /// begins a call, and a small letter repeats it.
    fn verdicts(attempts: &str, timeout: Option<Duration>, is_distinct: bool) -> String {
        let (mut refused, mut begun) = (RefusedCalls::default(), BTreeMap::new());
        let verdict = |(letter, nth): (char, u32)| {
            let now = Instant(0).after(Duration::from_millis(25) * nth);
            let digest = letter.to_ascii_lowercase().into();
            if letter.is_uppercase() {
                begun.insert(digest, now);
            }
            let timeout = timeout.map(|timeout| timeout - now.since(begun[&digest]));
            if refused.refuses(now, CallAttempt { digest, timeout, is_distinct }) {
                '-'
            } else {
                '+'
            }
        };
        attempts.chars().zip(0..).map(verdict).collect()
    }

    #[test]
    fn only_a_client_without_another_endpoint_stays() {
        let second = Some(Duration::from_secs(1));
        for (client, attempts, timeout, is_distinct, expected) in [
            ("goes elsewhere", "ABCDEFG", second, true, "-------"),
            ("polls one key elsewhere", "AAAAAAA", second, true, "-------"),
            ("has one endpoint", "AaaaaBC", second, true, "----+++"),
            ("has one endpoint and no deadline", "AaaaaBC", None, true, "----+++"),
            ("has bad luck", "BAaaaaC", second, true, "-----+-"),
            ("may be either", "AaaaaABA", None, false, "----++--"),
        ] {
            assert_eq!(
                verdicts(attempts, timeout, is_distinct),
                expected,
                "a client that {client}"
            );
        }
    }

    #[test]
    fn calls_that_look_alike_are_taken_together() {
        let mut refused = RefusedCalls::default();
        let refusals = [0, 25, 50, 75].map(Duration::from_millis).map(|age| {
            let timeout = Some(Duration::from_secs(15) - age);
            let attempt = CallAttempt { digest: 1, timeout, is_distinct: false };
            (0..100).filter(|_| refused.refuses(Instant(0).after(age), attempt)).count()
        });
        assert_eq!(refusals, [100, 100, 100, 0]);
    }

    #[test]
    fn a_burst_beyond_what_is_remembered_is_taken_as_soon() {
        let mut refused = RefusedCalls::default();
        let rounds = (0..=REFUSALS_MAX).map(|round| {
            let now = Instant(0).after(Duration::from_millis(25) * round);
            let attempt = |digest| CallAttempt { digest, timeout: None, is_distinct: true };
            let refusals =
                (0..1000).filter(|digest| refused.refuses(now, attempt(*digest))).count();
            assert!(refused.by_digest.len() <= REMEMBERED.0);
            refusals
        });
        assert_eq!(rounds.collect::<Vec<_>>(), [1000, 1000, 1000, 1000, 0]);
    }
}
