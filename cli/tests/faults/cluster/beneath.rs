//! A disk that lost data which the file system still has in memory.

use keel_testing::calls::{ask, put, range_request};
use keel_testing::disks::{FreezableDisk, freezable_disk};
use keel_testing::server::{Server, alone};
use keel_testing::tool::Tool;
use keel_testing::{block_on, files, ours};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const SECTOR: usize = 512;
/// The first bytes of each batch in the log.
const HEAD: &[u8] = b"lkb1";

/// After a failed sync the kernel may still show data that never reached the disk. A member that
/// relied on it at its start would acknowledge it.
#[test]
fn what_only_the_page_cache_holds_is_no_part_of_the_log() {
    let disk = freezable_disk();
    block_on(async {
        let dir = disk.path();
        let mut server = Server::launch(alone(&ours(), &dir, &[])).await;
        for key in ["on-the-disk", "in-the-cache"] {
            put(server.endpoint(), key, "v").await;
        }
        server.kill();
        let seen = wipe_beneath(&disk, &dir.join("data/member/log"), b"in-the-cache");
        assert!(seen, "what is in the cache only is still seen");
        server.revive().await;
        let all = range_request("\0", "\0");
        let range = ask(server.endpoint(), &all).await;
        let keys: Vec<&[u8]> = range.kvs.iter().map(|kv| &kv.key[..]).collect();
        assert_eq!(keys, [b"on-the-disk"], "it goes on from what is on the disk");
    });
}

/// Erases the batch of the log that contains `words`, and everything after it, on the disk below
/// the file system. Returns whether a read still shows it.
fn wipe_beneath(disk: &FreezableDisk, log: &Path, words: &[u8]) -> bool {
    let paths = files::list(log);
    let holds = |path: &&PathBuf| place(&files::read(path), words).is_some();
    let path = paths.iter().find(holds).expect("a segment holds the words");
    let seen = files::read(path);
    let at = place(&seen, words).expect("it was just seen");
    let heads = (0..=at / SECTOR).rev().map(|sector| sector * SECTOR);
    let from = heads.into_iter().find(|&from| seen[from..].starts_with(HEAD)).expect("a batch");
    let end = seen.iter().rposition(|&byte| byte != 0).expect("it is written") / SECTOR + 1;
    let image = fs::OpenOptions::new().write(true).open(disk.image());
    let image = image.expect("the file that is the disk");
    for sector in from / SECTOR..end {
        let at = disk_offset(path, sector * SECTOR);
        image.write_all_at(&[0; SECTOR], at).expect("the file can be written");
    }
    image.sync_all().expect("the file can be written");
    files::read(path) == seen
}

fn place(bytes: &[u8], words: &[u8]) -> Option<usize> {
    bytes.windows(words.len()).rposition(|window| window == words)
}

/// The offset on the disk of a byte in a file.
fn disk_offset(path: &Path, at: usize) -> u64 {
    let text = Tool::new("filefrag").args("-v -b512").ok(&[path]);
    let sector = (at / SECTOR) as u64;
    let extent = |line: &str| {
        // ` 0:        0..    8191:     270336..    278527:   8192: …`
        let number = |text: &str| text.trim().parse::<u64>().ok();
        let mut parts = line.split(':').skip(1);
        let (logical, physical) = (parts.next()?, parts.next()?);
        let (first, last) = logical.split_once("..")?;
        let (start, _) = physical.split_once("..")?;
        let (first, last, start) = (number(first)?, number(last)?, number(start)?);
        (first..=last).contains(&sector).then(|| start + sector - first)
    };
    let found = text.lines().find_map(extent).expect("the segment has blocks");
    found * SECTOR as u64 + (at % SECTOR) as u64
}
