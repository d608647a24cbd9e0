//! A directory without a member has an id, and [joins](crate::startup::join) the cluster that lists it. With the
//! autopilot it may also bootstrap one.

use super::repairing::Continuity;
use super::{INSTALLATION, Phase, StartContext};
use crate::autopilot::{
    Admission, Bootstrap, MemberStage, Peers, QuarantineReason, Signs, Survey, Wait, admission,
    leader_lacks_autopilot,
};
use crate::members::Cluster;
use crate::raft::ChangeStep;
use crate::startup::StartAction::{
    self, Announce, Ask, CheckArchive, Fetch, Inspect, Propose, Quarantine, Record, Unquarantine,
    Warn,
};
use crate::startup::backoff::Backoff;
use crate::startup::join::PeerLists;
use crate::startup::{
    AskedPeer, BackupListing, DirContents, Place, StartRefusal, StartStage, StateSource, Vacancy,
};
use crate::types::NodeId;
use alloc::string::ToString;
use alloc::vec::Vec;

#[derive(Clone, Debug)]
pub(super) struct Vacant {
    vacancy: Vacancy,
    /// The ids that this start has given up. They may have run, whatever the lists say.
    pub(super) former: Vec<NodeId>,
    pub(super) history: Continuity,
    /// The peers that have called or answered as members of a cluster, and have not been found empty since. A bootstrap
    /// needs no answer of undeclared members, but such a one may only be restarting, or behind a firewall.
    holders: Peers,
    /// The peers' agreement to bootstrap, while the archive is checked.
    agreement: Option<Bootstrap>,
    /// The last membership change that it has proposed, and how many there were.
    proposed: (Option<ChangeStep>, usize),
    backoff: Backoff,
}

impl Vacant {
    pub(super) fn new(vacancy: Vacancy) -> Vacant {
        let (former, history, holders, agreement, proposed, backoff) = Default::default();
        Vacant { vacancy, former, history, holders, agreement, proposed, backoff }
    }

    /// Quarantines what the directory has. The id is durable before any peer hears of it.
    pub(super) fn enter(self, start: &mut StartContext, reason: Option<QuarantineReason>) -> Phase {
        if start.directory.contents != DirContents::Empty {
            assert!(self.vacancy.has_void_files, "files that count stay in their place");
            start.plan.extend([self.record(true), Quarantine(reason)]);
        }
        let plan = [self.record(false), start.claim(), self.announce(false), Ask];
        start.enter(Phase::Vacant(self), plan)
    }

    /// With `--self-repair`, a member only takes its own place again.
    pub(super) fn on_reports(mut self, start: &mut StartContext, peers: &[AskedPeer]) -> Phase {
        let lists = PeerLists::of_reports(&start.flags.initial, peers);
        self.history.review(&lists);
        match (start.find_place(peers, &lists, self.vacancy.place), lists.with(self.vacancy.id)) {
            (Err(None), _) => start.refuse(StartRefusal::NotListed),
            (Err(Some(reason)), _) => self.wait(start, reason),
            (Ok(place), _) if lists.spoil(self.vacancy.id) => {
                let id = start.draw_id();
                self.take_id(start, id, Some(place))
            }
            (Ok(_), Some(list)) => self.join(start, list, &lists),
            (Ok(place), None) => self.replace(start, place, &lists),
        }
    }

    pub(super) fn on_survey(
        mut self,
        start: &mut StartContext,
        survey: &Survey,
        has_listened: bool,
    ) -> Phase {
        if let Some(copy) = start.requests.copy {
            let record = Record(StartStage::Unquarantining { copy });
            return start.enter(Phase::Resuming, [record, Unquarantine(Some(copy)), Inspect]);
        }
        let (Vacancy { id, has_served, .. }, lists) = (self.vacancy, PeerLists::of_survey(survey));
        self.history.review(&lists);
        self.note_holders(survey, &start.signs);
        let admission = self.admission(start, survey);
        // Once the cluster lists its id, only a copy of its directory can dispute its place.
        let is_listed = matches!(admission, Admission::Join { .. });
        let contest = start.signs.twin(id).or(start.signs.contests.first().filter(|_| !is_listed));
        let deferred = start.deference.judge(contest, has_served);
        start.plan.push_back(start.claim());
        if admission == Admission::DrawId {
            let id = start.draw_id();
            return self.take_id(start, id, None);
        }
        if let Some(reason) = deferred {
            return self.wait(start, reason);
        }
        match lists.added_at(&survey.me).filter(|it| !is_listed && !self.former.contains(it)) {
            Some(added) => self.take_id(start, added, None),
            None => self.follow(start, admission, (survey, &lists), has_listened),
        }
    }

    fn note_holders(&mut self, survey: &Survey, signs: &Signs) {
        self.holders.extend(signs.callers.iter().filter(|_| !mutant!(IgnoresCallers)).cloned());
        for (url, report) in &survey.reports {
            match report.stage {
                MemberStage::Empty { .. } => self.holders.remove(url),
                _ => self.holders.insert(url.clone()),
            };
        }
        self.holders.retain(|url| !signs.strangers.contains(url));
    }

    fn admission(&self, start: &StartContext, survey: &Survey) -> Admission {
        let admission = admission(self.vacancy.id, survey, start.flags.may_bootstrap_alone);
        Admission::Wait(match (admission, self.holders.first()) {
            (Admission::Found(_) | Admission::Wait(Wait::Founder(_)), Some(holder)) => {
                Wait::Unreached(holder.clone())
            }
            (Admission::Wait(Wait::Quorum), _) => start.signs.wait_for_leader(survey),
            (admission, _) => return admission,
        })
    }

    fn follow(
        mut self,
        start: &mut StartContext,
        admission: Admission,
        (survey, lists): (&Survey, &PeerLists<'_>),
        has_listened: bool,
    ) -> Phase {
        if matches!(admission, Admission::Wait(_)) {
            self.backoff = Backoff::default();
        } else if let Some(reason) = self.backoff.skip() {
            return self.wait(start, reason);
        }
        match (admission, self.vacancy.place) {
            (Admission::Join { from, .. }, _) => {
                let source = survey.reports[&from].running().expect("it has a list");
                self.join(start, &source.cluster, lists)
            }
            (Admission::Repair { id, cluster }, _) if mutant!(KeepsLostId) => {
                self.fill(start, StateSource::Join { id, cluster, commit: lists.commit })
            }
            (Admission::Repair { id, cluster }, _) => {
                let place = lists.place_of(id, &cluster, &start.flags.initial);
                self.replace(start, place, lists)
            }
            // Its old id is removed.
            (Admission::Wait(Wait::Admission), Some(place))
                if leader_lacks_autopilot(survey)
                    && lists.all().any(|it| it.id == place.cluster) =>
            {
                self.replace(start, place, lists)
            }
            (Admission::Wait(wait), _) => self.wait(start, wait),
            // Members that are not declared here may have the data, and are only known once they have called.
            (Admission::Found(_), _) if !has_listened => self.wait(start, Wait::Callers),
            (Admission::Found(agreement), _) => {
                self.agreement = Some(agreement);
                start.enter(Phase::Vacant(self), [CheckArchive])
            }
            (Admission::DrawId, _) => unreachable!("the member has drawn another id"),
        }
    }

    fn take_id(mut self, start: &mut StartContext, id: NodeId, place: Option<Place>) -> Phase {
        self.former.push(self.vacancy.id);
        self.vacancy = Vacancy { id, place, ..self.vacancy };
        self.enter(start, None)
    }

    /// Proposes the next change that gives a place to its id. Any peer may be cut off from the leader, so they take turns.
    fn replace(mut self, start: &mut StartContext, place: Place, lists: &PeerLists<'_>) -> Phase {
        let mut proposals = lists.proposals(self.vacancy.id, place, &start.flags.initial);
        let (last, count) = self.proposed;
        let Some(turn) = count.checked_rem(proposals.len()) else {
            return self.await_replacement(start);
        };
        if self.vacancy.place.replace(place) != Some(place) {
            start.plan.push_back(self.record(false));
        }
        let proposal = proposals.swap_remove(turn);
        self.proposed = (Some(proposal.step), count + 1);
        start.plan.push_back(Propose(proposal));
        if self.proposed.0 == last {
            return self.await_replacement(start);
        }
        start.enter(Phase::Vacant(self), [Ask])
    }

    fn await_replacement(self, start: &mut StartContext) -> Phase {
        let wait = start.wait_for_replacement();
        self.wait(start, wait)
    }

    fn join(self, start: &mut StartContext, list: &Cluster, lists: &PeerLists<'_>) -> Phase {
        let (id, commit) = (self.vacancy.id, lists.commit);
        self.fill(start, StateSource::Join { id, cluster: list.clone(), commit })
    }

    pub(super) fn bootstrap(mut self, start: &mut StartContext, listing: BackupListing) -> Phase {
        let agreement = self.agreement.take().expect("the archive is checked after an agreement");
        let backup = match start.flags.restore.choose(&agreement, listing) {
            Ok(backup) => backup,
            Err(wait) => return self.retry_later(start, &wait.to_string()),
        };
        if start.flags.restore.may_restore && backup.is_none() {
            start.plan.push_back(Warn("the archive is empty: there is nothing to restore", None));
        }
        let (id, cluster, members) = (self.vacancy.id, start.draw_cluster_id(), agreement.members);
        let source = match backup {
            None => StateSource::Bootstrap { id, cluster, members },
            Some(backup) => StateSource::Restore { id, cluster, members, backup },
        };
        self.fill(start, source)
    }

    fn fill(self, start: &mut StartContext, source: StateSource) -> Phase {
        start.plan.extend([self.announce(true), Fetch(source), self.record(true)]);
        start.enter(Phase::Vacant(self), INSTALLATION)
    }

    pub(super) fn retry_later(mut self, start: &mut StartContext, reason: &str) -> Phase {
        self.backoff.on_failure(reason);
        self.wait(start, reason)
    }

    fn wait(self, start: &mut StartContext, reason: impl ToString) -> Phase {
        start.plan.push_back(self.announce(false));
        start.wait(Phase::Vacant(self), reason)
    }

    fn announce(&self, is_fetching: bool) -> StartAction {
        let Vacancy { id, has_served, .. } = self.vacancy;
        Announce(Some(MemberStage::Empty { id, has_served, is_fetching }))
    }

    fn record(&self, has_void_files: bool) -> StartAction {
        Record(StartStage::Vacant(Vacancy { has_void_files, ..self.vacancy }))
    }
}
