//! The autopilot's part in a start: its reports, and its status page.

use super::Pilot;
use super::exchange::ReportSource;
use crate::Handle;
use keel_core::members::Cluster;
use keel_core::membership::autopilot::{
    ClaimStage, MemberSettings, MemberStage, Report, Running, is_abandoned, wait_for_place,
};
use keel_core::membership::startup::{OperatorRequests, Surveyed};
use keel_core::{Boot, Command, Entry, Index, Instant, NodeId, Payload};
use keel_host::storage::Storage;
use keel_host::{Host, Time};

const NOT_RESTORED: &str = "not restoring --autopilot-restore-from: the cluster has other data; to replace \
    that, stop all members and start them on empty data directories; to keep it, remove the flag";
const NO_ROOM: &str = "waiting for disk space for the cluster's state: free some, and see `etcdctl autopilot \
    quarantine list`";

impl Pilot {
    pub(in crate::member) fn announce(&self, stage: MemberStage) {
        self.exchange.report_from(ReportSource::Starting(stage));
    }

    pub(in crate::member) fn withdraw(&self, is_withdrawn: bool) {
        let stage = if is_withdrawn { ClaimStage::Withdrawn } else { ClaimStage::Starting };
        self.exchange.set_claim(stage);
    }

    /// Notes whether the files that were read have last run in another deployment, and reports their rollback mode.
    pub(in crate::member) fn note_files(&mut self, disk: &dyn Storage, rollback: Option<u64>) {
        let own = self.settings.deployment.stamp();
        self.surveyor.signs.has_foreign_files = disk.deployment_stamp().is_some_and(|it| it != own);
        self.exchange.settings.update(|it| MemberSettings { rollback, ..it });
    }

    pub(in crate::member) fn has_foreign_files(&self) -> bool {
        self.surveyor.signs.has_foreign_files
    }

    /// Makes the files this deployment's. A full disk must not keep the member from running.
    pub(in crate::member) fn stamp_files(&self, disk: &mut dyn Storage) {
        let own = self.settings.deployment.stamp();
        if disk.deployment_stamp() != Some(own)
            && let Err(why) = disk.set_deployment_stamp(own)
        {
            self.logger
                .warn("cannot store the deployment's name", &[("error", why.to_string().into())]);
        }
    }

    /// Reports the member that the files hold.
    pub(in crate::member) fn announce_member(&self, (cluster, id): (u64, NodeId), boot: &Boot) {
        let state = boot.checkpoint.as_ref();
        let cluster = Cluster { id: cluster, ..boot.committed_cluster(id) };
        self.follow_state(&cluster, state.and_then(|it| it.cluster.desired.as_ref()));
        self.exchange.copies.note_revisions(state.map(|it| it.store.revision()));
        // Among members without a leader, the highest applied index marks the newest membership.
        let (last, applied) = (boot.last_entry(), boot.hard.commit);
        self.announce(MemberStage::Running(Running {
            id,
            cluster,
            applied,
            last,
            // Any later one would take a replay.
            revision: i64::from(is_unwritten(boot)),
            ..Running::default()
        }));
    }

    /// The rollback mode for a new state of this cluster.
    pub(in crate::member) fn inherited_rollback(&self, cluster: &Cluster) -> Option<u64> {
        self.surveyor.settings().rollback(self.last_survey.as_ref()?, cluster)
    }

    /// A peer's list of this cluster that has this member.
    pub(in crate::member) fn list_with(&self, (cluster, id): (u64, NodeId)) -> Option<Cluster> {
        let mut lists = self.last_survey.as_ref()?.running().map(|(_, it)| &it.cluster);
        lists.find(|it| it.id == cluster && it.members.contains_key(&id)).cloned()
    }

    /// Asks the peers, who can reach this member since `opened`, and takes the operator's new requests.
    pub(in crate::member) async fn ask(
        &mut self,
        opened: Instant,
        requests: &mut OperatorRequests,
    ) -> Surveyed {
        let has_listened = self.host.time().now().since(opened) >= self.exchange.round;
        let survey = self.survey(None).await;
        // Survivors at new peer URLs or with a contradicted log do not run, so they take the request here.
        let is_withdrawn = self.exchange.mark.get().stage == ClaimStage::Withdrawn;
        let signs = self.surveyor.signs.clone();
        let survivor = signs
            .best_survivor(&survey)
            .filter(|_| is_withdrawn || wait_for_place(&survey, &signs, false).is_some());
        self.exchange.best_survivor.replace(survivor.cloned());
        self.last_survey = Some(survey.clone());
        let elections = self.host.time().now().0 / Instant(0).after(self.interval * 2).0.max(1);
        let new = self.exchange.requests.take();
        requests.copy = new.copy.or(requests.copy);
        requests.move_here |= new.move_here;
        requests.recovery |= new.recovery;
        Surveyed { survey, has_listened, elections, signs }
    }

    /// Reports the member that runs, unless it has joined and was sent nothing yet: peers would take it for a survivor.
    pub(super) fn report_member(&mut self, handle: &Handle) -> bool {
        let view = handle.latest();
        let has_state = view.index > Index(0) || self.exchange.report().running().is_some();
        if has_state {
            self.exchange.report_from(ReportSource::Running(handle.clone()));
            self.check_restored(&view.cluster);
        }
        has_state
    }

    /// Waits for the leader to send something to a member with an empty log. Returns `false` if it must start again.
    pub(super) async fn await_state(&mut self, handle: &Handle) -> bool {
        let (time, pause) = (self.host.time().clone(), self.interval / 10);
        let arrival = async {
            while handle.latest().index == Index(0) {
                time.sleep(pause).await;
            }
        };
        tokio::select! {
            biased;
            () = arrival => {}
            () = self.until_unwanted(handle) => return false,
        }
        self.report_member(handle)
    }

    async fn until_unwanted(&mut self, handle: &Handle) {
        let (cluster, id) = (handle.latest().cluster.id, handle.status().id);
        while self.exchange.requests.borrow().copy.is_none() {
            // The leader waits for a learner that fetches, however long that takes.
            let is_fetching = !handle.is_snapshot_refused();
            self.announce(MemberStage::Empty { id, has_served: true, is_fetching });
            let survey = self.survey(None).await;
            let signs = &self.surveyor.signs;
            if is_abandoned(cluster, id, &survey) || signs.twin(id).is_some_and(|it| it.is_proven) {
                self.logger.warn("restarting: this member cannot join under its id", &[]);
                return self.settings.restart.trigger();
            }
            let activity = match survey.reports.values().any(Report::may_be_led) {
                true if is_fetching => format!("joining as member {id}"),
                true => NO_ROOM.into(),
                false => signs.wait_for_state(&survey).to_string(),
            };
            self.show(&survey, None, activity);
            self.pause().await;
        }
        self.exchange.requests.borrow_mut().recovery = true;
    }

    /// A flag never replaces data. It would take effect after a total loss, so the cluster is not at rest.
    fn check_restored(&mut self, cluster: &Cluster) {
        if self.settings.restore_from.as_ref().is_some_and(|request| !request.is_done(cluster)) {
            self.logger.warn(NOT_RESTORED, &[]);
            self.notice = NOT_RESTORED;
        }
    }

    pub(in crate::member) fn show_starting(&self, activity: String) {
        // Any other advice could reach the wrong one of two machines.
        let contest = self.surveyor.signs.contests.iter().find(|it| it.is_proven);
        let activity = contest.map_or(activity, |it| it.wait().to_string());
        self.show(self.last_survey.as_ref().expect("the peers are asked first"), None, activity);
    }
}

/// Whether the store is certain to be at its first revision.
fn is_unwritten(boot: &Boot) -> bool {
    let may_write = |entry: &Entry| match &entry.payload {
        Payload::Command(it) => matches!(*it.command, Command::Put(_) | Command::Txn(_)),
        Payload::Empty | Payload::Change { .. } => false,
    };
    boot.checkpoint.as_ref().is_none_or(|it| it.store.revision() == 1)
        && !boot.entries.iter().any(may_write)
}
