//! Converts the text of a flag or a variable from all accepted forms to the one in the settings.

use super::flags::{Flag, Kind};
use keel_host::settings::duration::parse_with_days;
use keel_host::settings::keys::has_key;
use keel_host::settings::size;
use keel_host::settings::values::{boolean, duration, integer, unsigned};

/// Stands for a comma within a name, since commas part the names of a list. No argument or variable can contain it.
pub(super) const COMMA_IN_NAME: &str = "\0";

impl Flag {
    /// [`Kind::read`], for this flag.
    pub(super) fn read(&self, text: &str) -> Result<String, &'static str> {
        // etcd crashes on it, so nobody has relied on it to turn the check off.
        if self.name == flag!("corrupt-check-time") && is_negative(text) {
            return Err("it must not be negative; 0 turns the check off");
        }
        self.kind.read(text).or_else(|why| self.read_with_unit(text).ok_or(why))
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
            Kind::Text | Kind::List | Kind::Path => Ok(text.to_owned()),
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
}

fn is_negative(span: &str) -> bool {
    span.strip_prefix('-')
        .and_then(keel_host::settings::duration::parse)
        .is_some_and(|span| !span.is_zero())
}

/// A boolean in any form of a command line or a file.
pub(super) fn switch(word: &str) -> Option<bool> {
    match word.to_ascii_lowercase().as_str() {
        "y" | "yes" | "on" => Some(true),
        "n" | "no" | "off" => Some(false),
        _ => boolean(word).ok(),
    }
}

/// Whether a text contains a private key. Messages show the paths of files, so a key in the place of its path must be
/// refused before them.
pub(super) fn has_private_key(text: &str) -> bool {
    has_key(text) || text.to_ascii_uppercase().contains("AGE-SECRET-KEY-")
}

/// Whether a text names nothing, as when the variables of a template were unset.
pub(super) fn is_blank(text: &str) -> bool {
    text.split(',').all(|item| item.trim().is_empty())
}

/// The names in a flag's list. An empty one, as after a last comma, allows nobody.
pub(super) fn names(list: &str) -> Vec<String> {
    let names = list.split(',').filter(|name| !name.is_empty());
    names.map(|name| name.replace(COMMA_IN_NAME, ",")).collect()
}

#[cfg(test)]
mod tests {
    use crate::parser::flags::flag;

    #[test]
    fn some_flags_take_more_or_less_than_their_kind() {
        for (name, text, expected) in [
            ("client-memory-bytes", "256Mi", Some("268435456")),
            ("recorder-size", "256Mi", Some("268435456")),
            ("quota-backend-bytes", "256Mi", None),
            ("grpc-keepalive-interval", "-1m", Some("0s")),
            ("corrupt-check-time", "-1m", None),
            ("corrupt-check-time", "-0", Some("0s")),
        ] {
            assert_eq!(flag(name).expect(name).read(text).ok().as_deref(), expected, "{name}");
        }
    }
}
