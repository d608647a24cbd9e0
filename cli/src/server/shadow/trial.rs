//! The thread that accompanies a shadow until its promotion.

use super::record::{RecordFile, TrialRecord, unix_seconds};
use super::survey::ClusterSurvey;
use super::voters::{Voters, leads};
use futures_util::future::select_ok;
use keel_core::shadow::{SNAPSHOT_PERIOD, SNAPSHOTS_MAX, snapshot_delay};
use keel_host::Logger;
use keel_process::FreezeGuard;
use keel_server::Config;
use keel_server::api::shadow::{Shadow, ShadowEvent, ShadowMember};
use keel_tools::exit::ExitError;
use std::cell::RefCell;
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

/// What the tasks of that thread share.
pub(super) struct Trial {
    pub(super) config: Config,
    pub(super) shadow: Shadow,
    pub(super) member: ShadowMember,
    pub(super) voters: Voters,
    pub(super) interval: Duration,
    pub(super) logger: Logger,
    pub(super) started: Instant,
    pub(super) record: RefCell<TrialRecord>,
    /// The latest one.
    pub(super) survey: RefCell<ClusterSurvey>,
    /// Why the last page of keys was not compared.
    pub(super) comparison_error: RefCell<Option<String>>,
    /// Until when the shadow ignores its leader, and why.
    pub(super) pause: RefCell<Option<(Instant, String)>>,
}

pub(super) fn spawn(
    config: Config,
    voters: Voters,
    mut record: TrialRecord,
    interval: Duration,
    logger: Logger,
) -> Result<Shadow, ExitError> {
    let ((shadow, mut events), executor) = (Shadow::new(), keel_process::executor()?);
    let (link, file) = (shadow.clone(), RecordFile::of(&config.data_dir));
    record.counts.starts += 1;
    thread::Builder::new().name(String::from("keel-shadow")).spawn(move || {
        // This thread holds a sender, so only a promotion ends the events.
        if let Some(ShadowEvent::Started(member)) = events.blocking_recv() {
            let trial = Trial {
                config,
                shadow: shadow.clone(),
                member,
                voters,
                interval,
                logger: logger.clone(),
                started: Instant::now(),
                record: RefCell::new(record),
                survey: RefCell::default(),
                comparison_error: RefCell::default(),
                pause: RefCell::default(),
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
        tokio::select! {
            biased;
            () = self.follow_until_promoted(events) => {}
            () = self.survey_periodically() => {}
            () = self.compare_keys_periodically() => {}
        }
    }

    async fn follow_until_promoted(self: &Rc<Self>, mut events: UnboundedReceiver<ShadowEvent>) {
        loop {
            let is_over =
                |(until, _): &mut (Instant, String)| *until <= Instant::now() || self.is_needed();
            if self.pause.borrow_mut().take_if(is_over).is_some() {
                self.shadow.resume();
            }
            self.publish();
            let Ok(Some(event)) = timeout(self.interval, events.recv()).await else { continue };
            match event {
                ShadowEvent::SnapshotOffered(answer) => self.answer_offer(answer).await,
                ShadowEvent::V2Data(path) => self.update(|record| record.v2_path = path),
                ShadowEvent::Skipped(count) => {
                    self.update(|record| record.entries_skipped += count)
                }
                ShadowEvent::Unreadable(why) => {
                    self.update(|record| record.unreadable_entry = Some(why));
                    self.pause_for(SNAPSHOT_PERIOD, String::from("it cannot apply an entry"));
                }
                ShadowEvent::Promoted => return,
                ShadowEvent::Started(_) => unreachable!("a member starts once"),
            }
        }
    }

    /// Whether the shadow was promoted, and can catch up to learn it. The quorum may depend on that.
    fn is_needed(&self) -> bool {
        self.survey.borrow().lists_shadow_as_voter
            && self.record.borrow().unreadable_entry.is_none()
    }

    async fn answer_offer(self: &Rc<Self>, answer: oneshot::Sender<oneshot::Receiver<()>>) {
        let guard = FreezeGuard::new(FREEZE_MAX).inspect_err(|error| {
            let fields = [("error", error.to_string().into())];
            self.logger.warn("no timer guards this snapshot: do not suspend the shadow", &fields);
        });
        if let Err((length, why)) = self.admit_snapshot().await
            && !self.is_needed()
        {
            return self.pause_for(length, why);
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
            if matches!(self.check_leaders_room().await, Some(Err(_))) && !self.is_needed() {
                return;
            }
        }
    }

    /// `None` if no leader answers.
    async fn check_leaders_room(&self) -> Option<Result<(), String>> {
        let checks = self.voters.addresses.iter().map(|address| {
            Box::pin(async move {
                let voter = self.voters.connect(address).await.map_err(drop)?;
                let status = voter.status_in(self.cluster_id()).await.map_err(drop)?;
                if leads(&status) { Ok(voter.check_room(&status).await) } else { Err(()) }
            })
        });
        Some(select_ok(checks).await.ok()?.0)
    }

    /// Counts a snapshot before it begins, since it may end the process. The error is the pause in its place.
    async fn admit_snapshot(&self) -> Result<(), (Duration, String)> {
        let unknown =
            || Err(String::from("it needs a snapshot, and no leader answers at --shadow-of"));
        self.check_leaders_room()
            .await
            .unwrap_or_else(unknown)
            .map_err(|why| (self.interval, why))?;
        let (mut record, now) = (self.record.borrow().clone(), unix_seconds());
        let delay = snapshot_delay(&record.snapshots_begun, now);
        if !delay.is_zero() {
            let advice = "check its disk, memory and network";
            return Err((
                delay,
                format!("it has needed {SNAPSHOTS_MAX} snapshots in an hour: {advice}"),
            ));
        }
        if record.snapshots_begun.len() >= SNAPSHOTS_MAX {
            record.snapshots_begun.remove(0);
        }
        record.snapshots_begun.push(now);
        record.counts.snapshots += 1;
        RecordFile::of(&self.config.data_dir).write(&record).map_err(|why| (self.interval, why))?;
        self.record.replace(record);
        Ok(())
    }

    fn pause_for(&self, length: Duration, why: String) {
        let fields = [("reason", why.as_str().into()), ("seconds", length.as_secs().into())];
        self.logger.warn("the shadow pauses, to spare the leader", &fields);
        self.pause.replace(Some((Instant::now() + length, why)));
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
