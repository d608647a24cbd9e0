//! The disk space for a member's new state. The copies that earlier repairs have left give way to it.

use super::{FirstState, Starter};
use crate::member::autopilot::outcome;
use crate::member::monitor::holders::delete_copy;
use keel_core::NodeId;
use keel_core::autopilot::CopyLabel;
use keel_core::disk_budget::{Demand, DiskBudget, Shortfall, SpacePriority};
use keel_core::members::Cluster;
use keel_core::startup::{StartEvent, StartPhase};
use keel_host::Failure;

impl Starter<'_> {
    /// A repair needs room for its first record, and for a download of unknown size. So copies go as soon as the peers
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

    /// Otherwise each start would quarantine another incomplete state.
    pub(super) async fn keep_if_it_fits(
        &mut self,
        phase: StartPhase,
        fetched: (NodeId, FirstState),
    ) -> Result<StartEvent, Failure> {
        let (_, (_, state)) = &fetched;
        let data = state.kv.usage().in_use.cast_unsigned();
        // The last state file may stay nearly empty.
        let needed = data + data.min(self.config.files.state_bytes);
        let Err(shortfall) = self.make_room(needed, &[&state.cluster]).await else {
            self.kept.fetched = Some(fetched);
            return Ok(StartEvent::Done);
        };
        let at = self.config.data_dir.display();
        // The free space would mislead: it grows when the fetched copy is dropped.
        let missing = (shortfall.needed - shortfall.free).div_ceil(1 << 20);
        let why = format!(
            "{at}: cannot write the member's new state: free another {missing} MiB of disk space, for example by moving any member.damaged-N to another disk"
        );
        match phase {
            // Only a process that runs can delete its copies for the operator.
            StartPhase::Vacant => {
                Ok(StartEvent::Failed(format!("{why}; see `etcdctl autopilot quarantine list`")))
            }
            _ => Err(Failure::new(why)),
        }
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
