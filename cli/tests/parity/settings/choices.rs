//! What somebody wants to set, and the ways to spell a value.

use keel_sim::internal::random::Random;

/// The values that a setting is given, the invalid ones last.
#[derive(Clone, Copy)]
pub(crate) enum Values {
    Switch,
    Numbers(&'static [i128]),
    /// Spans of time, in milliseconds.
    Spans(&'static [i128]),
    Texts(&'static [&'static str]),
    /// Values that only a file can have, in YAML.
    Written(&'static [&'static str]),
    /// A list in a file, and items between commas elsewhere.
    Lists(&'static [&'static [&'static str]]),
}

/// One of etcd's settings.
#[derive(Clone, Copy)]
pub(crate) struct Setting {
    /// Empty if only a file can set it.
    pub(crate) flag: &'static str,
    /// The keys that lead to it in a file, with dots between them; empty if no file can set it.
    pub(crate) key: &'static str,
    pub(crate) values: Values,
}

/// A setting whose key is its flag's name.
pub(crate) const fn setting(flag: &'static str, values: Values) -> Setting {
    Setting { flag, key: flag, values }
}

impl Setting {
    /// The setting with another key.
    pub(crate) const fn at(self, key: &'static str) -> Setting {
        Setting { key, ..self }
    }

    /// A value as it stands on a command line or in a variable.
    pub(crate) fn word(&self, random: &mut Random) -> String {
        if random.happens(20) {
            return String::new();
        }
        let word = match self.values {
            Values::Switch if random.happens(25) => one_of(random, &["yes", "off", "tRUE", "2"]),
            Values::Switch => one_of(
                random,
                &["true", "True", "TRUE", "t", "T", "1", "false", "False", "FALSE", "f", "F", "0"],
            ),
            Values::Numbers(all) => {
                let number = early(random, all);
                spelled_number(random, number, 15)
            }
            Values::Spans(all) => {
                let millis = early(random, all);
                spelled_span(random, millis)
            }
            Values::Texts(all) | Values::Written(all) => String::from(early(random, all)),
            Values::Lists(all) => early(random, all).join(","),
        };
        match random.below(120) {
            0 => word + *random.pick(&[" ", "\r", "\n", "\u{a0}", "\u{200b}", " # why"]),
            1 => format!(" {word}"),
            2 => format!("\"{word}\""),
            _ => word,
        }
    }
}

/// One of some values, and seldom one of the last.
pub(crate) fn early<T: Copy>(random: &mut Random, all: &[T]) -> T {
    let mut index = || random.below(all.len() as u64) as usize;
    all[index().min(index())]
}

/// One of some texts.
pub(crate) fn one_of(random: &mut Random, texts: &[&str]) -> String {
    String::from(*random.pick(texts))
}

/// A number in any base, and with `fractions` per mille as a fraction.
pub(crate) fn spelled_number(random: &mut Random, number: i128, fractions: u64) -> String {
    let sign = if number < 0 { "-" } else { *random.pick(&["", "", "", "", "", "", "", "+"]) };
    let number = number.unsigned_abs();
    let digits = match (random.happens(fractions), random.below(12)) {
        (true, 0..3) => format!("{number}.0"),
        (true, 3..6) => {
            format!("{number:e}").replace('e', &one_of(random, &["e", "E", "e+", "e+0"]))
        }
        (true, 6..8) => format!("{}.", grouped(number)),
        (true, 8) => format!("{number}0e-1"),
        (true, 9) => format!("{number}.5"),
        (true, _) => format!("{}.0", grouped(number)),
        (_, 0) => format!("{number:#x}"),
        (_, 1) => format!("0X{number:X}"),
        (_, 2) => format!("0{}{number:o}", random.pick(&["", "o", "O", "_"])),
        (_, 3) => format!("{number:#b}"),
        (_, 4) => format!("0{number}"),
        (_, 5 | 6) => grouped(number),
        _ => number.to_string(),
    };
    format!("{sign}{digits}")
}

/// A number with underscores between its thousands.
fn grouped(number: u128) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{}_{:03}", grouped(number / 1000), number % 1000),
    }
}

/// A span of time in one of Go's units, or in one that people expect.
pub(crate) fn spelled_span(random: &mut Random, millis: i128) -> String {
    let sign = if millis < 0 { "-" } else { *random.pick(&["", "", "", "", "+"]) };
    let millis = millis.unsigned_abs();
    let span = match random.below(12) {
        0..4 if millis == 0 => String::from("0"),
        0 => format!("{}ns", millis * 1_000_000),
        1 | 2 => format!("{}{}s", millis * 1000, random.pick(&["u", "\u{b5}", "\u{3bc}"])),
        3 | 4 => format!("{}.{:03}s", millis / 1000, millis % 1000),
        5 | 6 => format!("{}h{}m{}ms", millis / 3_600_000, millis / 60_000 % 60, millis % 60_000),
        7 if random.happens(300) => {
            format!("{millis}{}", random.pick(&["", "d", "S", " ms", ".ms"]))
        }
        _ => format!("{millis}ms"),
    };
    format!("{sign}{span}")
}

/// A name with some or all of its letters in upper case, or with others that Unicode takes for the same.
pub(crate) fn in_other_case(random: &mut Random, name: &str) -> String {
    let mut at_random = |it: char| {
        if random.happens(300) { it.to_ascii_uppercase() } else { it.to_ascii_lowercase() }
    };
    let mixed = name.chars().map(&mut at_random).collect();
    match random.below(6) {
        0 | 1 => name.to_uppercase(),
        2 => name.replacen('s', "\u{17f}", 1).replacen('k', "\u{212a}", 1),
        _ => mixed,
    }
}

/// A name that looks like this one, and is none of etcd's.
pub(crate) fn misspelled(random: &mut Random, name: &str) -> String {
    let slips = [("-", "_"), ("-", "\u{2013}"), ("-", "--"), ("e", "\u{435}"), ("i", "\u{131}")];
    let (right, wrong) = *random.pick(&slips);
    match name.contains(right) {
        true => name.replacen(right, wrong, 1),
        false => format!("{name}{}", random.pick(&["z", "\u{a0}", "\u{200b}"])),
    }
}
