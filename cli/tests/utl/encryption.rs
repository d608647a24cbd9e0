//! Encrypted archives and snapshots: servers have public keys only, and a missing key is no damage.

use crate::lines::{archive_url, wait_for_revision};
use crate::put_back::{self, ctl};
use crate::{output, utl};
use age::secrecy::ExposeSecret;
use base64::prelude::{BASE64_STANDARD, Engine};
use keel_testing::ours;
use keel_testing::server::Server;
use std::fs;
use std::path::Path;
use std::process::Output;

/// Writes a new secret key into a file. Returns its public key, and the flag that names the file.
#[expect(deprecated, reason = "X25519 keys are what `age-keygen` makes by default")]
pub(crate) fn keygen(dir: &Path, name: &str) -> (String, String) {
    let (key, path) = (age::x25519::Identity::generate(), dir.join(name));
    fs::write(&path, key.to_string().expose_secret()).expect("there is room");
    (key.to_public().to_string(), format!("--identity={}", path.display()))
}

/// The contents of all files below a path.
fn contents(path: &Path) -> Vec<Vec<u8>> {
    match fs::read_dir(path) {
        Ok(all) => all.flat_map(|entry| contents(&entry.expect("an entry").path())).collect(),
        Err(_) => vec![fs::read(path).expect("it can be read")],
    }
}

#[track_caller]
fn assert_lacks_key(out: Output, part: &str) {
    let said = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
    assert_eq!(out.status.code(), Some(3), "{said}");
    assert!(said.contains(part) && !said.contains("damaged"), "{said}");
}

#[test]
fn an_archive_is_read_with_its_secret_keys_also_after_they_change() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let [old, spare, new] = ["old", "spare", "new"].map(|name| keygen(dir, name));
    let recipients = dir.join("recipients");
    fs::write(&recipients, format!("{}\r\n{}\r\n", old.0, spare.0)).expect("there is room");
    let (archive, to) =
        (format!("--archive-url={url}"), format!("--archive-recipients={}", recipients.display()));
    let mut server = Server::start_with(&ours(), &[&archive, &to, "--archive-interval=1s"]);
    ctl(&server, &["put", "a", "first secret"]);
    wait_for_revision(dir, 2, &[&old.1]);
    assert!(server.stop());
    fs::write(&recipients, format!("{}\n{}", new.0, spare.0)).expect("there is room");
    server.restart();
    ctl(&server, &["put", "a", "second secret"]);
    wait_for_revision(dir, 3, &[&spare.1]);

    let mut objects = contents(&dir.join("archive"));
    objects.retain(|object| !object.is_empty());
    assert!(
        objects.len() > 2 && objects.iter().all(|it| it.starts_with(b"age-encryption.org/v1\n"))
    );
    let verified = utl(dir, &["archive", "verify", &url, &old.1, &new.1]);
    assert!(verified.starts_with("intact: "), "{verified}");
    let status = utl(dir, &["archive", "status", &url]);
    assert!(status.lines().count() == 2 && status.ends_with(" or later\n"), "{status}");
    for command in [
        &["archive", "verify", &url][..],
        &["archive", "restore", &url],
        &["archive", "changes", &url],
        &["archive", "status", &url, "--exact"],
        &["inspect", "history", &url, "a"],
    ] {
        assert_lacks_key(output(dir, command), "is encrypted: name the file");
        assert_lacks_key(output(dir, &[command, &[&old.1]].concat()), "to another key");
    }
    let put_back = ["put-back", &url, "a", "--revision=2", "--overwrite"];
    assert_lacks_key(put_back::output(&server, &put_back), "is encrypted");
    ctl(&server, &[&put_back[..], &[&spare.1]].concat());
    assert_eq!(ctl(&server, &["get", "a", "--print-value-only"]), "first secret\n");
}

#[test]
fn a_snapshot_is_encrypted_and_read_by_its_url() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path();
    let [(public, identity), (_, other)] = ["key", "other"].map(|name| keygen(dir, name));
    let server = Server::start(&ours());
    ctl(&server, &["put", "/registry/a", "a secret"]);
    let url = format!("file://{}/s.age", dir.display());
    ctl(&server, &["snapshot", "save", &url, "--recipient", &public]);
    ctl(&server, &["del", "/registry/a"]);

    assert_lacks_key(output(dir, &["snapshot", "status", &url]), "s.age is encrypted: ");
    assert_lacks_key(output(dir, &["hashkv", "s.age", &other]), "to another key");
    ctl(&server, &["put-back", &url, "/registry/a", &identity]);
    assert_eq!(ctl(&server, &["get", "/registry/a", "--print-value-only"]), "a secret\n");
    let bump = ["--data-dir=bumped", "--bump-revision=9", "--mark-compacted"];
    for (flags, warns) in [(&["--data-dir=plain"][..], true), (&bump, false)] {
        let out = output(dir, &[&["snapshot", "restore", &url, &identity], flags].concat());
        let log = String::from_utf8_lossy(&out.stderr);
        assert!(out.status.success() && log.contains("a Kubernetes cluster") == warns, "{log}");
    }

    let saved = fs::read(dir.join("s.age")).expect("it was saved");
    let lines: String = saved.chunks(48).map(|it| BASE64_STANDARD.encode(it) + "\r\n").collect();
    let armored =
        format!("-----BEGIN AGE ENCRYPTED FILE-----\n{lines}-----END AGE ENCRYPTED FILE-----\n");
    fs::write(dir.join("s.pem"), armored).expect("there is room");
    let status = |file| utl(dir, &["snapshot", "status", file, &identity]);
    assert_eq!(status("s.pem"), status("s.age"));
    fs::write(dir.join("cut.age"), &saved[..saved.len() - 1]).expect("there is room");
    let error = crate::utl_fails(dir, &["snapshot", "status", "cut.age", &identity]);
    assert!(error.contains("cut.age is damaged"), "{error}");
}
