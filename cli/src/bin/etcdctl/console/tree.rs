//! The key space as a tree: one level at a time, and what its parts weigh.

use crate::client::CtlClient;
use crate::key_pages::KeyPages;
use keel_tools::exit::ExitError;
use keel_tools::key_levels::{behind_prefix, part_end};
use keel_tools::listing::base64;
use keel_wire::messages::pb::{etcdserverpb as pb, mvccpb};
use serde_json::{Value, json};
use std::cmp::Reverse;

const SEPARATOR: &[u8] = b"/";
/// The maximum number of names in a response. The page asks for more if somebody wants to see them.
const NAMES: usize = 200;
/// The limits of a page, in keys: the first one's, and the highest. The keys below a name are read in
/// vain.
const PAGE: (i64, i64) = (16, 1000);

/// A name right below a prefix, with all that is below it.
struct Child {
    name: Vec<u8>,
    is_prefix: bool,
    keys: i64,
    bytes: usize,
}

impl Child {
    fn shown(&self, with_size: bool) -> Value {
        let kind = if self.is_prefix { "prefix" } else { "key" };
        json!({ (kind): base64(&self.name), "keys": self.keys, "bytes": with_size.then_some(self.bytes) })
    }
}

/// Counts a key for its name on the level behind `from`. Keys come in ascending order.
fn add(children: &mut Vec<Child>, kv: &mvccpb::KeyValue, from: usize) {
    let end = part_end(&kv.key, from, SEPARATOR);
    let name = &kv.key[..end.unwrap_or(kv.key.len())];
    let bytes = kv.key.len() + kv.value.len();
    match children.last_mut().filter(|last| last.is_prefix && last.name == name) {
        Some(last) => (last.keys, last.bytes) = (last.keys + 1, last.bytes + bytes),
        None => {
            let (name, is_prefix) = (name.to_vec(), end.is_some());
            children.push(Child { name, is_prefix, keys: 1, bytes });
        }
    }
}

/// The names right below a prefix, from one on, and the name with which the list goes on. Their sizes take
/// reading every value below them.
pub(super) async fn level(
    client: &CtlClient,
    prefix: &[u8],
    from: &[u8],
    with_sizes: bool,
) -> Result<Value, ExitError> {
    let mut pages = KeyPages::new(client, prefix, "s", !with_sizes)?;
    pages.skip_to(from);
    let children = if with_sizes {
        weighed_children(pages, prefix).await?
    } else {
        counted_children(client, pages, prefix).await?
    };
    let next = children.get(NAMES).map(|child| base64(&child.name));
    let names: Vec<Value> =
        children.iter().take(NAMES).map(|child| child.shown(with_sizes)).collect();
    Ok(json!({ "names": names, "next": next }))
}

async fn weighed_children(mut pages: KeyPages<'_>, prefix: &[u8]) -> Result<Vec<Child>, ExitError> {
    let mut children = Vec::new();
    while children.len() <= NAMES
        && let Some(page) = pages.next_with_values().await?
    {
        page.kvs.iter().for_each(|kv| add(&mut children, kv, prefix.len()));
    }
    Ok(children)
}

async fn counted_children(
    client: &CtlClient,
    mut pages: KeyPages<'_>,
    prefix: &[u8],
) -> Result<Vec<Child>, ExitError> {
    let mut children: Vec<Child> = Vec::new();
    let mut limit = PAGE.0;
    while children.len() <= NAMES
        && let Some(page) = pages.next(limit).await?
    {
        let before = children.len();
        page.kvs.iter().for_each(|kv| add(&mut children, kv, prefix.len()));
        // The page may end amid the keys of its last name.
        if let Some(last) = children.last_mut().filter(|last| last.is_prefix) {
            last.keys = count(client, &last.name, pages.header.revision).await?;
            pages.skip(&last.name);
        }
        let found = i64::try_from(children.len() - before).unwrap_or(PAGE.1);
        limit = (2 * found).clamp(PAGE.0, PAGE.1);
    }
    Ok(children)
}

async fn count(client: &CtlClient, prefix: &[u8], revision: i64) -> Result<i64, ExitError> {
    let request = pb::RangeRequest {
        key: prefix.to_vec().into(),
        range_end: behind_prefix(prefix).into(),
        count_only: true,
        serializable: true,
        revision,
        ..Default::default()
    };
    Ok(client.short(client.kv().await?.range(request)).await?.count)
}

/// What the names right below a prefix weigh; the heaviest first, and of many only those.
pub(super) async fn weights(client: &CtlClient, prefix: &[u8]) -> Result<Value, ExitError> {
    let mut pages = KeyPages::new(client, prefix, "s", false)?;
    let mut children: Vec<Child> = Vec::new();
    let (mut keys, mut bytes) = (0, 0);
    while let Some(page) = pages.next_with_values().await? {
        for kv in &page.kvs {
            (keys, bytes) = (keys + 1, bytes + kv.key.len() + kv.value.len());
            add(&mut children, kv, prefix.len());
        }
        if children.len() > 4 * NAMES {
            keep_heaviest(&mut children);
        }
    }
    keep_heaviest(&mut children);
    children.sort_by_key(|child| Reverse(child.bytes));
    let names: Vec<Value> = children.iter().map(|child| child.shown(true)).collect();
    Ok(json!({ "names": names, "keys": keys, "bytes": bytes }))
}

/// The last name stays last, since it may get more keys.
fn keep_heaviest(children: &mut Vec<Child>) {
    let Some(last) = children.pop() else { return };
    children.sort_by_key(|child| Reverse(child.bytes));
    children.truncate(NAMES - 1);
    children.push(last);
}
