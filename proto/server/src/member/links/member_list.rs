//! What members tell one that has no log: who belongs to the cluster, and how far they have come.
//!
//! The request is etcd's `GET /members`. This server adds a header to the response, and answers also
//! while it has no log itself, so that the members of a new cluster find each other.

use crate::Handle;
use crate::api::page_response;
use crate::member::config::Config;
use crate::member::service::BoxedService;
use crate::peer::headers;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use keel_core::members::Cluster;
use keel_core::membership::startup::{ListReport, LogState};
use keel_core::{Index, NodeId, Term};
use keel_host::http1::{Connection, read_response_body};
use keel_host::{Host, Time};
use keel_wire::messages::members;
use std::time::Duration;
use tonic::body::Body;

/// The path of the list of members.
pub(in crate::member) const MEMBERS_PATH: &str = "/members";
/// The largest list of members, in bytes.
pub(in crate::member) const LIST_MAX: usize = 4 * 1024 * 1024;
/// The header with a [`LogState`].
const LOG_STATE: &str = "x-keel-log-state";

/// The log of a running member.
pub(in crate::member) fn log_state(handle: &Handle) -> LogState {
    let (status, view) = (handle.status(), handle.latest());
    if view.cluster.members.is_empty() {
        // It has joined, and the leader has sent it nothing yet.
        return LogState::Repairing;
    }
    let is_changed = !view.cluster.version.is_empty() || view.kv.revision() > 1;
    // A bootstrap writes the entries of term 1. A leader's may be committed before this member learns of it.
    let (last_term, _) = handle.last_entry();
    let was_led = status.leader != NodeId::NONE || is_changed || last_term > Term(1);
    LogState::Running { term: status.term, commit: status.commit, was_led }
}

/// The peer URLs by which the others' flags may name this member.
pub(in crate::member) fn own_urls(config: &Config) -> Vec<String> {
    let listed = config.cluster.members.get(&config.node.id).into_iter();
    listed.flat_map(|it| &it.peer_urls).chain(&config.advertise_peer_urls).cloned().collect()
}

/// Adds a log's state to the headers of a response. A member without a log also says who it is.
pub(in crate::member) fn write_log_state(
    log: LogState,
    own_urls: &[String],
    headers: &mut HeaderMap,
) {
    if matches!(log, LogState::Empty | LogState::Repairing) {
        headers::write_peer_urls(own_urls, headers);
    }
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
pub(in crate::member) fn service(log: LogState, config: &Config) -> BoxedService {
    let own_urls = own_urls(config);
    BoxedService::new(move |_| {
        let (status, text) = (StatusCode::SERVICE_UNAVAILABLE, "the member has no log yet\n");
        let mut response = page_response(status, "text/plain; charset=utf-8", text);
        write_log_state(log, &own_urls, response.headers_mut());
        std::future::ready(response)
    })
}

/// A stale name may lead to another member, or to the asker. So a member without a log counts as silent if it has one of
/// the peer URLs of the `others`: it would pass for the proof that the meant one has no log.
pub(in crate::member) async fn ask_at<H: Host>(
    host: &H,
    url: &str,
    others: &[String],
    timeout: Duration,
) -> Option<ListReport> {
    let ask = async { ask_on(&mut Connection::open(host, url).await.ok()?, others).await };
    let report = host.time().within(timeout, ask).await.ok()?;
    // etcd and earlier releases send an empty list until they have a log. It would deny that the asker has served.
    report.filter(|it| it.list.as_ref().is_none_or(|list| !list.members.is_empty()))
}

pub(in crate::member) async fn ask_on(
    connection: &mut Connection,
    others: &[String],
) -> Option<ListReport> {
    let request = connection.send(Method::GET, MEMBERS_PATH, HeaderMap::new(), Body::empty());
    let response = request.await.ok()?;
    let log = read_log_state(response.headers());
    if matches!(log, Some(LogState::Empty | LogState::Repairing)) {
        let is_other = headers::peer_urls(response.headers()).iter().any(|it| others.contains(it));
        return (!is_other).then_some(ListReport { log, list: None });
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
            write_log_state(state, &[], &mut headers);
            assert_eq!(read_log_state(&headers), Some(state));
        }
    }
}
