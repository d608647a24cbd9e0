//! Finds what users have stored through the v2 API of etcd 3.5. The database has none of it: it is in the newest
//! `.snap` file and in the log after that.

use crate::messages::convert::v2::written_path;
use crate::messages::pb::{raftpb, snappb};
use bytes::Bytes;
use keel_core::{EntryKind, RawEntry};
use prost::Message;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

/// The top of the v2 store's tree. Three levels tell users' data from etcd's own, however deep the keys lie.
#[derive(Deserialize)]
struct V2Tree {
    #[serde(rename = "Root")]
    root: V2Node<V2Node<V2Node<IgnoredAny>>>,
}

#[derive(Deserialize)]
struct V2Node<Child> {
    #[serde(rename = "Children")]
    children: Option<BTreeMap<String, Child>>,
}

impl<Child> V2Node<Child> {
    fn children(&self) -> impl Iterator<Item = (&String, &Child)> {
        self.children.iter().flatten()
    }
}

/// The path of a key, user or role in a `.snap` file. One that cannot be parsed has none for etcd either.
#[must_use]
pub fn in_snap_file(file: Bytes) -> Option<String> {
    in_snapshot(raftpb::Snapshot::decode(snappb::Snapshot::decode(file).ok()?.data?).ok()?)
}

/// The same in a snapshot that a leader sends.
#[doc(hidden)]
#[must_use]
pub fn in_snapshot(snapshot: raftpb::Snapshot) -> Option<String> {
    let V2Tree { root } = serde_json::from_slice(&snapshot.data?).ok()?;
    let mut second_level = root.children().flat_map(|(top, node)| {
        node.children().map(move |(name, node)| (format!("/{top}/{name}"), node))
    });
    second_level.find_map(|(path, node)| {
        let deeper = node.children().next().map(|(name, _)| format!("{path}/{name}"));
        user_path(&deeper.unwrap_or(path))
    })
}

/// The path of a key, user or role that one of these entries writes. Whether it was deleted later, only a v2
/// store could tell.
#[must_use]
pub fn in_log(entries: impl Iterator<Item = RawEntry>) -> Option<String> {
    let mut normal = entries.filter(|entry| entry.kind == EntryKind::Normal);
    normal.find_map(|entry| user_path(&written_path(&entry.bytes)?))
}

/// A path of the store as the API shows it; `None` for etcd's own data: the membership under `/0`, and the switch
/// and the empty directories that authentication leaves under `/2`.
fn user_path(path: &str) -> Option<String> {
    match path.split_at_checked(2)? {
        ("/1", key) => Some(format!("/v2/keys{key}")),
        ("/2", name) if name.matches('/').count() > 1 => Some(format!("/v2/auth{name}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A `.snap` file whose store has one path.
    fn snap_with(path: &str) -> Bytes {
        let wrap = |inner, name| format!(r#"{{"Children":{{"{name}":{inner}}}}}"#);
        let root = path.rsplit('/').fold(String::from(r#"{"Children":null}"#), wrap);
        let data = Some(format!(r#"{{"Root":{root}}}"#).into());
        let data = Some(raftpb::Snapshot { data, ..Default::default() }.encode_to_vec().into());
        snappb::Snapshot { crc: None, data }.encode_to_vec().into()
    }

    #[test]
    fn keys_users_and_roles_count_and_etcds_own_data_does_not() {
        for (path, found) in [
            ("0/members/8e9e/attributes", None),
            ("1", None),
            ("2/enabled", None),
            ("2/users", None),
            ("1/key", Some("/v2/keys/key")),
            (&format!("1{}", "/deep".repeat(200)), Some("/v2/keys/deep/deep")),
            ("2/users/root", Some("/v2/auth/users/root")),
        ] {
            assert_eq!(in_snap_file(snap_with(path)).as_deref(), found, "{path}");
        }
    }
}
