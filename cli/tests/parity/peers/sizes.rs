//! etcd judges the size of what keel writes for it, since its quota counts every page of the file.

use crate::rollback::{replace, write};
use crate::workload::Random;
use crate::{start, with_peers, with_release};
use keel_testing::calls::{ask, sized_put_request, status, txn_request};
use keel_testing::files::{self, temp_dir};
use keel_testing::ours;
use keel_testing::releases::RELEASES;
use keel_testing::seeds;
use keel_testing::server::Server;
use keel_testing::tool::Tool;
use keel_testing::wait::until;
use keel_wire::files::bbolt::{Db, PAGE};
use keel_wire::files::wal::{Wal, WalRecord};
use keel_wire::messages::pb::{authpb, etcdserverpb as pb};
use std::fs::File;
use std::ops::Range;
use std::path::Path;
use std::time::SystemTime;

/// The largest request that etcd takes by default, less some room for its other fields.
const REQUEST_BYTES: usize = 1_500_000;
const TXN_OPS: usize = 128;

fn random(seed: u64) -> Random {
    Random::new((seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// The lengths of keys or values: one to four kinds, in turn or in any order.
#[derive(Debug)]
struct Lengths {
    kinds: Vec<Range<u64>>,
    is_in_turn: bool,
    drawn: usize,
}

impl Lengths {
    fn up_to(max: u64, random: &mut Random) -> Lengths {
        let count = if random.chance(40) { 1 } else { 2 + random.below(3) };
        let mut kind = || {
            let low = match random.below(3) {
                // Just below or above a fraction of one to three pages.
                0 => (1 + random.below(3)) * 4096 / (1 + random.below(4)) - random.below(120),
                _ => {
                    let scale = 1 << random.below(u64::from(max.ilog2()) + 1);
                    scale + random.below(scale)
                }
            };
            let spread = [0, 0, low / 20, low][random.below(4) as usize];
            low.min(max)..(low + spread).min(max) + 1
        };
        Lengths {
            kinds: (0..count).map(|_| kind()).collect(),
            is_in_turn: random.chance(50),
            drawn: 0,
        }
    }

    fn next(&mut self, random: &mut Random) -> usize {
        self.drawn += 1;
        let nth = if self.is_in_turn { self.drawn } else { random.below(12) as usize };
        let kind = &self.kinds[nth % self.kinds.len()];
        (kind.start + random.below(kind.end - kind.start)) as usize
    }
}

/// Puts of generated sizes.
#[derive(Debug)]
struct Puts {
    random: Random,
    keys: Lengths,
    values: Lengths,
    /// The ids of the leases are 1 and so on.
    leases: u64,
}

impl Puts {
    fn new(mut random: Random, key_max: u64, value_max: u64) -> Puts {
        let keys = Lengths::up_to(key_max, &mut random);
        let values = Lengths::up_to(value_max, &mut random);
        Puts { random, keys, values, leases: 0 }
    }

    fn next(&mut self, number: u64) -> pb::PutRequest {
        let key = format!("{number}/") + &"k".repeat(self.keys.next(&mut self.random) - 1);
        let lease = self.random.below(self.leases + 1).cast_signed();
        pb::PutRequest { lease, ..sized_put_request(&key, self.values.next(&mut self.random)) }
    }
}

fn bytes_of(put: &pb::PutRequest) -> usize {
    put.key.len() + put.value.len() + 32
}

/// Sends puts in transactions of about so many bytes.
fn batches(puts: Vec<pb::PutRequest>, bytes: usize) -> Vec<pb::TxnRequest> {
    let (mut batches, mut room) = (Vec::<Vec<_>>::new(), 0);
    for put in puts {
        if bytes_of(&put) > room || batches.last().is_some_and(|it| it.len() == TXN_OPS) {
            batches.push(Vec::new());
            room = bytes;
        }
        room = room.saturating_sub(bytes_of(&put));
        batches.last_mut().expect("one was begun").push(put);
    }
    batches.into_iter().map(txn_request).collect()
}

/// Snapshots for peers come from the same function as these two files.
#[test]
fn no_database_of_ours_is_larger_than_after_etcds_defragmentation() {
    with_peers(async |etcd| {
        for seed in seeds(0..8) {
            let (dir, flags) = (temp_dir(), ["--unsafe-no-fsync", "--etcd-rollback=3.7"]);
            let mut member = start("member", &ours(), dir.path(), &flags).await;
            let puts = fill(member.endpoint(), seed).await;
            let saved = dir.path().join("saved/member/snap");
            files::create_dir_all(&saved);
            member.unhurried_ctl().in_dir(&saved).ok("snapshot save db");
            member.stop_cleanly();
            for data in [member.data_dir(), dir.path().join("saved")] {
                let written = used_bytes(&data);
                Tool::new(&etcd.etcdutl).in_dir(&data).ok("defrag --data-dir .");
                let etcds = used_bytes(&data);
                println!("seed {seed}: {written} bytes, and {etcds} in etcd's file");
                assert!(written <= etcds, "seed {seed}: {puts:?}");
            }
        }
    });
}

/// What the quota counts of the database in a data directory.
fn used_bytes(data: &Path) -> u64 {
    let file = files::read(data.join("member/snap/db"));
    Db::open(&file).expect("the database is intact").high_water() * PAGE as u64
}

/// Writes users, leases, keys and tombstones, and may compact some of them.
async fn fill(addr: &str, seed: u64) -> Puts {
    let mut random = random(seed);
    let mut few = |most: u64| if random.chance(50) { random.below(most) } else { 0 };
    let (users, leases, deletions) = (few(60), few(300), few(10));
    // etcd's defragmentation commits after each 10,000 records.
    let count = [3, 30, 300, 3000, 25_000][random.below(5) as usize];
    let (count, mut names) = (1 + random.below(count), Lengths::up_to(1000, &mut random));
    for nth in 0..users {
        let name = nth.to_string() + &"u".repeat(names.next(&mut random));
        let options = Some(authpb::UserAddOptions { no_password: true });
        ask(addr, &pb::AuthUserAddRequest { name, options, ..Default::default() }).await;
    }
    for id in 1..=leases.cast_signed() {
        ask(addr, &pb::LeaseGrantRequest { id, ttl: 9999 }).await;
    }
    let (key_max, compacts) = (if random.chance(80) { 100 } else { 10_000 }, random.chance(30));
    let value_max = (40_000_000 / count).min(REQUEST_BYTES as u64 - 2 * key_max);
    let (mut puts, mut bytes) = (Puts { leases, ..Puts::new(random, key_max, value_max) }, 0);
    let all = (0..count).map(|number| puts.next(number)).take_while(|put| {
        bytes += bytes_of(put);
        bytes < 8_000_000
    });
    let all = batches(all.collect(), REQUEST_BYTES);
    for txn in &all {
        let revision = ask(addr, txn).await.header.unwrap_or_default().revision;
        if puts.random.below(all.len() as u64) < deletions {
            let from = 1 + puts.random.below(8);
            let [key, range_end] = [from, from + 1].map(|digit| digit.to_string().into());
            ask(addr, &pb::DeleteRangeRequest { key, range_end, prev_kv: false }).await;
            if compacts {
                ask(addr, &pb::CompactionRequest { revision, physical: true }).await;
            }
        }
    }
    puts
}

/// The kill comes at the worst moment: just before a new database would have taken the place of the old one.
#[test]
fn etcd_takes_writes_under_the_same_quota_after_any_load_and_a_kill() {
    const QUOTA: u64 = 16 << 20;
    for seed in seeds(0..3) {
        let version = RELEASES[seed as usize % RELEASES.len()];
        with_release(version, async |etcd| {
            let (dir, mut random) = (temp_dir(), random(seed));
            let percent = [85, 30 + random.below(55)][seed as usize % 2];
            // etcd itself needs room for the history between two compactions.
            let turns = 1 + random.below(100 - percent);
            let quota = format!("--quota-backend-bytes={QUOTA}");
            let flags = [&quota, "--max-wals=0", "--unsafe-no-fsync"];
            let mut member = start("member", &etcd.etcd, dir.path(), &flags).await;
            let mut load = Overwrites::new(Puts::new(random, 1, 30_000), QUOTA / 400, turns);
            load.fill(&member, QUOTA * percent / 100).await;
            member.stop();

            replace(&mut member, &ours(), &flags).await;
            let (snap, old) = (member.data_dir().join("member/snap"), dir.path().join("old"));
            load.run_until_renewal(&member).await;
            files::copy_dir(&snap, &old);
            load.run_until_renewal(&member).await;
            member.kill();
            files::remove_dir_all(&snap);
            files::rename(&old, &snap);
            cut_at_newest_snapshot(&member.data_dir().join("member/wal"));

            let before = used_bytes(&member.data_dir()) * 100 / QUOTA;
            replace(&mut member, &etcd.etcd, &flags).await;
            write(&member, 10).await;
            let after = status(member.endpoint()).await.db_size.cast_unsigned() * 100 / QUOTA;
            println!(
                "seed {seed}: {percent}% in etcd {version}, {before}% in ours, {after}% after the replay"
            );
            assert!(after < 100, "seed {seed}: {load:?}");
        });
    }
}

fn cut_at_newest_snapshot(dir: &Path) {
    let logs = files::list(dir).into_iter().filter_map(|path| {
        Some((path.file_name()?.to_str()?.to_owned(), files::read(&path).into()))
    });
    let wal = Wal::read(logs).expect("the log is intact");
    let newest = wal.records.iter().rfind(|(.., record)| matches!(record, WalRecord::Snapshot(_)));
    let (file, at, _) = newest.expect("the log has a snapshot");
    let path = dir.join(&wal.files[*file]);
    let log = File::options().write(true).open(path).expect("the file was read");
    log.set_len(*at).expect("the file can be cut");
}

/// A store of constant size, whose keys get new values in a scattered order.
#[derive(Debug)]
struct Overwrites {
    puts: Puts,
    turn_bytes: usize,
    turns_per_compaction: u64,
    keys: u64,
    written: u64,
}

impl Overwrites {
    fn new(mut puts: Puts, turn_bytes: u64, turns_per_compaction: u64) -> Overwrites {
        // A quota of smaller ones would take too long to fill.
        for kind in puts.values.kinds.iter_mut().filter(|kind| kind.start < 300) {
            *kind = kind.start + 300..kind.end + 300;
        }
        Overwrites {
            puts,
            turn_bytes: turn_bytes as usize,
            turns_per_compaction,
            keys: 0,
            written: 0,
        }
    }

    /// Writes one transaction. Returns its revision.
    async fn turn(&mut self, member: &Server, key: impl Fn(u64) -> u64) -> i64 {
        let mut puts = Vec::new();
        while puts.iter().map(bytes_of).sum::<usize>() < self.turn_bytes && puts.len() < TXN_OPS {
            puts.push(self.puts.next(key(self.written)));
            self.written += 1;
        }
        ask(member.endpoint(), &txn_request(puts)).await.header.unwrap_or_default().revision
    }

    /// Adds keys until etcd's database has this size.
    async fn fill(&mut self, member: &Server, bytes: u64) {
        while status(member.endpoint()).await.db_size.cast_unsigned() < bytes {
            let revision = self.turn(member, |nth| nth).await;
            // etcd commits for a compaction, and only then knows its size.
            ask(member.endpoint(), &pb::CompactionRequest { revision, physical: false }).await;
        }
        self.keys = self.written;
    }

    /// Writes until the member begins a new database, and waits until that is in place.
    async fn run_until_renewal(&mut self, member: &Server) {
        let (snap, keys) = (member.data_dir().join("member/snap"), self.keys);
        let database =
            || -> Option<SystemTime> { snap.join("db").metadata().ok()?.modified().ok() };
        let count = |end: &str| {
            files::list(&snap).iter().filter(|it| it.to_string_lossy().ends_with(end)).count()
        };
        let old = database();
        for turn in (1..).take_while(|_| database() == old && count(".tmp") == 0) {
            // The factor is a prime above the number of keys.
            let revision = self.turn(member, |nth| nth * 1_000_003 % keys).await;
            if turn % self.turns_per_compaction == 0 {
                ask(member.endpoint(), &pb::CompactionRequest { revision, physical: true }).await;
            }
        }
        let is_in_place = async || database() != old && count(".snap") == 1 && count(".tmp") == 0;
        until("the new database is in place", is_in_place).await;
    }
}
