//! Asks the other members for their reports, all at once.

use super::process_mark::{ProcessMark, claim};
use super::report::{REPORT_PATH, Remarks, ReportJson};
use super::{Exchange, PeerHost};
use crate::member::links::member_list::{LIST_MAX, ask_on};
use crate::peer::headers::{self, PeerIdentity};
use crate::peer::stream::Channel;
use futures_util::future::join_all;
use http::{HeaderMap, Method, StatusCode};
use keel_core::NodeId;
use keel_core::autopilot::{
    ClaimStage, Contest, DesiredMembership, MemberStage, PeerSettings, Peers, Report, Running,
    Signs, Survey,
};
use keel_core::members::Member;
use keel_host::http1::{Connection, read_response_body};
use keel_host::{Host, Time};
use keel_wire::messages::autopilot::CopyStatus;
use keel_wire::messages::urls;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use tonic::body::Body;

/// Makes a member's surveys.
pub(super) struct Surveyor {
    exchange: Rc<Exchange>,
    /// By peer URL, as are the activities and sicknesses.
    connections: BTreeMap<String, Connection>,
    activities: BTreeMap<String, String>,
    sicknesses: BTreeMap<String, String>,
    pub(super) settings: PeerSettings,
    /// The members that the last survey has found listed.
    listed: Vec<Member>,
    /// What else the last survey has shown.
    pub(super) signs: Signs,
    /// The others' quarantined copies.
    pub(super) copies: Vec<CopyStatus>,
}

/// What a member answers.
pub(super) struct SurveyAnswer {
    report: Report,
    remarks: Remarks,
    mark: Option<ProcessMark>,
}

impl SurveyAnswer {
    /// Notes its claim to the URL. Fails if another machine holds that.
    fn check_claim(self, exchange: &Exchange, url: &String) -> io::Result<SurveyAnswer> {
        if self.is_from_stranger(exchange, url) {
            return Ok(self);
        }
        let member = match self.report.stage {
            MemberStage::Running(Running { id, .. }) | MemberStage::Empty { id, .. } => id,
            MemberStage::Damaged | MemberStage::Recovering => NodeId::NONE,
        };
        let claim = claim(self.mark, url.clone(), member, None);
        let is_withdrawn = claim.stage == ClaimStage::Withdrawn;
        match exchange.claims.borrow_mut().hear(exchange.host.time().now(), claim) {
            None if !is_withdrawn => Ok(self),
            // Without the autopilot it never calls, so nothing would tell its restart from a second machine.
            _ if self.report.declared.is_empty() => Ok(self),
            _ => Err(io::Error::other(format!(
                "the process there does not count, and is {}",
                self.remarks.activity
            ))),
        }
    }

    pub(super) fn is_from_stranger(&self, exchange: &Exchange, url: &String) -> bool {
        let own = (&exchange.url, &exchange.report());
        exchange.deployment.is_stranger(
            own,
            (url, &self.report),
            self.remarks.deployment().as_ref(),
        )
    }
}

impl Surveyor {
    pub(super) fn new(exchange: Rc<Exchange>) -> Surveyor {
        let (connections, activities, sicknesses, settings, signs, copies) = Default::default();
        Surveyor {
            exchange,
            connections,
            activities,
            sicknesses,
            settings,
            listed: Vec::new(),
            signs,
            copies,
        }
    }

    /// What the others said they were doing, or why they said nothing, in the last survey.
    pub(super) fn activities(&self) -> &BTreeMap<String, String> {
        &self.activities
    }

    /// Why members, this one included, could not help to commit in the last survey.
    pub(super) fn sicknesses(&self) -> &BTreeMap<String, String> {
        &self.sicknesses
    }

    pub(super) async fn ask_all(&mut self, committed: Option<&DesiredMembership>) -> Survey {
        let (exchange, urls) = (Rc::clone(&self.exchange), self.urls(committed));
        let began = exchange.host.time().now();
        let mut kept = std::mem::take(&mut self.connections);
        let asks = urls.into_iter().map(|url| ask_peer(&exchange, kept.remove(&url), url));
        let answers = join_all(asks).await;
        // Its own report is the newest, so no decision rests on a membership that has changed meanwhile.
        let me = exchange.url.clone();
        let mut survey = Survey { reports: [(me.clone(), exchange.report())].into(), me };
        self.activities.clear();
        self.settings.0.clear();
        self.signs = Signs {
            callers: exchange.callers_with_cluster(),
            unreached: exchange.unreached(),
            has_foreign_files: self.signs.has_foreign_files,
            ..Signs::default()
        };
        self.copies.clear();
        self.sicknesses =
            exchange.sickness().map(|it| (survey.me.clone(), it)).into_iter().collect();
        for (url, connection, answer) in answers.into_iter().flatten() {
            match answer {
                Ok(answer) if answer.is_from_stranger(&exchange, &url) => {
                    let name = answer.remarks.deployment().map(|it| format!(": {:?}", it.name()));
                    let why =
                        format!("another deployment answers there{}", name.unwrap_or_default());
                    exchange.forget_stranger(&url);
                    self.activities.insert(url.clone(), why);
                    self.signs.note_stranger(survey.own(), url, &answer.report);
                }
                Ok(SurveyAnswer { report, remarks, .. }) => {
                    // etcd does not say who it is, so a connection by an outdated name would mislead for ever.
                    let connection = connection.filter(|_| !report.declared.is_empty());
                    self.connections.extend(connection.map(|it| (url.clone(), it)));
                    self.note_remarks(&url, remarks);
                    survey.reports.insert(url, report);
                }
                Err(why) => drop(self.activities.insert(url, format!("no answer: {why}"))),
            }
        }
        survey.forget_silent_leaders();
        exchange.claims.borrow_mut().observe(&survey);
        self.signs.late_twin = exchange.claims.borrow().late_twin(&survey, began);
        self.signs.sick = self.sicknesses.keys().cloned().collect();
        // If any two members of two clusters meet, all of them must.
        let informed = survey.best_informed();
        let foreign = survey
            .running()
            .map(|(_, it)| it)
            .filter(|it| informed.is_some_and(|own| own.cluster.id != it.cluster.id));
        self.listed = informed
            .into_iter()
            .chain(foreign)
            .flat_map(|it| it.cluster.members.values().cloned())
            .collect();
        survey
    }

    fn note_remarks(&mut self, url: &String, remarks: Remarks) {
        self.settings.0.extend(remarks.settings().map(|it| (url.clone(), it)));
        self.signs.callers.extend(remarks.unreached);
        self.signs.contests.extend(remarks.contest.map(Contest::from));
        self.copies.extend(remarks.quarantine.into_iter().filter(|copy| copy.url == *url));
        self.sicknesses.extend(remarks.sickness.map(|it| (url.clone(), it)));
        self.activities.insert(url.clone(), remarks.activity);
    }

    /// All others that are declared or listed, or have called.
    fn urls(&self, committed: Option<&DesiredMembership>) -> Peers {
        let own = self.exchange.report();
        let mut urls = own.declared.clone();
        urls.extend(committed.into_iter().flat_map(|it| it.peers.iter().cloned()));
        urls.extend(self.exchange.callers());
        urls.insert(self.exchange.url.clone());
        let applied = own.running().into_iter().flat_map(|it| it.cluster.members.values());
        for member in applied.chain(&self.listed) {
            if !member.peer_urls.iter().any(|url| urls.contains(url)) {
                urls.extend(member.peer_urls.first().cloned());
            }
        }
        urls.remove(&self.exchange.url);
        urls
    }
}

async fn ask_peer(
    exchange: &Exchange,
    mut connection: Option<Connection>,
    url: String,
) -> Option<(String, Option<Connection>, io::Result<SurveyAnswer>)> {
    let (host, (_, place)) = (&exchange.host, urls::target(&url)?);
    let known = host.address(&place);
    let on_hang_up = || exchange.claims.borrow_mut().on_hang_up(&url);
    let asked = ask(host, &url, exchange.request_headers(), (&mut connection, on_hang_up));
    let answer = host.time().within(exchange.timeout, asked).await;
    let answer = answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let answer = answer.and_then(|it| it.check_claim(exchange, &url));
    exchange.note_answer(&url, answer.is_ok());
    if let (Err(_), Some(address)) = (&answer, known) {
        host.forget(&place, address);
    }
    Some((url, connection, answer))
}

/// The answer of the member at a URL. The connection is kept for the next time.
pub(super) async fn ask(
    host: &PeerHost,
    url: &str,
    headers: HeaderMap,
    (kept, on_hang_up): (&mut Option<Connection>, impl FnOnce()),
) -> io::Result<SurveyAnswer> {
    let call = async |mut connection: Connection| {
        let response = connection.send(Method::GET, REPORT_PATH, headers.clone(), Body::empty());
        response.await.map(|response| (response, connection))
    };
    // A peer closes its connections when it begins to run. It must hear this call all the same, or it would not
    // know of this process until the next survey, and let a twin start meanwhile.
    let on_kept = match kept.take() {
        Some(connection) => call(connection).await.inspect_err(|_| on_hang_up()).ok(),
        None => None,
    };
    let (response, connection) = match on_kept {
        Some(answered) => answered,
        None => call(Connection::open(host, url).await?).await?,
    };
    let connection = kept.insert(connection);
    let (status, mark) = (response.status(), ProcessMark::read(response.headers()));
    let body = read_response_body(response, LIST_MAX).await?;
    let answer = match status {
        StatusCode::NOT_FOUND => {
            let report = ask_without_autopilot(connection, url, &headers).await?;
            report.map(|report| (report, Remarks::default()))
        }
        _ => ReportJson::parse(&body, url),
    };
    answer
        .map(|(report, remarks)| SurveyAnswer { report, remarks, mark })
        .ok_or_else(|| io::Error::other("what answers there is not a member with this peer URL"))
}

/// What etcd tells the sender of these headers.
async fn ask_without_autopilot(
    connection: &mut Connection,
    url: &str,
    asker: &HeaderMap,
) -> io::Result<Option<Report>> {
    let Some(mut cluster) = ask_on(connection).await.and_then(|it| it.list) else {
        return Ok(None);
    };
    let own = cluster.members.iter().find(|(_, it)| it.peer_urls.iter().any(|it| it == url));
    let Some((&id, _)) = own else { return Ok(None) };
    if let Some(member) = headers::sender_id(asker).filter(|it| !cluster.members.contains_key(it))
        && headers::cluster(asker) == Some(cluster.id)
        && refuses_as_removed(connection, cluster.id, member).await?
    {
        cluster.removed.insert(member);
    }
    let stage = MemberStage::Running(Running { id, cluster, ..Running::default() });
    Ok(Some(Report { declared: Peers::new(), stage }))
}

/// Whether a peer without the autopilot has removed a member. Its list cannot tell: it also lacks a member whose addition
/// it has not applied yet. etcd says so only when it refuses a stream.
async fn refuses_as_removed(
    connection: &mut Connection,
    cluster: u64,
    member: NodeId,
) -> io::Result<bool> {
    // Without a receiver the request opens no stream, and without URLs it introduces nobody.
    let asker = PeerIdentity { cluster, member, peer_urls: [].into() };
    let (path, headers) = (Channel::Messages.path(member), asker.request_headers(NodeId::NONE));
    let response = connection.send(Method::GET, &path, headers, Body::empty()).await?;
    let is_removed = headers::proves_removal(&response, cluster);
    read_response_body(response, LIST_MAX).await?;
    Ok(is_removed)
}
