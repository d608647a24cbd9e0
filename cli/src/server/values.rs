//! Converts flag values from all accepted forms to the one in the settings.

use super::flags::{Flag, Kind};
use keel_tools::command_line::values::{boolean, duration, integer, unsigned};
use keel_tools::duration::parse_with_days;
use keel_tools::size;
use serde_json::Value;

impl Flag {
    /// [`Kind::read`], for this flag.
    pub(super) fn read(&self, text: &str) -> Result<String, &'static str> {
        self.kind.read(text).or_else(|why| self.read_with_unit(text).ok_or(why))
    }

    /// [`Kind::read_in_file`], for this flag.
    pub(super) fn read_in_file(&self, value: &Value) -> Result<String, String> {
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
        let text = match (self, value) {
            (Kind::Text, Value::Array(all)) => {
                let texts =
                    all.iter().map(|one| one.as_str().ok_or_else(|| unreadable("not a string")));
                return Ok(texts.collect::<Result<Vec<_>, _>>()?.join(","));
            }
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

/// A number, without a fraction that is zero.
fn whole(number: &serde_json::Number) -> String {
    match number.as_f64() {
        // A double holds whole numbers exactly up to 2^53; `{:.0}` also prints larger ones as they
        // are.
        Some(fraction) if number.is_f64() && fraction.fract() == 0.0 => format!("{fraction:.0}"),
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
    fn command_lines_are_read_as_by_go() {
        let table = [
            (Kind::Switch, "True", Ok("true")),
            (Kind::Switch, "0", Ok("false")),
            (Kind::Switch, "yes", Err("parse error")),
            (Kind::Count, "0x10", Ok("16")),
            (Kind::Count, "010", Ok("8")),
            (Kind::Count, "-1", Err("parse error")),
            (Kind::Count, "1.0", Err("parse error")),
            (Kind::Integer, "-5", Ok("-5")),
            (Kind::Integer, "9223372036854775808", Err("value out of range")),
            (Kind::Duration, "1h30m", Ok("1h30m")),
            (Kind::Duration, "-1s", Ok("0s")),
            (Kind::Duration, "5", Err("parse error")),
            (Kind::Text, "5", Ok("5")),
        ];
        for (kind, text, expected) in table {
            assert_eq!(kind.read(text).as_deref().map_err(|why| *why), expected, "{kind:?} {text}");
        }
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
            (Kind::Text, json!(["a", "b"]), Some("a,b")),
            (Kind::Text, json!(7), Some("7")),
            (Kind::Text, json!({}), None),
        ];
        for (kind, value, expected) in table {
            assert_eq!(kind.read_in_file(&value).ok().as_deref(), expected, "{kind:?} {value}");
        }
    }
}
