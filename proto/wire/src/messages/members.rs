//! etcd's JSON form of members, which peers and operators read.

use keel_core::NodeId;
use keel_core::members::{Cluster, Member};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One member, with its fields in etcd's order.
#[derive(Debug, Serialize, Deserialize)]
struct MemberJson {
    id: u64,
    #[serde(rename = "peerURLs", default)]
    peer_urls: Option<Vec<String>>,
    #[serde(rename = "isLearner", default, skip_serializing_if = "std::ops::Not::not")]
    learner: bool,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(rename = "clientURLs", default, skip_serializing_if = "Option::is_none")]
    client_urls: Option<Vec<String>>,
    #[serde(rename = "isPromote", default, skip_serializing_if = "std::ops::Not::not")]
    promote: bool,
}

impl MemberJson {
    fn of(id: NodeId, member: &Member) -> MemberJson {
        // Go encodes an empty list as null.
        let urls = |urls: &Vec<String>| (!urls.is_empty()).then(|| urls.clone());
        MemberJson {
            id: id.0,
            peer_urls: urls(&member.peer_urls),
            learner: member.learner,
            name: member.name.clone(),
            client_urls: urls(&member.client_urls),
            promote: false,
        }
    }

    fn member(self) -> (NodeId, Member) {
        let MemberJson { id, peer_urls, learner, name, client_urls, .. } = self;
        let (peer_urls, client_urls) =
            (peer_urls.unwrap_or_default(), client_urls.unwrap_or_default());
        (NodeId(id), Member { name, peer_urls, client_urls, learner })
    }
}

/// Encodes JSON as Go does: `<`, `>` and `&` are escaped.
pub(crate) fn json(value: &impl Serialize) -> String {
    let text = serde_json::to_string(value).expect("strings and numbers always become JSON");
    // None of the three can occur outside of a string.
    text.replace('&', "\\u0026").replace('<', "\\u003c").replace('>', "\\u003e")
}

/// All members, ordered by id.
#[must_use]
pub fn list(cluster: &Cluster) -> String {
    let records: Vec<MemberJson> =
        cluster.members.iter().map(|(id, member)| MemberJson::of(*id, member)).collect();
    json(&records)
}

/// One member, as in the context of a membership change.
#[must_use]
pub fn member_json(id: NodeId, member: &Member) -> String {
    json(&MemberJson::of(id, member))
}

/// The context of a promotion.
#[must_use]
pub fn promotion(id: NodeId) -> String {
    json(&MemberJson { promote: true, ..MemberJson::of(id, &Member::default()) })
}

/// Parses what [`list`] writes; `None` for anything else.
#[must_use]
pub fn parse_list(text: &[u8]) -> Option<BTreeMap<NodeId, Member>> {
    let records: Vec<MemberJson> = serde_json::from_slice(text).ok()?;
    Some(records.into_iter().map(MemberJson::member).collect())
}

/// Parses what [`member_json`] writes: the id, the member, and whether it is promoted.
#[must_use]
pub fn parse(text: &[u8]) -> Option<(NodeId, Member, bool)> {
    let record: MemberJson = serde_json::from_slice(text).ok()?;
    let promote = record.promote;
    let (id, member) = record.member();
    Some((id, member, promote))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_written_as_etcd_writes_them() {
        let learner =
            Member { peer_urls: vec!["http://a:2380".into()], learner: true, ..Member::default() };
        let started = Member {
            name: "b".into(),
            peer_urls: vec!["http://b:2380".into()],
            client_urls: vec!["http://b:2379".into()],
            learner: false,
        };
        let members = BTreeMap::from([(NodeId(u64::MAX), learner), (NodeId(7), started)]);
        let cluster = Cluster { members: members.clone(), ..Cluster::default() };
        let text = list(&cluster);
        assert_eq!(
            text,
            r#"[{"id":7,"peerURLs":["http://b:2380"],"name":"b","clientURLs":["http://b:2379"]},{"id":18446744073709551615,"peerURLs":["http://a:2380"],"isLearner":true}]"#
        );
        assert_eq!(parse_list(text.as_bytes()), Some(members));
        assert_eq!(promotion(NodeId(5)), r#"{"id":5,"peerURLs":null,"isPromote":true}"#);
        let promoted = parse(promotion(NodeId(5)).as_bytes());
        assert_eq!(promoted, Some((NodeId(5), Member::default(), true)));
        assert_eq!(parse(b""), None);
    }
}
