//! Write transactions of single operations, and the writes that all transactions consist of.

use super::leaf::Slot;
use super::record::{self, Fields};
use super::state::State;
use super::store::Store;
use crate::basics::{LeaseId, Revision};
use crate::command::{Delete, DeleteReply, Keys, Put, PutReply, Refusal};
use alloc::vec::Vec;
use bytes::Bytes;

impl Store {
    /// Puts a key, as a write transaction of its own.
    pub fn put(
        &mut self,
        put: &Put,
        lease_known: &dyn Fn(LeaseId) -> bool,
    ) -> Result<PutReply, Refusal> {
        self.state.check_put(put, lease_known)?;
        let reply = self.write_put(put);
        self.finish();
        Ok(reply)
    }

    /// Deletes keys, as a write transaction of its own.
    pub fn delete(&mut self, delete: &Delete) -> DeleteReply {
        let reply = self.write_delete(delete);
        self.finish();
        reply
    }

    /// Deletes those of these keys that exist, in one revision. Returns the revision after that.
    pub fn remove(&mut self, keys: &[Bytes]) -> i64 {
        for key in keys {
            self.write_delete(&Delete { keys: Keys::One(key.clone()), prev_kv: false });
        }
        self.finish();
        self.state.revision
    }

    /// The revision as seen within the current write transaction: one higher once it has changed
    /// something.
    pub(super) fn revision_in_txn(&self) -> i64 {
        self.state.revision + i64::from(self.txn_changes > 0)
    }

    /// Ends a write transaction. It takes a revision only if it changed something.
    pub(super) fn finish(&mut self) {
        if self.txn_changes > 0 {
            self.state.history.end_revision();
            self.lending.shrink_sealed(&mut self.state.history);
        }
        self.state.revision = self.revision_in_txn();
        self.txn_changes = 0;
        self.operations.end_txn();
    }

    /// Writes a put that was checked.
    pub(super) fn write_put(&mut self, put: &Put) -> PutReply {
        let revision = self.next();
        let State { tree, history, .. } = &mut self.state;
        let slot = Slot { position: history.end(), tombstone: false };
        let found = tree.set(history, &put.key, slot).and_then(|slot| history.get(slot.position));
        let prev = found.map(|found| (found.position, found.link));
        let before = found.filter(|found| !found.link.tombstone);
        let old = before.map(|found| record::fields(found.record));
        // Keeping the previous version costs two cache misses, so it is done only if needed.
        let kept = (put.prev_kv || put.ignore_value).then_some(before).flatten();
        let kept = kept.map(|found| history.share(&found));
        let fields = Fields {
            key: &put.key,
            create: old.map_or(revision.main, |old| old.create),
            modified: revision.main,
            version: old.map_or(1, |old| old.version + i64::from(!mutant!(VersionsStandStill))),
            value: match &kept {
                Some(before) if put.ignore_value => record::fields(before).value,
                _ => &put.value,
            },
            lease: match old {
                Some(old) if put.ignore_lease => old.lease,
                _ => put.lease,
            },
        };
        self.operations.add_put(put, fields.value);
        history.append(revision, false, prev, &fields);
        PutReply { revision: revision.main, prev: kept.filter(|_| put.prev_kv) }
    }

    /// Deletes the existing keys of a range, in key order.
    pub(super) fn write_delete(&mut self, delete: &Delete) -> DeleteReply {
        self.operations.add_delete(delete.prev_kv);
        let state = &self.state;
        let living: Vec<(u64, Bytes)> = match &delete.keys {
            // Most deletes are of a single key and need no iterator.
            Keys::One(key) => {
                let slot = state.tree.get(&state.history, key).filter(|slot| !slot.tombstone);
                slot.map(|slot| (slot.position, key.clone())).into_iter().collect()
            }
            keys => state
                .live_versions(keys)
                .map(|found| (found.position, record::key(&state.history.share(&found))))
                .collect(),
        };
        let mut reply = DeleteReply {
            revision: 0,
            deleted: i64::try_from(living.len()).expect("keys fit memory"),
            prevs: Vec::new(),
        };
        for (at, key) in living {
            if delete.prev_kv {
                let found = self.state.history.get(at).expect("the version was found above");
                reply.prevs.push(self.state.history.share(&found));
            }
            self.write_tombstone(&key, at);
        }
        reply.revision = self.revision_in_txn();
        reply
    }

    /// Deletes a key whose current version is at `at`.
    pub(super) fn write_tombstone(&mut self, key: &[u8], at: u64) {
        let revision = self.next();
        let State { tree, history, .. } = &mut self.state;
        let prev = history.get(at).map(|found| (at, found.link));
        tree.set(history, key, Slot { position: history.end(), tombstone: true });
        history.append(revision, true, prev, &Fields { key, ..Fields::default() });
    }

    fn next(&mut self) -> Revision {
        let revision = Revision { main: self.state.revision + 1, sub: self.txn_changes };
        self.txn_changes += 1;
        self.restored_leased = None;
        revision
    }
}
