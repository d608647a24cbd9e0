//! Compressed archives: they are small, stay readable, and a damaged object is refused within bounds.

use crate::archive::{
    archive_url, assert_intact, damage, first_piece, name_of, objects, runs, unpack,
    wait_for_revision,
};
use crate::encryption::keygen;
use keel_core::archive::{COMPRESSED_RUN_HEADER, DECOMPRESSED_BYTES_MAX};
use keel_storage::compression::{compress, decompress};
use keel_testing::files::{self, temp_dir};
use keel_testing::server::Server;
use keel_testing::tool::etcdutl;
use keel_testing::{assert_contains, ours};

#[test]
fn objects_are_compressed_before_they_are_encrypted() {
    let dir = temp_dir();
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let (public, identity) = keygen(dir, "key");
    let (archive, to) = (format!("--archive-url={url}"), format!("--archive-recipients={public}"));
    let mut server = Server::start_with(&ours(), &[&archive, &to, "--archive-interval=1s"]);
    let value = "status: Running. ".repeat(5000);
    server.ctl().ok(&["put", "key", &value]);
    wait_for_revision(dir, 2, &[&identity]);
    server.ctl().ok("del key");
    server.ctl().ok(&["put-back", &url, "key", "--revision=2", &identity]);
    assert_eq!(server.ctl().ok("get key --print-value-only"), format!("{value}\n"));
    server.stop_cleanly();
    let stored: usize = objects(dir).iter().map(|object| files::read(object).len()).sum();
    assert!(stored < value.len() / 4, "the archive has {stored} bytes");
}

#[test]
fn compression_can_be_turned_off() {
    let dir = temp_dir();
    let (dir, archive) = (dir.path(), format!("--archive-url={}", archive_url(dir.path())));
    let flags = [&archive, "--archive-interval=1s", "--archive-compression=false"];
    let mut server = Server::start_with(&ours(), &flags);
    server.ctl().ok(&["put", "key", &"status: Running. ".repeat(100)]);
    wait_for_revision(dir, 2, &[]);
    server.stop_cleanly();
    assert!(runs(dir).iter().all(|run| files::read(run).starts_with(b"keel.run\x01")));
    assert!(decompress(&files::read(first_piece(dir))).is_none());
}

#[test]
fn an_archive_of_format_2_stays_readable() {
    let dir = temp_dir();
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    unpack("archive-2.tar.gz", dir);
    assert_intact(&etcdutl(dir), &url);
    assert_contains(&etcdutl(dir).ok(&["archive", "status", &url, "-w=json"]), "\"format\":2");
    etcdutl(dir).ok(&["archive", "restore", &url, "--data-dir=restored"]);
    // The fixture also holds the hash and the revision that its server reported.
    let expected = String::from_utf8(files::read(dir.join("hashkv"))).expect("it is text");
    assert_contains(&etcdutl(dir).ok("hashkv restored"), expected.trim());
}

/// A frame of 128 KiB that holds 4 GiB of zeros, and states any size or none.
fn oversized_frame(stated: Option<u64>) -> Vec<u8> {
    const MAGIC: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];
    const WINDOW: u8 = 0x58;
    // Each repeats one byte 131,072 times.
    const BLOCK: &[u8] = &[2, 0, 0x10, 0];
    const LAST_BLOCK: &[u8] = &[3, 0, 0x10, 0];
    let header = match stated {
        Some(size) => [&[0xc0, WINDOW][..], &size.to_le_bytes()].concat(),
        None => vec![0, WINDOW],
    };
    [MAGIC, &header, &BLOCK.repeat(32_767), LAST_BLOCK].concat()
}

#[test]
fn an_object_that_would_inflate_beyond_the_limit_is_damaged() {
    let dir = temp_dir();
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    unpack("archive-2.tar.gz", dir);
    let run = runs(dir).pop().expect("the archive has runs");
    for (object, header) in [(run, COMPRESSED_RUN_HEADER), (first_piece(dir), &[])] {
        let expected = format!("{} is damaged", name_of(&object));
        for stated in [None, Some(1 << 32), Some(DECOMPRESSED_BYTES_MAX as u64)] {
            let frame = oversized_frame(stated);
            assert!(decompress(&frame).is_none(), "{stated:?}");
            files::write(&object, [header, &frame].concat());
            assert_contains(&damage(dir, &url), &expected);
            assert_contains(&etcdutl(dir).fails(&["archive", "restore", &url]), &expected);
        }
    }
}

#[test]
fn a_frame_keeps_to_its_room_and_never_yields_other_bytes() {
    let plain = "status: Running. ".repeat(50);
    let frame = compress(plain.as_bytes(), plain.len()).expect("it shrinks");
    assert_eq!(decompress(&frame).expect("it is intact"), plain);
    assert_eq!(compress(&frame, frame.len()), None);
    for at in 0..frame.len() {
        let mut changed = frame.clone();
        changed[at] ^= 1;
        assert!(decompress(&changed).is_none_or(|it| it == plain), "byte {at}");
        assert_eq!(decompress(&frame[..at]), None, "cut at {at}");
    }
}
