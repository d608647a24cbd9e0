//! The autopilot's side of the peer port: it gives this member's report, and notes who has asked from where.

use super::PeerHost;
use super::process_mark::{ProcessMark, claim};
use super::quarantine::Copies;
use super::report::{ContestJson, DeploymentJson, REPORT_PATH, Remarks, ReportJson, SettingsJson};
use super::running::Verdict;
use crate::Handle;
use crate::api::{RequestBody, page_response};
use crate::member::config::AutopilotConfig;
use crate::member::links::SharedRoutes;
use crate::member::service::BoxedService;
use crate::peer::headers;
use crate::telemetry::health;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use keel_core::members::Cluster;
use keel_core::membership::autopilot::{
    Claim, ClaimStage, Claims, Contest, Deployment, MemberSettings, MemberStage, Peers, Report,
    Running,
};
use keel_core::membership::startup::OperatorRequests;
use keel_core::{Instant, NodeId};
use keel_host::{Host, Time};
use keel_wire::messages::autopilot::{
    CONFIRM_MOVE_PATH, DELETE_COPY_PATH, RECOVER_PATH, RESTORE_COPY_PATH,
};
use keel_wire::messages::urls;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;
use tonic::body::Body;

/// The most peers that are asked because they have called.
const CALLERS_MAX: usize = 32;
/// For how many timeouts of a request a caller is remembered.
const CALLER_TIMEOUTS: u32 = 5;
/// The largest request of an operator, in bytes.
const ARGUMENT_MAX: usize = 64;

/// What a member's autopilot shares with its peer ports.
pub(in crate::member) struct Exchange {
    pub(super) host: PeerHost,
    /// This member's peer URL.
    pub(super) url: String,
    pub(super) deployment: Deployment,
    pub(super) copies: Copies,
    /// The timeout of a request to a peer.
    pub(super) timeout: Duration,
    /// The time within which every member that knows of this one asks it.
    pub(super) round: Duration,
    pub(super) declared: RefCell<Peers>,
    source: RefCell<ReportSource>,
    pub(super) activity: RefCell<String>,
    callers: RefCell<BTreeMap<String, CallingPeer>>,
    pub(super) claims: RefCell<Claims>,
    pub(super) mark: Cell<ProcessMark>,
    pub(in crate::member) routes: SharedRoutes,
    /// By peer URL, where declared members have last answered.
    last_addresses: RefCell<BTreeMap<String, SocketAddr>>,
    /// The peer URLs of those that were found at a new address since the last survey.
    pub(super) moved: RefCell<Peers>,
    pub(super) settings: Cell<MemberSettings>,
    /// Whether this member has sent its clients away.
    pub(super) is_drained: Cell<bool>,
    /// The best survivor, if the last survey has found the majority lost.
    pub(super) best_survivor: RefCell<Option<String>>,
    /// What an operator has asked for, until a start takes it.
    pub(super) requests: RefCell<OperatorRequests>,
    pub(super) verdict: Cell<Option<Verdict>>,
}

/// Where this member's report comes from.
pub(super) enum ReportSource {
    Starting(MemberStage),
    Running(Handle),
}

#[derive(Default)]
pub(super) struct CallingPeer {
    called: Instant,
    /// Until when the address of a call is being checked.
    checking_until: Instant,
    /// An address from which it calls but at which it does not listen, as behind NAT.
    translated: Option<SocketAddr>,
    /// Such a one is not asked, or two deployments that have met would call each other back for ever.
    is_stranger: bool,
    /// Whether its last call named a cluster.
    pub(super) has_cluster: bool,
    /// How often it has called since it first failed to answer; `None` while it answers.
    calls_while_silent: Option<u32>,
}

impl Exchange {
    pub(super) fn new(
        host: PeerHost,
        url: &str,
        config: &AutopilotConfig,
        election: Duration,
        process: u64,
    ) -> Self {
        let timeout = election + Duration::from_secs(1);
        let (round, deployment) = (timeout + election, config.deployment.stamp());
        let requests_auth = config.root_password.is_some();
        Exchange {
            host,
            url: url.to_owned(),
            deployment: config.deployment.clone(),
            copies: Copies::default(),
            timeout,
            round,
            declared: RefCell::new(config.peers.clone()),
            source: RefCell::new(ReportSource::Starting(MemberStage::Damaged)),
            activity: RefCell::default(),
            callers: RefCell::default(),
            claims: RefCell::new(Claims::new(round, election)),
            mark: Cell::new(ProcessMark { process, stage: ClaimStage::Starting, deployment }),
            routes: SharedRoutes::default(),
            last_addresses: RefCell::default(),
            moved: RefCell::default(),
            settings: Cell::new(MemberSettings { requests_auth, rollback: None }),
            is_drained: Cell::new(false),
            best_survivor: RefCell::default(),
            requests: RefCell::default(),
            verdict: Cell::new(None),
        }
    }

    pub(super) fn report_from(&self, source: ReportSource) {
        self.source.replace(source);
    }

    /// What this member says besides its report.
    pub(super) fn remarks(&self) -> Remarks {
        let failure = match &*self.source.borrow() {
            ReportSource::Starting(_) => None,
            ReportSource::Running(handle) => health::failure(handle.health()),
        };
        let (name, is_named) = (self.deployment.name().into(), self.deployment.is_named());
        let MemberSettings { requests_auth, rollback } = self.settings.get();
        Remarks {
            activity: self.activity.borrow().clone(),
            sickness: failure.filter(|it| !it.counts_for_quorum()).map(|it| it.name().into()),
            settings: Some(SettingsJson { requests_auth, rollback }),
            deployment: Some(DeploymentJson { name, is_named }),
            quarantine: self.copies.statuses.borrow().clone(),
            unreached: self.unreached(),
            contest: None,
        }
    }

    /// This member's report.
    pub(super) fn report(&self) -> Report {
        let stage = match &*self.source.borrow() {
            ReportSource::Starting(stage) => stage.clone(),
            ReportSource::Running(handle) => {
                let (status, view) = (handle.status(), handle.latest());
                MemberStage::Running(Running {
                    id: status.id,
                    cluster: Cluster::clone(&view.cluster),
                    leader: status.leader,
                    commit: status.commit,
                    applied: view.index,
                    last: handle.last_entry(),
                    revision: view.kv.revision(),
                    is_drained: self.is_drained.get(),
                })
            }
        };
        Report { declared: self.declared.borrow().clone(), stage }
    }

    pub(super) fn set_claim(&self, stage: ClaimStage) {
        self.mark.update(|mark| ProcessMark { stage, ..mark });
    }

    /// The peer URLs of those that have asked lately, and are `wanted`. A member that nobody has declared is found so.
    pub(super) fn callers(&self, wanted: impl Fn(&CallingPeer) -> bool) -> Peers {
        let (now, mut callers) = (self.host.time().now(), self.callers.borrow_mut());
        callers.retain(|_, caller| now.since(caller.called) < self.timeout * CALLER_TIMEOUTS);
        let found = callers.iter().filter(|(_, it)| !it.is_stranger && wanted(it));
        found.map(|(url, _)| url.clone()).collect()
    }

    /// The members of clusters that keep calling, and do not answer. A member is deaf for a moment when it begins to run.
    pub(super) fn unreached(&self) -> Peers {
        let is_recent = |called| self.host.time().now().since(called) < self.round;
        self.callers(|it| it.has_cluster && it.calls_while_silent > Some(1) && is_recent(it.called))
    }

    /// Notes a claim. Fails if its process does not count: it has withdrawn, or loses the contest that is returned.
    pub(super) fn hear(&self, claim: Claim) -> Result<(), Option<Contest>> {
        let is_withdrawn = claim.stage == ClaimStage::Withdrawn;
        match self.claims.borrow_mut().hear(self.host.time().now(), claim) {
            None if !is_withdrawn => Ok(()),
            contest => Err(contest),
        }
    }

    /// If a peer has not answered, the address of its next call is checked, since its name no longer leads to it.
    pub(super) fn note_answer(&self, url: &str, has_answered: bool) {
        if let Some(caller) = self.callers.borrow_mut().get_mut(url) {
            caller.translated.take_if(|_| !has_answered);
            caller.calls_while_silent =
                caller.calls_while_silent.or(Some(0)).filter(|_| !has_answered);
        }
    }

    /// Stops calling a stranger back, and dialling its address in place of a member's name.
    pub(super) fn forget_stranger(&self, url: &str) {
        if let Some(caller) = self.callers.borrow_mut().get_mut(url) {
            caller.is_stranger = true;
        }
        if let Some((_, place)) = urls::target(url)
            && let Some(address) = self.host.address(&place)
        {
            self.host.forget(&place, address);
        }
    }

    /// A peer port that answers the autopilot's requests, and leaves all others to `rest`.
    pub(in crate::member) fn before(self: Rc<Self>, rest: BoxedService) -> BoxedService {
        let rest = rest.into_handler();
        BoxedService::for_clients(move |request, client| {
            let (exchange, rest) = (Rc::clone(&self), rest.clone());
            async move {
                let (path, headers) = (request.uri().path(), request.headers());
                let (status, text) = match (request.method(), path) {
                    (&Method::GET, REPORT_PATH) => {
                        return exchange.give_report(headers, client.ip());
                    }
                    (&Method::POST, RECOVER_PATH) => {
                        exchange.ask_for_recovery(&argument(request).await)
                    }
                    (&Method::POST, CONFIRM_MOVE_PATH) => {
                        exchange.confirm_move(&argument(request).await)
                    }
                    (&Method::POST, RESTORE_COPY_PATH | DELETE_COPY_PATH) => {
                        let is_deletion = path == DELETE_COPY_PATH;
                        exchange.change_quarantine(&argument(request).await, is_deletion).await
                    }
                    _ if path.starts_with("/raft") && exchange.is_from_impostor(headers) => (
                        StatusCode::PRECONDITION_FAILED,
                        "this member id runs at another peer URL".into(),
                    ),
                    _ => return rest(request, client).await,
                };
                page_response(status, "text/plain; charset=utf-8", text + "\n")
            }
        })
    }

    fn give_report(self: Rc<Self>, headers: &HeaderMap, from: Option<IpAddr>) -> Response<Body> {
        let asker = [headers::sender_id(headers), headers::cluster(headers).map(NodeId)];
        let asker = asker.map(|id| id.unwrap_or(NodeId::NONE));
        let mut remarks = self.remarks();
        remarks.contest = Rc::clone(&self).hear_call(headers, asker, from).map(ContestJson::from);
        let report = ReportJson::new(self.url.clone(), self.report(), remarks, asker);
        let body = serde_json::to_string(&report).expect("strings and numbers always become JSON");
        let mut response = page_response(StatusCode::OK, "application/json", body);
        self.mark.get().write(response.headers_mut());
        response
    }

    /// Returns the contest that the caller loses.
    fn hear_call(
        self: Rc<Self>,
        headers: &HeaderMap,
        [member, cluster]: [NodeId; 2],
        from: Option<IpAddr>,
    ) -> Option<Contest> {
        let (url, mark) = (headers::peer_urls(headers).pop()?, ProcessMark::read(headers));
        // A call without an address has come through a socket of this machine.
        let claim = claim(mark, url.clone(), member, from.or(Some(Ipv4Addr::LOCALHOST.into())));
        let names = [mark.map_or(0, |it| it.deployment), self.mark.get().deployment];
        if !names.contains(&0) && names[0] != names[1] && !self.claims.borrow().is_listed(&claim) {
            return None;
        }
        let heard = self.hear(claim);
        heard.map(|()| self.note_caller(url, from, cluster != NodeId::NONE)).err()?
    }

    fn is_from_impostor(&self, headers: &HeaderMap) -> bool {
        headers::sender_id(headers)
            .is_some_and(|id| self.routes.is_impostor(id, &headers::peer_urls(headers)))
    }

    fn note_caller(self: Rc<Self>, url: String, from: Option<IpAddr>, has_cluster: bool) {
        // A member with TLS takes none without.
        let is_secure = urls::target(&self.url).is_some_and(|(is_secure, _)| is_secure);
        let Some((_, place)) = urls::target(&url).filter(|(it, _)| *it || !is_secure) else {
            return;
        };
        let (now, mut callers) = (self.host.time().now(), self.callers.borrow_mut());
        if url == self.url || callers.len() >= CALLERS_MAX && !callers.contains_key(&url) {
            return;
        }
        let caller = callers.entry(url.clone()).or_default();
        caller.calls_while_silent = caller.calls_while_silent.map(|it| it.saturating_add(1));
        caller.has_cluster = has_cluster;
        if !caller.is_stranger {
            caller.called = now;
        }
        let address = address_of_name(&url, from)
            .filter(|it| ![self.host.address(&place), caller.translated].contains(&Some(*it)));
        if let Some(address) = address.filter(|_| caller.checking_until <= now) {
            caller.checking_until = now.after(self.timeout);
            let place = place.into_owned();
            self.host.spawn(Rc::clone(&self).check_address(url, place, address));
        }
    }

    /// Learns an address if the peer answers there: a call may also come from a proxy's.
    async fn check_address(self: Rc<Self>, url: String, place: String, address: SocketAddr) {
        let trial = PeerHost::new(self.host.runtime.clone());
        trial.learn(&place, address);
        // With this member's URL the peer would check in return, and so on for ever.
        let answer =
            trial.time().within(self.timeout, self.ask(&trial, &url, None, &mut None)).await;
        let has_answered = matches!(answer, Ok(Ok(it)) if !it.is_from_stranger);
        // A trial forgets an address that fails, and dials the name.
        let is_by_name = trial.address(&place).is_none();
        if has_answered && !is_by_name {
            self.host.learn(&place, address);
            self.note_address(&url, address);
        }
        if let Some(caller) = self.callers.borrow_mut().get_mut(&url) {
            caller.checking_until = self.host.time().now();
            caller.translated = (has_answered && is_by_name).then_some(address);
        }
    }

    fn note_address(&self, url: &str, address: SocketAddr) {
        if self.declared.borrow().contains(url) {
            let last = self.last_addresses.borrow_mut().insert(url.to_owned(), address);
            if last.is_some_and(|last| last != address) {
                self.moved.borrow_mut().insert(url.to_owned());
            }
        }
    }

    fn confirm_move(&self, cluster: &str) -> (StatusCode, String) {
        if self.report().running().is_none_or(|it| format!("{:x}", it.cluster.id) != cluster) {
            return (StatusCode::CONFLICT, "this is no member of the named cluster".into());
        }
        self.requests.borrow_mut().move_here = true;
        (StatusCode::ACCEPTED, "this member runs at its new peer URL".into())
    }

    fn ask_for_recovery(&self, cluster: &str) -> (StatusCode, String) {
        let own = self.report().running().map(|it| format!("{:x}", it.cluster.id));
        let refusal = match (own, &*self.best_survivor.borrow()) {
            _ if self.requests.borrow().recovery => None,
            (None, _) => Some("this member has no state to recover from"),
            (Some(own), _) if own != cluster => {
                Some("this member belongs to another cluster than the one named")
            }
            (_, None) => Some(
                "the cluster has a leader, or enough members to elect one, or is being recovered",
            ),
            (_, Some(best)) => (*best != self.url).then_some("another member has a newer log"),
        };
        if let Some(why) = refusal {
            return (StatusCode::CONFLICT, why.into());
        }
        self.requests.borrow_mut().recovery = true;
        self.stop_for_recovery();
        (StatusCode::ACCEPTED, "this member becomes a new cluster".into())
    }

    /// Only a start can replace the files, so a member that runs starts again.
    pub(super) fn stop_for_recovery(&self) {
        if matches!(*self.source.borrow(), ReportSource::Running(_)) {
            self.requests.borrow_mut().recovery = true;
            self.report_from(ReportSource::Starting(MemberStage::Recovering));
        }
    }
}

/// The body of an operator's request; empty if it cannot be read.
async fn argument(request: Request<RequestBody>) -> String {
    let body = Limited::new(request.into_body(), ARGUMENT_MAX).collect().await;
    let body = body.map(http_body_util::Collected::to_bytes).unwrap_or_default();
    String::from_utf8_lossy(body.trim_ascii()).into_owned()
}

/// Where a peer that has called from an IP address would listen, if its URL has a name.
fn address_of_name(url: &str, from: Option<IpAddr>) -> Option<SocketAddr> {
    let (host, port) = urls::split_host_port(url);
    let is_name = host.parse::<IpAddr>().is_err();
    Some(SocketAddr::new(from.filter(|_| is_name)?, port?.parse().ok()?))
}
