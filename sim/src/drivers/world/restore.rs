//! Puts a scenario's initial state on the disks of its first members, as `etcdutl snapshot restore` would.

use super::machine::Machine;
use super::{World, size};
use crate::judge::invariants::committed::CommittedHistory;
use crate::language::Knobs;
use crate::machine::executor::block_on;
use crate::machine::initial_state::InitialState;
use crate::machine::member::CLUSTER;
use crate::run::Violation;
use keel_core::storage::disk::Lane;
use keel_core::storage::planner::FileOptions;
use keel_core::{Checkpoint, Mark, Planner, Write};
use keel_wire::files::MemorySpill;
use std::sync::Arc;

impl World {
    pub(super) fn restore_members(&self) {
        let (context, knobs) = (&self.context, &self.scenario.knobs);
        let initial = match block_on(InitialState::of(&self.scenario, &mut MemorySpill::default()))
        {
            Ok(Some(initial)) => initial,
            Ok(None) => return,
            Err(why) => return context.record_violation(Violation::new("scenario", why)),
        };
        context.committed_history.replace(CommittedHistory::after(initial.revision()));
        context.workload.skip_leases(initial.last_lease());
        context.log_event(&format!("the members start at revision {}", initial.revision()));
        for machine in &self.machines[..size(knobs.members)] {
            machine.install(initial.begin((*context.cluster()).clone()), knobs);
        }
    }
}

impl Machine {
    fn install(&self, (write, state): (Write, Arc<Checkpoint>), knobs: &Knobs) {
        let options =
            FileOptions { cluster: CLUSTER, node: self.id.get(), ..self.file_options(knobs) };
        let (mut planner, mut device) = (Planner::create(options), self.device.borrow_mut());
        planner.store(Mark(1), state);
        planner.persist(Mark(1), write);
        while let Some(plan) = planner.poll(Lane::Log).or_else(|| planner.poll(Lane::Bulk)) {
            plan.ops.iter().try_for_each(|op| device.execute_op(op)).expect("no fault has begun");
            planner.done(plan.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Scenario;
    use crate::drivers::world::run_twice;
    use keel_core::command::Put;
    use keel_core::store::lease::LeaseRecord;
    use keel_core::store::mvcc::Store;
    use keel_core::{LeaseId, Restored};
    use keel_wire::files::bbolt::{Contents, export};
    use keel_wire::messages::pb::etcdserverpb::{RangeRequest, kv_client::KvClient};
    use std::time::Duration;
    use tempfile::NamedTempFile;

    /// A key and a lease of it are those that the scenario's clients would take, and another lease expires in the run,
    /// with keys that are no UTF-8.
    fn snapshot() -> NamedTempFile {
        let mut store = Store::new();
        let lasting: [(&[u8], _); 3] = [(b"k0", 0), (b"k8s/pod", 0), (b"session", 1)];
        let expiring: [&[u8]; 3] = [b"k8s/lock", b"k8s/\xfe", b"k8s/\xff"];
        for (key, lease) in lasting.into_iter().chain(expiring.map(|key| (key, 1 << 40))) {
            let (key, value, lease) = (key.into(), "theirs".into(), LeaseId(lease));
            store
                .put(&Put { key, value, lease, ..Put::default() }, &|_| true)
                .expect("it is taken");
        }
        let leases = [(1, 3600), (1 << 40, 2)];
        let state = Restored {
            index: keel_core::Index(9),
            term: keel_core::Term(2),
            store,
            leases: leases
                .map(|(id, ttl)| LeaseRecord { lease: LeaseId(id), ttl, remaining: 0 })
                .into(),
            alarms: Vec::new(),
            cluster: Default::default(),
            auth: Default::default(),
            config: Default::default(),
        };
        let mut database = export(Contents::of(&state.checkpoint()));
        let pieces = std::iter::from_fn(|| database.try_next_piece(1 << 20).expect("it is intact"));
        let file = NamedTempFile::new().expect("there is room");
        std::fs::write(&file, Vec::from_iter(pieces).concat()).expect("there is room");
        file
    }

    fn scenario(file: &NamedTempFile, lines: &str) -> Scenario {
        let text = format!("snapshot {}; {lines}", file.path().display());
        Scenario::parse(&text.replace("; ", "\n")).expect(lines)
    }

    #[test]
    fn a_run_from_a_snapshot_is_checked_and_repeats() {
        let file = snapshot();
        let scenario = scenario(
            &file,
            "watchers 8; think 200ms; leases 50%; spare 1; run 12s; at 3s add-learner n4; at 7s wipe-disk n2; \
             at 8s start n2; at 9s compact; at 10s restart leader with --snapshot-count=10",
        );
        assert_eq!(Scenario::parse(&scenario.to_string()).as_ref(), Ok(&scenario));
        let report = run_twice(&scenario, None);
        assert_eq!(report.violation, None);
        assert_eq!(report.availability.missed_action_lines, [""; 0]);
    }

    #[test]
    fn the_members_have_the_snapshots_keys_until_their_leases_end() {
        let file = snapshot();
        let (keys, _) = scenario(&file, "clients 0; run 8s").run_application(async |cluster| {
            tokio::time::sleep(Duration::from_secs(7)).await;
            let all =
                RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
            let found = KvClient::new(cluster.channel()).range(all).await.expect("it serves");
            Vec::from_iter(found.into_inner().kvs.into_iter().map(|kv| kv.key))
        });
        assert_eq!(keys, ["k8s/pod", "session"]);
    }
}
