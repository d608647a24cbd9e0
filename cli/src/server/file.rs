//! etcd's configuration file: YAML or JSON whose keys are the flags' names.
//!
//! If there is one, only the file counts: flags and environment variables are ignored, as in etcd.
//! Unknown keys get a warning. A key that etcd reads must never pass for one of those: it may be what closes a port.

mod go_names;
mod respell;
mod yaml;

use super::flags::{ExperimentalFlag, FILE_ONLY, Flag, experimental_flags, flags};
use go_names::{GO_NAMES, GoName};
use keel_host::text::decode;
use keel_tools::exit::ExitError;
use serde_json::Value;
use std::collections::BTreeMap;

/// The flags that a file sets, with their values.
#[derive(Debug, Default)]
pub(super) struct FileValues {
    pub(super) flags: Vec<(&'static Flag, String)>,
    pub(super) experimental: Vec<(ExperimentalFlag, String)>,
    /// The keys that set nothing, with dots between their sections.
    pub(super) unknown: Vec<String>,
}

/// Reads the file at `path`.
pub(super) fn read(path: &str) -> Result<FileValues, ExitError> {
    let file = std::fs::read(path).map_err(|error| {
        let why = match error.kind() {
            std::io::ErrorKind::NotFound => String::from("no such file or directory"),
            _ => error.to_string(),
        };
        ExitError::new(format!("--config-file: open {path}: {why}"))
    })?;
    parse(file).map_err(|why| ExitError::new(format!("--config-file: {path}: {why}")))
}

fn parse(file: impl AsRef<[u8]>) -> Result<FileValues, String> {
    let mut values = FileValues::default();
    let text = decode(file.as_ref()).exact().map_err(|error| error.to_string())?;
    let file = yaml::first_document(&text).map_err(|error| error.to_string())?;
    if !file.is_object() && !file.is_null() {
        return Err(String::from("the file must contain a map of keys"));
    }
    let mut known = Vec::new();
    for flag in settings() {
        let value = value_at(&file, &flag.keys(), |value| flag.read_in_file(value))?;
        values.flags.extend(value.map(|text| (flag, text)));
        known.push(flag.keys());
    }
    for name in GO_NAMES {
        let value = by_go_name(&file, name, &values);
        // A value that does not count gets the warning of an unknown key.
        if value.is_some() || last_value(&file, name.keys).is_none() {
            known.push(name.keys.to_vec());
        }
        values.flags.extend(value);
    }
    for flag in experimental_flags() {
        let value = value_at(&file, &[flag.key()], |value| flag.kind().read_in_file(value))?;
        values.experimental.extend(value.map(|text| (flag, text)));
        known.push(vec![flag.key()]);
    }
    values.unknown = unknown_keys(&file, &[], &known);
    Ok(values)
}

/// All that a file can set. It cannot name another file.
fn settings() -> impl Iterator<Item = &'static Flag> {
    flags().filter(|flag| flag.name != flag!("config-file")).chain(FILE_ONLY)
}

/// The value under a flag's second key, if that counts. etcd refuses a value of another type, so that is no setting.
fn by_go_name(file: &Value, name: &GoName, set: &FileValues) -> Option<(&'static Flag, String)> {
    let wins = |flag: &Flag| flag.name == name.flag || Some(flag.name) == name.rival;
    if set.flags.iter().any(|(flag, text)| wins(flag) && !text.is_empty()) {
        return None;
    }
    let flag = settings().find(|flag| flag.name == name.flag)?;
    let value = (name.convert)(last_value(file, name.keys)?)?;
    Some((flag, flag.read_in_file(&value).ok()?))
}

/// The keys in the section at `path` that lead to no flag.
fn unknown_keys(section: &Value, path: &[&str], known: &[Vec<&str>]) -> Vec<String> {
    let below = |(key, value): (&String, &Value)| {
        let path = [path, &[key.as_str()]].concat();
        let leads_to = |keys: &&Vec<&str>| {
            keys.len() >= path.len() && path.iter().zip(*keys).all(|(it, key)| spells(it, key))
        };
        match known.iter().find(leads_to) {
            Some(keys) if keys.len() == path.len() => Vec::new(),
            Some(_) if value.is_object() || value.is_null() => unknown_keys(value, &path, known),
            _ => vec![path.join(".")],
        }
    };
    section.as_object().into_iter().flatten().flat_map(below).collect()
}

/// Reads the value that `keys` lead to, if there is one.
fn value_at(
    file: &Value,
    keys: &[&str],
    read: impl FnOnce(&Value) -> Result<String, String>,
) -> Result<Option<String>, String> {
    last_value(file, keys).map(read).transpose().map_err(|why| format!("{}: {why}", keys.join(".")))
}

/// Of all values that `keys` lead to, the one that counts.
fn last_value<'a>(file: &'a Value, keys: &[&str]) -> Option<&'a Value> {
    let found = keys.iter().fold(vec![file], |sections, key| {
        sections.into_iter().flat_map(|section| values_of(section, key)).collect()
    });
    // Go assigns them in turn, and its null empties only a list.
    let value = found
        .into_iter()
        .reduce(|last, next| if next.is_null() && !last.is_array() { last } else { next });
    value.filter(|value| !value.is_null())
}

/// The values under all spellings of a key. etcd reads them in the order of their bytes, not in that of the file.
fn values_of<'a>(section: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> {
    let entries = section.as_object().into_iter().flatten();
    BTreeMap::from_iter(entries.filter(|(written, _)| spells(written, key))).into_values()
}

/// Whether Go's JSON decoder takes what is written for a key. It ignores the case of letters, by Unicode's rules.
fn spells(written: &str, key: &str) -> bool {
    let fold = |letter: char| match letter {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        _ => letter.to_ascii_lowercase(),
    };
    written.chars().map(fold).eq(key.chars().map(fold))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(text: &str) -> Vec<(&'static str, String)> {
        let all = parse(text).expect("a configuration").flags;
        all.into_iter().map(|(flag, value)| (flag.name, value)).collect()
    }

    #[test]
    fn a_file_says_what_flags_would() {
        let text = "name: abc\nsnapshot-count: 77\npre-vote: false\nunknown: {a: 1}\n\
                    grpc-keepalive-interval: 10000000000\nlog-outputs: [stderr, stdout]\n";
        let expected = [
            ("name", "abc"),
            ("snapshot-count", "77"),
            ("grpc-keepalive-interval", "10000000000ns"),
            ("pre-vote", "false"),
            ("log-outputs", "stderr,stdout"),
        ];
        assert_eq!(set(text), expected.map(|(name, value)| (name, value.to_owned())));
        assert_eq!(set("{\"name\": \"json\"}"), [("name", "json".to_owned())]);
        for nothing in ["", "\u{feff}", "---\n", "# a remark\n"] {
            assert_eq!(set(nothing), [], "{nothing:?}");
        }
        let typed = "\u{feff}name: abc\r\npre-vote: off\r\n---\r\n";
        let expected = [("name", "abc"), ("pre-vote", "false")];
        assert_eq!(set(typed), expected.map(|(name, value)| (name, value.to_owned())));
    }

    /// Checks files against what etcd 3.7.5's YAML library makes of them.
    fn check(table: &[(&str, &str)]) {
        for (text, expected) in table {
            let flags = set(text).into_iter().map(|(name, value)| format!("{name}={value}"));
            assert_eq!(Vec::from_iter(flags).join(" "), *expected, "{text}");
        }
    }

    #[test]
    fn a_merge_sets_its_keys_where_it_stands() {
        check(&[
            ("<<: {name: a}\nname: b", "name=b"),
            ("name: b\n<<: {name: a}", "name=a"),
            ("<<: [{name: a}, {name: b, data-dir: d}]", "name=a data-dir=d"),
            ("<<: {name: a}\n<<: {name: b}", "name=b"),
            ("x: &x {name: a}\ny: &y {<<: *x}\n<<: *y", "name=a"),
            ("!!merge <<: {name: a}", "name=a"),
            ("\"<<\": {name: a}", ""),
            ("<<: []", ""),
            (
                "<<: {peer-transport-security: {cert-file: a}}\npeer-transport-security: {key-file: b}",
                "peer-key-file=b",
            ),
        ]);
    }

    #[test]
    fn the_case_of_a_key_decides_only_between_its_spellings() {
        check(&[
            ("NAME: a", "name=a"),
            ("name: a\nName: b", "name=a"),
            ("NAME: a\nName: b", "name=b"),
            ("<<: {name: a}\nName: b", "name=a"),
            ("Name: a\nname:", "name=a"),
            ("name: a\nname:", ""),
            ("peer-transport-security: {Allowed-CN: [a], allowed-cn: null}", ""),
            ("peer-tran\u{17f}port-security: {\u{212a}ey-file: a}", "peer-key-file=a"),
            ("data_dir: a\ndata-d\u{131}r: b", ""),
            (
                "Peer-Transport-Security: {cert-file: a, key-file: z}\n\
                 peer-transport-security: {KEY-FILE: b}",
                "peer-cert-file=a peer-key-file=b",
            ),
        ]);
    }

    #[test]
    fn an_alias_means_the_last_anchor_of_its_name() {
        check(&[("x: [&a a, &a b, &c c]\nname: *a", "name=b")]);
    }

    #[test]
    fn the_name_of_a_field_counts_where_the_usual_key_is_missing() {
        check(&[
            ("ClientTLSInfo: {CRLFile: a, CertFile: b}", "client-crl-file=a"),
            ("ClientTLSInfo: {CRLFile: a}\nclient-crl-file: b", "client-crl-file=b"),
            ("listenPeerUrls: [{scheme: http, host: 'a:1'}]", "listen-peer-urls=http://a:1"),
            ("listenPeerUrls: http://a:1", ""),
            (
                "PeerTLSInfo: {AllowedCN: a}\npeer-transport-security: {allowed-hostname: [b]}",
                "peer-cert-allowed-hostname=b",
            ),
        ]);
    }

    #[test]
    fn keys_that_set_nothing_are_named() {
        let text = "archive-recipient: a\nname: b\npeer-transport-security: {cert-file: c, key: d}";
        let unknown = parse(text).expect("a configuration").unknown;
        assert_eq!(unknown, ["archive-recipient", "peer-transport-security.key"]);
        let text = "NAME: a\nPeer-Transport-Security: {<<: {Cert-File: b, Key: c}}";
        assert_eq!(parse(text).expect("a configuration").unknown, ["Peer-Transport-Security.Key"]);
        for key in ["config-file", "client-transport-security", "ListenPeerUrls"] {
            assert_eq!(parse(format!("{key}: [a]")).expect("a configuration").unknown, [key]);
        }
    }

    #[test]
    fn clients_and_peers_have_the_same_keys_for_tls() {
        let text = "client-transport-security: {cert-file: a, allowed-hostname: [b, c]}\n\
                    peer-transport-security: {cert-file: d, client-cert-auth: true, allowed-cn: [e]}\n\
                    key-file: nowhere\ncipher-suites: [f, g]\n";
        let expected = [
            ("cert-file", "a"),
            ("client-cert-allowed-hostname", "b,c"),
            ("peer-cert-file", "d"),
            ("peer-client-cert-auth", "true"),
            ("peer-cert-allowed-cn", "e"),
            ("cipher-suites", "f,g"),
        ];
        assert_eq!(set(text), expected.map(|(name, value)| (name, value.to_owned())));
    }

    #[test]
    fn a_registry_has_its_client_in_a_section_of_its_own() {
        let text = "discovery-config: {token: t, client: {endpoints: [a, b], dial-timeout: 7, \
                    auth: {username: u}, secure: {cacert: c}}}";
        let expected = [
            ("discovery-token", "t"),
            ("discovery-endpoints", "a,b"),
            ("discovery-dial-timeout", "7ns"),
            ("discovery-cacert", "c"),
            ("discovery-user", "u"),
        ];
        assert_eq!(set(text), expected.map(|(name, value)| (name, value.to_owned())));
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        for text in ["name: [", "- a", "name: {a: 1}", "<<: a", "<<:", "<<: [[{name: a}]]"] {
            assert!(parse(text).is_err(), "{text}");
        }
        let missing = read("/nowhere/etcd.yaml").expect_err("it is not there");
        assert_eq!(
            (missing.line.as_str(), missing.code),
            ("--config-file: open /nowhere/etcd.yaml: no such file or directory", 1)
        );
    }
}
