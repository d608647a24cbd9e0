//! etcd's configuration file: YAML or JSON whose keys are the flags' names.
//!
//! If there is one, only the file counts: flags, environment variables and unknown keys are
//! ignored, as in etcd.

use super::flags::{Flag, flags};
use keel_tools::exit::ExitError;
use serde::Deserialize;
use serde_json::Value;

/// The flags that a file sets.
pub(super) fn read(path: &str) -> Result<Vec<(&'static Flag, String)>, ExitError> {
    let text = std::fs::read_to_string(path).map_err(|error| {
        let why = match error.kind() {
            std::io::ErrorKind::NotFound => String::from("no such file or directory"),
            _ => error.to_string(),
        };
        ExitError::new(format!("--config-file: open {path}: {why}"))
    })?;
    parse(&text).map_err(|why| ExitError::new(format!("--config-file: {path}: {why}")))
}

fn parse(text: &str) -> Result<Vec<(&'static Flag, String)>, String> {
    // Some editors add a byte-order mark. Documents after the first one are ignored.
    let text = text.trim_start_matches('\u{feff}');
    let Some(first) = serde_yaml_ng::Deserializer::from_str(text).next() else {
        return Ok(Vec::new());
    };
    let map = match Value::deserialize(first).map_err(|error| error.to_string())? {
        Value::Object(map) => map,
        Value::Null => return Ok(Vec::new()),
        _ => return Err(String::from("the file must contain a map of keys")),
    };
    let set = flags().filter_map(|flag| {
        let keys = flag.keys();
        let (key, sections) = keys.split_last()?;
        let map = sections.iter().try_fold(&map, |map, section| map.get(*section)?.as_object())?;
        Some((flag, map.get(*key)?))
    });
    set.filter(|(_, value)| !value.is_null())
        .map(|(flag, value)| match flag.read_in_file(value) {
            Ok(text) => Ok((flag, text)),
            Err(why) => Err(format!("{}: {why}", flag.keys().join("."))),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(text: &str) -> Vec<(&'static str, String)> {
        let all = parse(text).expect("a configuration");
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
        for text in ["name: [", "- a", "name: {a: 1}"] {
            assert!(parse(text).is_err(), "{text}");
        }
        let missing = read("/nowhere/etcd.yaml").expect_err("it is not there");
        assert_eq!(
            (missing.line.as_str(), missing.code),
            ("--config-file: open /nowhere/etcd.yaml: no such file or directory", 1)
        );
    }
}
