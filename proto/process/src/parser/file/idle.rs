//! Finds the keys of a file that have a value and set nothing.

use super::yaml::{Documents, Entry, Node};
use super::{KeyPlace, last_entry, leads_to};
use std::ptr;

/// A key that sets nothing.
#[derive(Clone)]
pub(in crate::parser) struct IdleKey {
    pub(in crate::parser) place: KeyPlace,
    /// Its value; `None` for a list or a map.
    pub(in crate::parser) text: Option<String>,
    /// Whether it is within a map that an alias takes elsewhere.
    pub(in crate::parser) is_in_template: bool,
    /// Whether it is a key of etcd's, which a later one has replaced, or which is in a later document.
    pub(in crate::parser) is_known: bool,
}

/// The idle keys at any depth, also in lists. `known` has the keys that lead to each setting.
pub(super) fn keys(documents: &Documents, known: &[Vec<&'static str>]) -> Vec<IdleKey> {
    let mut search = Search { documents, known, found: Vec::new() };
    for document in &documents.all {
        search.section(document, &[], Section::default());
    }
    search.found
}

struct Search<'a> {
    documents: &'a Documents,
    known: &'a [Vec<&'static str>],
    found: Vec<IdleKey>,
}

#[derive(Clone, Copy, Default)]
struct Section {
    is_template: bool,
    is_merged: bool,
}

impl Search<'_> {
    fn section(&mut self, node: &Node, path: &[&str], outer: Section) {
        if let Node::List(items) = node {
            items.iter().for_each(|item| self.section(item, path, outer));
        }
        for entry in node.entries() {
            let Entry { key, line, anchor, item_anchor, value, .. } = entry;
            let is_in_template = outer.is_template || self.is_used(*item_anchor);
            let path = [path, &[key.as_str()]].concat();
            let known = self.known.iter().find(|keys| leads_to(&path, keys));
            let setting = known.filter(|keys| keys.len() == path.len());
            let winner = setting.and_then(|keys| last_entry(&self.documents.all[0], keys));
            // What a merge brings is there to be overridden.
            let is_merged = outer.is_merged || entry.is_merged;
            if winner.is_some_and(|winner| is_merged || ptr::eq(winner, entry)) {
                continue;
            }
            let has_value = match value {
                Node::Null => false,
                Node::Bare(text) | Node::Text(text) => !text.is_empty(),
                Node::List(items) => !items.is_empty(),
                Node::Map(entries) => !entries.is_empty() && known.is_none(),
            };
            if has_value {
                let keys = path.iter().map(|key| String::from(*key)).collect();
                self.found.push(IdleKey {
                    place: KeyPlace { line: *line, keys },
                    text: value.text().map(String::from),
                    is_in_template,
                    is_known: setting.is_some(),
                });
            }
            self.found.extend(listed_flags(value).map(|(name, text)| IdleKey {
                place: KeyPlace {
                    line: *line,
                    keys: path.iter().chain([&name]).map(|key| String::from(*key)).collect(),
                },
                text: Some(text.into()),
                is_in_template,
                is_known: false,
            }));
            let is_template = is_in_template || self.is_used(*anchor) && known.is_none();
            self.section(value, &path, Section { is_template, is_merged });
        }
    }

    fn is_used(&self, anchor: Option<usize>) -> bool {
        anchor.is_some_and(|anchor| self.documents.used_anchors.contains(&anchor))
    }
}

/// The names and values of the flags in a list, such as a manifest has for a command line.
fn listed_flags(node: &Node) -> impl Iterator<Item = (&str, &str)> {
    let items = if let Node::List(items) = node { &items[..] } else { &[] };
    let flags = items.iter().filter_map(|item| item.text()?.strip_prefix("--"));
    flags.map(|flag| flag.split_once('=').unwrap_or((flag, "true")))
}
