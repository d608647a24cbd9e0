//! Asks the other members for their reports, all at once.

use super::process_mark::{ProcessMark, claim};
use super::report::{REPORT_PATH, Remarks, ReportJson};
use super::{Exchange, PeerHost};
use crate::member::links::member_list::{LIST_MAX, ask_on};
use crate::peer::headers::{self, PeerIdentity};
use crate::peer::stream::Channel;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use keel_core::NodeId;
use keel_core::members::{Cluster, DesiredMembership, Member};
use keel_core::membership::autopilot::{
    Contest, MemberStage, PeerSettings, Peers, Report, Running, Signs, Survey,
};
use keel_host::http1::{Connection, read_response_body};
use keel_host::{Host, Time};
use keel_wire::messages::urls;
use std::collections::BTreeMap;
use std::io;
use tonic::body::Body;

/// Makes a member's surveys.
#[derive(Default)]
pub(super) struct Surveyor {
    /// By peer URL.
    connections: BTreeMap<String, Connection>,
    /// The members that the last survey has found listed.
    listed: Vec<Member>,
    /// What each member has said in it besides its report. The activity of one that does not count says why.
    pub(super) remarks: BTreeMap<String, Remarks>,
    /// What else it has shown.
    pub(super) signs: Signs,
}

/// What a member answers.
pub(super) struct SurveyAnswer {
    report: Report,
    remarks: Remarks,
    mark: Option<ProcessMark>,
    pub(super) is_from_stranger: bool,
}

impl Surveyor {
    pub(super) fn settings(&self) -> PeerSettings {
        let said = self.remarks.iter();
        PeerSettings(said.filter_map(|(url, it)| Some((url.clone(), it.settings()?))).collect())
    }

    pub(super) async fn ask_all(
        &mut self,
        exchange: &Exchange,
        committed: Option<&DesiredMembership>,
    ) -> Survey {
        let (urls, began) = (self.urls(exchange, committed), exchange.host.time().now());
        let mut kept = std::mem::take(&mut self.connections);
        let asks = urls.into_iter().map(|url| ask_peer(exchange, kept.remove(&url), url));
        let answers = join_all(asks).await;
        // Its own report is the newest, so no decision rests on a membership that has changed meanwhile.
        let me = exchange.url.clone();
        self.remarks = [(me.clone(), exchange.remarks())].into();
        let mut survey = Survey { reports: [(me.clone(), exchange.report())].into(), me };
        self.signs = Signs {
            callers: exchange.callers(|it| it.has_cluster),
            unreached: exchange.unreached(),
            has_foreign_files: self.signs.has_foreign_files,
            ..Signs::default()
        };
        let silent = |activity| Remarks { activity, ..Remarks::default() };
        for (url, connection, answer) in answers.into_iter().flatten() {
            let remarks = match answer {
                Ok(SurveyAnswer { report, remarks, is_from_stranger: true, .. }) => {
                    exchange.forget_stranger(&url);
                    self.signs.note_stranger(survey.own(), url.clone(), &report);
                    let name = remarks.deployment().map(|it| format!(": {:?}", it.name()));
                    silent(format!("another deployment answers there{}", name.unwrap_or_default()))
                }
                Ok(SurveyAnswer { report, remarks, .. }) => {
                    // etcd does not say who it is, so a connection by an outdated name would mislead for ever.
                    let connection = connection.filter(|_| !report.declared.is_empty());
                    self.connections.extend(connection.map(|it| (url.clone(), it)));
                    survey.reports.insert(url.clone(), report);
                    remarks
                }
                Err(why) => silent(format!("no answer: {why}")),
            };
            self.remarks.insert(url, remarks);
        }
        for (url, remarks) in &self.remarks {
            self.signs.callers.extend(remarks.unreached.iter().cloned());
            self.signs.contests.extend(remarks.contest.clone().map(Contest::from));
            self.signs.sick.extend(remarks.sickness.as_ref().map(|_| url.clone()));
        }
        survey.forget_silent_leaders();
        exchange.claims.borrow_mut().observe(&survey);
        self.signs.late_twin = exchange.claims.borrow().late_twin(&survey, began);
        // If any two members of two clusters meet, all of them must.
        let informed = survey.best_informed();
        let is_foreign =
            |it: &&Running| informed.is_some_and(|own| own.cluster.id != it.cluster.id);
        let lists =
            informed.into_iter().chain(survey.running().map(|(_, it)| it).filter(is_foreign));
        self.listed = lists.flat_map(|it| it.cluster.members.values().cloned()).collect();
        survey
    }

    /// All others that are declared or listed, or have called.
    fn urls(&self, exchange: &Exchange, committed: Option<&DesiredMembership>) -> Peers {
        let (own, mut urls) = (exchange.report(), exchange.callers(|_| true));
        let desired = committed.into_iter().flat_map(|it| &it.peers);
        urls.extend(desired.chain(&own.declared).chain([&exchange.url]).cloned());
        let applied = own.running().into_iter().flat_map(|it| it.cluster.members.values());
        let mut urls = with_members(urls, applied.chain(&self.listed));
        urls.remove(&exchange.url);
        urls
    }
}

/// Adds one URL of each member that has none of these.
pub(super) fn with_members<'a>(
    mut urls: Peers,
    members: impl Iterator<Item = &'a Member>,
) -> Peers {
    for member in members {
        if !member.peer_urls.iter().any(|url| urls.contains(url)) {
            urls.extend(member.peer_urls.first().cloned());
        }
    }
    urls
}

async fn ask_peer(
    exchange: &Exchange,
    mut connection: Option<Connection>,
    url: String,
) -> Option<(String, Option<Connection>, io::Result<SurveyAnswer>)> {
    let (host, (_, place)) = (&exchange.host, urls::target(&url)?);
    let known = host.address(&place);
    let asked = exchange.ask(host, &url, Some(&exchange.url), &mut connection);
    let answer = host.time().within(exchange.timeout, asked).await;
    let answer = answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let answer = answer.and_then(|it| exchange.check_claim(&url, it));
    exchange.note_answer(&url, answer.is_ok());
    if let (Err(_), Some(address)) = (&answer, known) {
        host.forget(&place, address);
    }
    Some((url, connection, answer))
}

impl Exchange {
    /// The answer of the member at a URL to one that says it is at `own_url`. The connection is kept for the next time.
    pub(super) async fn ask(
        &self,
        host: &PeerHost,
        url: &String,
        own_url: Option<&String>,
        kept: &mut Option<Connection>,
    ) -> io::Result<SurveyAnswer> {
        let own = self.report();
        let (cluster, member) = (own.running().map_or(0, |it| it.cluster.id), own.member());
        let asker =
            PeerIdentity { cluster, member, peer_urls: own_url.cloned().into_iter().collect() };
        let mut headers = asker.request_headers(NodeId::NONE);
        self.mark.get().write(&mut headers);
        let call = async |mut connection: Connection| {
            let response =
                connection.send(Method::GET, REPORT_PATH, headers.clone(), Body::empty());
            response.await.map(|response| (response, connection))
        };
        // A peer closes its connections when it begins to run. It must hear this call all the same, or it would not
        // know of this process until the next survey, and let a twin start meanwhile.
        let on_hang_up = |_: &_| self.claims.borrow_mut().on_hang_up(url);
        let on_kept = match kept.take() {
            Some(connection) => call(connection).await.inspect_err(on_hang_up).ok(),
            None => None,
        };
        let (response, connection) = match on_kept {
            Some(answered) => answered,
            None => call(Connection::open(host, url).await?).await?,
        };
        let (connection, status) = (kept.insert(connection), response.status());
        let (said, mark) = (response.headers(), ProcessMark::read(response.headers()));
        let (cluster, sender) = (headers::cluster(said), headers::sender_id(said));
        let body = read_response_body(response, LIST_MAX).await?;
        let answer = match status {
            StatusCode::NOT_FOUND => {
                let running = ask_without_autopilot(connection, url, own.running(), cluster).await;
                // A stale name may lead to another member, which lists this URL too.
                let running = running.filter(|it| sender.is_none_or(|id| id == it.id));
                let stage = running.map(MemberStage::Running);
                stage.map(|stage| (Report { declared: Peers::new(), stage }, Remarks::default()))
            }
            _ => ReportJson::parse(&body, url),
        };
        let (report, remarks) = answer.ok_or_else(|| {
            io::Error::other("what answers there is not a member with this peer URL")
        })?;
        let (own, stated) = ((&self.url, &self.report()), remarks.deployment());
        let is_from_stranger = self.deployment.is_stranger(own, (url, &report), stated.as_ref())
            && !self.claims.borrow().vouches_for(own.1, url, &report);
        Ok(SurveyAnswer { report, remarks, mark, is_from_stranger })
    }

    /// Notes an answer's claim to its URL. Fails if another machine holds that.
    fn check_claim(&self, url: &str, answer: SurveyAnswer) -> io::Result<SurveyAnswer> {
        let claim = claim(answer.mark, url.to_owned(), answer.report.member(), None);
        // Without the autopilot it never calls, so nothing would tell its restart from a second machine.
        if answer.is_from_stranger || self.hear(claim).is_ok() || answer.report.declared.is_empty()
        {
            return Ok(answer);
        }
        let activity = answer.remarks.activity;
        Err(io::Error::other(format!("the process there does not count, and is {activity}")))
    }
}

/// What etcd tells an `asker` that runs, or any other. keel has also `stated` its cluster id.
async fn ask_without_autopilot(
    connection: &mut Connection,
    url: &String,
    asker: Option<&Running>,
    stated: Option<u64>,
) -> Option<Running> {
    let Some(mut cluster) = ask_on(connection, &[]).await?.list.filter(|it| !it.members.is_empty())
    else {
        // A member that has joined lists nobody until it is sent a state, and raft dials only those that answer.
        let list = &asker.filter(|it| Some(it.cluster.id) == stated)?.cluster;
        let cluster = Cluster { id: list.id, ..Cluster::default() };
        return Some(Running { id: list.listed_at(url)?.0, cluster, ..Running::default() });
    };
    if let Some(asker) = asker.filter(|it| it.cluster.id == cluster.id)
        && !cluster.members.contains_key(&asker.id)
        && refuses_as_removed(connection, cluster.id, asker.id).await.ok()?
    {
        cluster.removed.insert(asker.id);
    }
    Some(Running { id: cluster.listed_at(url)?.0, cluster, ..Running::default() })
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
