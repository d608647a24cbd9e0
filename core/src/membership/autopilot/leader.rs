//! What the leader does to bring the membership to its declaration.

use super::admission::has_operators_learner;
use super::location::{is_unconfirmed, locate};
use super::observations::{SurveyMemory, is_lost};
use super::{
    DesiredMembership, Health, MemberStage, Report, Running, Signs, Survey, Wait, majority,
    wait_for_leader,
};
use crate::basics::{Instant, NodeId};
use crate::command::Member;
use crate::node::LINK_UPTIME_MIN;
use crate::store::Cluster;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use core::time::Duration;

/// For how many election timeouts a member holds up a change: a silent one its removal, and a learner that makes no
/// progress the next member's join.
pub(crate) const SILENCE_PATIENCE: u32 = 60;

/// For how many election timeouts a drained member waits for its removal.
const REMOVAL_PATIENCE: u32 = 10;

/// How long clients may take to find a member at a new address: DNS keeps the old one for half a minute, and gRPC
/// asks as seldom.
const ADDRESS_PATIENCE: Duration = Duration::from_secs(60);

/// What a running member decides from its surveys.
#[derive(Clone, Debug)]
pub struct Autopilot {
    election: Duration,
    seen: SurveyMemory,
    /// By URL, the last reports of members that are recovering the cluster.
    recovering: BTreeMap<String, Report>,
    /// By URL, when members were last found at a new address.
    moved: BTreeMap<String, Instant>,
}

/// The leader's next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The cluster is as declared.
    Rest,
    /// It is not, and nothing can be done now.
    Wait(Wait),
    /// Commit this declaration.
    Declare(DesiredMembership),
    /// Add the empty member at this URL as a learner, with the id that it has drawn.
    AddLearner(NodeId, String),
    /// Promote a learner.
    Promote(NodeId),
    /// Remove a member.
    Remove(NodeId, Removal),
    /// Hand the leadership to a member that stays.
    MoveLeader(NodeId),
}

/// Why a member is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// The declaration does not name it.
    Undeclared,
    /// It has lost its volume, or is a learner that blocks another join. It joins again under a new id.
    Lost,
}

impl Autopilot {
    /// That of a member with this election timeout.
    #[must_use]
    pub fn new(election: Duration) -> Autopilot {
        let (seen, recovering, moved) = Default::default();
        Autopilot { election, seen, recovering, moved }
    }

    /// Adds to a survey the members that were recovering the cluster when they last answered, while there is no
    /// leader. They start again for that, and their silence must not let a second one begin.
    pub fn complete(&mut self, survey: &mut Survey) {
        let earlier = core::mem::take(&mut self.recovering);
        if survey.running().all(|(_, it)| !it.is_led()) {
            for (url, report) in earlier {
                survey.reports.entry(url).or_insert(report);
            }
        }
        let reports = survey.reports.iter().filter(|(_, it)| it.stage == MemberStage::Recovering);
        self.recovering = reports.map(|(url, it)| (url.clone(), it.clone())).collect();
    }

    /// Takes in a survey, and what else it has shown. Every member does so, with each of its surveys.
    pub fn observe(&mut self, now: Instant, survey: &Survey, signs: &Signs) {
        self.seen.observe(now, survey, signs);
    }

    /// Whether a cluster has a member without the autopilot, so that its operator changes the membership.
    #[must_use]
    pub fn is_manual(&self, cluster: &Cluster) -> bool {
        self.seen.plain_member(cluster).is_some()
    }

    /// Notes that the member with this URL has a new address.
    pub fn on_moved(&mut self, now: Instant, url: String) {
        self.moved.retain(|_, at| now.since(*at) < ADDRESS_PATIENCE);
        self.moved.insert(url, now);
    }

    /// Whether the member that has made the survey sends its clients away now. It is the next to be removed, and
    /// would not hear what has become of their writes.
    #[must_use]
    pub fn must_drain(
        &self,
        now: Instant,
        survey: &Survey,
        declaration: &DesiredMembership,
    ) -> bool {
        let Some(decision) = self.decision(now, survey, declaration) else { return false };
        let Running { id, cluster, leader, .. } = decision.me;
        let is_known =
            |url| self.moved.get(url).is_none_or(|at| now.since(*at) >= ADDRESS_PATIENCE);
        decision.next_to_leave().is_some_and(|(leaving, _)| leaving == *id)
            && cluster.members.get(leader).is_some_and(|it| declaration.includes(it))
            && !self.is_manual(cluster)
            && declaration.peers.iter().any(is_known)
            && declaration.next(cluster.id, survey, false).is_none()
    }

    /// Whether a member that was `drained` then, and is still a member, restarts to serve clients again. While the
    /// quorum needs it, it outwaits a scale-down that a silent member holds up.
    #[must_use]
    pub fn must_undrain(&self, now: Instant, survey: &Survey, drained: Instant) -> bool {
        let costs_nothing = self.health().failure_tolerance().is_some_and(|it| it > 0)
            || wait_for_leader(survey) == Wait::Quorum;
        let elections = if costs_nothing { REMOVAL_PATIENCE } else { 3 * SILENCE_PATIENCE };
        // The leader refuses a removal while its links are new.
        now.since(drained) >= LINK_UPTIME_MIN + self.election * elections
    }

    /// The health in the last survey.
    #[must_use]
    pub fn health(&self) -> &Health {
        &self.seen.health
    }

    /// The next step after [`observe`](Autopilot::observe), if the member that has made the survey leads.
    /// `committed` is the declaration in its state.
    #[must_use]
    pub fn lead(
        &self,
        now: Instant,
        survey: &Survey,
        committed: Option<&DesiredMembership>,
    ) -> Option<Step> {
        let me = survey.own().running().filter(|me| me.leader == me.id)?;
        if self.is_manual(&me.cluster) {
            return self.assist(now, survey);
        }
        let Some(declaration) = committed else {
            let present = DesiredMembership::of_members(&me.cluster, &survey.own().declared);
            return Some(Step::Declare(
                present.next(me.cluster.id, survey, false).unwrap_or(present),
            ));
        };
        let decision = self.decision(now, survey, declaration)?;
        let reassigned = decision.reassign_place().map(Step::Declare);
        Some(reassigned.unwrap_or_else(|| decision.checked(decision.step())))
    }

    /// The next step of any member, while it has a leader and the cluster [is manual](Autopilot::is_manual). That
    /// leader may lack the autopilot, so followers advise the operator too.
    #[must_use]
    pub fn assist(&self, now: Instant, survey: &Survey) -> Option<Step> {
        // The committed membership is from before the operator's changes.
        let decision = self.decision(now, survey, &self.seen.named).filter(|it| it.me.is_led())?;
        let plain = self.seen.plain_member(decision.cluster)?;
        Some(decision.checked(match decision.replace_lost() {
            Some(step) if decision.me.leader == decision.me.id => step,
            Some(_) => Step::Rest,
            None => decision.advice(plain).map_or(Step::Rest, Step::Wait),
        }))
    }

    fn decision<'a>(
        &'a self,
        now: Instant,
        survey: &'a Survey,
        declaration: &'a DesiredMembership,
    ) -> Option<Decision<'a>> {
        let me @ Running { cluster, .. } = survey.own().running()?;
        let (seen, patience) = (&self.seen, self.election * SILENCE_PATIENCE);
        Some(Decision { seen, now, patience, me, cluster, declaration, survey })
    }
}

/// What one decision rests on.
struct Decision<'a> {
    seen: &'a SurveyMemory,
    now: Instant,
    patience: Duration,
    me: &'a Running,
    cluster: &'a Cluster,
    declaration: &'a DesiredMembership,
    survey: &'a Survey,
}

impl Decision<'_> {
    fn step(&self) -> Step {
        let last_change = self.seen.silent_since.values().fold(&self.seen.flags.1, Ord::max);
        let has_waited = self.is_long_ago(*last_change);
        if let Some(next) = self.declaration.next(self.cluster.id, self.survey, has_waited) {
            return Step::Declare(next);
        }
        let change =
            || self.remove_useless().or_else(|| self.grow(|_| true)).or_else(|| self.shrink());
        let change = self.has_quorum_without(NodeId::NONE).then(change).flatten();
        change.or_else(|| self.wait().map(Step::Wait)).unwrap_or(Step::Rest)
    }

    /// All that the autopilot changes in a manual cluster.
    fn replace_lost(&self) -> Option<Step> {
        let mut members = self.cluster.members.iter();
        let lost = members.find(|(id, member)| self.needs_new_id(**id, member));
        lost.filter(|_| !has_operators_learner(self.survey))
            .map(|(id, _)| Step::Remove(*id, Removal::Lost))
            .or_else(|| self.grow(|url| self.seen.is_vacated(url)))
            .filter(|_| self.has_quorum_without(NodeId::NONE))
    }

    /// What the operator of a manual cluster can do. etcd adds no member while one is down, so those come first.
    fn advice(&self, plain: &Member) -> Option<Wait> {
        let members = || self.cluster.members.iter();
        let unnamed = members().find(|(_, it)| !self.declaration.includes(it));
        let removal = unnamed.map(|(id, _)| Step::Remove(*id, Removal::Undeclared));
        match self.grow(|_| true).or(removal) {
            Some(step) if members().all(|(id, _)| self.is_healthy(*id)) => {
                Some(Wait::Adoption(plain.peer_urls.join(","), Box::new(step)))
            }
            _ => self.wait(),
        }
    }

    /// Asserts what holds for each step, whichever rule has chosen it and whatever peers report.
    fn checked(&self, step: Step) -> Step {
        let Decision { seen, me, cluster, declaration, survey, .. } = *self;
        match &step {
            Step::Rest | Step::Wait(_) => {}
            Step::Declare(next) => {
                let agrees =
                    |url| survey.reports.get(url).is_some_and(|it| it.declared == next.peers);
                let is_agreed = declaration.peers.intersection(&next.peers).all(agrees);
                assert!(!next.peers.is_empty(), "a cluster keeps a member");
                assert!(
                    is_agreed || declaration.peers.is_subset(&next.peers),
                    "who stays has agreed"
                );
            }
            Step::AddLearner(_, url) => {
                assert!(declaration.peers.contains(url), "only declared members join");
                assert!(self.learners().next().is_none(), "one member joins at a time");
            }
            Step::Promote(id) => {
                assert!(self.is_healthy(*id), "a new voter has caught up");
                assert!(seen.named.includes(&cluster.members[id]), "flags ask for each vote");
            }
            Step::MoveLeader(id) => {
                assert!(*id != me.id && self.is_healthy(*id), "a successor is healthy")
            }
            Step::Remove(id, _) => {
                let member = &cluster.members[id];
                let is_wanted = declaration.includes(member) && !member.learner;
                assert_ne!(*id, me.id, "a leader hands over before it leaves");
                assert!(
                    is_lost(survey, *id, member)
                        || !is_wanted && seen.plain_member(cluster).is_none(),
                    "a declared voter keeps its data, and in a manual cluster every member does"
                );
                assert!(self.has_quorum_without(*id), "a removal leaves a healthy quorum");
            }
        }
        step
    }

    /// Gives the place of a silent URL to a host whose own flags ask for that: to a member after `member update`, or
    /// to an empty host that replaces a dead one. The others may be unable to restart without losing the quorum.
    fn reassign_place(&self) -> Option<DesiredMembership> {
        let Decision { cluster, declaration, survey, .. } = *self;
        let holder = |url| cluster.listed_at(url).map(|(id, _)| id);
        let has_left = |id: &NodeId| {
            locate(survey, *id).is_none_or(|(url, _)| !declaration.peers.contains(url))
        };
        let applies =
            |url, it: &Report| it.declared.contains(url) && !declaration.peers.contains(url);
        let mut applicants = survey.reports.iter().filter(|(url, it)| applies(*url, it));
        applicants.find_map(|(new, Report { declared, stage })| {
            let unnamed = declaration.peers.difference(declared);
            let old = match stage {
                MemberStage::Running(it) if holder(new) == Some(it.id) => {
                    // An empty process at its old URL has no claim to its place.
                    let mut vacant = unnamed.filter(|url| self.occupant(url).is_none());
                    vacant.find(|url| holder(url).is_none_or(|id| id == it.id))
                }
                MemberStage::Empty { has_served, .. }
                    if declared.len() == declaration.peers.len() =>
                {
                    let mut dropped = unnamed.filter(|url| !survey.reports.contains_key(*url));
                    let additions = || declared.difference(&declaration.peers);
                    // Each member that has left for a new URL still needs the place that it has vacated.
                    let renamed = additions().filter_map(holder).filter(has_left).count();
                    let spare = dropped.clone().filter(|url| holder(url).is_none()).nth(renamed);
                    // Any silent member may be on its way to a new URL of which nothing is known.
                    let is_known = |url| holder(url).is_some() || survey.reports.contains_key(url);
                    // A host that has held a member may be the one that the silent member has replaced.
                    let is_replaced =
                        |id| !has_served && self.is_dead(id) && additions().all(is_known);
                    spare.or_else(|| dropped.find(|url| holder(url).is_some_and(is_replaced)))
                }
                _ => None,
            };
            Some(declaration.replacing(core::slice::from_ref(old?), new))
        })
    }

    /// Removes a member that is in no healthy quorum, so the others keep theirs.
    fn remove_useless(&self) -> Option<Step> {
        let others = self.cluster.members.iter().filter(|(id, _)| **id != self.me.id);
        let serves = |id| self.is_healthy(id) || self.seen.sick.contains(&id);
        let mut useless = others.filter(|(id, member)| member.learner || !serves(**id));
        useless.find_map(|(id, member)| {
            let (is_due, why) = match self.declaration.includes(member) {
                true => (self.needs_new_id(*id, member) || self.blocks_join(member), Removal::Lost),
                false => (self.is_superseded(*id, member), Removal::Undeclared),
            };
            is_due.then_some(Step::Remove(*id, why))
        })
    }

    /// Whether the cluster can do without a member that is neither desired nor healthy. Until others have all desired
    /// places, it may only be restarting: at a new URL, or because the change is being reverted.
    fn is_superseded(&self, id: NodeId, member: &Member) -> bool {
        let are_places_taken =
            self.unlisted().all(|url| self.occupant(url).is_some_and(|it| self.is_healthy(it.id)));
        is_lost(self.survey, id, member)
            || self.may_leave(id) && (member.learner || self.is_complete())
            || are_places_taken && (self.is_dead(id) || mutant!(LeavesBeforeSuccessor))
    }

    /// Whether it is settled who stays, and all of those vote.
    fn is_complete(&self) -> bool {
        self.learners().next().is_none()
            && self.unlisted().next().is_none()
            && !self.declaration.is_disputed(self.cluster.id, self.survey)
    }

    /// A member that this process has never heard may lack the autopilot, and be silent only for a moment.
    fn may_leave(&self, id: NodeId) -> bool {
        self.seen.has_autopilot.contains_key(&id) || self.is_dead(id)
    }

    fn is_dead(&self, id: NodeId) -> bool {
        self.seen.silent_since.get(&id).is_some_and(|since| self.is_long_ago(*since))
    }

    fn is_long_ago(&self, time: Instant) -> bool {
        self.now.since(time) >= self.patience
    }

    fn needs_new_id(&self, id: NodeId, member: &Member) -> bool {
        let Some((_, since)) = self.seen.lost.get(&id) else { return false };
        // After `member add`, the empty process is about to take that id.
        let may_take_id = self.seen.is_added(id, member) && !self.is_long_ago(*since);
        // A member that has joined calls itself empty until the leader has sent it something.
        let stage = self.survey.at(member).map(|report| &report.stage);
        let is_fetching = matches!(stage, Some(MemberStage::Empty { is_fetching: true, .. }));
        is_lost(self.survey, id, member)
            && !may_take_id
            && (member.learner || !is_fetching && !mutant!(KeepsLostId))
    }

    /// A cluster takes one learner by default, and no write depends on a learner's copy.
    fn blocks_join(&self, member: &Member) -> bool {
        let (url, progress) = &self.seen.learner;
        let is_stuck = member.peer_urls.contains(url) && self.is_long_ago(*progress);
        member.learner
            && (is_stuck || !self.seen.named.includes(member))
            && self.add_learner(|_| true).is_some()
    }

    /// Takes one new member at a time from learner to voter, at the URLs that are `eligible`.
    fn grow(&self, eligible: impl Fn(&String) -> bool) -> Option<Step> {
        let is_ready = |id: &NodeId| {
            let mut urls = self.cluster.members[id].peer_urls.iter();
            self.is_healthy(*id)
                && urls.any(|url| self.seen.named.peers.contains(url) && eligible(url))
        };
        match self.learners().next() {
            Some(_) => self.learners().find(is_ready).map(Step::Promote),
            None => self.add_learner(&eligible),
        }
    }

    fn add_learner(&self, eligible: impl Fn(&String) -> bool) -> Option<Step> {
        // After `member update`, the URL that looks free is the place of a member that has yet to restart.
        let mut undesired = self.cluster.voters().filter(|(_, it)| !self.declaration.includes(it));
        if undesired.any(|(id, _)| self.seen.silent_since.contains_key(&id) && !self.is_dead(id)) {
            return None;
        }
        let urls = self.unlisted().filter(|url| self.seen.named.peers.contains(*url));
        let urls = urls.filter(|url| eligible(url) && !self.stays_out(url));
        let hosts = urls.filter_map(|url| match self.survey.reports.get(url)?.stage {
            MemberStage::Empty { id, .. } => Some((id, url)),
            _ => None,
        });
        let hosts = hosts.filter(|(id, _)| !self.cluster.members.contains_key(id));
        // Hosts take turns, so that one which cannot join keeps no other out.
        let (id, url) = hosts.min_by_key(|(_, url)| **url <= self.seen.learner.0)?;
        Some(Step::AddLearner(id, url.clone()))
    }

    /// Whether an operator has lately removed a voter that ran at this URL. etcd's procedures switch its host off next,
    /// which would leave a dead voter if it had rejoined. A host that was erased is meant to return.
    fn stays_out(&self, url: &String) -> bool {
        let stage = self.survey.reports.get(url).map(|it| &it.stage);
        let mut removed =
            self.seen.willing.iter().filter(|(id, _)| self.cluster.removed.contains(id));
        removed.any(|(_, (at, seen))| at == url && !self.is_long_ago(*seen))
            && !matches!(stage, Some(MemberStage::Empty { has_served: false, .. }))
    }

    /// Removes a voter that serves, once it has no clients.
    fn shrink(&self) -> Option<Step> {
        let (leaving, member) = self.next_to_leave()?;
        if !self.declaration.includes(&self.cluster.members[&self.me.id]) {
            return self.staying().find(|id| self.is_healthy(*id)).map(Step::MoveLeader);
        }
        let has_clients =
            self.survey.at(member).and_then(Report::running).is_some_and(|it| !it.is_drained);
        Some(match has_clients {
            true => Step::Wait(Wait::Drain(member.peer_urls.join(","))),
            false => Step::Remove(leaving, Removal::Undeclared),
        })
    }

    /// A voter that is not declared, when it is settled who stays, all of those vote, and a quorum of them is healthy.
    fn next_to_leave(&self) -> Option<(NodeId, &Member)> {
        let healthy = self.staying().filter(|id| self.is_healthy(*id)).count();
        let undeclared = self.cluster.voters().filter(|(_, it)| !self.declaration.includes(it));
        // The sick go first: a smaller cluster might need them for its quorum.
        let leaving = undeclared.min_by_key(|(id, _)| !self.seen.sick.contains(id));
        let is_safe = self.is_complete() && healthy >= majority(self.staying().count());
        // A silent one may have to wait for its removal, and until then the quorum needs the others.
        leaving.filter(|(id, _)| is_safe && self.may_leave(*id) && self.has_quorum_without(*id))
    }

    fn staying(&self) -> impl Iterator<Item = NodeId> {
        self.cluster.voters().filter(|(_, it)| self.declaration.includes(it)).map(|(id, _)| id)
    }

    /// What is not as it should be.
    fn wait(&self) -> Option<Wait> {
        let url = |member: &Member| member.peer_urls.join(",");
        let unwell = self.cluster.members.iter().find(|(id, _)| !self.is_healthy(**id));
        if let Some((id, _)) = unwell
            && let Some((url, _)) =
                locate(self.survey, *id).filter(|it| is_unconfirmed(self.me, *it))
        {
            return Some(Wait::Update(*id, url.clone()));
        }
        let absent = unwell.map(|(_, member)| (url(member), self.survey.at(member)));
        let unlisted = self.unlisted().map(|url| (url.clone(), self.survey.reports.get(url)));
        // Silent URLs come last: a new host cannot find a leader that has yet to move to its listed URL.
        let missing = || unlisted.min_by_key(|(_, report)| report.is_none());
        let Some((url, report)) = absent.or_else(missing) else {
            let moved = self.misplaced().cloned().map(Wait::Restart);
            return moved.or_else(|| self.declaration.pending(self.cluster.id, self.survey));
        };
        // At a URL that neither the list nor its flags name, a member counts as silent, though the quorum may need it.
        let mut serving =
            self.survey.fellows(self.me).filter(|(_, it)| it.leader == self.me.leader);
        let elsewhere = unwell.and_then(|(id, _)| serving.find(|(_, it)| it.id == *id));
        Some(match report.map(|report| &report.stage) {
            _ if self.stays_out(&url) => Wait::Removed(url),
            None if let Some((url, _)) = elsewhere => Wait::Restart(url.clone()),
            None if self.seen.unreached.contains(&url) => Wait::Unreached(url),
            None if self.is_dropped(&url) => Wait::Departure(url),
            None => Wait::Silent([url].into()),
            Some(MemberStage::Running(it)) if self.is_foreign(it) => Wait::Foreign(url),
            Some(MemberStage::Running(it)) if self.is_healthy(it.id) => Wait::Restart(url),
            Some(_) => Wait::CatchUp(url),
        })
    }

    /// `--force-new-cluster` keeps the cluster's id, so a list with an id that the leader has never had is another one's too.
    fn is_foreign(&self, member: &Running) -> bool {
        let (Cluster { id, members, removed, .. }, me) = (self.cluster, self.me);
        let is_known = |it| members.contains_key(it) || removed.contains(it);
        let is_ours = member.leader == me.id || member.cluster.members.keys().all(is_known);
        member.cluster.id != *id || !is_ours && me.leader == me.id
    }

    /// The URL of a member that serves, but would not start there again.
    fn misplaced(&self) -> Option<&String> {
        let mut found = self.cluster.members.keys().filter_map(|id| locate(self.survey, *id));
        found.find(|(url, it)| self.me.lists_at(it.id, url) == Some(false)).map(|(url, _)| url)
    }

    /// Whether the leader's flags ask for a smaller cluster without the member at these URLs.
    fn is_dropped(&self, urls: &str) -> bool {
        let declared = &self.survey.own().declared;
        let is_growing = self.survey.reports.values().any(|it| it.declared.len() > declared.len());
        !is_growing
            && self.seen.plain_member(self.cluster).is_none()
            && declared.iter().all(|url| self.cluster.listed_at(url).is_some())
            && !urls.split(',').any(|url| declared.contains(url))
    }

    fn occupant(&self, url: &str) -> Option<&Running> {
        self.survey.reports.get(url)?.running()
    }

    fn is_healthy(&self, id: NodeId) -> bool {
        self.seen.health.healthy.contains(&id)
    }

    /// Whether most of the other voters are healthy.
    fn has_quorum_without(&self, id: NodeId) -> bool {
        let voters = || self.cluster.voters().map(|(it, _)| it).filter(|it| *it != id);
        voters().filter(|it| self.is_healthy(*it)).count() >= majority(voters().count())
    }

    fn learners(&self) -> impl Iterator<Item = NodeId> {
        self.cluster.members.iter().filter(|(_, it)| it.learner).map(|(id, _)| *id)
    }

    /// The declared URLs that no member has.
    fn unlisted(&self) -> impl Iterator<Item = &String> {
        self.declaration.peers.iter().filter(|url| self.cluster.listed_at(url).is_none())
    }
}
