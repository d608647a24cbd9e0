//! What operators see of a survey.

use super::Pilot;
use super::report::Remarks;
use super::survey::with_members;
use keel_core::members::DesiredMembership;
use keel_core::membership::autopilot::{Health, MemberStage, Peers, Report, Running, Survey, Wait};
use keel_wire::messages::autopilot::{DetailedPage, MemberStatus, StatusPage};
use std::collections::BTreeMap;

const NEW_FLAGS: &str =
    "waiting for the leader to see the members' new --autopilot-peers: that takes seconds";

impl Pilot {
    /// Tells peers and operators what this member is doing, or waiting for; nothing if all is well.
    pub(super) fn show(
        &self,
        survey: &Survey,
        committed: Option<&DesiredMembership>,
        activity: String,
    ) {
        if self.exchange.activity.replace(activity.clone()) != activity && !activity.is_empty() {
            self.logger.info("autopilot", &[("activity", activity.as_str().into())]);
        }
        let (mut remarks, signs) = (self.surveyor.remarks.clone(), &self.surveyor.signs);
        remarks.insert(survey.me.clone(), self.exchange.remarks());
        let page = self.page(survey, committed, &remarks);
        let places = page.members.iter().map(|member| &member.url);
        let strangers = places.filter(|url| signs.strangers.contains(*url)).cloned().collect();
        let quarantine = remarks.into_values().flat_map(|it| it.quarantine).collect();
        let deployment = self.settings.deployment.name().to_owned();
        let moved = match signs.wait_for_leader(survey) {
            Wait::Confirmation(urls) => urls,
            _ => Vec::new(),
        };
        self.settings.status.set(DetailedPage { page, deployment, strangers, quarantine, moved });
    }

    fn page(
        &self,
        survey: &Survey,
        committed: Option<&DesiredMembership>,
        remarks: &BTreeMap<String, Remarks>,
    ) -> StatusPage {
        let (informed, health) = (survey.best_informed(), self.autopilot.health());
        let declared = committed.map_or(&survey.own().declared, |it| &it.peers);
        let places = declared.iter().chain(survey.reports.keys()).cloned().collect();
        let places =
            with_members(places, informed.iter().flat_map(|it| it.cluster.members.values()));
        let status = |url| member_status(survey, health, remarks.get(&url), url);
        let members: Vec<_> = places.into_iter().map(status).collect();
        // After `member update`, the leader may still answer at its old URL.
        let leader =
            survey.running().find(|(_, it)| informed.is_some_and(|best| best.leader == it.id));
        let leader =
            members.iter().find(|it| leader.map_or(it.role == "leader", |(url, _)| it.url == *url));
        let own = members.iter().find(|it| it.url == survey.me);
        let mut activities = own.into_iter().chain(leader).map(|it| it.activity.as_str());
        // The leader tells what it has seen a round earlier, and a new one nothing yet.
        let notice = if has_other_flags(survey, declared) { NEW_FLAGS } else { self.notice };
        StatusPage {
            url: survey.me.clone(),
            cluster: informed.map(|it| format!("{:x}", it.cluster.id)).unwrap_or_default(),
            size: declared.len(),
            voters: health.voters,
            healthy_voters: health.healthy_voters,
            failure_tolerance: health.failure_tolerance(),
            activity: activities.find(|it| !it.is_empty()).unwrap_or(notice).into(),
            best_survivor: self.surveyor.signs.best_survivor(survey).cloned(),
            members,
        }
    }
}

fn member_status(
    survey: &Survey,
    health: &Health,
    remarks: Option<&Remarks>,
    url: String,
) -> MemberStatus {
    let (nobody, report) = (Running::default(), survey.reports.get(&url));
    let Running { cluster, leader, .. } = survey.best_informed().unwrap_or(&nobody);
    let listed = cluster.listed_at(&url);
    let role = match listed {
        None => "none",
        Some((id, _)) if id == *leader => "leader",
        Some((_, member)) if member.learner => "learner",
        Some(_) => "voter",
    };
    let is_listed_elsewhere =
        |id| cluster.members.get(id).is_some_and(|it| !it.peer_urls.contains(&url));
    let state = match report.map(|report| &report.stage) {
        None => "silent",
        Some(MemberStage::Empty { is_fetching: true, .. }) => "fetching",
        Some(MemberStage::Empty { .. }) => "empty",
        Some(MemberStage::Damaged) => "damaged",
        Some(MemberStage::Recovering) => "recovering",
        Some(MemberStage::Running(it)) if it.cluster.id != cluster.id => "foreign",
        Some(MemberStage::Running(it)) if is_listed_elsewhere(&it.id) => "misplaced",
        Some(MemberStage::Running(it)) if health.healthy.contains(&it.id) => "healthy",
        Some(MemberStage::Running(it)) if !it.is_led() => "running",
        Some(MemberStage::Running(_)) => {
            remarks.and_then(|it| it.sickness.as_deref()).unwrap_or("behind")
        }
    };
    let running = report.and_then(Report::running).unwrap_or(&nobody);
    let last = if running.is_led() { nobody.last } else { running.last };
    let activity = remarks.map(|it| &it.activity).filter(|it| is_current(survey, &url, it));
    MemberStatus {
        id: listed.map(|(id, _)| id.to_string()).unwrap_or_default(),
        name: listed.map(|(_, member)| member.name.clone()).unwrap_or_default(),
        role: role.into(),
        state: state.into(),
        declares: report.map_or(0, |report| report.declared.len()),
        last_term: last.0.0,
        last_index: last.1.0,
        applied: running.applied.0,
        revision: running.revision,
        activity: activity.cloned().unwrap_or_default(),
        url,
    }
}

/// Whether the flags of a member ask for other peers than these.
fn has_other_flags(survey: &Survey, desired: &Peers) -> bool {
    let members = survey.best_informed().into_iter().flat_map(|it| it.cluster.members.values());
    let mut reports = members.filter_map(|member| survey.at(member));
    reports.any(|it| !it.declared.is_empty() && it.declared != *desired)
}

/// A member says what it waited for at its last survey. If there is a leader by now, nobody must be told to
/// recover the cluster, or that a recovery is pending.
fn is_current(survey: &Survey, url: &str, activity: &str) -> bool {
    let led = || survey.running().filter(|(_, it)| it.is_led()).map(|(url, _)| url);
    let own = led().filter(|it| *it == url).flat_map(|_| [Wait::Quorum, Wait::Election]);
    led().cloned().map(Wait::Recovery).chain(own).all(|ended| ended.to_string() != activity)
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::NodeId;
    use keel_core::members::Cluster;
    use keel_core::membership::autopilot::successor;

    #[test]
    fn flags_that_are_not_in_force_do_not_pass_for_rest() {
        let peers = |urls: &str| Peers::from_iter(urls.split_whitespace().map(String::from));
        let members = successor(NodeId(1), "a").into_iter().chain(successor(NodeId(2), "b"));
        let cluster = Cluster { members: members.collect(), ..Cluster::default() };
        // The flags at the members a and b, and at the host c, which is none.
        for (flags, differs) in [
            (["a b", "a b", "c"], false),
            (["a b", "", "c"], false),
            (["a b", "a", "c"], true),
            (["a c", "a c", "c"], true),
        ] {
            let reports = ["a", "b", "c"].into_iter().zip(flags).map(|(url, flags)| {
                let running = Running { cluster: cluster.clone(), ..Running::default() };
                let stage = MemberStage::Running(running);
                (url.to_owned(), Report { declared: peers(flags), stage })
            });
            let survey = Survey { me: "a".into(), reports: reports.collect() };
            assert_eq!(has_other_flags(&survey, &peers("a b")), differs, "{flags:?}");
        }
    }

    #[test]
    fn a_wait_that_a_leader_has_ended_is_not_shown() {
        let recovery = || Wait::Recovery("peer".into());
        // What this member waited for, who has a leader now, and whether the page still says it.
        for (wait, led, is_shown) in [
            (Wait::Quorum, "nobody", true),
            (Wait::Quorum, "peer", true),
            (Wait::Quorum, "me", false),
            (Wait::Election, "me", false),
            (recovery(), "nobody", true),
            (recovery(), "peer", false),
            (Wait::TwoClusters, "me", true),
        ] {
            let reports = ["me", "peer"].map(|url| {
                let leader = if url == led { NodeId(1) } else { NodeId::NONE };
                let stage = MemberStage::Running(Running { leader, ..Running::default() });
                (url.to_owned(), Report { declared: Peers::new(), stage })
            });
            let survey = Survey { me: "me".into(), reports: reports.into() };
            let shown = is_current(&survey, "me", &wait.to_string());
            assert_eq!(shown, is_shown, "{wait}; {led} has a leader");
        }
    }
}
