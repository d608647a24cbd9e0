//! Asks the other members for their reports, all at once.

use super::process_mark::{ProcessMark, claim};
use super::report::{REPORT_PATH, ReportJson};
use super::{Exchange, PeerHost};
use crate::member::links::member_list::{LIST_MAX, ask_on};
use crate::peer::headers::{self, PeerIdentity};
use crate::peer::stream::Channel;
use futures_util::future::join_all;
use http::{HeaderMap, Method, StatusCode};
use keel_core::NodeId;
use keel_core::autopilot::{
    ClaimStage, Contest, Deployment, DesiredMembership, MemberSettings, MemberStage, PeerSettings,
    Peers, Report, Running, Signs, Survey,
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
    activity: String,
    sickness: Option<String>,
    settings: Option<MemberSettings>,
    deployment: Option<Deployment>,
    copies: Vec<CopyStatus>,
    unreached: Peers,
    contest: Option<Contest>,
    mark: Option<ProcessMark>,
    /// Whether it lacks the autopilot, and refuses the member that has asked as removed.
    refuses_as_removed: bool,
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
                self.activity
            ))),
        }
    }

    pub(super) fn is_from_stranger(&self, exchange: &Exchange, url: &String) -> bool {
        let own = (&exchange.url, &exchange.report());
        exchange.deployment.is_stranger(own, (url, &self.report), self.deployment.as_ref())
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
                    let name = answer.deployment.map(|it| format!(": {:?}", it.name()));
                    let why =
                        format!("another deployment answers there{}", name.unwrap_or_default());
                    exchange.forget_stranger(&url);
                    self.activities.insert(url.clone(), why);
                    self.signs.note_stranger(survey.own(), url, &answer.report);
                }
                Ok(SurveyAnswer {
                    report,
                    activity,
                    sickness,
                    copies,
                    settings,
                    unreached,
                    contest,
                    refuses_as_removed,
                    ..
                }) => {
                    self.signs.removed_by.extend(refuses_as_removed.then(|| url.clone()));
                    self.signs.callers.extend(unreached);
                    self.signs.contests.extend(contest);
                    self.copies.extend(copies.into_iter().filter(|copy| copy.url == url));
                    self.settings.0.extend(settings.map(|it| (url.clone(), it)));
                    self.sicknesses.extend(sickness.map(|it| (url.clone(), it)));
                    self.connections.extend(connection.map(|it| (url.clone(), it)));
                    self.activities.insert(url.clone(), activity);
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
    let asked = ask(host, &url, exchange.request_headers(), &mut connection);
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
    kept: &mut Option<Connection>,
) -> io::Result<SurveyAnswer> {
    let call = async |mut connection: Connection| {
        let response = connection.send(Method::GET, REPORT_PATH, headers.clone(), Body::empty());
        response.await.map(|response| (response, connection))
    };
    // A peer closes its connections when it begins to run. It must hear this call all the same, or it would not
    // know of this process until the next survey, and let a twin start meanwhile.
    let on_kept = match kept.take() {
        Some(connection) => call(connection).await.ok(),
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
        StatusCode::NOT_FOUND => match ask_without_autopilot(connection, url).await {
            Some(report) => Some(SurveyAnswer {
                refuses_as_removed: refuses_as_removed(connection, &headers, &report).await?,
                report,
                activity: String::new(),
                sickness: None,
                settings: None,
                deployment: None,
                copies: Vec::new(),
                unreached: Peers::new(),
                contest: None,
                mark,
            }),
            None => None,
        },
        _ => parse(&body, url, mark),
    };
    answer.ok_or_else(|| io::Error::other("what answers there is not a member with this peer URL"))
}

fn parse(body: &[u8], url: &str, mark: Option<ProcessMark>) -> Option<SurveyAnswer> {
    let json = serde_json::from_slice::<ReportJson>(body).ok().filter(|json| json.url == url)?;
    let (activity, sickness) = (json.activity.clone(), json.sickness.clone());
    let (deployment, copies) = (json.deployment(), json.quarantine.clone());
    Some(SurveyAnswer {
        settings: json.settings(),
        unreached: json.unreached.clone(),
        contest: json.contest.clone().map(Contest::from),
        mark,
        refuses_as_removed: false,
        report: json.report()?,
        activity,
        sickness,
        deployment,
        copies,
    })
}

/// What etcd's list of members tells.
async fn ask_without_autopilot(connection: &mut Connection, url: &str) -> Option<Report> {
    let cluster = ask_on(connection).await?.list?;
    let (&id, _) =
        cluster.members.iter().find(|(_, it)| it.peer_urls.iter().any(|it| it == url))?;
    let stage = MemberStage::Running(Running { id, cluster, ..Running::default() });
    Some(Report { declared: Peers::new(), stage })
}

/// Whether a member without the autopilot has removed the sender of these headers. Its list cannot tell: it also lacks
/// a member whose addition it has not applied yet. etcd says so only when it refuses a stream.
async fn refuses_as_removed(
    connection: &mut Connection,
    asker: &HeaderMap,
    report: &Report,
) -> io::Result<bool> {
    let (Some(member), Some(Running { cluster, .. })) =
        (headers::sender_id(asker), report.running())
    else {
        return Ok(false);
    };
    if headers::cluster(asker) != Some(cluster.id) || cluster.members.contains_key(&member) {
        return Ok(false);
    }
    // Without a receiver the request opens no stream, and without URLs it introduces nobody.
    let asker = PeerIdentity { cluster: cluster.id, member, peer_urls: [].into() };
    let (path, headers) = (Channel::Messages.path(member), asker.request_headers(NodeId::NONE));
    let response = connection.send(Method::GET, &path, headers, Body::empty()).await?;
    let is_removed = headers::proves_removal(&response, cluster.id);
    read_response_body(response, LIST_MAX).await?;
    Ok(is_removed)
}
