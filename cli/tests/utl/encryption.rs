//! Encrypted archives and snapshots: servers have public keys only, and a missing key is no damage.

use crate::archive::{archive_url, wait_for_revision};
use age::secrecy::ExposeSecret;
use base64::prelude::{BASE64_STANDARD, Engine};
use keel_testing::files::{self, temp_dir};
use keel_testing::server::{Launch, Server};
use keel_testing::tool::{ToolOutput, etcdutl};
use keel_testing::{assert_contains, ours, strs};
use std::fs;
use std::path::Path;

/// Writes a new secret key into a file. Returns its public key, and the flag that names the file.
#[expect(deprecated, reason = "X25519 keys are what `age-keygen` makes by default")]
pub(crate) fn keygen(dir: &Path, name: &str) -> (String, String) {
    let (key, path) = (age::x25519::Identity::generate(), dir.join(name));
    files::write(&path, key.to_string().expose_secret());
    (key.to_public().to_string(), format!("--identity={}", path.display()))
}

/// The contents of all files below a path.
fn contents(path: &Path) -> Vec<Vec<u8>> {
    match fs::read_dir(path) {
        Ok(all) => all
            .flat_map(|entry| contents(&entry.expect("the directory can be listed").path()))
            .collect(),
        Err(_) => vec![files::read(path)],
    }
}

#[track_caller]
fn assert_lacks_key(out: ToolOutput, part: &str) {
    let said = out.printed();
    assert_eq!(out.status.code(), Some(3), "{said}");
    assert!(said.contains(part) && !said.contains("damaged"), "{said}");
}

#[test]
fn an_archive_is_read_with_its_secret_keys_also_after_they_change() {
    let dir = temp_dir();
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let [old, spare, new] = ["old", "spare", "new"].map(|name| keygen(dir, name));
    let recipients = dir.join("recipients");
    files::write(&recipients, format!("{}\r\n{}\r\n", old.0, spare.0));
    let (archive, to) =
        (format!("--archive-url={url}"), format!("--archive-recipients={}", recipients.display()));
    let mut server = Server::start_with(&ours(), &[&archive, &to, "--archive-interval=1s"]);
    server.ctl().ok(&["put", "a", "first secret"]);
    wait_for_revision(dir, 2, &[&old.1]);
    server.stop_cleanly();
    files::write(&recipients, format!("{}\n{}", new.0, spare.0));
    server.respawn().ready_blocking();
    server.ctl().ok(&["put", "a", "second secret"]);
    wait_for_revision(dir, 3, &[&spare.1]);

    assert_all_objects_are_encrypted(dir);
    let verified = etcdutl(dir).ok(&["archive", "verify", &url, &old.1, &new.1]);
    assert!(verified.starts_with("intact: "), "{verified}");
    let status = etcdutl(dir).ok(&["archive", "status", &url]);
    assert!(status.lines().count() == 2 && status.ends_with(" or later\n"), "{status}");
    assert_reading_needs_a_key(dir, &old.1);
    let put_back = ["put-back", &url, "a", "--revision=2", "--overwrite"];
    assert_lacks_key(server.ctl().run(&put_back), "is encrypted");
    server.ctl().ok(&[&put_back[..], &[&spare.1]].concat());
    assert_eq!(server.ctl().ok("get a --print-value-only"), "first secret\n");
}

#[test]
fn no_clear_object_follows_encrypted_ones() {
    const REFUSAL: &str = "is encrypted, and this member has no --archive-recipients";
    let dir = temp_dir();
    let dir = dir.path();
    let (public, identity) = keygen(dir, "key");
    let archive = [format!("--archive-url={}", archive_url(dir)), "--archive-interval=1s".into()];
    let mut server = Server::start_with(&ours(), &strs(&archive));
    let without_key = server.launch.clone();
    let with_key = without_key.clone().with_flags(&[format!("--archive-recipients={public}")]);
    let mut restart = |launch: &Launch, logged: &str| {
        server.stop_cleanly();
        server.launch = launch.clone();
        server.respawn().ready_blocking();
        server.ctl().ok("put a secret");
        server.wait_for_log_blocking(logged);
        server.stop_cleanly();
    };
    let objects = || contents(&dir.join("archive"));

    // The checkpoint is clear, so only the label tells.
    wait_for_revision(dir, 1, &[]);
    restart(&with_key, "continuing the archive");
    let before = objects();
    restart(&without_key, REFUSAL);
    assert!(objects() == before, "the archive has changed");
    restart(&with_key, "continuing the archive");
    wait_for_revision(dir, 4, &[&identity]);

    // Versions up to 0.6.0 have left no label.
    files::remove_dir_all(dir.join("archive"));
    restart(&with_key, "archived a checkpoint");
    files::remove_file(files::list(&dir.join("archive"))[0].join("labels/encrypted-age"));
    restart(&without_key, REFUSAL);

    // A restore gives the cluster another id.
    let restored = Launch { dir: dir.join("restored"), ..without_key.clone() };
    files::create_dir_all(&restored.dir);
    let restored = restored.with_flags(&["--initial-cluster-token=restored"]);
    restart(&restored, REFUSAL);
    assert_all_objects_are_encrypted(dir);

    let elsewhere = format!("--archive-url={}", archive_url(&dir.join("clear")));
    restart(&without_key.with_flags(&[elsewhere]), "archived a checkpoint");
}

fn assert_all_objects_are_encrypted(dir: &Path) {
    let mut objects = contents(&dir.join("archive"));
    objects.retain(|object| !object.is_empty());
    assert!(
        objects.len() > 2 && objects.iter().all(|it| it.starts_with(b"age-encryption.org/v1\n"))
    );
}

/// `outdated` is the flag for a secret key that opens only the older objects.
fn assert_reading_needs_a_key(dir: &Path, outdated: &str) {
    let url = archive_url(dir);
    for command in [
        &["archive", "verify", &url][..],
        &["archive", "restore", &url],
        &["archive", "changes", &url],
        &["archive", "status", &url, "--exact"],
        &["inspect", "history", &url, "a"],
    ] {
        assert_lacks_key(etcdutl(dir).run(command), "is encrypted: name the file");
        assert_lacks_key(etcdutl(dir).run(&[command, &[outdated]].concat()), "to another key");
    }
}

#[test]
fn a_snapshot_is_encrypted_and_read_by_its_url() {
    let dir = temp_dir();
    let dir = dir.path();
    let [(public, identity), (_, other)] = ["key", "other"].map(|name| keygen(dir, name));
    let server = Server::start(&ours());
    server.ctl().ok(&["put", "/registry/a", "a secret"]);
    let url = format!("file://{}/s.age", dir.display());
    server.ctl().ok(&["snapshot", "save", &url, "--recipient", &public]);
    server.ctl().ok("del /registry/a");

    assert_lacks_key(etcdutl(dir).run(&["snapshot", "status", &url]), "s.age is encrypted: ");
    assert_lacks_key(etcdutl(dir).run(&["hashkv", "s.age", &other]), "to another key");
    server.ctl().ok(&["put-back", &url, "/registry/a", &identity]);
    assert_eq!(server.ctl().ok("get /registry/a --print-value-only"), "a secret\n");
    let bump = ["--data-dir=bumped", "--bump-revision=9", "--mark-compacted"];
    for (flags, warns) in [(&["--data-dir=plain"][..], true), (&bump, false)] {
        let out = etcdutl(dir).run(&[&["snapshot", "restore", &url, &identity], flags].concat());
        let log = out.stderr;
        assert!(out.status.success() && log.contains("a Kubernetes cluster") == warns, "{log}");
    }

    armor_is_read_and_a_cut_is_damage(dir, &identity);
}

fn armor_is_read_and_a_cut_is_damage(dir: &Path, identity: &str) {
    let saved = files::read(dir.join("s.age"));
    let lines: String = saved.chunks(48).map(|it| BASE64_STANDARD.encode(it) + "\r\n").collect();
    let armored =
        format!("-----BEGIN AGE ENCRYPTED FILE-----\n{lines}-----END AGE ENCRYPTED FILE-----\n");
    files::write(dir.join("s.pem"), armored);
    let status = |file: &str| etcdutl(dir).ok(&["snapshot", "status", file, identity]);
    assert_eq!(status("s.pem"), status("s.age"));
    files::write(dir.join("cut.age"), &saved[..saved.len() - 1]);
    let error = etcdutl(dir).fails(&["snapshot", "status", "cut.age", identity]);
    assert_contains(&error, "cut.age is damaged");
}
