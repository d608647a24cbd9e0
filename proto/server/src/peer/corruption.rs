//! Compares the hashes of members to find those whose data differ.
//!
//! If the key spaces of two members differ at the same revision and compaction, they will never
//! agree again. A leader that finds such a member raises the CORRUPT alarm for it, after which no
//! member accepts writes. A member that finds a difference when it starts does not serve; it takes
//! the state of the others if it was started with `--self-repair` and a majority of them agrees.
//!
//! A compaction leaves the hash of what it scanned. The leader can compare these hashes, too, for
//! which no member has to read its data again.

use crate::api::{CallerIdentity, ServiceContext, Services};
use bytes::Bytes;
use keel_core::NodeId;
use keel_core::command::{AlarmAction, AlarmKind, Command};
use keel_core::members::Cluster;
use keel_core::store::mvcc::Hash;
use keel_wire::messages::wire::etcdserverpb as pb;
use serde_json::Value;
use std::iter;
use std::sync::Arc;
use thiserror::Error;
use tonic::Status;

/// The page that returns hashes.
pub const PATH: &str = "/members/hashkv";
/// The largest request for a hash, in bytes.
pub(crate) const HASH_REQUEST_MAX: usize = 64 * 1024;

/// A member no longer has the revision whose hash was asked for.
#[derive(Debug, Error)]
#[error("{}", RevisionCompacted::BODY)]
pub(crate) struct RevisionCompacted;

impl RevisionCompacted {
    /// The response has the status of any other refusal, and only etcd's message tells them apart.
    pub(crate) const BODY: &str = "mvcc: required revision has been compacted";
}

/// The body of a request for the hash at a revision.
#[must_use]
pub(crate) fn hash_request_body(revision: i64) -> Bytes {
    format!("{{\"revision\":{revision}}}").into()
}

/// Parses the body of a request.
pub(crate) fn requested_revision(body: &[u8]) -> Option<i64> {
    let json: Value = serde_json::from_slice(body).ok()?;
    Some(json.get("revision").and_then(Value::as_i64).unwrap_or(0))
}

/// A member's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashResponse {
    /// Its current revision.
    pub current_revision: i64,
    /// The hash at the requested revision.
    pub hash: Hash,
}

impl HashResponse {
    pub(crate) fn json(&self) -> String {
        let mut json = format!("{{\"header\":{{\"revision\":{}}}", self.current_revision);
        for (name, value) in [
            ("hash", i64::from(self.hash.hash)),
            ("compact_revision", self.hash.compacted),
            ("hash_revision", self.hash.revision),
        ] {
            if value != 0 {
                json.push_str(&format!(",\"{name}\":{value}"));
            }
        }
        json + "}"
    }
}

/// Parses a response; zero fields may be missing.
#[must_use]
pub fn read(page: &Bytes) -> Option<HashResponse> {
    let page: Value = serde_json::from_slice(page).ok()?;
    let number = |of: &Value, name: &str| of.get(name).map_or(Some(0), Value::as_i64);
    let hash = Hash {
        hash: u32::try_from(number(&page, "hash")?).ok()?,
        revision: number(&page, "hash_revision")?,
        compacted: number(&page, "compact_revision")?,
    };
    Some(HashResponse { current_revision: number(page.get("header")?, "revision")?, hash })
}

/// Compares hashes on behalf of a leader; clones share its state.
#[derive(Clone, Debug)]
pub struct CorruptionChecker(Arc<ServiceContext>);

impl CorruptionChecker {
    /// A checker with the context of the services.
    #[must_use]
    pub fn new(services: &Services) -> CorruptionChecker {
        CorruptionChecker(services.context())
    }

    /// The members to compare with, if this one leads; only the leader compares.
    #[must_use]
    pub(crate) fn peers_to_check(&self) -> Option<Vec<NodeId>> {
        let (view, me) = (self.0.handle.latest(), self.0.handle.status());
        let others = view.cluster.members.keys().copied().filter(|id| *id != me.id);
        (me.leader == me.id).then(|| others.collect())
    }

    /// This member's hash at a revision, or at the newest if it is zero.
    ///
    /// # Errors
    ///
    /// The revision is compacted.
    pub async fn hash(&self, revision: i64) -> Result<Hash, Status> {
        self.0.hash_kv_at(revision).await
    }

    /// The second comparison of a leader, after all members were asked for their hash at the
    /// revision of `before`: raises the alarm for a member that differs, and returns it.
    ///
    /// # Errors
    ///
    /// Something prevents a certain result.
    pub(crate) async fn find_corrupt_member(
        &self,
        before: Hash,
        answers: &[(NodeId, HashResponse)],
    ) -> Result<Option<NodeId>, Status> {
        self.0.handle.read().await.map_err(keel_wire::messages::refusal::status)?;
        let after = self.0.hash_kv_at(0).await?;
        let me = self.0.handle.status().id;
        let wrong = suspect(me, before, after, answers);
        if let Some(wrong) = wrong {
            self.raise_alarm(wrong).await?;
        }
        Ok(wrong)
    }

    /// The hashes that the latest compactions have left here, oldest first, and the members.
    #[must_use]
    pub fn compactions(&self) -> (Vec<Hash>, Arc<Cluster>) {
        let view = self.0.handle.latest();
        (view.kv.compaction_hashes().to_vec(), view.cluster)
    }

    /// This member.
    #[must_use]
    pub fn member(&self) -> NodeId {
        self.0.handle.status().id
    }

    /// Raises the alarm for a member, or for the cluster if none is named.
    ///
    /// # Errors
    ///
    /// No quorum accepts it.
    pub(crate) async fn raise_alarm(&self, wrong: NodeId) -> Result<(), Status> {
        let alarm = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate.into(),
            member_id: wrong.0,
            alarm: pb::AlarmType::Corrupt.into(),
        };
        let command = Command::Alarm {
            action: AlarmAction::Activate,
            member: wrong,
            kind: Some(AlarmKind::Corrupt),
        };
        let operation = pb::InternalRaftRequest { alarm: Some(alarm), ..Default::default() };
        // The request is this member's own, without a user.
        self.0.propose_and_wait(&CallerIdentity::default(), command, operation).await?;
        Ok(())
    }
}

/// Where a hash comes from. If no key exists at their revision, the two differ for equal data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HashOrigin {
    /// A compaction has left it.
    Compaction,
    /// It was computed on request.
    Request,
}

/// Another member's hash at the revision of `mine`, unless it differs and may have the other origin.
/// A response does not name its origin, so that is derived from how far the member has compacted.
/// `ask` requests the hash at a revision.
pub(crate) async fn comparable_hash(
    (mine, origin): (Hash, HashOrigin),
    ask: impl AsyncFn(i64) -> Option<HashResponse>,
) -> Option<HashResponse> {
    let theirs = ask(mine.revision).await?;
    if !contradicts(mine, &theirs) || mine.compacted >= mine.revision {
        return Some(theirs);
    }
    // An older answer is that of a compaction at zero, and tells nothing.
    let newest = ask(0).await.filter(|it| it.hash.compacted >= mine.compacted)?;
    let has_compacted = newest.hash.compacted >= mine.revision;
    match (origin, has_compacted) {
        (HashOrigin::Request, false) => Some(theirs),
        // It may have compacted after its first response.
        (HashOrigin::Compaction, true) => ask(mine.revision).await,
        _ => None,
    }
}

/// The result of comparing the hashes of one compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompactionCheck {
    /// All members have the same hash.
    Equal,
    /// Some members have no hash of this compaction, the others the same.
    Incomplete,
    /// These members differ from the majority; [`NodeId::NONE`] if there is no majority.
    Corrupt(Vec<NodeId>),
}

/// Compares a leader's hash of a compaction with those of the other members.
#[must_use]
pub(crate) fn compare_compaction(
    me: NodeId,
    mine: Hash,
    others: &[NodeId],
    answers: &[(NodeId, HashResponse)],
) -> CompactionCheck {
    // A member that has restarted since, or that has not ended the compaction, answers with the
    // hash of something else.
    let theirs = answers.iter().filter(|(_, theirs)| theirs.hash.compacted == mine.compacted);
    let theirs = theirs.map(|(id, theirs)| (*id, theirs.hash.hash));
    let hashes: Vec<(NodeId, u32)> = iter::once((me, mine.hash)).chain(theirs).collect();
    if hashes.iter().all(|(_, hash)| *hash == mine.hash) {
        return match hashes.len() > others.len() {
            true => CompactionCheck::Equal,
            false => CompactionCheck::Incomplete,
        };
    }
    let votes = |of: u32| hashes.iter().filter(|(_, hash)| *hash == of).count();
    let majority = hashes.iter().find(|(_, hash)| votes(*hash) > others.len().div_ceil(2));
    let Some((_, right)) = majority else { return CompactionCheck::Corrupt(vec![NodeId::NONE]) };
    let wrong = hashes.iter().filter(|(_, hash)| hash != right);
    CompactionCheck::Corrupt(wrong.map(|(id, _)| *id).collect())
}

/// The member whose data differ, at most one per comparison.
fn suspect(
    me: NodeId,
    before: Hash,
    after: Hash,
    answers: &[(NodeId, HashResponse)],
) -> Option<NodeId> {
    let still = (before.revision, before.compacted) == (after.revision, after.compacted);
    if still && before.hash != after.hash {
        return Some(me);
    }
    let wrong = answers.iter().find(|(_, HashResponse { current_revision: now, hash })| {
        *now > after.revision
            || hash.compacted > after.compacted
            || hash.compacted == before.compacted && hash.hash != before.hash
    });
    wrong.map(|(id, _)| *id)
}

/// Whether another member's hash of the same revision contradicts this one's. Members that are
/// compacted at different revisions hash different data, so their hashes cannot be compared.
#[must_use]
pub fn contradicts(mine: Hash, theirs: &HashResponse) -> bool {
    theirs.hash.compacted == mine.compacted && theirs.hash.hash != mine.hash
}

/// Whether a majority of the voters agrees on a hash that differs from this member's, so that this
/// one must be wrong. `theirs` are the responses of the other voters.
#[must_use]
pub fn is_outvoted(mine: Hash, voters: usize, theirs: &[HashResponse]) -> bool {
    let against = theirs.iter().filter(|answer| contradicts(mine, answer));
    let agree = |one: &HashResponse| theirs.iter().filter(|other| other.hash == one.hash).count();
    against.map(agree).any(|agreed| agreed > voters / 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::command::{Delete, Keys, Put};
    use keel_core::store::mvcc::{Compaction, Store};

    const ME: NodeId = NodeId(1);

    fn hash(hash: u32, revision: i64, compacted: i64) -> Hash {
        Hash { hash, revision, compacted }
    }

    fn answer(now: i64, of: Hash) -> (NodeId, HashResponse) {
        (NodeId(2), HashResponse { current_revision: now, hash: of })
    }

    /// A store whose only key is deleted at revision 4, and which has made these compactions.
    fn emptied(value: &'static str, compactions: &[i64]) -> Store {
        let mut store = Store::new();
        let put = Put { key: "k".into(), value: value.into(), ..Put::default() };
        for _ in 0..2 {
            store.put(&put, &|_| false).expect("a plain put");
        }
        store.delete(&Delete { keys: Keys::All, prev_kv: false });
        for revision in compactions {
            store.compact(*revision).expect("they ascend");
            while store.compact_step(100) != Compaction::Idle {}
        }
        store
    }

    #[test]
    fn a_member_that_is_one_compaction_behind_or_ahead_is_not_corrupt() {
        let (behind, ahead): (&[i64], &[i64]) = (&[2], &[2, 4]);
        for (origin, mine, theirs, value, expected) in [
            (HashOrigin::Compaction, ahead, behind, "v", None),
            (HashOrigin::Compaction, ahead, ahead, "v", Some(false)),
            (HashOrigin::Compaction, ahead, ahead, "other", Some(true)),
            (HashOrigin::Request, behind, ahead, "v", None),
            (HashOrigin::Request, behind, behind, "v", Some(false)),
            (HashOrigin::Request, behind, behind, "other", Some(true)),
        ] {
            let mine = emptied("v", mine).view().hash(4).expect("it is readable");
            let other = emptied(value, theirs).view();
            let ask = async |revision| Some(answer(4, other.hash(revision).ok()?).1);
            let found = keel_host::fixed::now(comparable_hash((mine, origin), ask));
            let differs = found.expect("nothing waits").map(|found| contradicts(mine, &found));
            assert_eq!(differs, expected, "{origin:?} against {theirs:?} with {value}");
        }
    }

    #[test]
    fn equal_hashes_raise_nobodys_alarm() {
        let mine = hash(7, 20, 5);
        // Writes continue meanwhile, and a peer may be compacted at an older revision.
        let answers = [answer(22, hash(7, 20, 5)), answer(19, hash(9, 20, 3))];
        assert_eq!(suspect(ME, mine, hash(8, 25, 5), &answers), None);
    }

    #[test]
    fn each_contradiction_has_its_culprit() {
        let mine = hash(7, 20, 5);
        assert_eq!(suspect(ME, mine, hash(8, 20, 5), &[]), Some(ME), "it changed by itself");
        let table = [
            (answer(20, hash(8, 20, 5)), "another hash of the same"),
            (answer(26, hash(7, 20, 5)), "ahead of a leader that has just been confirmed"),
            (answer(20, hash(8, 20, 6)), "compacted further than the leader"),
        ];
        for (wrong, why) in table {
            assert_eq!(suspect(ME, mine, hash(9, 25, 5), &[wrong]), Some(NodeId(2)), "{why}");
        }
    }

    #[test]
    fn the_majority_of_a_compactions_hashes_is_right() {
        use CompactionCheck::{Corrupt, Equal, Incomplete};
        let mine = hash(7, 20, 5);
        // The hashes of members 2, 3 and so on; the last number is what they were compacted to.
        for (theirs, result) in [
            (&[][..], Equal),
            (&[Some((7, 5)), Some((7, 5))], Equal),
            (&[Some((7, 5)), None], Incomplete),
            (&[Some((7, 5)), Some((9, 20))], Incomplete),
            (&[Some((7, 5)), Some((8, 5))], Corrupt(vec![NodeId(3)])),
            (&[Some((8, 5)), Some((8, 5))], Corrupt(vec![ME])),
            (&[Some((8, 5)), None], Corrupt(vec![NodeId::NONE])),
            (&[Some((8, 5))], Corrupt(vec![NodeId::NONE])),
            (&[Some((8, 5)), Some((9, 5)), Some((7, 5)), Some((7, 5))], {
                Corrupt(vec![NodeId(2), NodeId(3)])
            }),
            (&[Some((8, 5)), Some((7, 5)), Some((8, 5))], Corrupt(vec![NodeId::NONE])),
        ] {
            let others: Vec<NodeId> = (2..).map(NodeId).take(theirs.len()).collect();
            let answers = others.iter().zip(theirs).filter_map(|(id, theirs)| {
                let (crc, compacted) = (*theirs)?;
                let hash = hash(crc, 20, compacted);
                Some((*id, HashResponse { current_revision: 30, hash }))
            });
            let answers: Vec<_> = answers.collect();
            assert_eq!(compare_compaction(ME, mine, &others, &answers), result, "{theirs:?}");
        }
    }

    #[test]
    fn an_answer_is_read_with_what_it_leaves_out() {
        let page = r#"{"header":{"revision":4},"hash":7,"compact_revision":-1,"hash_revision":4}"#;
        let read_back = read(&Bytes::from(page)).expect("an answer");
        assert_eq!(read_back, HashResponse { current_revision: 4, hash: hash(7, 4, -1) });
        assert!(read(&Bytes::from(r#"{"header":{"revision":4}}"#)).is_some());
        assert_eq!(read(&Bytes::from("{}")), None);
        assert_eq!(read(&Bytes::from("nonsense")), None);
    }

    #[test]
    fn only_the_same_thing_can_contradict() {
        let mine = hash(7, 20, 5);
        assert!(contradicts(mine, &answer(20, hash(8, 20, 5)).1));
        assert!(!contradicts(mine, &answer(20, hash(8, 20, 4)).1));
        assert!(!contradicts(mine, &answer(30, hash(7, 20, 5)).1));
    }

    #[test]
    fn only_a_majority_that_agrees_proves_this_member_wrong() {
        let mine = hash(7, 20, 5);
        let responses = |hashes: &[u32]| -> Vec<HashResponse> {
            hashes.iter().map(|of| answer(20, hash(*of, 20, 5)).1).collect()
        };
        for (voters, theirs, wrong) in [
            (3, &[8, 8][..], true),
            (3, &[8], false),
            (3, &[8, 9], false),
            (3, &[7, 8], false),
            (2, &[8], false),
            (5, &[8, 8], false),
            (5, &[8, 9, 8, 8], true),
            // Learners are no voters, so a single one is enough here.
            (1, &[8], true),
        ] {
            assert_eq!(
                is_outvoted(mine, voters, &responses(theirs)),
                wrong,
                "{theirs:?} of {voters}"
            );
        }
        let compacted = [answer(20, hash(8, 20, 6)).1; 2];
        assert!(!is_outvoted(mine, 3, &compacted), "they hashed something else");
    }
}
