//! Compares the shadow's data with the voters' at equal revisions.
//!
//! etcd applies no write while it computes a hash, which reads its whole database. So the shadow asks only for
//! hashes that compactions have left. They cover every version. Small ranges cover the current ones, and name the key.

use super::survey::FOLLOWER;
use super::trial::Trial;
use super::voters::Voter;
use bytes::Bytes;
use keel_core::command::Range;
use keel_core::store::mvcc::record::{self, Fields};
use keel_core::{Keys, LeaseId, Record, Refusal};
use keel_host::settings::endpoint::Address;
use keel_tools::formats::quoted;
use keel_wire::messages::pb::{etcdserverpb as pb, mvccpb};
use keel_wire::messages::refusal;
use keel_wire::messages::shadow::KeyDifference;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;
use tonic::Status;

/// A page ends after so many keys, or with the key that takes it to so many bytes.
const PAGE_KEYS: usize = 500;
const PAGE_BYTES: usize = 1_000_000;
/// The pause after a page, unless the interval is shorter.
const PAGE_PAUSE: Duration = Duration::from_secs(1);
/// The intervals between two passes.
const PASS_PAUSE: u32 = 10;
/// The lowest key, and as the end of a range none.
const ZERO: Bytes = Bytes::from_static(&[0]);

impl Trial {
    /// Compares the hashes of the compactions after `hashed`, and advances that.
    pub(super) async fn compare_hashes(
        &self,
        voter: &Voter<'_>,
        hashed: &mut i64,
    ) -> Result<(), Status> {
        let mut hashes = self.member.handle().latest().kv.compaction_hashes().to_vec();
        hashes.retain(|it| it.revision > *hashed && it.revision > 0);
        for mine in hashes {
            // A voter that lacks the hash would compute one, for as long as it can read the revision.
            let revision = mine.revision;
            let probe =
                pb::RangeRequest { key: ZERO, revision, serializable: true, ..Default::default() };
            if unless_compacted(voter.range(probe).await)?.is_some() {
                break;
            }
            let theirs = unless_compacted(voter.hash_kv(pb::HashKvRequest { revision }).await)?;
            *hashed = revision;
            let Some(theirs) = theirs.filter(|it| it.compact_revision == mine.compacted) else {
                continue;
            };
            let mut record = self.record.borrow_mut();
            record.counts.hashes_compared += 1;
            record.has_compared_own_write |= revision > record.snapshot_revision;
            if theirs.hash != mine.hash {
                record.counts.hashes_different += 1;
                record.first_hash.get_or_insert((voter.url.clone(), revision));
                let fields = [("voter", voter.url.as_str().into()), ("revision", revision.into())];
                self.logger.error("the shadow's hash differs from a voter's", &fields);
            }
        }
        Ok(())
    }

    /// Passes over all keys, with each voter in turn. After an error the next voter continues the pass.
    pub(super) async fn compare_keys_periodically(&self) {
        let mut from = ZERO;
        for address in self.voters.addresses.iter().cycle() {
            if !self.may_read_from(address) {
                sleep(PAGE_PAUSE.min(self.options.interval)).await;
            } else if let Err(status) = self.finish_pass(address, &mut from).await {
                self.comparison_error.replace(Some(format!(
                    "{}: {}",
                    address.url(),
                    status.message()
                )));
                sleep(self.options.interval).await;
            } else {
                from = ZERO;
                self.record.borrow_mut().counts.passes += 1;
                self.save();
                sleep(self.options.interval * PASS_PAUSE).await;
            }
        }
    }

    /// The leader is spared if a follower answers.
    fn may_read_from(&self, address: &Address) -> bool {
        let survey = self.survey.borrow();
        let followers = || survey.members.iter().filter(|it| it.role == FOLLOWER);
        survey.has_caught_up
            && (followers().count() == 0 || followers().any(|it| it.member == address.url()))
    }

    async fn finish_pass(&self, address: &Address, from: &mut Bytes) -> Result<(), Status> {
        let voter = self.voters.connect(address).await?;
        while let Some(next) = self.compare_page(&voter, from.clone()).await? {
            *from = next;
            sleep(PAGE_PAUSE.min(self.options.interval)).await;
        }
        Ok(())
    }

    /// Compares a page at the voter's revision. Returns the first key of the next page.
    async fn compare_page(&self, voter: &Voter<'_>, from: Bytes) -> Result<Option<Bytes>, Status> {
        let revision =
            voter.status_in(self.cluster_id()).await?.header.unwrap_or_default().revision;
        let (mine, next) = self.own_page(from.clone(), revision).await.map_err(refusal::status)?;
        // etcd visits all keys of a range whatever the limit, so the range ends with the page.
        let range = pb::RangeRequest {
            key: from,
            range_end: next.clone().unwrap_or(ZERO),
            limit: mine.len() as i64 + 1,
            revision,
            serializable: true,
            ..Default::default()
        };
        let theirs = voter.range(range).await?;
        self.comparison_error.take();
        let copied = self.record.borrow().snapshot_revision;
        self.record.borrow_mut().has_compared_own_write |=
            theirs.kvs.iter().any(|it| it.mod_revision > copied);
        self.record_page(mine.len(), differences(&mine, &theirs, &voter.url));
        Ok(next)
    }

    async fn own_page(
        &self,
        from: Bytes,
        revision: i64,
    ) -> Result<(Vec<Record>, Option<Bytes>), Refusal> {
        // This includes all that the voter had applied. If it lacks the revision, the shadow has missed a write.
        let kv = self.member.handle().read().await?.kv;
        let range = Range { revision: revision.min(kv.revision()), ..Range::of(Keys::From(from)) };
        let (mut page, mut bytes) = (Vec::new(), 0);
        for found in kv.page(&range, None, PAGE_KEYS + 1)?.records {
            if page.len() == PAGE_KEYS || bytes >= PAGE_BYTES {
                // A slice would keep the record's file on the disk.
                return Ok((page, Some(Bytes::copy_from_slice(record::key_of(&found)))));
            }
            bytes += found.len();
            page.push(found);
        }
        Ok((page, None))
    }

    /// One wrong result shifts the revisions of all later writes, so the earliest difference is nearest to the cause.
    fn record_page(&self, keys: usize, differences: Vec<KeyDifference>) {
        let mut record = self.record.borrow_mut();
        record.counts.keys_compared += keys as u64;
        record.counts.keys_different += differences.len() as u64;
        if let Some(first) = differences.into_iter().min_by_key(|it| it.revision)
            && record.first_key.as_ref().is_none_or(|known| first.revision < known.revision)
        {
            let fields = [("key", first.key.clone().into()), ("revision", first.revision.into())];
            self.logger.error("a key of the shadow differs from a voter's", &fields);
            record.first_key = Some(first);
            drop(record);
            self.save();
        }
    }
}

fn unless_compacted<T>(response: Result<T, Status>) -> Result<Option<T>, Status> {
    match response {
        Err(status) if status.message() == refusal::status(Refusal::Compacted).message() => {
            Ok(None)
        }
        response => response.map(Some),
    }
}

fn differences(mine: &[Record], theirs: &pb::RangeResponse, voter: &str) -> Vec<KeyDifference> {
    let mut pairs: BTreeMap<&[u8], [Option<Fields<'_>>; 2]> =
        theirs.kvs.iter().map(|it| (&it.key[..], [None, Some(fields(it))])).collect();
    // A response that the limit has cut says nothing about later keys.
    let last = theirs.kvs.last().filter(|_| theirs.more).map(|it| &it.key[..]);
    let mine = mine.iter().filter_map(|it| record::decode(it));
    for own in mine.take_while(|it| last.is_none_or(|last| it.key <= last)) {
        pairs.entry(own.key).or_default()[0] = Some(own);
    }
    let different = pairs.into_iter().filter(|(_, [mine, theirs])| mine != theirs);
    let describe = |(key, pair): (&[u8], [Option<Fields<'_>>; 2])| {
        let how = match pair {
            [None, _] => "the shadow lacks it",
            [_, None] => "the voter lacks it",
            [Some(mine), Some(theirs)] if mine.value != theirs.value => "its value differs",
            [Some(mine), Some(theirs)] if mine.lease != theirs.lease => "its lease differs",
            _ => "its revisions or version differ",
        };
        let revision = pair.iter().flatten().map(|it| it.modified).fold(0, i64::max);
        let key = quoted(key);
        let key = Some(key[1..key.len() - 1].to_owned());
        KeyDifference { key, revision, how: how.to_owned(), voter: voter.to_owned() }
    };
    different.map(describe).collect()
}

fn fields(pair: &mvccpb::KeyValue) -> Fields<'_> {
    Fields {
        key: &pair.key,
        create: pair.create_revision,
        modified: pair.mod_revision,
        version: pair.version,
        value: &pair.value,
        lease: LeaseId(pair.lease),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;

    #[test]
    fn keys_are_compared_as_far_as_the_voter_has_answered() {
        let pair =
            |(key, value, mod_revision): (&'static str, &'static str, i64)| mvccpb::KeyValue {
                key: key.into(),
                value: value.into(),
                mod_revision,
                ..Default::default()
            };
        let mine = [("a", "1", 2), ("c", "1", 3), ("d", "1", 5), ("e", "1", 7)];
        let mine = mine.map(|it| Record::from(pair(it).encode_to_vec()));
        let theirs = [("a", "1", 2), ("b\n", "1", 4), ("c", "2", 9), ("d", "1", 6)].map(pair);
        let found = |more| {
            let response = pb::RangeResponse { kvs: theirs.to_vec(), more, ..Default::default() };
            let line =
                |it: KeyDifference| format!("{} {} {}", it.key.unwrap(), it.revision, it.how);
            differences(&mine, &response, "").into_iter().map(line).collect::<Vec<_>>()
        };
        let all = [
            r"b\n 4 the shadow lacks it",
            "c 9 its value differs",
            "d 6 its revisions or version differ",
            "e 7 the voter lacks it",
        ];
        assert_eq!(found(false), all);
        assert_eq!(found(true), all[..3]);
    }
}
