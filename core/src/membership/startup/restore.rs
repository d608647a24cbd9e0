//! The state with which members that are all empty begin: none, their own archive's, or that of a source which the
//! operator has named. Where more than one could be meant, they wait.

mod wait;

pub use wait::RestoreWait;

use crate::archive::{ArchiveLabel, ArchiveOwner, Timeline, digest};
use crate::basics::{NodeId, Term};
use crate::membership::autopilot::{Bootstrap, Descent, MemberStage, Survey, Wait, revision_bump};
use crate::store::{Cluster, Peers};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

/// By how many milliseconds the clocks of two members may differ.
const CLOCK_SKEW: u64 = 5000;
/// A cluster that runs writes a heartbeat every six archive intervals. It counts as lost after it has missed two,
/// and this time has passed too, which allows for restarts and wrong clocks.
const SILENCE_MARGIN: Duration = Duration::from_secs(3 * 60);
const SILENT_INTERVALS: u32 = 12;

/// What the operator has said about restoring.
#[derive(Clone, Debug, Default)]
pub struct RestorePolicy {
    /// `--autopilot-name`.
    pub name: Option<String>,
    /// `--autopilot-restore`.
    pub may_restore: bool,
    /// `--autopilot-restore-from`.
    pub request: Option<RestoreRequest>,
    /// `--archive-interval`.
    pub archive_interval: Duration,
}

/// A source that is to be restored once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreRequest {
    /// Stands among the removed ids of the restored cluster. etcd and all releases keep those, and pass them on
    /// to new members.
    pub receipt: NodeId,
    pub deployment: Option<String>,
    pub cluster: Option<u64>,
    pub line: Option<Timeline>,
    pub point: RestorePoint,
}

/// A point in an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePoint {
    Newest,
    /// In milliseconds since 1970.
    Time(u64),
    Revision(i64),
}

/// A cluster in an archive, by the names of its objects.
#[derive(Clone, Debug, Default)]
pub struct ArchivedCluster {
    pub id: u64,
    /// Releases up to 0.2.0 wrote none.
    pub labels: BTreeSet<ArchiveLabel>,
    pub lines: Vec<Timeline>,
    /// Whether it was written at another URL.
    pub is_copy: bool,
    /// `None` if it has never been restorable.
    pub span: Option<ArchivedSpan>,
}

/// When a cluster has written, in milliseconds since 1970, and the revisions of its checkpoints.
#[derive(Clone, Copy, Debug, Default)]
pub struct ArchivedSpan {
    pub begin: u64,
    pub end: u64,
    pub first_revision: i64,
    pub last_revision: i64,
}

/// What the backups hold.
#[derive(Clone, Debug)]
pub struct BackupListing {
    /// The clusters at `--archive-url`.
    pub own: Vec<ArchivedCluster>,
    /// Those of the named source, if it is an archive. A source that was restored may be gone.
    pub source: Result<Option<Vec<ArchivedCluster>>, RestoreWait>,
    /// The Unix time at which the listing began.
    pub time: Duration,
}

/// Where a backup is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupPlace {
    /// At `--archive-url`.
    Own,
    /// At `--autopilot-restore-from`.
    Source,
}

/// The backup that is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backup {
    pub place: BackupPlace,
    /// `None` for a snapshot.
    pub cluster: Option<u64>,
    /// A revision that the deployment has reached before.
    reached: i64,
    /// Whether only its state can tell that it is this deployment's.
    is_presumed: bool,
    /// Whether its cluster may still run, and no operator has named it.
    may_be_live: bool,
}

impl Backup {
    /// Checks the members of its state against the declared peer URLs.
    pub fn verify(&self, archived: &Cluster, declared: &Peers) -> Result<(), RestoreWait> {
        // A deployment that is installed again may get peer TLS.
        let address = |url: &String| url.replacen("https://", "http://", 1);
        let listed = archived.members.values().flat_map(|it| &it.peer_urls);
        let (its, ours) = (listed.map(address).collect(), declared.iter().map(address).collect());
        // Labels also name the URLs that a cluster has left, and to which it may be moving back.
        if self.may_be_live && BTreeSet::is_disjoint(&its, &ours) {
            return Err(RestoreWait::LiveElsewhere(archived.id));
        }
        if !self.is_presumed || is_resize(&its, &ours) {
            return Ok(());
        }
        Err(RestoreWait::OtherPeers(self.cluster.unwrap_or(archived.id)))
    }

    /// What its cluster is to the restored one.
    #[must_use]
    pub fn descent(&self) -> Descent {
        match self.place {
            BackupPlace::Own => Descent::AutomaticRestore,
            BackupPlace::Source => Descent::NamedRestore,
        }
    }

    /// By how much its revision is raised. A second restore of one point must not repeat the first one's revisions.
    #[must_use]
    pub fn bump(&self, revision: i64) -> u64 {
        revision_bump(revision, self.reached)
    }
}

impl RestoreRequest {
    /// For the newest point of the source that this value of the flag names.
    #[must_use]
    pub fn new(text: &str) -> RestoreRequest {
        let receipt = NodeId(digest(text).max(1));
        RestoreRequest {
            receipt,
            deployment: None,
            cluster: None,
            line: None,
            point: RestorePoint::Newest,
        }
    }

    /// Whether a cluster descends from this restore.
    #[must_use]
    pub fn is_done(&self, cluster: &Cluster) -> bool {
        cluster.removed.contains(&self.receipt)
    }

    fn choose(&self, all: &[ArchivedCluster]) -> Result<u64, RestoreWait> {
        let name = self.deployment.as_deref().map(ArchiveLabel::of_name);
        let is_meant = |it: &&ArchivedCluster| {
            it.span.is_some()
                && self.cluster.is_none_or(|id| id == it.id)
                && self.line.is_none_or(|line| it.lines.contains(&line))
                && name.as_ref().is_none_or(|name| it.labels.contains(name))
        };
        let meant: Vec<_> = all.iter().filter(is_meant).collect();
        if meant.is_empty() {
            return Err(RestoreWait::NoneInSource(all.to_vec()));
        }
        let chosen = last_until(&meant, self.point).filter(|_| is_one_deployment(&meant));
        chosen.map(|it| it.id).ok_or_else(|| RestoreWait::SeveralInSource(all.to_vec()))
    }
}

impl RestorePolicy {
    /// The backup to begin with, or none; otherwise what the members wait for.
    pub(super) fn choose(
        &self,
        agreement: &Bootstrap,
        listing: BackupListing,
    ) -> Result<Option<Backup>, RestoreWait> {
        let owner = ArchiveOwner { name: self.name.clone(), ..ArchiveOwner::default() };
        let me =
            owner.labels(&Cluster { members: agreement.members.clone(), ..Cluster::default() });
        let all = &listing.own[..];
        let is_own = |it: &&ArchivedCluster| it.belongs_to(&me) || mutant!(RestoresAnyDeployment);
        let own: Vec<_> = all.iter().filter(is_own).filter(|it| it.span.is_some()).collect();
        let reached = own.iter().filter_map(|it| Some(it.span?.last_revision)).max().unwrap_or(0);
        let is_first_start = agreement.origin(false, false).map_err(RestoreWait::Autopilot);
        if let Some(request) = self.request.as_ref().filter(|it| !was_restored(it, &own)) {
            // Quarantined files may be all that is left of an earlier restore of this source.
            if own.is_empty() && is_first_start.is_err() {
                return Err(RestoreWait::Quarantined);
            }
            let cluster = listing.source?.map(|all| request.choose(&all)).transpose()?;
            return Ok(Some(Backup {
                place: BackupPlace::Source,
                cluster,
                reached,
                is_presumed: false,
                may_be_live: false,
            }));
        }
        // With the opt-in the operator expects data, and may have moved to another name.
        if all.iter().all(|it| it.is_neighbour_of(&me) && !self.may_restore) {
            return is_first_start.map(|_| None);
        }
        let (cluster, is_presumed) = match self.adopted(all) {
            _ if !own.is_empty() => (newest_own(&own, all)?, false),
            Ok(cluster) => (cluster, false),
            Err(wait) => (last_unlabelled(all, &me).ok_or(wait)?, true),
        };
        let live = all.iter().find(|it| it.id == cluster && self.may_be_live(it, listing.time));
        if live.is_some_and(|it| it.is_elsewhere(agreement)) {
            return Err(RestoreWait::LiveElsewhere(cluster));
        }
        match (self.may_restore, &self.request) {
            (true, _) => Ok(Some(Backup {
                place: BackupPlace::Own,
                cluster: Some(cluster),
                reached,
                is_presumed,
                may_be_live: live.is_some(),
            })),
            (false, Some(_)) => Err(RestoreWait::RestoredBefore),
            (false, None) => Err(RestoreWait::Autopilot(Wait::RestoreConsent)),
        }
    }

    /// Whether a cluster has written so recently that it may still run.
    fn may_be_live(&self, cluster: &ArchivedCluster, now: Duration) -> bool {
        let silence = self.archive_interval * SILENT_INTERVALS + SILENCE_MARGIN;
        cluster.span.is_some_and(|span| now < Duration::from_millis(span.end) + silence)
            && !mutant!(RestoresLiveArchive)
    }

    /// Without names, the URL names an archive if it holds one deployment, which no neighbour is known to have
    /// written there.
    fn adopted(&self, all: &[ArchivedCluster]) -> Result<u64, RestoreWait> {
        let whole: Vec<_> = all.iter().filter(|it| it.span.is_some()).collect();
        let is_unclaimed = |it: &&ArchivedCluster| {
            it.labels.is_empty() || it.is_copy && names(&it.labels).is_empty()
        };
        let is_meant =
            self.name.is_none() && whole.iter().all(is_unclaimed) && is_one_deployment(&whole);
        let chosen = last_until(&whole, RestorePoint::Newest).filter(|_| is_meant);
        chosen.map(|it| it.id).ok_or_else(|| RestoreWait::NoneIsOwn(all.to_vec()))
    }
}

impl ArchivedCluster {
    /// By its name; without one by its peer URLs, of which a resize adds or drops some.
    fn belongs_to(&self, owner: &BTreeSet<ArchiveLabel>) -> bool {
        if !names(&self.labels).is_empty() {
            return !names(&self.labels).is_disjoint(&names(owner));
        }
        is_resize(&peers(&self.labels), &peers(owner))
    }

    /// Whether it is certainly another deployment's. A name may be mistyped, and members may move.
    fn is_neighbour_of(&self, owner: &BTreeSet<ArchiveLabel>) -> bool {
        let (its, theirs) = (names(&self.labels), names(owner));
        let is_named_otherwise = !its.is_empty() && !theirs.is_empty() && its.is_disjoint(&theirs);
        is_named_otherwise && peers(&self.labels).is_disjoint(&peers(owner))
    }

    /// Whether it is known to have none of these members' addresses, with or without peer TLS. It would call a
    /// member at one of its own.
    fn is_elsewhere(&self, agreement: &Bootstrap) -> bool {
        let urls = agreement.members.values().flat_map(|it| &it.peer_urls);
        let mut spellings = urls.flat_map(|url| {
            [url.replacen("https://", "http://", 1), url.replacen("http://", "https://", 1)]
        });
        !peers(&self.labels).is_empty()
            && !spellings.any(|url| self.labels.contains(&ArchiveLabel::of_peer(&url)))
    }
}

fn names(labels: &BTreeSet<ArchiveLabel>) -> BTreeSet<&str> {
    labels.iter().filter_map(ArchiveLabel::name).collect()
}

fn peers(labels: &BTreeSet<ArchiveLabel>) -> BTreeSet<&ArchiveLabel> {
    labels.iter().filter(|it| matches!(it, ArchiveLabel::Peer(_))).collect()
}

fn is_resize<T: Ord>(one: &BTreeSet<T>, other: &BTreeSet<T>) -> bool {
    !one.is_disjoint(other) && (one.is_subset(other) || other.is_subset(one))
}

/// The last cluster, if all that may be the owner's were written without labels, one after the other.
fn last_unlabelled(all: &[ArchivedCluster], owner: &BTreeSet<ArchiveLabel>) -> Option<u64> {
    let candidates: Vec<_> =
        all.iter().filter(|it| it.span.is_some() && !it.is_neighbour_of(owner)).collect();
    let last = last_until(&candidates, RestorePoint::Newest)?;
    candidates.iter().all(|it| it.labels.is_empty()).then_some(last.id)
}

fn was_restored(request: &RestoreRequest, own: &[&ArchivedCluster]) -> bool {
    let receipt = ArchiveLabel::Restored(request.receipt);
    own.iter().any(|it| it.labels.contains(&receipt)) && !mutant!(RestoresSourceAgain)
}

fn is_one_deployment(clusters: &[&ArchivedCluster]) -> bool {
    let owns_all = |owner: &&ArchivedCluster| {
        clusters.iter().all(|it| it.id == owner.id || it.belongs_to(&owner.labels))
    };
    clusters.iter().any(owns_all)
}

fn newest_own(own: &[&ArchivedCluster], all: &[ArchivedCluster]) -> Result<u64, RestoreWait> {
    // The deployment may have gone on under an older release, at other URLs or under another name.
    let may_have_heir = |last: &ArchivedCluster| {
        let others = all.iter().filter(|it| own.iter().all(|own| own.id != it.id));
        let mut heirs = others.filter(|it| !it.is_neighbour_of(&last.labels));
        heirs.any(|it| it.span.zip(last.span).is_some_and(|(heir, last)| heir.begin > last.end))
    };
    match last_until(own, RestorePoint::Newest) {
        Some(last) if !may_have_heir(last) => Ok(last.id),
        _ => Err(RestoreWait::SeveralAreOwn(all.to_vec())),
    }
}

/// The last of a deployment's clusters that had begun at a point; `None` if another one wrote beside it. For a
/// point before all it is the first, whose reader tells how far the archive reaches.
fn last_until<'a>(
    clusters: &[&'a ArchivedCluster],
    point: RestorePoint,
) -> Option<&'a ArchivedCluster> {
    let mut spans: Vec<_> = clusters.iter().filter_map(|it| Some((*it, it.span?))).collect();
    spans.sort_by_key(|(_, span)| span.begin);
    let had_begun = |(_, span): &(_, ArchivedSpan)| match point {
        RestorePoint::Newest => true,
        RestorePoint::Time(time) => span.begin <= time,
        RestorePoint::Revision(revision) => span.first_revision <= revision,
    };
    let at = spans.iter().rposition(had_begun).unwrap_or(0);
    let (cluster, span) = *spans.get(at)?;
    let limit = span.begin.saturating_add(CLOCK_SKEW).min(span.end);
    spans[..at].iter().all(|(_, earlier)| earlier.end <= limit).then_some(cluster)
}

/// Why a directory from `etcdutl` does not run yet. Its first start bootstraps a cluster, so like any bootstrap it
/// needs the word of the declared members which that cluster does not list.
pub(super) fn manual_restore_wait(survey: &Survey) -> Option<String> {
    let own = survey.own().running()?;
    let entry = own.cluster.members.get(&own.id)?;
    // The autopilot's first members have no names, and a first leader has the second term.
    if entry.name.is_empty() || !entry.client_urls.is_empty() || own.last.0 > Term(1) {
        return None;
    }
    let is_in_the_way = |url: &&String| match survey.reports.get(*url).map(|report| &report.stage) {
        Some(MemberStage::Empty { is_fetching: false, .. }) => false,
        Some(MemberStage::Running(it)) if it.cluster.id == own.cluster.id => false,
        Some(MemberStage::Running(it)) if it.is_led() => true,
        _ => own.cluster.listed_at(url).is_none(),
    };
    let urls: Vec<_> = survey.own().declared.iter().filter(is_in_the_way).cloned().collect();
    let has_begun = survey.fellows(own).any(|(_, it)| it.is_led());
    (!urls.is_empty() && !has_begun).then(|| {
        format!(
            "waiting for the other members to be empty: this data directory was restored as a new \
             cluster; to use it, stop {} and start them on empty data directories with the autopilot, \
             or leave those that are gone for good out of --autopilot-peers; to keep their data, empty this one",
            urls.join(", ")
        )
    })
}

#[cfg(test)]
mod tests;
