//! What members tell one that has no log: who belongs to the cluster, and how far they have come.
//!
//! The request is etcd's `GET /members`. This server adds a header to the response, and answers also
//! while it has no log itself, so that the members of a new cluster find each other.

use super::BoxedService;
use super::config::{Config, InitialMembership};
use crate::Handle;
use crate::api::page_response;
use crate::peer::headers;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use keel_core::members::{Cluster, Member};
use keel_core::startup::{AskedPeer, InitialFlags, InitialMode, ListReport, LogState};
use keel_core::{Index, NodeId, Term};
use keel_host::http1::{Connection, read_response_body};
use keel_host::{Host, Time};
use keel_wire::messages::members;
use std::collections::VecDeque;
use std::time::Duration;
use tonic::body::Body;

/// The path of the list of members.
pub(super) const MEMBERS_PATH: &str = "/members";
/// The largest list of members, in bytes.
pub(super) const LIST_MAX: usize = 4 * 1024 * 1024;
/// The header with a [`LogState`].
const LOG_STATE: &str = "x-keel-log-state";

/// The log of a running member.
pub(super) fn log_state(handle: &Handle) -> LogState {
    let (status, view) = (handle.status(), handle.latest());
    let is_changed = !view.cluster.version.is_empty() || view.kv.revision() > 1;
    // A bootstrap writes the entries of term 1. A leader's may be committed before this member learns of it.
    let (last_term, _) = handle.last_entry();
    let was_led = status.leader != NodeId::NONE || is_changed || last_term > Term(1);
    LogState::Running { term: status.term, commit: status.commit, was_led }
}

/// Adds it to the headers of a response.
pub(super) fn write_log_state(log: LogState, headers: &mut HeaderMap) {
    let text = match log {
        LogState::Empty => String::from("empty"),
        LogState::Repairing => String::from("repairing"),
        LogState::Running { term, commit, was_led } => {
            format!("running {} {} {was_led}", term.0, commit.0)
        }
    };
    headers.insert(LOG_STATE, HeaderValue::try_from(text).expect("letters and digits"));
}

fn read_log_state(headers: &HeaderMap) -> Option<LogState> {
    let words: Vec<&str> = headers.get(LOG_STATE)?.to_str().ok()?.split(' ').collect();
    match words[..] {
        ["empty", ..] => Some(LogState::Empty),
        ["repairing", ..] => Some(LogState::Repairing),
        ["running", term, commit, was_led, ..] => Some(LogState::Running {
            term: Term(term.parse().ok()?),
            commit: Index(commit.parse().ok()?),
            was_led: was_led.parse().ok()?,
        }),
        _ => None,
    }
}

/// The peer port of a member that does not run yet. etcd takes the status for no answer.
pub(super) fn service(log: LogState) -> BoxedService {
    BoxedService::new(move |_| async move {
        let (status, text) = (StatusCode::SERVICE_UNAVAILABLE, "the member has no log yet\n");
        let mut response = page_response(status, "text/plain; charset=utf-8", text);
        write_log_state(log, response.headers_mut());
        response
    })
}

pub(super) fn initial_flags(config: &Config) -> InitialFlags {
    let mode = match config.initial {
        InitialMembership::New => InitialMode::New,
        InitialMembership::Existing => InitialMode::Existing,
        InitialMembership::Alone => InitialMode::Forced,
    };
    let (cluster, advertised) = (config.cluster.clone(), config.advertise_peer_urls.clone());
    InitialFlags { mode, cluster, me: config.node.id, advertised }
}

/// Asks every other member that the flags name, and every one that those list beside this member.
pub(super) async fn ask_all<H: Host>(host: &H, config: &Config) -> Vec<AskedPeer> {
    let flags = initial_flags(config);
    let at = |url: &String| Member { peer_urls: vec![url.clone()], ..Member::default() };
    let named = config.cluster.members.values().cloned().chain(config.repair_from.iter().map(at));
    let (mut unasked, mut asked) = (VecDeque::from_iter(named), Vec::<AskedPeer>::new());
    while let Some(member) = unasked.pop_front() {
        let shares_url = |urls: &[String]| urls.iter().any(|url| member.peer_urls.contains(url));
        let is_asked = asked.iter().any(|(other, _)| shares_url(&other.peer_urls));
        if is_asked || flags.is_me(&member) || shares_url(&flags.advertised) {
            continue;
        }
        let report = ask(host, config, &member).await;
        let list = report.as_ref().and_then(|report| report.list.as_ref());
        let with_me = list.filter(|list| list.members.values().any(|it| flags.is_me(it)));
        unasked.extend(with_me.into_iter().flat_map(|list| list.members.values().cloned()));
        asked.push((member, report));
    }
    asked
}

/// Asks a member at each of its peer URLs until it responds.
pub(super) async fn ask<H: Host>(host: &H, config: &Config, member: &Member) -> Option<ListReport> {
    let timeout = config.node.election + Duration::from_secs(1);
    for url in &member.peer_urls {
        // One that has not replayed its log yet has nothing to report.
        if let Some(report) = ask_at(host, url, timeout).await
            && (report.log.is_some() || report.list.iter().any(|it| !it.members.is_empty()))
        {
            return Some(report);
        }
    }
    None
}

pub(super) async fn ask_at<H: Host>(host: &H, url: &str, timeout: Duration) -> Option<ListReport> {
    let ask = async { ask_on(&mut Connection::open(host, url).await.ok()?).await };
    host.time().within(timeout, ask).await.ok()?
}

pub(super) async fn ask_on(connection: &mut Connection) -> Option<ListReport> {
    let request = connection.send(Method::GET, MEMBERS_PATH, HeaderMap::new(), Body::empty());
    let response = request.await.ok()?;
    let log = read_log_state(response.headers());
    if matches!(log, Some(LogState::Empty | LogState::Repairing)) {
        return Some(ListReport { log, list: None });
    }
    let id = headers::cluster(response.headers())?;
    let members = members::parse_list(&read_response_body(response, LIST_MAX).await.ok()?)?;
    Some(ListReport { log, list: Some(Cluster { id, members, ..Cluster::default() }) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_state_reads_back() {
        let running = LogState::Running { term: Term(7), commit: Index(u64::MAX), was_led: true };
        let mut headers = HeaderMap::new();
        assert_eq!(read_log_state(&headers), None);
        for state in [LogState::Empty, LogState::Repairing, running] {
            write_log_state(state, &mut headers);
            assert_eq!(read_log_state(&headers), Some(state));
        }
    }
}
