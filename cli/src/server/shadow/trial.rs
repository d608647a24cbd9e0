//! The thread that accompanies a shadow until its promotion.

use super::record::{RecordFile, TrialRecord, unix_seconds};
use super::survey::ClusterSurvey;
use super::voters::{Voters, leads};
use futures_util::future::select_ok;
use keel_core::membership::shadow::{ClientAccess, ShadowTrial, TrialEvent, VoterFacts};
use keel_host::Logger;
use keel_process::FreezeGuard;
use keel_server::Config;
use keel_server::api::shadow::{Shadow, ShadowEvent, ShadowMember};
use keel_tools::exit::ExitError;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::thread;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::timeout;

/// How often the voters' quotas are checked during a snapshot.
const ROOM_INTERVAL: Duration = Duration::from_secs(2);
/// How long the process may be frozen during a snapshot. The leader would wait for ever.
const FREEZE_MAX: Duration = Duration::from_secs(15);

/// What the flags say beyond the member's configuration.
pub(super) struct TrialOptions {
    pub(super) interval: Duration,
    /// What clients need at the shadow's own ports.
    pub(super) access: ClientAccess,
    /// Whether the operator has named a quota, which then counts for voters that tell none.
    pub(super) is_quota_stated: bool,
}

/// What the tasks of that thread share.
pub(super) struct Trial {
    pub(super) config: Config,
    pub(super) shadow: Shadow,
    pub(super) member: ShadowMember,
    pub(super) voters: Voters,
    pub(super) options: TrialOptions,
    pub(super) logger: Logger,
    pub(super) started: Instant,
    pub(super) record: RefCell<TrialRecord>,
    /// The latest one.
    pub(super) survey: RefCell<ClusterSurvey>,
    /// Why the last page of keys was not compared.
    pub(super) comparison_error: RefCell<Option<String>>,
    pub(super) rules: RefCell<ShadowTrial>,
    /// Whether the rules have paused the shadow. It also pauses by itself, until they have decided.
    is_silent: Cell<bool>,
}

pub(super) fn spawn(
    config: Config,
    voters: Voters,
    mut record: TrialRecord,
    options: TrialOptions,
    logger: Logger,
) -> Result<Shadow, ExitError> {
    let ((shadow, mut events), executor) = (Shadow::new(), keel_process::executor()?);
    let (link, file) = (shadow.clone(), RecordFile::of(&config.data_dir));
    record.counts.starts += 1;
    if record.is_ahead_of_voters {
        shadow.pause();
    }
    thread::Builder::new().name(String::from("keel-shadow")).spawn(move || {
        // This thread holds a sender, so only a promotion ends the events.
        if let Some(ShadowEvent::Started(member)) = events.blocking_recv() {
            let mut record = record;
            // Version 0.4.0 did not note the revision, so any key may be from its snapshot.
            if record.entries_skipped > 0 && record.snapshot_revision == 0 {
                record.snapshot_revision = member.handle().latest().kv.revision();
            }
            let trial = Trial {
                config,
                shadow: shadow.clone(),
                member,
                voters,
                rules: RefCell::new(ShadowTrial::new(options.interval)),
                options,
                logger: logger.clone(),
                started: Instant::now(),
                record: RefCell::new(record),
                survey: RefCell::default(),
                comparison_error: RefCell::default(),
                is_silent: Cell::new(false),
            };
            LocalSet::new().block_on(&executor, Rc::new(trial).run(events));
        }
        match file.close() {
            Ok(()) => logger.info("the shadow was promoted, and is an ordinary member", &[]),
            Err(why) => {
                logger.warn("keep --shadow-of for the next start", &[("error", why.into())])
            }
        }
    })?;
    Ok(link)
}

impl Trial {
    async fn run(self: Rc<Self>, events: UnboundedReceiver<ShadowEvent>) {
        if self.record.borrow().is_ahead_of_voters {
            self.step(TrialEvent::AheadOfVoters);
        }
        tokio::select! {
            biased;
            () = self.follow_until_promoted(events) => {}
            () = self.survey_periodically() => {}
            () = self.compare_keys_periodically() => {}
        }
    }

    async fn follow_until_promoted(self: &Rc<Self>, mut events: UnboundedReceiver<ShadowEvent>) {
        loop {
            self.follow_rules();
            self.publish();
            let Ok(Some(event)) = timeout(self.options.interval, events.recv()).await else {
                continue;
            };
            match event {
                ShadowEvent::SnapshotOffered(answer) => self.answer_offer(answer).await,
                ShadowEvent::V2Data(path) => self.update(|record| record.v2_path = path),
                ShadowEvent::Skipped { entries, revision } => self.update(|record| {
                    record.entries_skipped += entries;
                    record.snapshot_revision = revision;
                }),
                ShadowEvent::Contradicted => self.fall_silent(),
                ShadowEvent::Unreadable(why) => {
                    self.update(|record| record.unreadable_entry = Some(why));
                    self.step(TrialEvent::UnreadableEntry);
                }
                ShadowEvent::Promoted => return,
                ShadowEvent::Started(_) => unreachable!("a member starts once"),
            }
        }
    }

    pub(super) fn now(&self) -> keel_core::Instant {
        keel_core::Instant(0).after(self.started.elapsed())
    }

    pub(super) fn step(&self, event: TrialEvent) {
        self.rules.borrow_mut().step(self.now(), event);
        self.follow_rules();
    }

    fn follow_rules(&self) {
        let rules = self.rules.borrow();
        let silence = rules.silence(self.now());
        match (self.is_silent.replace(silence.is_some()), silence) {
            (false, Some(why)) => {
                self.shadow.pause();
                self.logger
                    .warn("the shadow pauses, to spare the leader", &[("reason", why.into())]);
            }
            (true, None) => self.shadow.resume(),
            _ => {}
        }
    }

    /// The voters have lost entries. That lasts for the rest of the trial.
    pub(super) fn fall_silent(&self) {
        self.step(TrialEvent::AheadOfVoters);
        self.update(|record| record.is_ahead_of_voters = true);
    }

    async fn answer_offer(self: &Rc<Self>, answer: oneshot::Sender<oneshot::Receiver<()>>) {
        let guard = FreezeGuard::new(FREEZE_MAX).inspect_err(|error| {
            let fields = [("error", error.to_string().into())];
            self.logger.warn("no timer guards this snapshot: do not suspend the shadow", &fields);
        });
        self.offer_snapshot(self.leader().await.as_ref());
        if self.is_silent.get() {
            return;
        }
        self.shadow.resume();
        let (permit, revoked) = oneshot::channel();
        // The leader may have given up.
        let _ = answer.send(revoked);
        let trial = Rc::clone(self);
        spawn_local(async move {
            trial.supervise_snapshot(permit).await;
            drop(guard);
        });
    }

    /// Revokes the permit of a transfer that takes the leader near its quota.
    async fn supervise_snapshot(&self, mut permit: oneshot::Sender<()>) {
        while timeout(ROOM_INTERVAL, permit.closed()).await.is_err() {
            if self.leader().await.is_some_and(|it| self.rules.borrow().ends_snapshot(&it)) {
                return;
            }
        }
    }

    /// `None` if no leader answers.
    async fn leader(&self) -> Option<VoterFacts> {
        let checks = self.voters.addresses.iter().map(|address| {
            Box::pin(async move {
                let voter = self.voters.connect(address).await.map_err(drop)?;
                let status = voter.status_in(self.cluster_id()).await.map_err(drop)?;
                if leads(&status) { Ok(voter.facts(&status, &self.config).await) } else { Err(()) }
            })
        });
        Some(select_ok(checks).await.ok()?.0)
    }

    fn offer_snapshot(&self, leader: Option<&VoterFacts>) {
        let mut record = self.record.borrow().clone();
        self.rules.borrow_mut().offer_snapshot(
            self.now(),
            leader,
            &mut record.snapshots_begun,
            unix_seconds(),
        );
        self.follow_rules();
        if self.is_silent.get() {
            return;
        }
        record.counts.snapshots += 1;
        match RecordFile::of(&self.config.data_dir).write(&record) {
            Ok(()) => drop(self.record.replace(record)),
            Err(why) => self.step(TrialEvent::Unrecorded(why)),
        }
    }

    fn update(&self, change: impl FnOnce(&mut TrialRecord)) {
        change(&mut self.record.borrow_mut());
        self.save();
    }

    /// Stores the record, and then publishes it.
    pub(super) fn save(&self) {
        if let Err(why) = RecordFile::of(&self.config.data_dir).write(&self.record.borrow()) {
            self.logger.warn("failed to save the shadow's findings", &[("error", why.into())]);
        }
        self.publish();
    }
}
