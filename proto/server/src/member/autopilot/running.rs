//! The autopilot of a member that runs: it watches the others, and as the leader changes the membership.

use super::survey::Surveyor;
use super::{Exchange, Pilot, label_files};
use crate::Handle;
use crate::member::storage::record;
use keel_core::members::{Cluster, DesiredMembership, Member};
use keel_core::membership::autopilot::{
    ClaimStage, CopyLabel, QuarantineReason, Relocation, Removal, Running, Standing, Step, Survey,
    Wait, must_yield, rival_to_report,
};
use keel_core::membership::startup::{StartStage, Vacancy};
use keel_core::node::with_desired_membership;
use keel_core::raft::ChangeStep;
use keel_core::{Index, Instant, NodeId, Order, Refusal, Term};
use keel_host::storage::Storage;
use keel_host::{Failure, Host, Logger, Stop, Time};
use keel_wire::messages::{convert, members, refusal};
use std::rc::Rc;

/// What becomes of the files of a member that has stopped for a peer's report.
#[derive(Clone, Copy)]
pub(super) enum Verdict {
    /// Their cluster has a successor.
    Replaced,
    Record(StartStage),
}

/// What is left to do for the autopilot when its member has stopped.
pub(in crate::member) struct PilotEnd {
    exchange: Rc<Exchange>,
    cluster: u64,
    restart: Stop,
    next_id: NodeId,
    logger: Logger,
}

impl Pilot {
    /// Runs beside the driver until `stop` is set, which it may do itself. It calls `release` when the member's
    /// peers need it no longer: the driver and the peer ports last until then.
    pub(in crate::member) fn spawn(
        mut self,
        handle: Handle,
        stop: Stop,
        release: Box<dyn FnOnce()>,
    ) -> PilotEnd {
        let has_state = self.report_member(&handle);
        self.exchange.set_claim(ClaimStage::Running);
        self.surveyor.signs.has_foreign_files = false;
        // A request that came too late for the start must not take effect with a later recovery.
        self.exchange.requests.take();
        self.exchange.best_survivor.take();
        let (cluster, restart) = (handle.latest().cluster.id, self.settings.restart.clone());
        let (exchange, logger) = (self.exchange(), self.logger.clone());
        let end = PilotEnd { exchange, cluster, restart, next_id: self.next_id, logger };
        self.host.clone().spawn(async move {
            let work = async {
                if has_state || self.await_state(&handle).await {
                    self.run(&handle).await;
                }
            };
            tokio::select! {
                biased;
                () = stop.triggered() => {}
                () = work => stop.trigger(),
            }
            release();
        });
        end
    }

    /// Returns when the member must start again.
    async fn run(&mut self, handle: &Handle) {
        let mut drained = None;
        while !self.exchange.requests.borrow().recovery {
            let Some(survey) = self.survey_as_member(handle).await else { return };
            let (now, desired) = (self.host.time().now(), handle.latest().cluster.desired.clone());
            let best = self.surveyor.signs.best_survivor(&survey);
            self.exchange.best_survivor.replace(best.cloned());
            match drained {
                None if desired.is_some_and(|it| self.autopilot.must_drain(now, &survey, &it)) => {
                    drained = Some(self.drain().await);
                    continue;
                }
                // It was not removed after all, and only a start opens the gate again.
                Some(since) if self.autopilot.must_undrain(now, &survey, since) => {
                    return self.settings.restart.trigger();
                }
                _ => self.act(handle, &survey).await,
            }
            self.pause().await;
        }
        // Each of the others asks once more, and so knows why this member falls silent.
        self.host.time().sleep(self.exchange.round).await;
    }

    /// Returns when the clients have had the time to finish their calls and leave. The member goes on as a voter.
    async fn drain(&self) -> Instant {
        self.logger.info("draining clients: this member is about to be removed", &[]);
        self.gate.close();
        self.host.time().sleep(self.interval * 2).await;
        self.exchange.is_drained.set(true);
        self.host.time().now()
    }

    /// Asks the others; `None` if they dispute this member's files.
    async fn survey_as_member(&mut self, handle: &Handle) -> Option<Survey> {
        // A view pins memory, so none is held during the survey.
        let (desired, cluster) = {
            let view = handle.latest();
            (view.cluster.desired.clone(), view.cluster)
        };
        self.follow_state(&cluster, desired.as_ref());
        let survey = self.survey(desired.as_ref()).await;
        let standing = self.recovery.judge(&survey);
        self.fence.observe(&survey);
        let fence = self.fence.upheld();
        let (revision, status) = handle.revision_and_status();
        // A majority that has only started beside its recovery has no writes that the operator has not given up.
        let has_written = *self.first_revision.get_or_insert(revision) < revision;
        let keeps_files = has_written || survey.knows_removed(status.id).is_none();
        let (rival, witness) = match standing {
            Standing::Confirmed | Standing::Undisputed => (must_yield(&survey), None),
            Standing::Contested(peer) => (Some(peer), None),
            Standing::Disputed(peer)
            | Standing::Removed(peer)
            | Standing::Replaced(peer)
            | Standing::Copied(peer) => (None, Some(peer)),
        };
        let twin = self.surveyor.signs.twin(status.id).filter(|it| it.is_proven).map(|it| &it.url);
        let fenced_by = fence.and_then(|it| it.url(&survey));
        let Some(peer) = rival.or(witness).or(twin).or(fenced_by) else { return Some(survey) };
        // A restart ends the wait of a member that has yielded, so that must not hide a fence.
        let yielded = (rival.is_some() && keeps_files).then_some(StartStage::Yielded);
        self.exchange.verdict.set(match standing {
            Standing::Replaced(_) => Some(Verdict::Replaced),
            _ => fence.map(StartStage::Fenced).or(yielded).map(Verdict::Record),
        });
        let fields = [("reported-by", peer.as_str().into())];
        self.logger
            .warn("restarting: a peer says that this member no longer belongs here", &fields);
        self.settings.restart.trigger();
        None
    }

    async fn act(&self, handle: &Handle, survey: &Survey) {
        let (view, now) = (handle.latest(), self.host.time().now());
        let (cluster, is_manual) = (&*view.cluster, self.autopilot.is_manual(&view.cluster));
        let desired = view.cluster.desired.as_ref();
        // An operator's changes have made it obsolete, and a relocation could undo one.
        let shown = desired.filter(|_| !is_manual);
        if !is_manual
            && let Some(Relocation { id, url, desired }) = Relocation::next(survey, desired)
        {
            let activity = format!("listing member {id} at {url}");
            let change = update(handle, cluster, id, Some(url), desired);
            return self.attempt(handle, survey, shown, activity, change).await;
        }
        let contest = self.exchange.claims.borrow().open_contest(now).map(|it| it.wait());
        let conflict = contest.or_else(|| rival_to_report(survey).cloned().map(Wait::Foreign));
        let step = self
            .autopilot
            .assist(now, survey)
            .or_else(|| self.autopilot.lead(now, survey, desired));
        let step = match (step, conflict) {
            (None | Some(Step::Rest | Step::Wait(_)), Some(conflict)) => Step::Wait(conflict),
            (Some(step), _) => step,
            (None, None) if survey.own().running().is_some_and(Running::is_led) => Step::Rest,
            (None, None) => Step::Wait(self.surveyor.signs.wait_for_leader(survey)),
        };
        let activity = describe(&step, cluster);
        self.attempt(handle, survey, shown, activity, carry_out(handle, cluster, step)).await;
    }

    /// Makes a change, and shows how it goes.
    async fn attempt(
        &self,
        handle: &Handle,
        survey: &Survey,
        committed: Option<&DesiredMembership>,
        activity: String,
        change: impl Future<Output = Result<(), Refusal>>,
    ) {
        // A step that is refused again and again is not news each time.
        if !self.exchange.activity.borrow().starts_with(&format!("{activity}:")) {
            self.show(survey, committed, activity.clone());
        }
        // Without a quorum the step only times out, and until then operators would see a leader.
        let outcome = tokio::select! {
            biased;
            outcome = change => outcome,
            () = self.call_while_leading(handle, committed) => return,
        };
        if let Err(why) = outcome {
            let why = refusal::status(why);
            self.show(survey, committed, format!("{activity}: not yet ({})", why.message()));
        }
    }

    /// Goes on calling the peers, who would otherwise let a copy of this machine take its URL and its id.
    async fn call_while_leading(&self, handle: &Handle, committed: Option<&DesiredMembership>) {
        // The step may end in the middle of a survey, which would close the connections of the usual one.
        let (mut surveyor, me) = (Surveyor::default(), handle.status().id);
        while handle.status().leader == me {
            self.pause().await;
            surveyor.ask_all(&self.exchange, committed).await;
        }
    }
}

fn describe(step: &Step, cluster: &Cluster) -> String {
    let url = |id: &NodeId| cluster.members[id].peer_urls.join(",");
    match step {
        Step::Rest => String::new(),
        Step::Wait(wait) => wait.to_string(),
        Step::Declare(it) => {
            format!("committing a desired membership of {} members", it.peers.len())
        }
        Step::AddLearner(_, url) => format!("adding {url} as a learner"),
        Step::Promote(id) => format!("promoting {}", url(id)),
        Step::Remove(id, Removal::Undeclared) => {
            format!("removing {}, which is not in the desired membership", url(id))
        }
        Step::Remove(id, Removal::Lost) if cluster.members[id].learner => {
            let url = url(id);
            format!("removing the learner {url}, which makes no progress or has lost its data")
        }
        Step::Remove(id, Removal::Lost) => {
            format!("replacing {}, which has lost its data", url(id))
        }
        Step::MoveLeader(id) => format!("transferring leadership to {}", url(id)),
    }
}

async fn carry_out(handle: &Handle, cluster: &Cluster, step: Step) -> Result<(), Refusal> {
    let (change, context) = match &step {
        Step::Rest | Step::Wait(_) => return Ok(()),
        Step::MoveLeader(to) => return handle.admin(Order::MoveLeader { to: *to }).await.map(drop),
        Step::Declare(desired) => {
            return update(handle, cluster, handle.status().id, None, Some(desired.clone())).await;
        }
        Step::AddLearner(id, url) => {
            let member =
                Member { peer_urls: vec![url.clone()], learner: true, ..Member::default() };
            (ChangeStep::AddLearner(*id), members::member_json(*id, &member))
        }
        Step::Promote(id) => (ChangeStep::AddVoter(*id), members::promotion(*id)),
        Step::Remove(id, _) => (ChangeStep::Remove(*id), String::new()),
    };
    handle.reconfigure(|ticket| convert::change(ticket, change, &context)).await.map(drop)
}

/// Commits a member's new peer URL, a desired membership, or both.
async fn update(
    handle: &Handle,
    cluster: &Cluster,
    id: NodeId,
    url: Option<String>,
    desired: Option<DesiredMembership>,
) -> Result<(), Refusal> {
    let listed = cluster.members.get(&id).ok_or(Refusal::MemberNotFound)?;
    let peer_urls = url.map_or_else(|| listed.peer_urls.clone(), |url| vec![url]);
    let member = Member { peer_urls, learner: listed.learner, ..Member::default() };
    let context = members::member_json(id, &member);
    let make = |ticket| match (convert::change(ticket, ChangeStep::Update(id), &context), &desired)
    {
        ((bytes, change), Some(desired)) => (with_desired_membership(&bytes, desired), change),
        (encoded, None) => encoded,
    };
    handle.reconfigure(make).await.map(drop)
}

impl PilotEnd {
    /// One message has contradicted the files. The next start asks its sender.
    pub(in crate::member) fn doubt(
        self,
        disk: &mut dyn Storage,
        reason: QuarantineReason,
        by: NodeId,
    ) -> Result<(), Failure> {
        let fields = [("leader-id", by.to_string().into())];
        self.logger.warn("restarting: a leader contradicts the log of this member", &fields);
        record(disk, StartStage::Contradicted { by, reason })?;
        self.restart.trigger();
        Ok(())
    }

    /// Gives up files that are proven to be of no use, and asks the process for another start.
    pub(in crate::member) fn retire(
        self,
        disk: &mut dyn Storage,
        reason: QuarantineReason,
        last: (Term, Index),
    ) -> Result<(), Failure> {
        self.logger
            .warn("this member is quarantining its files", &[("reason", reason.name().into())]);
        record(disk, StartStage::Vacant(Vacancy::after_member(self.next_id)))?;
        // Only now: files that could still change would outgrow their label.
        let (cluster, reached) = (self.cluster, self.exchange.copies.reached.get());
        let label = CopyLabel { reason, cluster, last, reached, ..CopyLabel::default() };
        label_files(disk, label, &self.logger);
        self.restart.trigger();
        Ok(())
    }

    /// Tells the next start of another cluster, of a fence, or of a recovery that an operator wants of this member.
    pub(in crate::member) fn finish(
        self,
        disk: &mut dyn Storage,
        last: (Term, Index),
    ) -> Result<(), Failure> {
        let requests = *self.exchange.requests.borrow();
        match self.exchange.verdict.get() {
            Some(Verdict::Replaced) => self.retire(disk, QuarantineReason::Replaced, last),
            Some(Verdict::Record(stage)) => record(disk, stage),
            None if requests.recovery => {
                let at = self.exchange.host.time().unix().as_secs();
                record(disk, StartStage::Consent { at, copy: requests.copy })?;
                self.restart.trigger();
                Ok(())
            }
            None => Ok(()),
        }
    }
}
