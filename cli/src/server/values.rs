//! Converts flag values from all accepted forms to the one in the settings.

use super::flags::{Flag, Kind};
use keel_tools::command_line::values::{boolean, duration, integer, unsigned};
use keel_tools::duration::parse_with_days;
use keel_tools::size;
use serde_json::{Number, Value};

/// Stands for a comma within a name, since commas part the names of a list. No argument or variable can contain it.
const COMMA_IN_NAME: &str = "\0";

impl Flag {
    /// [`Kind::read`], for this flag.
    pub(super) fn read(&self, text: &str) -> Result<String, &'static str> {
        self.kind.read(text).or_else(|why| self.read_with_unit(text).ok_or(why))
    }

    /// [`Kind::read_in_file`], for this flag.
    pub(super) fn read_in_file(&self, value: &Value) -> Result<String, String> {
        // A certificate's common name may be "Acme, Inc.".
        if let Some(names) = value.as_array().filter(|_| self.keys().ends_with(&["allowed-cn"])) {
            return joined(names, COMMA_IN_NAME);
        }
        let with_unit = || self.read_with_unit(value.as_str()?);
        self.kind.read_in_file(value).or_else(|why| with_unit().ok_or(why))
    }

    /// Our own flags take units that etcd's refuse: of sizes, and days.
    fn read_with_unit(&self, text: &str) -> Option<String> {
        let sizes =
            [flag!("memory-limit-bytes"), flag!("client-memory-bytes"), flag!("recorder-size")];
        if sizes.contains(&self.name) {
            return size::parse(text).ok().map(|bytes| bytes.to_string());
        }
        let span = parse_with_days(text).filter(|_| self.name == flag!("archive-retention"))?;
        Some(format!("{}s", span.as_secs_f64()))
    }
}

impl Kind {
    /// Reads a value from the command line or a variable, as Go's flag package does.
    ///
    /// # Errors
    ///
    /// Go's message.
    pub(super) fn read(self, text: &str) -> Result<String, &'static str> {
        let read = match self {
            Kind::Text => Ok(text.to_owned()),
            Kind::Switch => boolean(text).map(|value| value.to_string()),
            Kind::Integer => integer(text).map(|value| value.to_string()),
            Kind::Count => unsigned(text).map(|value| value.to_string()),
            // A negative duration turns a feature off, as zero does.
            Kind::Duration => duration(text).map(|_| match text.strip_prefix('-') {
                Some(_) => String::from("0s"),
                None => text.to_owned(),
            }),
        };
        read.map_err(|why| match why.ends_with("value out of range") {
            true => "value out of range",
            false => "parse error",
        })
    }

    /// Reads a value from a configuration file. YAML 1.1, which etcd reads, has more booleans and
    /// numbers than YAML 1.2, and Helm prints large numbers as fractions.
    ///
    /// # Errors
    ///
    /// The reason why the value is invalid.
    pub(super) fn read_in_file(self, value: &Value) -> Result<String, String> {
        let unreadable = |why: &str| format!("invalid value {value}: {why}");
        let number = value.as_str().filter(|_| self != Kind::Text).and_then(older_number);
        let text = match (self, number.as_ref().unwrap_or(value)) {
            (Kind::Text, Value::Array(items)) => return joined(items, ","),
            // In a file, durations are in nanoseconds.
            (Kind::Duration, Value::Number(nanos)) => format!("{}ns", whole(nanos)),
            (_, Value::Number(number)) => whole(number),
            (_, Value::Bool(on)) => on.to_string(),
            (Kind::Switch, Value::String(text)) => match text.to_ascii_lowercase().as_str() {
                "y" | "yes" | "on" => String::from("true"),
                "n" | "no" | "off" => String::from("false"),
                _ => text.clone(),
            },
            (_, Value::String(text)) => text.clone(),
            _ => return Err(unreadable("expected a string, a number or a boolean")),
        };
        self.read(&text).map_err(unreadable)
    }
}

/// The items of a list with commas between them, and `comma` for each within them.
fn joined(items: &[Value], comma: &str) -> Result<String, String> {
    let text = |item: &Value| match item {
        Value::String(text) => Ok(text.replace(',', comma)),
        Value::Null => Ok(String::new()),
        _ => Err(format!("invalid value {item}: not a string")),
    };
    Ok(items.iter().map(text).collect::<Result<Vec<_>, _>>()?.join(","))
}

/// The names in a flag's list. An empty one, as after a last comma, allows nobody.
pub(super) fn names(list: &str) -> Vec<String> {
    let names = list.split(',').filter(|name| !name.is_empty());
    names.map(|name| name.replace(COMMA_IN_NAME, ",")).collect()
}

/// A number that YAML 1.2 takes for a text: one with underscores, or with a zero ahead.
fn older_number(text: &str) -> Option<Value> {
    let digits = text.trim_start_matches(['+', '-']);
    let is_older = digits.contains('_') || digits.len() > 1 && digits.starts_with('0');
    yaml_number(text).filter(|_| is_older).map(Value::Number)
}

/// The number that etcd reads in a text without quotes. Underscores may stand anywhere but first, and what is no octal
/// number, like `08`, is a decimal one.
pub(super) fn yaml_number(text: &str) -> Option<Number> {
    let digits = Some(text).filter(|text| !text.starts_with('_'))?.replace('_', "");
    let whole = integer(&digits).map(Number::from).or_else(|_| unsigned(&digits).map(Number::from));
    whole.ok().or_else(|| Number::from_f64(digits.parse().ok()?))
}

/// A number, without a fraction that is zero.
fn whole(number: &Number) -> String {
    match number.as_f64() {
        // Above 2^53, a double is printed with its fewest digits and then zeros, as in Go.
        Some(fraction) if number.is_f64() && fraction.fract() == 0.0 => fraction.to_string(),
        _ => number.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_our_own_sizes_take_units() {
        for (name, expected) in [
            ("client-memory-bytes", Some("268435456")),
            ("recorder-size", Some("268435456")),
            ("quota-backend-bytes", None),
        ] {
            let flag =
                crate::server::flags::flags().find(|flag| flag.name == name).expect("a flag");
            assert_eq!(flag.read("256Mi").ok().as_deref(), expected, "{name}");
            assert_eq!(flag.read_in_file(&json!("256Mi")).ok().as_deref(), expected, "{name}");
        }
    }

    #[test]
    fn a_common_name_in_a_file_may_have_a_comma() {
        let flag = crate::server::flags::flag("peer-cert-allowed-cn").expect("a flag");
        let list = flag.read_in_file(&json!(["Acme, Inc.", "", null, "b"])).expect("a list");
        assert_eq!(names(&list), ["Acme, Inc.", "b"]);
        assert_eq!(names(&flag.read("a, b,").expect("a list")), ["a", " b"]);
    }

    #[test]
    fn files_are_read_as_people_and_their_tools_write_them() {
        let table = [
            (Kind::Switch, json!("yes"), Some("true")),
            (Kind::Switch, json!("Off"), Some("false")),
            (Kind::Switch, json!(true), Some("true")),
            (Kind::Integer, json!(8.589934592e9), Some("8589934592")),
            (Kind::Integer, json!("8_589_934_592"), Some("8589934592")),
            (Kind::Count, json!(100.0), Some("100")),
            (Kind::Count, json!(100.5), None),
            (Kind::Duration, json!(5_000_000_000_u64), Some("5000000000ns")),
            (Kind::Duration, json!("5s"), Some("5s")),
            (Kind::Duration, json!("5_000"), Some("5000ns")),
            (Kind::Duration, json!("5"), None),
            (Kind::Count, json!("010"), Some("8")),
            (Kind::Count, json!("08"), Some("8")),
            (Kind::Text, json!("010"), Some("010")),
            (Kind::Text, json!(["a", "b"]), Some("a,b")),
            (Kind::Text, json!(7), Some("7")),
            (Kind::Text, json!({}), None),
        ];
        for (kind, value, expected) in table {
            assert_eq!(kind.read_in_file(&value).ok().as_deref(), expected, "{kind:?} {value}");
        }
    }
}
