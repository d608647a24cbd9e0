//! The members, their health and their space, and the endpoint from which all else is read.

use crate::client::CtlClient;
use crate::cluster_state::alarms::{AlarmKind, CORRUPTION_CURE, space_cure};
use crate::cluster_state::{ANSWER_TIMEOUT, ClusterState, MemberState};
use keel_tools::exit::ExitError;
use keel_wire::messages::pb::etcdserverpb as pb;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::timeout;

/// Asks the members again and again. It remembers who they are, so it depends on no single one.
pub(super) struct ClusterView {
    client: CtlClient,
    /// A client for each endpoint. It keeps its token: a login costs time, and needs a quorum.
    by_endpoint: RefCell<BTreeMap<String, CtlClient>>,
    known: RefCell<Known>,
}

/// What earlier rounds have found out.
#[derive(Default)]
struct Known {
    /// The newest member list, by name.
    members: Vec<pb::Member>,
    /// The id of the cluster at the command line's endpoints.
    cluster_id: u64,
    /// The member that has last answered at each of those endpoints.
    member_at: BTreeMap<String, u64>,
    /// The last round's [`ClusterState::committed`].
    committed: u64,
    /// The same of the round before. A member that has not applied this much is not just busy.
    was_committed: u64,
    /// The command line's endpoint with the most current data.
    source: Option<String>,
}

impl ClusterView {
    pub(super) fn new(client: CtlClient) -> ClusterView {
        ClusterView { client, by_endpoint: RefCell::default(), known: RefCell::default() }
    }

    /// The client for keys, leases and users. It uses only the command line's endpoints: behind a tunnel, a URL that
    /// a member advertises may lead to another cluster.
    pub(super) fn source(&self) -> CtlClient {
        let source = self.known.borrow().source.clone();
        source.and_then(|it| self.client_of(&it)).unwrap_or_else(|| self.client.clone())
    }

    /// All members with what they tell. `living` is the size of the current keys, if the page has measured it.
    pub(super) async fn state(&self, living: Option<u64>) -> Result<Value, ExitError> {
        let mut state = self.ask().await;
        if self.known.borrow().has_unasked_member(&state) {
            state = self.ask().await;
        }
        let mut known = self.known.borrow_mut();
        if known.members.is_empty() {
            let why = state.endpoints.iter().find_map(|it| it.health.as_ref().err());
            return Err(ExitError::new(why.map_or("no endpoint lists the members", |why| why)));
        }
        known.choose_source(&self.client.endpoints, &state);
        let statuses = state.endpoints.iter().filter_map(MemberState::status);
        let revision = statuses.filter_map(|status| Some(status.header?.revision)).max();
        Ok(json!({
            "id": format!("{:x}", known.cluster_id),
            "revision": revision,
            "safeguards": state.safeguards().phrases(),
            "warnings": state.warnings(),
            "alarms": known.alarms(&state, living),
            "members": Vec::from_iter(known.members.iter().map(|it| known.shown(it, &state))),
            "source": known.shown_source(&state),
        }))
    }

    /// One round: asks all members how they are, and the foremost one for the list.
    async fn ask(&self) -> ClusterState {
        let given = &self.client.endpoints;
        let endpoints = self.known.borrow().endpoints(given);
        let clients: Vec<_> = endpoints.iter().filter_map(|it| self.client_of(it)).collect();
        let mut state = ClusterState::ask(&clients).await;
        self.known.borrow_mut().identify(given, &mut state);
        // A user who may not ask for a status may still list the members.
        let is_prompt =
            |it: &&MemberState| it.took < ANSWER_TIMEOUT && given.contains(&it.endpoint);
        let lister = state.foremost().or_else(|| state.endpoints.iter().find(is_prompt));
        if let Some(member) = lister.and_then(|it| self.client_of(&it.endpoint))
            && let Ok(Ok(mut list)) = timeout(ANSWER_TIMEOUT / 2, member_list(&member)).await
        {
            list.members.sort_by(|a, b| a.name.cmp(&b.name));
            let mut known = self.known.borrow_mut();
            known.cluster_id = list.header.unwrap_or_default().cluster_id;
            known.members = list.members;
        }
        state
    }

    fn client_of(&self, endpoint: &str) -> Option<CtlClient> {
        let mut known = self.by_endpoint.borrow_mut();
        if let Some(client) = known.get(endpoint) {
            return Some(client.clone());
        }
        let client = self.client.only(endpoint).ok()?;
        known.insert(endpoint.to_owned(), client.clone());
        Some(client)
    }
}

/// Any member tells it, also without a leader.
async fn member_list(member: &CtlClient) -> Result<pb::MemberListResponse, ExitError> {
    let request = pb::MemberListRequest { linearizable: false };
    Ok(member.cluster().await?.member_list(request).await?.into_inner())
}

impl Known {
    /// The given endpoints, and a URL of each other member. What members advertise may not be reachable from here.
    fn endpoints(&self, given: &[String]) -> Vec<String> {
        let is_given = |id| self.member_at.values().any(|known| *known == id);
        let others = self.members.iter().filter(|member| !is_given(member.id));
        let urls = others.filter_map(|member| member.client_ur_ls.first());
        given.iter().chain(urls.filter(|url| !given.contains(url))).cloned().collect()
    }

    /// Notes who is at the given endpoints, and sets aside the answers of other clusters.
    fn identify(&mut self, given: &[String], state: &mut ClusterState) {
        let header = |member: &MemberState| member.status()?.header;
        let at_given = state.endpoints.iter().filter(|it| given.contains(&it.endpoint));
        for (endpoint, header) in at_given.rev().filter_map(|it| Some((&it.endpoint, header(it)?)))
        {
            self.member_at.insert(endpoint.clone(), header.member_id);
            self.cluster_id = header.cluster_id;
        }
        for member in &mut state.endpoints {
            if header(member).is_some_and(|header| header.cluster_id != self.cluster_id) {
                member.health = Err(format!("another cluster answers at {}", member.endpoint));
                member.metrics = Default::default();
            }
        }
    }

    /// A member's answer, or else the failure at its endpoint.
    fn state_of<'a>(&self, member: &pb::Member, all: &'a ClusterState) -> Option<&'a MemberState> {
        let is_its_endpoint = |it: &&MemberState| {
            self.member_at.get(&it.endpoint) == Some(&member.id)
                || member.client_ur_ls.contains(&it.endpoint)
        };
        let answer = all.endpoints.iter().find(|it| it.id() == Some(member.id));
        answer.or_else(|| all.endpoints.iter().filter(|it| it.id().is_none()).find(is_its_endpoint))
    }

    /// Whether the list has a member whose URL the round has not tried.
    fn has_unasked_member(&self, state: &ClusterState) -> bool {
        let is_asked = |url: &String| state.endpoints.iter().any(|it| it.endpoint == *url);
        let mut missing = self.members.iter().filter(|it| self.state_of(it, state).is_none());
        missing.any(|member| member.client_ur_ls.first().is_some_and(|url| !is_asked(url)))
    }

    /// Takes the first given endpoint that is current, or else the one that has applied most.
    fn choose_source(&mut self, given: &[String], state: &ClusterState) {
        let at_given = || state.endpoints.iter().filter(|it| given.contains(&it.endpoint));
        let applied = |it: &&MemberState| it.status().map(|status| status.raft_applied_index);
        // A learner serves no watches, leases or users.
        let rank = |it: &&MemberState| {
            (it.id().is_some(), it.role() != "learner", it.has_leader(), applied(it))
        };
        let current = at_given().find(|it| {
            it.role() != "learner"
                && it.has_leader() == Some(true)
                && applied(it) >= Some(self.committed)
        });
        let source = current.or_else(|| at_given().rev().max_by_key(rank));
        self.source = source.filter(|it| it.id().is_some()).map(|it| it.endpoint.clone());
        self.was_committed = std::mem::replace(&mut self.committed, state.committed());
    }

    /// The source, and why its data may be outdated.
    fn shown_source(&self, state: &ClusterState) -> Value {
        let source = state.endpoints.iter().find(|it| Some(&it.endpoint) == self.source.as_ref());
        let doubt = match source.and_then(MemberState::status) {
            None => Some(String::from("no endpoint of this console tells its status")),
            Some(status) if status.leader == 0 => Some(String::from("its member has no leader")),
            Some(status) if status.raft_applied_index < self.was_committed => {
                Some(format!("its member is {} entries behind", state.lag(status)))
            }
            Some(_) => None,
        };
        json!({ "endpoint": self.source, "doubt": doubt })
    }

    fn alarms(&self, state: &ClusterState, living: Option<u64>) -> Vec<Value> {
        let status = state.foremost().and_then(MemberState::status).cloned().unwrap_or_default();
        let name = |id: &u64| match self.members.iter().find(|member| member.id == *id) {
            Some(member) => member.name.clone(),
            None => format!("the removed member {id:x}"),
        };
        let shown = |(alarm, members): (AlarmKind, BTreeSet<u64>)| {
            let revision = status.header.unwrap_or_default().revision;
            let cure = match alarm {
                AlarmKind::NoSpace => space_cure(revision, status.db_size, living),
                AlarmKind::Corrupt => CORRUPTION_CURE.map(String::from).to_vec(),
            };
            let meaning = alarm.meaning(&Vec::from_iter(members.iter().map(name)));
            json!({ "name": alarm.name(), "meaning": meaning, "cure": cure })
        };
        state.alarms().into_iter().map(shown).collect()
    }

    fn shown(&self, member: &pb::Member, all: &ClusterState) -> Value {
        let name = match member.name.as_str() {
            "" => "(not started)",
            name => name,
        };
        let mut shown = json!({
            "id": format!("{:x}", member.id),
            "name": name,
            "urls": member.client_ur_ls,
            "learner": member.is_learner,
        });
        let Some(state) = self.state_of(member, all) else { return shown };
        match &state.health {
            Err(why) => shown["failure"] = why.as_str().into(),
            Ok(health) => {
                let status = &health.status;
                shown["status"] = json!({
                    "version": health.full_version(),
                    "role": state.role(),
                    "size": status.db_size,
                    "inUse": status.db_size_in_use,
                    "quota": status.db_size_quota,
                    "behind": all.lag(status),
                    "errors": short_errors(state),
                    "sickness": health.summary,
                    "milliseconds": state.took.as_secs_f64() * 1000.0,
                });
            }
        }
        shown
    }
}

/// A member's errors with each alarm once. The page explains those above the table.
fn short_errors(member: &MemberState) -> Vec<String> {
    let alarms = member.status().map(AlarmKind::raised).unwrap_or_default();
    let others = member.errors().into_iter().filter(|error| AlarmKind::parse(error).is_none());
    others.chain(alarms.keys().map(|alarm| format!("alarm {}", alarm.name()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_from_a_given_endpoint_that_is_current_or_with_a_warning() {
        let given = ["a", "b"].map(String::from);
        // The leader and the applied index at `a`, at `b`, and at `c`, which is not given.
        for (members, source, doubt) in [
            ([(3, 100), (3, 105), (3, 105)], "a", None),
            ([(0, 100), (3, 100), (3, 100)], "b", None),
            ([(3, 20), (3, 100), (3, 100)], "b", None),
            ([(3, 20), (3, 30), (3, 100)], "b", Some("its member is 70 entries behind")),
            ([(0, 20), (0, 30), (3, 100)], "b", Some("its member has no leader")),
        ] {
            let members = ["a", "b", "c"].into_iter().zip(1..).zip(members);
            let endpoints = members.map(|((endpoint, id), (leader, index))| {
                let (raft_index, raft_applied_index) = (index, index);
                let status = pb::StatusResponse {
                    leader,
                    raft_index,
                    raft_applied_index,
                    ..Default::default()
                };
                MemberState::answering(endpoint, id, status)
            });
            let state = ClusterState { endpoints: endpoints.collect() };
            let mut known = Known { committed: 100, ..Known::default() };
            known.choose_source(&given, &state);
            assert_eq!(known.shown_source(&state), json!({ "endpoint": source, "doubt": doubt }));
        }
    }
}
