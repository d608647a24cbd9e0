//! Configuration files as people and their tools write them. Not all are valid: etcd decides that.

use crate::choices::{Setting, Values, early, in_other_case, misspelled, one_of};
use crate::choices::{spelled_number, spelled_span};
use base64::prelude::{BASE64_STANDARD, Engine};
use keel_sim::internal::random::Random;
use std::collections::BTreeMap;

/// A configuration file.
pub(crate) struct File {
    pub(crate) text: String,
    pub(crate) encoding: Encoding,
    /// Keys in it that are none of etcd's.
    pub(crate) unknown: Vec<String>,
}

/// How an editor saves a text.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Encoding {
    Utf8,
    Utf8WithMark,
    Utf16Le,
    Utf16Be,
}

impl File {
    /// What is on the disk.
    pub(crate) fn bytes(&self) -> Vec<u8> {
        let marked = format!("\u{feff}{}", self.text);
        match self.encoding {
            Encoding::Utf8 => self.text.clone().into_bytes(),
            Encoding::Utf8WithMark => marked.into_bytes(),
            Encoding::Utf16Le => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            Encoding::Utf16Be => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        }
    }
}

enum Node {
    /// A scalar or an alias, as it is written.
    Written(String),
    /// A text whose style is still open.
    Text(String),
    List(Vec<Node>),
    Map(Entries),
    Anchored(String, Box<Node>),
}

type Entries = Vec<(String, Node)>;

/// A setting, and the keys that lead to it from some section.
type Wanted<'a> = (&'a str, &'a Setting);

/// A file with these settings.
pub(crate) fn file(random: &mut Random, settings: &[Setting]) -> File {
    let mut writer = Writer { random, unknown: Vec::new(), holders: 0 };
    let wanted = settings.iter().filter(|it| !it.key.is_empty()).map(|it| (it.key, it));
    let entries = writer.section(&Vec::from_iter(wanted));
    let entries = writer.with_anchors(entries);
    let body = match writer.random.happens(120) {
        true => writer.flow(&Node::Map(entries)) + "\n",
        false => writer.block(&entries, ""),
    };
    let Writer { random, mut unknown, .. } = writer;
    let head = rarely(random, &["---\n", "%YAML 1.1\n---\n", "# für etcd\n\n", "--- # &a\n"]);
    let tail = rarely(random, &["...\n", "---\n", "---\nname: next\n", "\n\n", "# end"]);
    let mut text = format!("{head}{body}{tail}");
    if random.happens(150) {
        text.pop();
    }
    if random.happens(100) {
        slip(random, &mut text);
        unknown.clear();
    }
    if random.happens(250) {
        text = text.replace('\n', random.pick::<&str>(&["\r\n", "\r\n", "\r\n", "\r", "\u{85}"]));
    }
    let others = [Encoding::Utf8WithMark, Encoding::Utf16Le, Encoding::Utf16Be];
    let encoding = if random.happens(150) { *random.pick(&others) } else { Encoding::Utf8 };
    File { text, encoding, unknown }
}

/// Mostly nothing, or else one of some texts.
fn rarely(random: &mut Random, texts: &[&'static str]) -> &'static str {
    if random.happens(150) { random.pick::<&str>(texts) } else { "" }
}

/// Replaces a blank or a sign, as happens to what is copied from a web page.
fn slip(random: &mut Random, text: &mut String) {
    let places = Vec::from_iter(text.match_indices([' ', '\n', ':', '"', '\'', ',']));
    if !places.is_empty() {
        let (at, sign) = *random.pick(&places);
        let slips =
            ["", "\t", "\u{a0}", "\u{3000}", "\u{200b}", "\u{feff}", "\u{201c}", "\u{2028}"];
        let slip = one_of(random, &slips) + *random.pick(&["", sign]);
        text.replace_range(at..=at, &slip);
    }
}

struct Writer<'a> {
    random: &'a mut Random,
    unknown: Vec<String>,
    /// How many keys there are only to hold an anchor.
    holders: usize,
}

/// What the file says.
impl Writer<'_> {
    fn section(&mut self, wanted: &[Wanted<'_>]) -> Entries {
        let mut by_key = BTreeMap::<&str, Vec<Wanted<'_>>>::new();
        for (keys, setting) in wanted {
            let (key, rest) = keys.split_once('.').unwrap_or((keys, ""));
            by_key.entry(key).or_default().push((rest, setting));
        }
        let mut entries = Vec::new();
        for (key, below) in by_key {
            entries.extend(self.entries(key, &below));
        }
        self.random.shuffle(&mut entries);
        while !entries.is_empty() && self.random.happens(250) {
            self.merge_some(&mut entries);
        }
        entries
    }

    /// A key with its value, perhaps twice or misspelled.
    fn entries(&mut self, key: &str, below: &[Wanted<'_>]) -> Entries {
        let known = self.unknown.len();
        let mut entries = vec![(self.key(key), self.value(below))];
        match self.random.below(40) {
            0..6 => entries.push((self.key(key), self.value(&below[below.len() / 2..]))),
            6 => entries.push((self.key(key), Node::Written(String::from("null")))),
            7 => entries.push((String::from("'<<'"), Node::Map(self.entries(key, below)))),
            8 => entries[0].0 = misspelled(self.random, key),
            _ => return entries,
        }
        // What is below a key that may not count needs no warning.
        self.unknown.truncate(known);
        if let [(wrong, _)] = &entries[..] {
            self.unknown.push(wrong.clone());
        }
        entries
    }

    fn key(&mut self, key: &str) -> String {
        let key =
            if self.random.happens(150) { in_other_case(self.random, key) } else { key.into() };
        let quote = rarely(self.random, &["'", "\""]);
        format!("{quote}{key}{quote}")
    }

    /// Moves the last entries into a merge, at any place.
    fn merge_some(&mut self, entries: &mut Entries) {
        let mut moved = entries.split_off(self.index(entries.len()));
        let merged = match self.random.happens(350) {
            true => {
                let others = moved.split_off(self.index(moved.len()));
                Node::List(vec![Node::Map(moved), Node::Map(others)])
            }
            false => Node::Map(moved),
        };
        entries.insert(self.index(entries.len() + 1), (String::from("<<"), merged));
    }

    fn index(&mut self, len: usize) -> usize {
        self.random.below(len as u64) as usize
    }

    fn value(&mut self, below: &[Wanted<'_>]) -> Node {
        let [("", setting), ..] = below else { return Node::Map(self.section(below)) };
        let random = &mut *self.random;
        if random.happens(30) {
            return Node::Written(one_of(random, &["", "", "~", "null", "NULL", "''"]));
        }
        let (tag, written) = match setting.values {
            Values::Texts(all) => return Node::Text(early(random, all).into()),
            Values::Written(all) => return Node::Written(early(random, all).into()),
            Values::Lists(all) => {
                let items = early(random, all).iter().map(|item| Node::Text(String::from(*item)));
                return Node::List(items.collect());
            }
            Values::Switch => {
                let word = one_of(random, &["true", "false", "yes", "no", "on", "off", "y", "n"]);
                let capital = word[..1].to_uppercase() + &word[1..];
                ("bool", one_of(random, &[&word, &word, &capital, &word.to_uppercase()]))
            }
            Values::Numbers(all) => {
                let number = early(random, all);
                (*random.pick(&["int", "float"]), spelled_number(random, number, 250))
            }
            Values::Spans(all) => match (early(random, all), random.happens(30)) {
                (millis, true) => ("str", spelled_span(random, millis)),
                (millis, false) => ("int", spelled_number(random, millis * 1_000_000, 250)),
            },
        };
        Node::Written(match random.below(50) {
            0 => format!("\"{written}\""),
            1 => format!("!!{tag} {written}"),
            2 => format!("!!{tag} '{written}'"),
            _ => written,
        })
    }

    /// Moves some values to keys of their own, and leaves aliases. Copied blocks repeat an anchor's name.
    fn with_anchors(&mut self, entries: Entries) -> Entries {
        let rate = *self.random.pick(&[0, 100, 400]);
        let mut all = Vec::new();
        for (key, mut node) in entries {
            let mut holders = Vec::new();
            self.alias_some(&mut node, rate, &mut holders);
            all.extend(holders);
            all.push((key, node));
        }
        all
    }

    fn alias_some(&mut self, node: &mut Node, rate: u64, holders: &mut Entries) {
        match node {
            Node::Map(all) => {
                all.iter_mut().for_each(|it| self.alias_some(&mut it.1, rate, holders))
            }
            Node::List(all) => all.iter_mut().for_each(|it| self.alias_some(it, rate, holders)),
            _ => {}
        }
        if self.random.happens(rate) {
            self.holders += 1;
            let name = format!("{}{}", self.random.pick(&["tls", "a-", "_"]), holders.len());
            let held = std::mem::replace(node, Node::Written(format!("*{name}")));
            self.unknown.push(format!("x-{}", self.holders));
            holders.push((format!("x-{}", self.holders), Node::Anchored(name, Box::new(held))));
        }
    }
}

/// How the file looks.
impl Writer<'_> {
    fn block(&mut self, entries: &Entries, indent: &str) -> String {
        let mut text = String::new();
        for (key, node) in entries {
            let above = rarely(self.random, &["\n", "# name: *a & b\n", "  \n"]);
            let blank = rarely(self.random, &[" "]);
            text += &format!("{above}{indent}{key}{blank}:{}", self.after_colon(node, indent));
        }
        text
    }

    /// A value and the end of its line.
    fn after_colon(&mut self, node: &Node, indent: &str) -> String {
        let deeper = format!("{indent}{}", self.random.pick(&[" ", "  ", "  ", "    "]));
        match (node, self.random.below(10)) {
            (Node::Anchored(name, node), _) => {
                format!(" &{name}{}", self.after_colon(node, indent))
            }
            (Node::Map(all), 0..8) if !all.is_empty() => format!("\n{}", self.block(all, &deeper)),
            (Node::List(all), 0..5) if !all.is_empty() => {
                let indent = if self.random.happens(500) { indent } else { &deeper };
                let item = |item| format!("{indent}-{}", self.after_colon(item, indent));
                format!("\n{}", String::from_iter(all.iter().map(item)))
            }
            (Node::Text(text), 0) => {
                let style = early(self.random, &[">-", "|-", ">", "|"]);
                format!(" {style}\n{deeper}{}\n", text.replace(", ", &format!(",\n{deeper}")))
            }
            (Node::Text(text), 1..5) if !text.is_empty() => format!(" {text}\n"),
            _ => {
                let blanks = rarely(self.random, &["  ", "\t"]);
                let end = rarely(self.random, &[" ", "\t", " # why"]);
                format!(" {blanks}{}{end}\n", self.flow(node))
            }
        }
    }

    fn flow(&mut self, node: &Node) -> String {
        let (brackets, items): (_, Vec<_>) = match node {
            Node::Written(written) => return written.clone(),
            Node::Text(text) => return self.quoted(text),
            Node::Anchored(name, node) => return format!("&{name} {}", self.flow(node)),
            Node::List(all) => (['[', ']'], all.iter().map(|item| self.flow(item)).collect()),
            Node::Map(all) => {
                let entry = |(key, node): &(String, Node)| format!("{key}: {}", self.flow(node));
                (['{', '}'], all.iter().map(entry).collect())
            }
        };
        let comma = *self.random.pick(&[", ", ", ", ",", ",\n", ",\n\t"]);
        let end = if items.is_empty() { "" } else { rarely(self.random, &[",", "\n"]) };
        format!("{}{}{end}{}", brackets[0], items.join(comma), brackets[1])
    }

    fn quoted(&mut self, text: &str) -> String {
        let escaped = |letter: char| match letter {
            'a'..='z' => letter.to_string(),
            _ => format!("\\U{:08x}", u32::from(letter)),
        };
        let json = serde_json::Value::from(text);
        match self.random.below(20) {
            0 => format!("!!binary {:?}", BASE64_STANDARD.encode(text)),
            1 => format!("{} {json}", self.random.pick(&["!!str", "!unsafe", "!!python/unicode"])),
            2 | 3 => format!("\"{}\"", String::from_iter(text.chars().map(escaped))),
            4..12 => format!("'{}'", text.replace('\'', "''")),
            _ => json.to_string(),
        }
    }
}
