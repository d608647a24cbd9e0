//! The disk space for a member's new files. The copies that earlier repairs have left give way to it.

use super::{FirstFiles, Origin, Starter};
use crate::member::autopilot::outcome;
use crate::member::monitor::holders::delete_copy;
use crate::member::startup::failure::AttemptError;
use keel_core::Instant;
use keel_core::autopilot::CopyLabel;
use keel_core::disk_budget::{Demand, DiskBudget, Shortfall, SpacePriority};
use keel_core::members::Cluster;
use keel_core::startup::{StartEvent, StartPhase, StateSource};
use keel_host::{Failure, Host, Time};
use std::time::Duration;

/// How long a member that lacks room waits for more before it tries again, with a backup that may have shrunk. The pause
/// doubles up to the limit.
const REFETCH_PAUSE_MIN: Duration = Duration::from_secs(10);
const REFETCH_PAUSE_MAX: Duration = Duration::from_secs(300);

/// A state has not fitted. Another download would only load the archive, until there is more room.
pub(super) struct RoomShortage {
    /// The free bytes with which it may fit.
    needed: u64,
    since: Instant,
    pause: Duration,
    pub(super) reason: String,
}

impl Starter<'_> {
    /// A repair needs room for its first record, and for a state of unknown size. So copies go as soon as the peers
    /// have answered, if twice the member's former files would not fit.
    pub(super) async fn make_room_for_repair(&mut self, answers: &StartEvent) -> Option<()> {
        let lists: Vec<&Cluster> = match answers {
            StartEvent::Reports(peers) => {
                peers.iter().filter_map(|(_, it)| it.as_ref()?.list.as_ref()).collect()
            }
            StartEvent::Surveyed { survey, .. } => {
                survey.running().map(|(_, it)| &it.cluster).collect()
            }
            _ => return None,
        };
        let newest = outcome(self.disk.quarantine()?.list()).await.ok()?.pop()?;
        let in_place: u64 = self.disk.list().ok()?.iter().map(|(_, len)| len).sum();
        self.make_room(2 * in_place.max(newest.bytes), &lists).await.ok()
    }

    /// Fetches a state, unless the last one has shown that it would not fit.
    pub(super) async fn fetch_if_it_fits(
        &mut self,
        phase: StartPhase,
        source: StateSource,
    ) -> Result<StartEvent, Failure> {
        let (free, now) = (self.disk.free_space().state(), self.host.time().now());
        let last =
            self.kept.shortage.take_if(|it| free >= it.needed || now >= it.since.after(it.pause));
        if let Some(shortage) = &self.kept.shortage {
            return Ok(StartEvent::Failed(shortage.reason.clone()));
        }
        let files = match self.fetch(source).await {
            Ok(files) => files,
            Err(AttemptError::Transient(why)) => return Ok(StartEvent::Failed(why)),
            Err(AttemptError::Permanent(failure)) => return Err(failure),
        };
        let Err(shortfall) = self.keep_if_it_fits(files).await else { return Ok(StartEvent::Done) };
        // The free space would mislead: it grows when the fetched copy is dropped.
        let missing = shortfall.needed - shortfall.free;
        let why = format!("free another {} MiB of disk space", missing.div_ceil(1 << 20));
        let pause = last.map_or(REFETCH_PAUSE_MIN, |last| REFETCH_PAUSE_MAX.min(last.pause * 2));
        self.await_room(phase, free.saturating_add(missing), pause, &why)
    }

    /// Otherwise each start would quarantine another incomplete state.
    async fn keep_if_it_fits(&mut self, files: FirstFiles) -> Result<(), Shortfall> {
        let data = match &files.origin {
            Origin::Bootstrap(state) => state.kv.usage().in_use.cast_unsigned(),
            Origin::Join(..) => 0,
        };
        // The last state file may stay nearly empty.
        let needed = data + data.min(self.config.files.state_bytes);
        self.make_room(needed, &[files.cluster()]).await?;
        self.kept.fetched = Some(files);
        Ok(())
    }

    /// A member that takes the state from elsewhere stays, since each new process would download it again.
    fn await_room(
        &mut self,
        phase: StartPhase,
        needed: u64,
        pause: Duration,
        why: &str,
    ) -> Result<StartEvent, Failure> {
        let at = self.config.data_dir.display();
        let mut reason = format!(
            "{at}: cannot write the member's new state: {why}, for example by moving any member.damaged-N to another disk"
        );
        if phase != StartPhase::Vacant {
            return Err(Failure::new(reason));
        }
        // Only a process that runs can delete its copies for the operator.
        reason.extend(self.pilot.as_ref().map(|_| "; see `etcdctl autopilot quarantine list`"));
        let fields = [("error", reason.as_str().into())];
        self.logger.warn("waiting for disk space for this member's new state", &fields);
        let since = self.host.time().now();
        self.kept.shortage = Some(RoomShortage { needed, since, pause, reason: reason.clone() });
        Ok(StartEvent::Failed(reason))
    }

    /// Deletes copies whose repair all these member lists know, until the bytes fit.
    async fn make_room(&mut self, bytes: u64, lists: &[&Cluster]) -> Result<(), Shortfall> {
        let gives_way = |label: &CopyLabel| {
            !lists.is_empty() && lists.iter().all(|it| label.is_repaired_in(it))
        };
        loop {
            let budget = DiskBudget::new(&self.config.files, self.disk.free_space());
            let Err(shortfall) = budget.admit(SpacePriority::Data, Demand::state(bytes)) else {
                return Ok(());
            };
            let quarantine = self.disk.quarantine().ok_or(shortfall)?;
            if !delete_copy(&*quarantine, gives_way, self.logger).await {
                return Err(shortfall);
            }
            if let Some(pilot) = &self.pilot {
                pilot.load_copies(self.disk).await;
            }
        }
    }
}
