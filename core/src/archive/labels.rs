//! Whose archive a cluster's folder is. Cluster ids do not survive a restore, so members that have lost
//! everything recognize their archive by what their flags say. Labels are empty objects: listing them takes
//! neither the right to read nor a secret key.

use super::cluster_folder;
use crate::basics::NodeId;
use crate::store::Cluster;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use core::fmt;
use crc::{CRC_64_XZ, Crc};

/// The longest name that is kept readable. A file's name has at most 255 bytes.
const NAME_MAX: usize = 200;

/// A fact about a cluster. They are written in this order, so a named cluster never looks unnamed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ArchiveLabel {
    /// The name of its deployment.
    Name(String),
    /// The digest of a URL at which it has written. An archive without that of its own URL is a copy.
    Url(u64),
    /// The digest of a member's peer URL.
    Peer(u64),
    /// The receipt of a restore from which it descends.
    Restored(NodeId),
    /// A member has encrypted objects of it.
    Encrypted,
}

impl ArchiveLabel {
    /// The folder of a cluster's labels.
    #[must_use]
    pub fn folder(cluster: u64) -> String {
        format!("{}labels/", cluster_folder(cluster))
    }

    /// A name that not every store can hold is replaced by its digest.
    #[must_use]
    pub fn of_name(name: &str) -> ArchiveLabel {
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-._/".contains(c));
        ArchiveLabel::Name(match is_plain && name.len() <= NAME_MAX {
            true => name.into(),
            false => format!("{:x}", digest(name)),
        })
    }

    /// That of an archive's URL.
    #[must_use]
    pub fn of_url(url: &str) -> ArchiveLabel {
        ArchiveLabel::Url(digest(url.trim_end_matches('/')))
    }

    /// That of a peer URL.
    #[must_use]
    pub fn of_peer(url: &str) -> ArchiveLabel {
        ArchiveLabel::Peer(digest(url))
    }

    /// The deployment that it names.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        if let ArchiveLabel::Name(name) = self { Some(name) } else { None }
    }

    /// The labels in a listing.
    #[must_use]
    pub fn all(objects: &[(String, u64)]) -> BTreeSet<ArchiveLabel> {
        objects.iter().filter_map(|(name, _)| ArchiveLabel::parse(name)).collect()
    }

    /// The name of another deployment that has this folder, as a copy of its volumes finds. A writer without a
    /// name has no rival: a rollout gives the name to one member after the other.
    #[must_use]
    pub fn rival<'a>(own: &BTreeSet<Self>, stored: &'a BTreeSet<Self>) -> Option<&'a str> {
        own.iter().find(|it| it.name().is_some() && !stored.contains(it))?;
        stored.iter().find_map(ArchiveLabel::name)
    }

    /// Whether two clusters are of one deployment, as before and after a restore: they have the same name or, unless
    /// both have a name, a peer URL in common.
    #[must_use]
    pub fn is_one_deployment(one: &BTreeSet<Self>, other: &BTreeSet<Self>) -> bool {
        let is_named = |labels: &BTreeSet<Self>| labels.iter().any(|label| label.name().is_some());
        let are_named = is_named(one) && is_named(other);
        one.intersection(other).any(|common| match common {
            ArchiveLabel::Name(_) => true,
            ArchiveLabel::Peer(_) => !are_named,
            ArchiveLabel::Url(_) | ArchiveLabel::Restored(_) | ArchiveLabel::Encrypted => false,
        })
    }

    fn parse(object: &str) -> Option<ArchiveLabel> {
        let (kind, value) = object.split_once('-')?;
        let number = u64::from_str_radix(value, 16).ok();
        let label = match kind {
            "name" => ArchiveLabel::of_name(&value.replace('=', "/")),
            "url" => ArchiveLabel::Url(number?),
            "peer" => ArchiveLabel::Peer(number?),
            "restored" => ArchiveLabel::Restored(NodeId(number?)),
            "encrypted" => ArchiveLabel::Encrypted,
            _ => return None,
        };
        (label.to_string() == object).then_some(label)
    }
}

impl fmt::Display for ArchiveLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ArchiveLabel::Name(name) => write!(f, "name-{}", name.replace('/', "=")),
            ArchiveLabel::Url(digest) => write!(f, "url-{digest:x}"),
            ArchiveLabel::Peer(digest) => write!(f, "peer-{digest:x}"),
            ArchiveLabel::Restored(receipt) => write!(f, "restored-{receipt}"),
            ArchiveLabel::Encrypted => f.write_str("encrypted-age"),
        }
    }
}

/// What a member's flags add to the labels of its cluster.
#[derive(Clone, Debug, Default)]
pub struct ArchiveOwner {
    /// `--autopilot-name`.
    pub name: Option<String>,
    /// That of `--autopilot-restore-from`.
    pub receipt: Option<NodeId>,
    /// `--autopilot-peers`.
    pub declared: BTreeSet<String>,
}

impl ArchiveOwner {
    /// Whether the cluster was archived at none of the declared peer URLs, as on a volume of another deployment. Its
    /// member list follows a move, so that counts only for an archive without labels.
    #[must_use]
    pub fn may_be_clone(&self, cluster: &Cluster, stored: &BTreeSet<ArchiveLabel>) -> bool {
        let has_peers = stored.iter().any(|it| matches!(it, ArchiveLabel::Peer(_)));
        let known = if has_peers { stored } else { &self.labels(cluster) };
        !self.declared.is_empty()
            && !self.declared.iter().any(|url| known.contains(&ArchiveLabel::of_peer(url)))
    }

    /// All labels but that of the archive's URL.
    #[must_use]
    pub fn labels(&self, cluster: &Cluster) -> BTreeSet<ArchiveLabel> {
        let name = self.name.as_deref().map(ArchiveLabel::of_name);
        let receipt = self.receipt.filter(|it| cluster.removed.contains(it));
        let peers = cluster.members.values().flat_map(|member| &member.peer_urls);
        let peers = peers.map(|url| ArchiveLabel::of_peer(url));
        peers.chain(name).chain(receipt.map(ArchiveLabel::Restored)).collect()
    }
}

pub(crate) fn digest(text: &str) -> u64 {
    static CRC: Crc<u64> = Crc::<u64>::new(&CRC_64_XZ);
    CRC.checksum(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deployment_is_known_by_its_name_or_else_by_its_peers() {
        let labels = |names: &str| names.split(' ').filter_map(ArchiveLabel::parse).collect();
        for (one, other, is_one) in [
            ("name-a peer-1", "name-a peer-2", true),
            ("name-a peer-1", "name-b peer-1", false),
            ("name-a peer-1", "peer-1 peer-2", true),
            ("peer-1 url-5 encrypted-age", "peer-2 url-5 encrypted-age", false),
        ] {
            let found = ArchiveLabel::is_one_deployment(&labels(one), &labels(other));
            assert_eq!(found, is_one, "{one} and {other}");
        }
    }

    #[test]
    fn labels_keep_their_stored_names() {
        for (label, object) in [
            (ArchiveLabel::of_name("prod/my-etcd"), "name-prod=my-etcd"),
            (ArchiveLabel::of_peer("123456789"), "peer-995dc9bbdf1939fa"),
            (ArchiveLabel::of_url("123456789/"), "url-995dc9bbdf1939fa"),
            (ArchiveLabel::Restored(NodeId(17)), "restored-11"),
            (ArchiveLabel::Encrypted, "encrypted-age"),
        ] {
            assert_eq!(ArchiveLabel::parse(object), Some(label));
        }
        for odd in ["a=b", "ü\n", &"a".repeat(300)].map(ArchiveLabel::of_name) {
            assert!(odd.to_string().len() <= 21, "{odd}");
            assert_eq!(ArchiveLabel::parse(&odd.to_string()), Some(odd));
        }
    }
}
