//! The disk space for a member's new files. The copies that earlier repairs have left give way to it.

use super::{FirstFiles, Starter};
use crate::member::autopilot::outcome;
use crate::member::monitor::holders::delete_copy;
use keel_core::Instant;
use keel_core::members::Cluster;
use keel_core::membership::autopilot::CopyLabel;
use keel_core::membership::startup::StateSource;
use keel_core::storage::disk_budget::{Demand, DiskBudget, Shortfall, SpacePriority};
use keel_host::{Host, Time};
use std::time::Duration;

/// How long a member that lacks room waits for more before it tries again: the backup may have shrunk, or the disk may
/// have been full only during the download. The pause doubles up to the limit.
const REFETCH_PAUSE_MIN: Duration = Duration::from_secs(10);
const REFETCH_PAUSE_MAX: Duration = Duration::from_secs(300);

/// A state has not fitted. Another download would only load the archive, until there is more room.
pub(super) struct RoomShortage {
    /// The free bytes with which it may fit.
    needed: u64,
    until: Instant,
    pause: Duration,
    pub(super) reason: String,
}

impl Starter<'_> {
    /// A repair needs room for its first record, and for a state of unknown size. So copies go as soon as the peers
    /// have answered, if twice the member's former files would not fit.
    pub(super) async fn make_room_for_repair(&mut self, lists: &[&Cluster]) -> Option<()> {
        let newest = outcome(self.disk.quarantine()?.list()).await.ok()?.pop()?;
        let in_place: u64 = self.disk.list().ok()?.iter().map(|(_, len)| len).sum();
        self.delete_copies(2 * in_place.max(newest.bytes), lists).await.ok()
    }

    /// Fetches a state, unless the last one has shown that it would not fit. The member stays, since each new process
    /// would download it again.
    pub(super) async fn fetch_if_it_fits(
        &mut self,
        source: StateSource,
    ) -> Result<FirstFiles, String> {
        let (free, now) = (self.disk.free_space().state(), self.host.time().now());
        let last = self.kept.shortage.take_if(|it| free >= it.needed || now >= it.until);
        if let Some(shortage) = &self.kept.shortage {
            return Err(shortage.reason.clone());
        }
        let files = self.prepare(source).await?;
        let Err(shortfall) = self.make_room_for(&files).await else { return Ok(files) };
        let mut reason = self.lack_of_room(shortfall);
        // Only a process that runs can delete its copies for the operator.
        reason.extend(self.pilot.as_ref().map(|_| "; see `etcdctl autopilot quarantine list`"));
        let fields = [("error", reason.as_str().into())];
        self.logger.warn("waiting for disk space for this member's new state", &fields);
        // The free space of now would mislead: it grows when the fetched copy is dropped.
        let needed = free.saturating_add(shortfall.needed - shortfall.free);
        let pause = last.map_or(REFETCH_PAUSE_MIN, |it| REFETCH_PAUSE_MAX.min(it.pause * 2));
        let until = self.host.time().now().after(pause);
        self.kept.shortage = Some(RoomShortage { needed, until, pause, reason: reason.clone() });
        Err(reason)
    }

    /// Otherwise each start would quarantine another incomplete state.
    pub(super) async fn make_room_for(&mut self, files: &FirstFiles) -> Result<(), Shortfall> {
        let data = files.state.as_ref().map_or(0, |it| it.kv.usage().in_use.cast_unsigned());
        // The last state file may stay nearly empty.
        self.delete_copies(data + data.min(self.config.files.state_bytes), &[&files.cluster]).await
    }

    pub(super) fn lack_of_room(&self, shortfall: Shortfall) -> String {
        format!(
            "{}: cannot write the member's new state: free another {} MiB of disk space, for example by moving any \
             member.damaged-N to another disk",
            self.config.data_dir.display(),
            (shortfall.needed - shortfall.free).div_ceil(1 << 20)
        )
    }

    /// Deletes copies whose repair all these member lists know, until the bytes fit.
    async fn delete_copies(&mut self, bytes: u64, lists: &[&Cluster]) -> Result<(), Shortfall> {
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
            self.load_copies().await;
        }
    }
}
