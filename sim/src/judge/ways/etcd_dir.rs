//! The log of an etcd that has reached a state.

use super::routes::{STRANGER, hard};
use super::{Sample, raw};
use keel_core::members::{Cluster, Member};
use keel_core::raft::ChangeStep;
use keel_core::{Entry, Index, NodeId, Payload, Ticket};
use keel_wire::files::wal::{Snapshot, Wal, WalDamage, WalRecord, WalWriter};
use keel_wire::messages::convert::change;
use keel_wire::messages::members::{member_json, promotion};

/// A log whose last entries up to the state are changes that etcd has refused: it logs a change
/// before it checks it. The entries of the sample follow.
pub(super) fn wal(sample: Sample<'_>) -> Result<Wal, WalDamage> {
    let (state, term) = (sample.state, sample.state.term);
    let refused: Vec<_> = (2..=state.index.0).rev().zip(refused_changes(&state.cluster)).collect();
    let index = Index(state.index.0 - refused.len() as u64);
    let mut writer = WalWriter::new(state.cluster.id, sample.member());
    writer.record(&WalRecord::Snapshot(Snapshot::default()));
    let config = Some(state.config.clone());
    writer.record(&WalRecord::Snapshot(Snapshot { index, term, config }));
    for (index, (step, context)) in refused.into_iter().rev() {
        let (bytes, change) = change(Ticket(index), step, &context);
        let payload = Payload::Change { bytes, change };
        writer.entry(&raw(&Entry { term, index: Index(index), payload }));
    }
    sample.following.iter().for_each(|entry| writer.entry(&raw(entry)));
    writer.record(&WalRecord::State(hard(sample)));
    let (name, bytes) = writer.take();
    Wal::read([(name.to_owned(), bytes)])
}

/// Changes that this cluster refuses, each with its context.
fn refused_changes(cluster: &Cluster) -> Vec<(ChangeStep, String)> {
    let add = |id: NodeId, like: &Member, learner: bool| {
        let step = if learner { ChangeStep::AddLearner(id) } else { ChangeStep::AddVoter(id) };
        (step, member_json(id, &Member { learner, ..like.clone() }))
    };
    let mut changes = vec![(ChangeStep::Remove(STRANGER), String::new())];
    for (id, member) in &cluster.members {
        // Its id exists, and so do its peer URLs.
        changes.push(add(*id, member, !member.learner));
        changes.push(add(STRANGER, member, member.learner));
    }
    for id in cluster.removed.iter().chain([&STRANGER]) {
        changes.push((ChangeStep::AddVoter(*id), promotion(*id)));
    }
    changes
}
