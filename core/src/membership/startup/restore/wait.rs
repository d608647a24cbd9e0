//! Why members that are all empty do not begin yet, and what the operator can do about it.

use super::{ArchivedCluster, BackupPlace};
use crate::archive::ArchiveLabel;
use crate::membership::autopilot::Wait;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::fmt;

/// How many candidates a message names.
const NAMED_MAX: usize = 8;

const NAME_SOURCE: &str = "start with --autopilot-restore-from='URL?cluster=ID'";
/// Without its other options the source would mean the newest state, which may be the accident.
const NARROW_SOURCE: &str = "add cluster=ID to the other options of --autopilot-restore-from";

/// Why no backup is restored. Where the operator has to choose a cluster, it lists the candidates.
#[derive(Clone, Debug)]
pub enum RestoreWait {
    /// The place cannot be read, for the reason that its reader gives.
    Unreadable(BackupPlace, String),
    /// A reason that any bootstrap may have.
    Autopilot(Wait),
    /// The named source was restored before, and the archive is newer.
    RestoredBefore,
    /// Quarantined files may be newer than the named source.
    Quarantined,
    /// This cluster may still run at other peer URLs.
    LiveElsewhere(u64),
    /// This cluster has no labels, and its state lists other peer URLs.
    OtherPeers(u64),
    NoneInSource(Vec<ArchivedCluster>),
    SeveralInSource(Vec<ArchivedCluster>),
    NoneIsOwn(Vec<ArchivedCluster>),
    SeveralAreOwn(Vec<ArchivedCluster>),
}

impl fmt::Display for RestoreWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable(BackupPlace::Own, why) => write!(f, "waiting for the archive: {why}"),
            Self::Unreadable(BackupPlace::Source, why) => {
                write!(f, "waiting for --autopilot-restore-from: {why}")
            }
            Self::Autopilot(wait) => write!(f, "{wait}"),
            Self::RestoredBefore => f.write_str(
                "waiting for opt-in: --autopilot-restore-from was restored before, and the archive \
                 is newer; start with --autopilot-restore to restore the archive, or give the \
                 source a new option attempt=N to restore it again",
            ),
            Self::Quarantined => f.write_str(
                "waiting for an operator: a member has quarantined files, which may be newer than \
                 --autopilot-restore-from; to restore it, restart all members on empty data \
                 directories",
            ),
            Self::LiveElsewhere(cluster) => write!(
                f,
                "waiting for a named source, or for cluster {cluster:x} to call or stop archiving: \
                 it may still run at other peer URLs; to move it here, give its members the same \
                 --autopilot-peers; if it is lost, wait, or start with \
                 --autopilot-restore-from='URL?cluster={cluster:x}'"
            ),
            Self::OtherPeers(cluster) => write!(
                f,
                "waiting for a named source: the archive's last cluster had other peer URLs; to \
                 restore it start with --autopilot-restore-from='URL?cluster={cluster:x}', or see \
                 `etcdutl archive status`"
            ),
            Self::NoneInSource(all) => choice(
                f,
                "the source has no such cluster with a complete checkpoint",
                "make the options of --autopilot-restore-from select one",
                all,
            ),
            Self::SeveralInSource(all) => {
                choice(f, "the source holds several clusters", NARROW_SOURCE, all)
            }
            Self::NoneIsOwn(all) => {
                let why =
                    "the archive has no complete checkpoint that is known to be this deployment's";
                choice(f, why, NAME_SOURCE, all)?;
                f.write_str("; for an empty cluster start with another --archive-url")
            }
            Self::SeveralAreOwn(all) => choice(
                f,
                "several clusters of the archive may be this deployment's last",
                NAME_SOURCE,
                all,
            ),
        }
    }
}

fn choice(
    f: &mut fmt::Formatter<'_>,
    why: &str,
    advice: &str,
    all: &[ArchivedCluster],
) -> fmt::Result {
    let mut all: Vec<_> = all.iter().collect();
    all.sort_by_key(|it| Reverse(it.span.map(|span| span.begin)));
    let mut named: Vec<_> = all.iter().take(NAMED_MAX).map(|it| describe(it)).collect();
    named.extend((all.len() > NAMED_MAX).then(|| "and more".into()));
    write!(
        f,
        "waiting for a named source: {why}; see `etcdutl archive status`, and {advice}, of {}",
        named.join(", ")
    )
}

fn describe(cluster: &ArchivedCluster) -> String {
    let name = cluster.labels.iter().find_map(ArchiveLabel::name).unwrap_or("unnamed");
    let holds = cluster.span.map_or("no complete checkpoint".into(), |span| {
        format!("revision {} or later", span.last_revision)
    });
    format!("{:x} ({name}, {holds})", cluster.id)
}
