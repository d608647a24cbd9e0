//! etcd's configuration file: YAML or JSON whose keys are the flags' names.
//!
//! If there is one, only the file counts: flags and environment variables are ignored, as in etcd. The keys that set
//! nothing are passed on, since one of them may be meant to close a port.

mod go_names;
mod idle;
mod values;
mod yaml;

pub(super) use idle::IdleKey;

use super::flags::{ExperimentalFlag, FILE_ONLY, Flag, experimental_flags, flags};
use go_names::{GO_NAMES, GoName};
use keel_host::settings::SettingError;
use keel_host::text::decode;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use yaml::{BYTES_MAX, Entry, Mistake, Node};

/// What a file says.
#[derive(Default)]
pub(super) struct FileValues {
    pub(super) flags: Vec<FlagValue>,
    pub(super) experimental: Vec<(ExperimentalFlag, String)>,
    /// The outermost keys that are none of etcd's, with dots between their sections.
    pub(super) unknown: Vec<String>,
    /// The keys at any depth that have a value and set nothing.
    pub(super) idle: Vec<IdleKey>,
}

/// The key of a flag.
pub(super) struct FlagValue {
    pub(super) flag: &'static Flag,
    /// `None` if the key has no value, or an empty list.
    pub(super) text: Option<String>,
    pub(super) place: KeyPlace,
}

/// Where a key stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KeyPlace {
    pub(super) line: usize,
    /// The keys that lead to it, outermost first.
    pub(super) keys: Vec<String>,
}

/// Reads the file at `path`.
pub(super) fn read(path: &Path) -> Result<FileValues, SettingError> {
    let (mut content, name) = (Vec::new(), path.display());
    let read = |file: File| file.take(BYTES_MAX as u64 + 1).read_to_end(&mut content);
    File::open(path).and_then(read).map_err(|error| {
        let why = match error.kind() {
            io::ErrorKind::NotFound => String::from("no such file or directory"),
            _ => error.to_string(),
        };
        SettingError::new(format!("--config-file: open {name}: {why}"))
    })?;
    if content.len() > BYTES_MAX {
        return Err(SettingError::new(format!("--config-file: {name} is larger than 1 MiB")));
    }
    let text = decode(&content).exact().map_err(|why| format!("--config-file: {name}: {why}"))?;
    parse(&text)
        .map_err(|Mistake { line, why }| SettingError::new(format!("{name}, line {line}: {why}")))
}

fn parse(text: &str) -> Result<FileValues, Mistake> {
    let documents = yaml::documents(text)?;
    let file = documents.all.first().unwrap_or(&Node::Null);
    if !matches!(file, Node::Map(_) | Node::Null) {
        return Err(Mistake { line: 1, why: "the file must contain a map of keys".into() });
    }
    let known = Vec::from_iter(known_keys());
    check_sections(file, &known)?;
    let mut values = FileValues::default();
    for flag in settings() {
        values.flags.extend(flag_value(file, flag, &flag.keys(), |value| Ok(value.clone()))?);
    }
    for name in GO_NAMES {
        let value = by_go_name(file, name, &values)?;
        values.flags.extend(value);
    }
    for flag in experimental_flags() {
        let Some(entry) = last_entry(file, &[flag.key()]) else { continue };
        let text = flag.kind().read_in_file(&entry.value);
        let text = text.map_err(|why| mistake(entry.line, flag.key(), &why))?;
        values.experimental.extend(text.map(|text| (flag, text)));
    }
    values.unknown = unknown_keys(file, &[], &known);
    Ok(FileValues { idle: idle::keys(&documents, &known), ..values })
}

/// Refuses a list or a text in the place of a section, as etcd does.
fn check_sections(file: &Node, known: &[Vec<&str>]) -> Result<(), Mistake> {
    for section in known.iter().flat_map(|keys| (1..keys.len()).map(|depth| &keys[..depth])) {
        if let Some(entry) = last_entry(file, section)
            && !matches!(entry.value, Node::Map(_) | Node::Null)
        {
            let why = "invalid value: it must be a section of lines such as `key: value`";
            return Err(mistake(entry.line, &section.join("."), why));
        }
    }
    Ok(())
}

/// All that a file can set. It cannot name another file.
fn settings() -> impl Iterator<Item = &'static Flag> {
    flags().filter(|flag| flag.name != flag!("config-file")).chain(FILE_ONLY)
}

/// The keys that lead to each setting.
fn known_keys() -> impl Iterator<Item = Vec<&'static str>> {
    let second = GO_NAMES.iter().map(|name| name.keys.to_vec());
    settings().map(Flag::keys).chain(second).chain(experimental_flags().map(|old| vec![old.key()]))
}

/// Reads the value that `keys` lead to, if they are there.
fn flag_value(
    file: &Node,
    flag: &'static Flag,
    keys: &[&str],
    convert: impl FnOnce(&Node) -> Result<Node, String>,
) -> Result<Option<FlagValue>, Mistake> {
    let Some(&Entry { line, ref value, .. }) = last_entry(file, keys) else { return Ok(None) };
    let text = convert(value).and_then(|value| flag.read_in_file(&value));
    let text = text.map_err(|why| mistake(line, &keys.join("."), &why))?;
    let keys = keys.iter().map(|key| String::from(*key)).collect();
    Ok(Some(FlagValue { flag, text, place: KeyPlace { line, keys } }))
}

/// The value under a flag's second key, unless its usual key has one.
fn by_go_name(file: &Node, name: &GoName, set: &FileValues) -> Result<Option<FlagValue>, Mistake> {
    let flag = settings().find(|flag| flag.name == name.flag).expect("each second key has a flag");
    let usual = set.flags.iter().filter(|usual| usual.flag.name == name.flag);
    let usual = usual.filter_map(|usual| usual.text.as_ref()).find(|text| !text.is_empty());
    if usual.is_some() && name.yields {
        return Ok(None);
    }
    let second = flag_value(file, flag, name.keys, |value| (name.convert)(flag, value))?;
    match second.filter(|second| second.text.as_ref().is_some_and(|text| !text.is_empty())) {
        Some(second) if usual.is_some() && usual != second.text.as_ref() => {
            let why = format!("{} has another value: keep only one", flag.keys().join("."));
            Err(mistake(second.place.line, &name.keys.join("."), &why))
        }
        second => Ok(second.filter(|_| usual.is_none())),
    }
}

fn mistake(line: usize, key: &str, why: &str) -> Mistake {
    Mistake { line, why: format!("{key}: {why}") }
}

/// The keys in the section at `path` that lead to no flag.
fn unknown_keys(section: &Node, path: &[&str], known: &[Vec<&str>]) -> Vec<String> {
    let below = |Entry { key, value, .. }: &Entry| {
        let path = [path, &[key.as_str()]].concat();
        match (known.iter().find(|keys| leads_to(&path, keys)), value) {
            (Some(keys), _) if keys.len() == path.len() => Vec::new(),
            (Some(_), Node::Map(_) | Node::Null) => unknown_keys(value, &path, known),
            _ => vec![path.join(".")],
        }
    };
    section.entries().iter().flat_map(below).collect()
}

/// Whether the keys of a setting begin with those that are written.
fn leads_to(path: &[&str], keys: &[&str]) -> bool {
    keys.len() >= path.len() && path.iter().zip(keys).all(|(written, key)| spells(written, key))
}

/// Of all entries that `keys` lead to, the one that counts.
fn last_entry<'a>(file: &'a Node, keys: &[&str]) -> Option<&'a Entry> {
    let (key, sections) = keys.split_last()?;
    let sections = sections.iter().fold(vec![file], |outer, key| {
        let entries = outer.into_iter().flat_map(|section| entries_of(section, key));
        entries.map(|entry| &entry.value).collect()
    });
    let entries = sections.into_iter().flat_map(|section| entries_of(section, key));
    // Go assigns them in turn, and its null empties only a list.
    entries.reduce(|last, next| match (&last.value, &next.value) {
        (Node::Bare(_) | Node::Text(_), Node::Null) => last,
        _ => next,
    })
}

/// The last entry under each spelling of a key. etcd reads them in the order of their bytes, not in that of the file.
fn entries_of<'a>(section: &'a Node, key: &str) -> impl Iterator<Item = &'a Entry> + use<'a> {
    let mut by_spelling = BTreeMap::new();
    for entry in section.entries().iter().filter(|entry| spells(&entry.key, key)) {
        by_spelling.insert(&entry.key, entry);
    }
    by_spelling.into_values()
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
        all.into_iter().filter_map(|value| Some((value.flag.name, value.text?))).collect()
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
        for nothing in ["", "---\n", "# a remark\n"] {
            assert_eq!(set(nothing), [], "{nothing:?}");
        }
        let typed = "name: abc\r\npre-vote: off\r\n---\r\n";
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
            ("ClientTLSInfo: {CRLFile: a}\nclient-crl-file: a", "client-crl-file=a"),
            ("PeerTLSInfo: {AllowedCN: '', ServerName: a}", "PeerTLSInfo.ServerName=a"),
            ("listenPeerUrls: [{scheme: http, host: 'a:1'}]", "listen-peer-urls=http://a:1"),
            ("ListenPeerUrls: []\nlisten-peer-urls: http://a:1", "listen-peer-urls=http://a:1"),
            ("ListenMetricsUrls: []", ""),
        ]);
    }

    #[test]
    fn keys_that_set_nothing_are_named() {
        let text = "archive-recipient: a\nname: b\npeer-transport-security: {cert-file: c, key: d}";
        let unknown = parse(text).expect("a configuration").unknown;
        assert_eq!(unknown, ["archive-recipient", "peer-transport-security.key"]);
        let text = "NAME: a\nPeer-Transport-Security: {<<: {Cert-File: b, Key: c}}";
        assert_eq!(parse(text).expect("a configuration").unknown, ["Peer-Transport-Security.Key"]);
        assert_eq!(parse("config-file: a").expect("a configuration").unknown, ["config-file"]);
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
        for (text, line, part) in [
            ("name: [", 1, "invalid YAML"),
            ("- a", 1, "a map of keys"),
            ("\nname: {a: 1}", 2, "name: invalid value"),
            ("client-transport-security:\n- cert-file: a", 1, "it must be a section"),
            ("discovery-config:\n  client: a", 2, "discovery-config.client: invalid value"),
            ("<<:", 1, "<< needs a map"),
            ("<<: [[{name: a}]]", 1, "<< needs a map"),
            ("ListenPeerUrls: []", 1, "ListenPeerUrls: it names no URL"),
            ("ListenClientUrls:", 1, "ListenClientUrls: it names no URL"),
            ("ListenPeerUrls: http://a:1", 1, "ListenPeerUrls: it must be a list"),
            ("client-crl-file: b\nClientTLSInfo: {CRLFile: a}", 2, "has another value"),
        ] {
            let mistake = parse(text).err().expect(text);
            assert!(mistake.line == line && mistake.why.contains(part), "{text}: {mistake:?}");
        }
        let endless = read(Path::new("/dev/zero")).err().expect("it has no end");
        assert_eq!(endless.line, "--config-file: /dev/zero is larger than 1 MiB");
        let missing = read(Path::new("/nowhere/etcd.yaml")).err().expect("it is not there");
        assert_eq!(
            (missing.line.as_str(), missing.code),
            ("--config-file: open /nowhere/etcd.yaml: no such file or directory", 1)
        );
    }
}
