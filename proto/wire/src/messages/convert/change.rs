//! Membership changes as log entries (`ConfChange`, `ConfChangeV2`).

use crate::messages::pb::raftpb;
use crate::messages::{DecodeError, members};
use bytes::Bytes;
use keel_core::members::{Cluster, Member};
use keel_core::node::still;
use keel_core::raft::{Change, ChangeStep};
use keel_core::{Boot, Checkpoint, Entry, HardState, Index, NodeId, Payload, Term, Ticket, Write};
use prost::Message;
use std::sync::Arc;

/// The first entries of a new cluster: one `ConfChange` per initial member, ordered by id. All
/// initial members generate the same ones, so their logs agree.
#[must_use]
pub fn bootstrap(cluster: &Cluster) -> Boot {
    let entries: Vec<Entry> = cluster
        .members
        .iter()
        .zip(1..)
        .map(|((id, member), index)| {
            let change = raftpb::ConfChange {
                id: Some(0),
                r#type: Some(raftpb::ConfChangeType::ConfChangeAddNode.into()),
                node_id: Some(id.0),
                context: Some(members::member_json(*id, member).into()),
            };
            let parsed = Change {
                steps: vec![ChangeStep::AddVoter(*id)],
                member: Some(member.clone()),
                ..Change::default()
            };
            let bytes = Bytes::from(change.encode_to_vec());
            let payload = Payload::Change { bytes, change: Arc::new(parsed) };
            Entry { term: Term(1), index: Index(index), payload }
        })
        .collect();
    let commit = Index(entries.len() as u64);
    let hard = HardState { term: Term(1), vote: NodeId::NONE, commit };
    let write = Write { hard: Some(hard), cut_from: None, entries: entries.clone() };
    Boot { hard, checkpoint: None, entries, unwritten: Some(write) }
}

/// A member's state as a cluster of itself alone (`--force-new-cluster`): all other members are
/// removed by entries that no quorum has voted on. For a cluster that has lost its majority for
/// good.
///
/// Everything in the log counts as committed. The commit index on the disk lags behind, and
/// acknowledged writes must not be lost; etcd truncates the log at that index.
#[must_use]
pub fn force_new_cluster(mut boot: Boot, me: NodeId, peer_urls: &[String]) -> Boot {
    let state = after_whole_log(&boot, me);
    let (last, config) = (state.index, &state.config);
    let mut steps = Vec::new();
    if config.learners.contains(&me) {
        steps.push((ChangeStep::AddVoter(me), members::promotion(me)));
    } else if !config.votes(me) {
        let member = Member { peer_urls: peer_urls.to_vec(), ..Member::default() };
        steps.push((ChangeStep::AddVoter(me), members::member_json(me, &member)));
    }
    let others = config.everybody().into_iter().filter(|id| *id != me);
    steps.extend(others.map(|id| (ChangeStep::Remove(id), String::new())));
    let made: Vec<Entry> = steps
        .into_iter()
        .zip(last.0 + 1..)
        .map(|((step, context), index)| {
            let (bytes, change) = change(Ticket::default(), step, &context);
            let payload = Payload::Change { bytes, change };
            Entry { term: boot.hard.term, index: Index(index), payload }
        })
        .collect();
    boot.hard.commit = made.last().map_or(last, |entry| entry.index);
    boot.unwritten = Some(Write { hard: Some(boot.hard), cut_from: None, entries: made.clone() });
    boot.entries.extend(made);
    boot
}

/// Whether a member's own log removes it. [`force_new_cluster`] cannot add such a one again.
#[must_use]
pub fn is_removed(boot: &Boot, me: NodeId) -> bool {
    after_whole_log(boot, me).cluster.removed.contains(&me)
}

/// The state if all entries are committed. Only applying them tells which changes are refused.
#[must_use]
pub fn after_whole_log(boot: &Boot, me: NodeId) -> Arc<Checkpoint> {
    let commit = boot.entries.last().map_or(boot.hard.commit, |entry| entry.index);
    let hard = HardState { commit, ..boot.hard };
    still(me, 0, Boot { hard, unwritten: None, ..boot.clone() })
}

/// A membership change for the log: its encoded bytes and the parsed form.
#[must_use]
pub fn change(ticket: Ticket, step: ChangeStep, context: &str) -> (Bytes, Arc<Change>) {
    use raftpb::ConfChangeType as Kind;
    let (kind, id) = match step {
        ChangeStep::AddVoter(id) => (Kind::ConfChangeAddNode, id),
        ChangeStep::AddLearner(id) => (Kind::ConfChangeAddLearnerNode, id),
        ChangeStep::Remove(id) => (Kind::ConfChangeRemoveNode, id),
        ChangeStep::Update(id) => (Kind::ConfChangeUpdateNode, id),
    };
    let encoded = raftpb::ConfChange {
        id: Some(ticket.0),
        r#type: Some(kind.into()),
        node_id: Some(id.0),
        context: (!context.is_empty()).then(|| Bytes::copy_from_slice(context.as_bytes())),
    };
    let (member, promote) = parse_change_context(context.as_bytes());
    let steps = vec![step];
    let parsed = Change { ticket, steps, member, promote, ..Change::default() };
    (Bytes::from(encoded.encode_to_vec()), Arc::new(parsed))
}

/// The member in a change's context, and whether the change promotes it.
fn parse_change_context(context: &[u8]) -> (Option<Member>, bool) {
    match members::parse(context) {
        Some((_, member, promote)) => (Some(member), promote),
        None => (None, false),
    }
}

/// Parses a `ConfChange` or `ConfChangeV2`, with the member in its context.
pub fn decode_change(bytes: &Bytes, v2: bool) -> Result<Change, DecodeError> {
    let (steps, context, transition, ticket) = if v2 {
        let change = raftpb::ConfChangeV2::decode(bytes.clone())?;
        let steps: Result<Vec<_>, _> =
            change.changes.iter().map(|one| step(one.r#type(), one.node_id())).collect();
        (steps?, change.context().to_vec(), change.transition(), 0)
    } else {
        let change = raftpb::ConfChange::decode(bytes.clone())?;
        let steps = vec![step(change.r#type(), change.node_id())?];
        let simple = raftpb::ConfChangeTransition::Auto;
        (steps, change.context().to_vec(), simple, change.id())
    };
    use raftpb::ConfChangeTransition as Transition;
    let (member, promote) = parse_change_context(&context);
    Ok(Change {
        v2,
        explicit: transition != Transition::Auto,
        auto_leave: v2 && transition != Transition::JointExplicit,
        ticket: Ticket(ticket),
        promote,
        member,
        steps,
    })
}

fn step(kind: raftpb::ConfChangeType, id: u64) -> Result<ChangeStep, DecodeError> {
    use raftpb::ConfChangeType as Kind;
    let id = NodeId(id);
    Ok(match kind {
        Kind::ConfChangeAddNode => ChangeStep::AddVoter(id),
        Kind::ConfChangeRemoveNode => ChangeStep::Remove(id),
        Kind::ConfChangeUpdateNode => ChangeStep::Update(id),
        Kind::ConfChangeAddLearnerNode => ChangeStep::AddLearner(id),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bootstrap_entry_reads_back_as_what_it_says() {
        let member = Member {
            name: "default".into(),
            peer_urls: vec!["http://localhost:2380".into()],
            ..Member::default()
        };
        let mut cluster = Cluster::default();
        cluster.members.insert(NodeId(7), member.clone());
        let boot = bootstrap(&cluster);
        assert_eq!((boot.hard.term, boot.hard.commit), (Term(1), Index(1)));
        assert_eq!(boot.unwritten.as_ref().map(|write| &write.entries), Some(&boot.entries));
        let Payload::Change { bytes, change } = &boot.entries[0].payload else {
            panic!("a bootstrap entry changes the membership");
        };
        assert_eq!(&decode_change(bytes, false).map(Arc::new).expect("a change"), change);
        assert_eq!(bytes[..6], [0x08, 0, 0x10, 0, 0x18, 7], "etcd writes zeros here, too");
    }

    /// The log of a cluster of one, with further changes that are not known to be committed.
    fn changed(steps: &[(ChangeStep, &str)]) -> Boot {
        let member = |url: &str| Member { peer_urls: vec![url.into()], ..Member::default() };
        let members = [(NodeId(1), member("http://m1"))].into();
        let mut boot = bootstrap(&Cluster { members, ..Cluster::default() });
        for ((step, url), index) in steps.iter().zip(2..) {
            let context = members::member_json(NodeId(2), &member(url));
            let (bytes, change) = change(Ticket::default(), *step, &context);
            let payload = Payload::Change { bytes, change };
            boot.entries.push(Entry { term: Term(1), index: Index(index), payload });
        }
        boot
    }

    #[test]
    fn alone_counts_no_change_that_is_refused() {
        let me = NodeId(2);
        let (learner, voter) = (ChangeStep::AddLearner(me), ChangeStep::AddVoter(me));
        let boot = changed(&[(learner, "http://m2"), (voter, "http://m2")]);
        let state = still(me, 0, force_new_cluster(boot, me, &[]));
        assert!(state.config.only_voter_is(me), "{:?}", state.config);
    }

    #[test]
    fn a_lone_voters_log_is_committed_until_an_addition_is_applied() {
        let (add, update) = (ChangeStep::AddVoter(NodeId(2)), ChangeStep::Update(NodeId(1)));
        for (url, committed) in [("http://m1", 3), ("http://m2", 2)] {
            let boot = changed(&[(add, url), (update, "http://moved")]);
            assert_eq!(still(NodeId(1), 0, boot).index, Index(committed), "{url}");
        }
    }

    #[test]
    fn a_member_is_removed_only_by_a_change_that_is_applied() {
        let me = NodeId(2);
        let (add, remove) = ((ChangeStep::AddVoter(me), "http://m2"), (ChangeStep::Remove(me), ""));
        assert!(is_removed(&changed(&[add, remove]), me));
        assert!(!is_removed(&changed(&[remove, add]), me));
    }

    #[test]
    fn alone_keeps_everything_and_removes_the_others() {
        let mut cluster = Cluster::default();
        for id in [1, 2, 3] {
            let peer_urls = vec![format!("http://m{id}:2380")];
            let member = Member { name: format!("m{id}"), peer_urls, ..Member::default() };
            cluster.members.insert(NodeId(id), member);
        }
        let mut boot = bootstrap(&cluster);
        boot.unwritten = None;
        boot.hard.term = Term(7);
        // It may be committed although this member has not learnt so yet.
        let last = Entry { term: Term(7), index: Index(4), payload: Payload::Empty };
        boot.entries.push(last);
        let boot = force_new_cluster(boot, NodeId(2), &[]);
        let write = boot.unwritten.expect("it must be written");
        assert_eq!(write.cut_from, None);
        assert_eq!((boot.hard.commit, boot.hard.term), (Index(6), Term(7)));
        let steps = write.entries.iter().map(|entry| match &entry.payload {
            Payload::Change { change, .. } => (entry.index, change.steps.clone()),
            other => panic!("{other:?}"),
        });
        let expected = [
            (Index(5), vec![ChangeStep::Remove(NodeId(1))]),
            (Index(6), vec![ChangeStep::Remove(NodeId(3))]),
        ];
        assert_eq!(steps.collect::<Vec<_>>(), expected);
        assert_eq!(boot.entries.len(), 6);
    }
}
