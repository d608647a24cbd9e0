//! Command lines and variables, and the settings that they give.

use super::*;
use crate::parser::config::CheckedConfig;
use crate::parser::flags::Options;
use std::os::unix::ffi::OsStrExt;

fn read(args: &[&str], environment: &[(&str, &str)]) -> Result<Settings, SettingError> {
    let environment = environment.iter().map(|(name, value)| (name.into(), value.into()));
    match Settings::read(args, environment)? {
        Invocation::Serve(settings) => Ok(*settings),
        other => panic!("{other:?} is no server"),
    }
}

#[test]
fn flags_are_read_as_go_reads_them() {
    let settings = read(&["-name", "a", "--data-dir=/x", "--pre-vote=false"], &[]).expect("ok");
    assert_eq!(settings.text("name"), "a");
    assert_eq!(settings.text("data-dir"), "/x");
    assert_eq!(settings.text("pre-vote"), "false");
    assert_eq!(settings.text("snapshot-count"), "10000");
}

#[test]
fn whatever_stands_behind_a_flag_is_its_value_unless_it_is_a_flag() {
    for (args, next) in [
        (["--wal-dir", "--trusted-ca-file=ca.crt"], "trusted-ca-file"),
        (["-wal-dir", "-client-cert-auth"], "client-cert-auth"),
        (
            ["--wal-dir", "--experimental-initial-corrupt-check"],
            "experimental-initial-corrupt-check",
        ),
    ] {
        let line = read(&args, &[]).expect_err("a variable was unset").line;
        let start = format!("--wal-dir has no value, and would swallow --{next}: ");
        assert!(line.starts_with(&start), "{line}");
    }
    let settings = read(&["--name", "-x", "--data-dir=--name", "--name=b", "--log-level="], &[]);
    let settings = settings.expect("ok");
    assert_eq!(settings.text("name"), "b", "the last one wins");
    assert_eq!(settings.text("data-dir"), "--name");
    assert_eq!(settings.text("log-level"), "info", "an empty text, as of a template");
    for help in ["-h", "--help", "-help"] {
        let wanted = Settings::read([help.to_owned()], []);
        assert!(matches!(wanted, Ok(Invocation::Help)), "{help}");
    }
}

#[test]
fn an_empty_list_of_urls_replaces_no_other() {
    let settings = read(&["--listen-peer-urls=https://a:1", "--listen-peer-urls="], &[]);
    assert_eq!(settings.expect("ok").text("listen-peer-urls"), "https://a:1");
}

#[test]
fn a_path_keeps_its_bytes_and_any_other_value_must_be_text() {
    let latin1 = |text: &[u8]| OsStr::from_bytes(&[text, b"donn\xe9es"].concat()).to_owned();
    let variable = ("ETCD_WAL_DIR".into(), latin1(b""));
    let read = Settings::read([latin1(b"--data-dir=")], [variable]);
    let Ok(Invocation::Serve(settings)) = read else { panic!("{read:?}") };
    let options = CheckedConfig::of(&settings).expect("they are paths").options;
    assert_eq!(options.data_dir(), latin1(b""));
    assert_eq!(options.wal_dir, Some(latin1(b"").into()));
    let refused = Settings::read([latin1(b"--name=")], []).expect_err("it is no text");
    assert_eq!(refused.line, "--name: the value is not valid UTF-8: convert it");
}

#[test]
fn a_key_in_the_place_of_its_file_is_not_shown() {
    for variable in [
        ("ETCD_KEY_FILE", "-----BEGIN EC PRIVATE KEY-----\nsecret"),
        ("ETCD_AUTH_TOKEN", "jwt,priv-key=-----BEGIN PRIVATE KEY-----secret"),
        ("ETCD_KEY_FILE", "LS0tLS1CRUdJTiBQsecret"),
        ("ETCD_AUTH_TOKEN", "jwt,priv-key=MIIEvQIBADANsecret"),
        ("ETCD_ARCHIVE_IDENTITY", "AGE-SECRET-KEY-1secret"),
    ] {
        let line = read(&[], &[variable]).expect_err(variable.0).line;
        assert!(line.starts_with(variable.0) && !line.contains("secret"), "{line}");
    }
    for arg in ["--config-file=name: a\npassword: secret", "-----BEGIN PRIVATE KEY-----secret"] {
        assert!(!read(&[arg], &[]).expect_err(arg).line.contains("secret"), "{arg}");
    }
    let settings = read(&["--discovery-password=secret"], &[]).expect("ok");
    assert!(!format!("{settings:?}").contains("secret"));
}

#[test]
fn the_environment_speaks_where_the_line_is_silent() {
    let settings = read(&[], &[("ETCD_NAME", "n"), ("ETCD_DATA_DIR", "")]).expect("ok");
    assert_eq!(settings.text("name"), "n");
    assert!(!settings.is_set("data-dir"), "an empty variable says nothing");
    let both = read(&["--name=a"], &[("ETCD_NAME", "n")]).expect_err("a conflict");
    assert!(both.line.contains("shadowed") && both.code == 1);
}

#[test]
fn repeated_feature_gates_add_up() {
    let args = ["--feature-gates=InitialCorruptCheck=true", "--feature-gates", "AllBeta=false"];
    let gates = Options::of(&read(&args, &[]).expect("ok")).expect("they exist").feature_gates;
    assert!(gates.on("InitialCorruptCheck") && !gates.on("FastLeaseKeepAlive"));
}

#[test]
fn an_experimental_flag_acts_as_its_successor_wherever_it_stands() {
    let file = tempfile::NamedTempFile::new().expect("there is room");
    for flag in experimental_flags() {
        let value = match (flag.kind(), flag.successor) {
            (_, Successor::Gate("TxnModeWriteWithSharedBuffer")) => "false",
            (Kind::Switch, _) => "true",
            (Kind::Duration, _) => "7s",
            _ => "7",
        };
        let expected = match flag.successor {
            Successor::SameName => value.to_owned(),
            Successor::Gate(gate) => format!("{gate}={value}"),
        };
        std::fs::write(&file, format!("{}: {value}", flag.key())).expect("there is room");
        for settings in [
            read(&[&format!("--{}={value}", flag.name)], &[]),
            read(&[], &[(&variable(flag.name), value)]),
            read(&[&format!("--config-file={}", file.path().display())], &[]),
        ] {
            let settings = settings.expect(flag.name);
            assert_eq!(settings.text(flag.target().name), expected);
            let warnings: Vec<_> = settings.origins().filter(|line| line.warns).collect();
            assert!(matches!(&warnings[..], [only] if only.fields[0].1 == flag.name));
        }
    }
}

#[test]
fn a_successor_counts_more_than_its_experimental_flag() {
    let args = [
        "--experimental-corrupt-check-time",
        "1s",
        "--experimental-initial-corrupt-check",
        "--experimental-compact-hash-check-enabled",
        "--feature-gates=InitialCorruptCheck=false",
    ];
    let settings = read(&args, &[("ETCD_CORRUPT_CHECK_TIME", "2s")]).expect("ok");
    assert_eq!(settings.text("corrupt-check-time"), "2s");
    let gates = Options::of(&settings).expect("they exist").feature_gates;
    assert!(gates.on("CompactHashCheck") && !gates.on("InitialCorruptCheck"));
    let invalid = read(&[], &[("ETCD_EXPERIMENTAL_MEMORY_MLOCK", "x")]).expect_err("invalid");
    assert_eq!(invalid.line, "invalid value \"x\" for ETCD_EXPERIMENTAL_MEMORY_MLOCK: parse error");
}

#[test]
fn a_word_ahead_of_the_flags_asks_how_the_server_is() {
    let asked = ["healthcheck", "--name=a"].map(String::from);
    let wanted = Settings::read(asked, []).expect("ok");
    let Invocation::Health(settings) = wanted else { panic!("{wanted:?} asks for no health") };
    assert_eq!(settings.text("name"), "a");
    assert!(read(&["--name=a", "healthcheck"], &[]).is_err(), "it stands ahead");
}

#[test]
fn what_cannot_act_is_refused_unless_it_is_the_default() {
    let refused = read(&["--discovery=x"], &[]).expect_err("no discovery yet");
    assert_eq!(
        refused.line,
        "--discovery \"x\" is not supported: v2 discovery is gone: see --discovery-token and \
             --discovery-srv; leave the flag out"
    );
    assert!(read(&["--discovery="], &[]).is_ok());
}

#[test]
fn what_there_is_nothing_to_tune_for_is_accepted_and_reported() {
    let args = ["--backend-batch-limit=9", "--raft-write-timeout=5s", "--enable-pprof"];
    let settings = read(&args, &[]).expect("nobody has to change it");
    let moot: Vec<_> = settings.moot().map(|(name, _)| name).collect();
    assert_eq!(moot, ["backend-batch-limit", "enable-pprof"]);
}

#[test]
fn nonsense_is_refused_in_gos_words() {
    let unknown = read(&["--nope"], &[]).expect_err("unknown");
    assert_eq!((unknown.line.as_str(), unknown.code), ("flag provided but not defined: -nope", 2));
    let open = read(&["--name"], &[]).expect_err("open");
    assert_eq!((open.line.as_str(), open.code), ("flag needs an argument: -name", 2));
    let stray = read(&["stray"], &[]).expect_err("stray");
    assert_eq!((stray.line.as_str(), stray.code), ("\"stray\" is not a valid flag", 1));
}
