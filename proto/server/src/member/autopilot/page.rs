//! What operators see of a survey.

use keel_core::NodeId;
use keel_core::autopilot::{
    DesiredMembership, Health, MemberStage, Peers, Report, Signs, Survey, Wait,
};
use keel_core::members::Member;
use keel_wire::messages::autopilot::{MemberStatus, StatusPage};
use std::collections::BTreeMap;

/// The page of the member that has made a survey. The maps have what each member says, by its URL.
pub(super) fn page(
    survey: &Survey,
    signs: &Signs,
    health: &Health,
    committed: Option<&DesiredMembership>,
    activities: &BTreeMap<String, String>,
    sicknesses: &BTreeMap<String, String>,
) -> StatusPage {
    let declared = committed.map_or(&survey.own().declared, |it| &it.peers);
    let mut places: Peers = declared.iter().chain(survey.reports.keys()).cloned().collect();
    let informed = survey.best_informed();
    for member in informed.iter().flat_map(|it| it.cluster.members.values()) {
        if !member.peer_urls.iter().any(|url| places.contains(url)) {
            places.extend(member.peer_urls.first().cloned());
        }
    }
    let status = |url: String| MemberStatus {
        activity: current_activity(survey, activities, &url).cloned().unwrap_or_default(),
        ..member_status(survey, health, sicknesses.get(&url), url)
    };
    let members: Vec<MemberStatus> = places.into_iter().map(status).collect();
    // After `member update`, the leader may still answer at its old URL.
    let leader = survey.running().find(|(_, it)| informed.is_some_and(|best| best.leader == it.id));
    let leader = members.iter().find(|member| match leader {
        Some((url, _)) => member.url == *url,
        None => member.role == "leader",
    });
    let own = current_activity(survey, activities, &survey.me);
    let mut activities = own.into_iter().chain(leader.map(|it| &it.activity));
    StatusPage {
        url: survey.me.clone(),
        cluster: informed.map(|it| format!("{:x}", it.cluster.id)).unwrap_or_default(),
        size: declared.len(),
        voters: health.voters,
        healthy_voters: health.healthy_voters,
        failure_tolerance: health.failure_tolerance(),
        activity: activities.find(|activity| !activity.is_empty()).cloned().unwrap_or_default(),
        best_survivor: signs.best_survivor(survey).cloned(),
        members,
    }
}

/// A member says what it waited for at its last survey. If there is a leader by now, nobody must be told to
/// recover the cluster, or that a recovery is pending.
fn current_activity<'a>(
    survey: &Survey,
    activities: &'a BTreeMap<String, String>,
    url: &str,
) -> Option<&'a String> {
    let is_led = |report: &Report| report.running().is_some_and(|it| it.leader != NodeId::NONE);
    let led = survey.reports.iter().filter(|(_, report)| is_led(report));
    let mut ended: Vec<Wait> = led.map(|(url, _)| Wait::Recovery(url.clone())).collect();
    if survey.reports.get(url).is_some_and(is_led) {
        ended.extend([Wait::Quorum, Wait::Election]);
    }
    activities.get(url).filter(|activity| ended.iter().all(|it| it.to_string() != **activity))
}

fn member_status(
    survey: &Survey,
    health: &Health,
    sickness: Option<&String>,
    url: String,
) -> MemberStatus {
    let (informed, report) = (survey.best_informed(), survey.reports.get(&url));
    let mut listed = informed.into_iter().flat_map(|it| &it.cluster.members);
    let listed = listed.find(|(_, member)| member.peer_urls.contains(&url));
    let (cluster, leader) = informed.map_or((0, NodeId::NONE), |it| (it.cluster.id, it.leader));
    let role = match listed {
        None => "none",
        Some((id, _)) if *id == leader => "leader",
        Some((_, Member { learner: true, .. })) => "learner",
        Some(_) => "voter",
    };
    let is_listed_elsewhere = |id| {
        let member = informed.and_then(|it| it.cluster.members.get(&id));
        member.is_some_and(|member| !member.peer_urls.contains(&url))
    };
    let state = match report.map(|report| &report.stage) {
        None => "silent",
        Some(MemberStage::Empty { is_fetching: true, .. }) => "fetching",
        Some(MemberStage::Empty { .. }) => "empty",
        Some(MemberStage::Damaged) => "damaged",
        Some(MemberStage::Recovering) => "recovering",
        Some(MemberStage::Running(it)) if it.cluster.id != cluster => "foreign",
        Some(MemberStage::Running(it)) if is_listed_elsewhere(it.id) => "misplaced",
        Some(MemberStage::Running(it)) if health.healthy.contains(&it.id) => "healthy",
        Some(MemberStage::Running(it)) if it.leader == NodeId::NONE => "running",
        Some(MemberStage::Running(_)) => sickness.map_or("behind", String::as_str),
    };
    let running = report.and_then(Report::running).cloned().unwrap_or_default();
    let last = if running.leader == NodeId::NONE { running.last } else { Default::default() };
    MemberStatus {
        url,
        id: listed.map(|(id, _)| id.to_string()).unwrap_or_default(),
        name: listed.map(|(_, member)| member.name.clone()).unwrap_or_default(),
        role: role.into(),
        state: state.into(),
        declares: report.map_or(0, |report| report.declared.len()),
        last_term: last.0.0,
        last_index: last.1.0,
        applied: running.applied.0,
        revision: running.revision,
        activity: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::autopilot::Running;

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
            let activities = BTreeMap::from([("me".into(), wait.to_string())]);
            let shown = current_activity(&survey, &activities, "me");
            assert_eq!(shown.is_some(), is_shown, "{wait}; {led} has a leader");
        }
    }
}
