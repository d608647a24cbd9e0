//! Reads YAML into a tree that keeps what the settings need: the line of each key, and how a value was written.

use base64::prelude::{BASE64_STANDARD, Engine};
use granit_parser::{Event, Parser, ScanError, StrInput, Tag};
use std::collections::{BTreeMap, BTreeSet};

/// The most that a file may amount to with its aliases written out, in bytes. A few lines can stand for gigabytes.
pub(super) const BYTES_MAX: usize = 1 << 20;
/// What a value counts besides its text.
const NODE_BYTES: usize = 32;
/// The most lists and maps within each other. The deepest setting is in the fourth.
const DEPTH_MAX: usize = 32;
/// These end a line for etcd's parser, and not in YAML 1.2, where a comment would swallow the keys behind them.
const OLD_LINE_ENDS: [char; 3] = ['\u{85}', '\u{2028}', '\u{2029}'];

/// A value.
#[derive(Clone, Debug)]
pub(super) enum Node {
    Null,
    /// Without quotes, so it may be a number.
    Bare(String),
    Text(String),
    List(Vec<Node>),
    /// In the order of the file, with merges written out. Of equal keys the last counts, as in etcd.
    Map(Vec<Entry>),
}

/// A key with its value.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) line: usize,
    pub(super) anchor: Option<usize>,
    /// The anchor of the map around it, if that is the item of a list.
    pub(super) item_anchor: Option<usize>,
    /// Whether a merge key has put it here.
    pub(super) is_merged: bool,
    pub(super) value: Node,
}

/// All that a text holds.
#[derive(Debug)]
pub(super) struct Documents {
    pub(super) all: Vec<Node>,
    /// The anchors that an alias refers to.
    pub(super) used_anchors: BTreeSet<usize>,
}

/// What is wrong with a file. It quotes no value, since that may be a password.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Mistake {
    pub(super) line: usize,
    pub(super) why: String,
}

impl Node {
    /// The entries of a map; none for any other value.
    pub(super) fn entries(&self) -> &[Entry] {
        if let Node::Map(entries) = self { entries } else { &[] }
    }

    /// The text of a single value.
    pub(super) fn text(&self) -> Option<&str> {
        if let Node::Bare(text) | Node::Text(text) = self { Some(text) } else { None }
    }
}

impl From<ScanError> for Mistake {
    fn from(error: ScanError) -> Mistake {
        Mistake { line: error.marker().line(), why: format!("invalid YAML: {}", error.kind()) }
    }
}

/// The documents of a text.
pub(super) fn documents(text: &str) -> Result<Documents, Mistake> {
    if let Some((before, _)) = text.split_once(OLD_LINE_ENDS) {
        let why = "Unicode's line ends are not supported: save the file with LF or CR LF".into();
        return Err(Mistake { line: before.split('\n').count(), why });
    }
    // These make the parser read as etcd's does.
    let options = granit_parser::options! {
        block_scalar_eof_without_line_feed: true,
        bom_inside_document_as_content: true,
        emit_comments: false,
        flow_nesting_limit: DEPTH_MAX,
        block_nesting_limit: DEPTH_MAX,
    };
    let events = Parser::new_from_str_with_options(text, options);
    let mut reader = Reader {
        events,
        line: 1,
        bytes: 0,
        anchors: BTreeMap::new(),
        used_anchors: BTreeSet::new(),
    };
    let mut all = Vec::new();
    loop {
        match reader.next_event()? {
            Event::StreamEnd { .. } => {
                return Ok(Documents { all, used_anchors: reader.used_anchors });
            }
            event if event.is_node() => all.push(reader.node(event)?),
            _ => {}
        }
    }
}

struct Reader<'a> {
    events: Parser<'a, StrInput<'a>>,
    /// The line of the last event.
    line: usize,
    /// What the values so far amount to.
    bytes: usize,
    /// Each value that has an anchor, and what it amounts to.
    anchors: BTreeMap<usize, (Node, usize)>,
    used_anchors: BTreeSet<usize>,
}

impl<'a> Reader<'a> {
    fn next_event(&mut self) -> Result<Event<'a>, Mistake> {
        let (event, span) = self.events.next().ok_or_else(|| self.mistake("it ends early"))??;
        self.line = span.start.line();
        Ok(event)
    }

    /// The value that begins with an event.
    fn node(&mut self, event: Event<'a>) -> Result<Node, Mistake> {
        let before = self.bytes;
        let node = match &event {
            Event::Scalar { value, style, tag, .. } => {
                self.count(value.len())?;
                self.scalar(value, style.is_plain(), tag.as_deref())?
            }
            Event::SequenceStart { .. } => self.list()?,
            Event::MappingStart { .. } => self.map()?,
            _ => self.aliased(event.alias_id())?,
        };
        self.count(NODE_BYTES)?;
        if let Some(anchor) = event.anchor_id() {
            let bytes = self.bytes - before;
            self.anchors.insert(anchor, (node.clone(), bytes));
        }
        Ok(node)
    }

    /// As in etcd, an unknown tag makes a text.
    fn scalar(&self, text: &str, is_plain: bool, tag: Option<&Tag>) -> Result<Node, Mistake> {
        let is_null = matches!(text, "" | "~" | "null" | "Null" | "NULL");
        Ok(match tag.map(|tag| tag.original()).as_deref() {
            None if is_plain && is_null => Node::Null,
            None if is_plain => Node::Bare(text.to_owned()),
            Some("!!null") if is_null => Node::Null,
            Some("!!bool" | "!!int" | "!!float" | "!!merge") => Node::Bare(text.to_owned()),
            Some("!!binary") => {
                let bytes = BASE64_STANDARD.decode(text.replace(['\r', '\n'], "")).ok();
                let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
                Node::Text(text.ok_or_else(|| self.mistake("!!binary needs a text in base64"))?)
            }
            _ => Node::Text(text.to_owned()),
        })
    }

    fn list(&mut self) -> Result<Node, Mistake> {
        let mut items = Vec::new();
        loop {
            match self.next_event()? {
                Event::SequenceEnd { .. } => return Ok(Node::List(items)),
                event => items.push(self.item(event)?),
            }
        }
    }

    fn item(&mut self, event: Event<'a>) -> Result<Node, Mistake> {
        let anchor = event.anchor_id();
        let mut item = self.node(event)?;
        if let Node::Map(entries) = &mut item {
            entries.iter_mut().for_each(|entry| entry.item_anchor = anchor);
        }
        Ok(item)
    }

    fn map(&mut self) -> Result<Node, Mistake> {
        let mut entries = Vec::new();
        loop {
            let event = self.next_event()?;
            if matches!(event, Event::MappingEnd { .. }) {
                return Ok(Node::Map(entries));
            }
            let line = self.line;
            let key = self.node(event)?;
            let event = self.next_event()?;
            let anchor = event.anchor_id();
            let value = self.node(event)?;
            let mistake = |why: &str| Mistake { line, why: why.into() };
            match key {
                Node::Bare(key) if key == "<<" => {
                    let merged = merged(value);
                    entries.extend(merged.ok_or(mistake("<< needs a map, or a list of maps"))?);
                }
                Node::Bare(key) | Node::Text(key) => {
                    entries.push(Entry {
                        key,
                        line,
                        anchor,
                        item_anchor: None,
                        is_merged: false,
                        value,
                    });
                }
                _ => return Err(mistake("a key must be a text")),
            }
        }
    }

    fn aliased(&mut self, anchor: Option<usize>) -> Result<Node, Mistake> {
        let found = anchor.and_then(|anchor| self.anchors.get(&anchor)).cloned();
        let (node, bytes) = found.ok_or_else(|| self.mistake("a value cannot contain itself"))?;
        self.count(bytes)?;
        self.used_anchors.extend(anchor);
        Ok(node)
    }

    fn count(&mut self, bytes: usize) -> Result<(), Mistake> {
        self.bytes += bytes;
        match self.bytes > BYTES_MAX {
            true => Err(self.mistake("the values amount to more than 1 MiB, with their aliases")),
            false => Ok(()),
        }
    }

    fn mistake(&self, why: &str) -> Mistake {
        Mistake { line: self.line, why: why.into() }
    }
}

/// The entries that a merge key adds, if its value is valid. Within one merge, the first source wins.
fn merged(value: Node) -> Option<Vec<Entry>> {
    let sources = match value {
        Node::List(sources) => sources,
        source => vec![source],
    };
    let mut entries = Vec::new();
    for source in sources.into_iter().rev() {
        let Node::Map(source) = source else { return None };
        entries.extend(source.into_iter().map(|entry| Entry { is_merged: true, ..entry }));
    }
    Some(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_has_its_line_and_no_value() {
        let doubling = |n: usize| format!("a{}: &a{0} [*a{n}, *a{n}]\n", n + 1);
        let bomb = format!("a0: &a0 secret\n{}", String::from_iter((0..60).map(doubling)));
        for (text, line, why) in [
            ("a: b\nc: 'secret", 2, "invalid YAML"),
            ("a: b\n<<: secret", 2, "<< needs a map"),
            ("a: !!binary secret", 1, "needs a text in base64"),
            ("a: &a [*a]", 1, "cannot contain itself"),
            ("a: b\n# secret\u{85}c: d", 2, "line ends"),
            (&"[".repeat(100_000), 1, "invalid YAML"),
            (&bomb, 13, "more than 1 MiB"),
        ] {
            let mistake = documents(text).expect_err(why);
            assert!(mistake.why.contains(why) && !mistake.why.contains("secret"), "{mistake:?}");
            assert_eq!(mistake.line, line, "{why}");
        }
    }
}
