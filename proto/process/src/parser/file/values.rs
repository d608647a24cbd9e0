//! Converts a value in a file to the text that its flag would have.

use super::yaml::Node;
use crate::parser::flags::{Flag, Kind};
use crate::parser::values::{COMMA_IN_NAME, is_blank, switch};
use keel_host::settings::values::{integer, unsigned};

impl Flag {
    /// The flag's text; `None` for a key without a value, or with an empty list.
    pub(super) fn read_in_file(&self, value: &Node) -> Result<Option<String>, String> {
        // A certificate's common name may be "Acme, Inc.".
        let comma = if self.keys().ends_with(&["allowed-cn"]) { COMMA_IN_NAME } else { "," };
        let text = self.kind.text_of(value, comma)?;
        text.map(|text| self.read(&text).map_err(invalid)).transpose()
    }
}

impl Kind {
    /// [`Flag::read_in_file`], for a flag that has only a kind.
    pub(super) fn read_in_file(self, value: &Node) -> Result<Option<String>, String> {
        let text = self.text_of(value, ",")?;
        text.map(|text| self.read(&text).map_err(invalid)).transpose()
    }

    /// YAML 1.1, which etcd reads, has more booleans and numbers than a command line.
    fn text_of(self, value: &Node, comma: &str) -> Result<Option<String>, String> {
        let text = match (self, value) {
            (_, Node::Null) => return Ok(None),
            (Kind::List, Node::List(items)) if items.is_empty() => return Ok(None),
            (Kind::List, Node::List(items)) => joined(items, comma)?,
            (Kind::List | Kind::Text | Kind::Path, value) => text(value)?,
            (Kind::Switch, Node::Bare(word) | Node::Text(word)) => {
                switch(word).map_or_else(|| word.clone(), |is_on| is_on.to_string())
            }
            // In a file, durations are in nanoseconds.
            (Kind::Duration, Node::Bare(word)) => {
                number(word).map_or_else(|| word.clone(), |nanos| nanos + "ns")
            }
            (_, Node::Bare(word)) => number(word).unwrap_or_else(|| word.clone()),
            (_, value) => text(value)?,
        };
        Ok(Some(text))
    }
}

fn invalid(why: &str) -> String {
    format!("invalid value: {why}")
}

/// A single value as a text. A number passes only if it has one meaning: `1.10` and `010` have two.
fn text(value: &Node) -> Result<String, String> {
    match value {
        Node::Bare(word) if number(word).is_some_and(|number| number != *word) => {
            Err(String::from("YAML reads this text as a number: put it in quotes"))
        }
        Node::Bare(text) | Node::Text(text) => Ok(text.clone()),
        Node::Null => Ok(String::new()),
        Node::List(_) | Node::Map(_) => Err(invalid("it must be a single value")),
    }
}

/// The items of a list with commas between them, and `comma` for each within them.
fn joined(items: &[Node], comma: &str) -> Result<String, String> {
    let items = items.iter().map(|item| Ok(text(item)?.replace(',', comma)));
    let list = items.collect::<Result<Vec<_>, String>>()?.join(",");
    match is_blank(&list) {
        true => Err(String::from("the list has only empty items: fill it, or leave it out")),
        false => Ok(list),
    }
}

/// The number that etcd reads in a word, in decimal digits. Underscores may stand anywhere but first, what is no octal
/// number, like `08`, is a decimal one, and Helm prints large numbers as fractions.
fn number(word: &str) -> Option<String> {
    let digits = Some(word).filter(|word| !word.starts_with('_'))?.replace('_', "");
    let signed = || integer(&digits).ok().map(|number| number.to_string());
    let large = || unsigned(&digits).ok().map(|number| number.to_string());
    // Above 2^53, a double is printed with its fewest digits and then zeros, as in Go.
    let fraction = || digits.parse::<f64>().ok().filter(|number| number.is_finite());
    signed().or_else(large).or_else(|| fraction().map(|number| number.to_string()))
}

#[cfg(test)]
mod tests {
    use super::super::yaml::documents;
    use crate::parser::flags::flag;
    use crate::parser::values::names;

    fn read(name: &str, yaml: &str) -> Option<String> {
        let value = documents(yaml).expect(yaml).all.remove(0);
        flag(name).expect(name).read_in_file(&value).ok().flatten()
    }

    #[test]
    fn a_value_is_taken_if_it_has_one_meaning() {
        for (name, yaml, expected) in [
            ("pre-vote", "yes", Some("true")),
            ("pre-vote", "'Off'", Some("false")),
            ("pre-vote", "1", Some("true")),
            ("quota-backend-bytes", "8.589934592e+09", Some("8589934592")),
            ("quota-backend-bytes", "8_589_934_592", Some("8589934592")),
            ("quota-backend-bytes", "'8589934592'", Some("8589934592")),
            ("quota-backend-bytes", "256Mi", None),
            ("recorder-size", "256Mi", Some("268435456")),
            ("max-wals", "100.0", Some("100")),
            ("max-wals", "100.5", None),
            ("max-wals", "010", Some("8")),
            ("max-wals", "08", Some("8")),
            ("corrupt-check-time", "5_000", Some("5000ns")),
            ("corrupt-check-time", "5s", Some("5s")),
            ("corrupt-check-time", "'5'", None),
            ("name", "7", Some("7")),
            ("name", "1.10", None),
            ("name", "010", None),
            ("name", "'1.10'", Some("1.10")),
            ("name", "[a]", None),
            ("name", "{}", None),
            ("etcd-rollback", "3.6", Some("3.6")),
            ("etcd-rollback", "off", Some("off")),
            ("log-outputs", "[a, b]", Some("a,b")),
            ("log-outputs", "a", Some("a")),
            ("peer-cert-allowed-cn", "['', null]", None),
        ] {
            assert_eq!(read(name, yaml).as_deref(), expected, "{name}: {yaml}");
        }
    }

    #[test]
    fn a_common_name_may_have_a_comma() {
        let list = read("peer-cert-allowed-cn", "['Acme, Inc.', '', null, b]").expect("a list");
        assert_eq!(names(&list), ["Acme, Inc.", "b"]);
    }
}
