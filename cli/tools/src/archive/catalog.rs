//! What an archive contains, by the names of its objects.

use super::timelines::parse_timeline;
use crate::exit::ExitError;
use clap::Args;
use keel_core::Index;
use keel_core::archive::{
    ArchiveLabel, CheckpointFolder, CheckpointObject, CheckpointSize, Heartbeat, RunName, Timeline,
    TimelineFork, cluster_folder,
};
use keel_host::settings::endpoint::public_servers;
use keel_storage::ArchiveStore;
use keel_storage::encryption::Identities;
use std::collections::BTreeSet;
use std::fmt;

/// The id of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterId(u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// The archive to read.
#[derive(Clone, Debug, Args)]
pub struct ArchiveArgs {
    /// URL of the archive: the value of the server's --archive-url
    pub url: String,
    /// Id of the cluster, if the archive holds several
    #[arg(long, value_parser = hexadecimal)]
    pub cluster: Option<ClusterId>,
}

impl ArchiveArgs {
    /// The only archive at a URL.
    pub fn at(url: &str) -> ArchiveArgs {
        ArchiveArgs { url: url.to_owned(), cluster: None }
    }
}

/// The part of an archive to read, for commands that also take other sources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Args)]
pub struct ArchivePart {
    /// Id of the cluster, if the archive holds several
    #[arg(long, value_parser = hexadecimal)]
    pub cluster: Option<ClusterId>,
    /// Timeline of the archive, as `etcdutl archive status` names it
    #[arg(long, value_parser = parse_timeline)]
    pub line: Option<Timeline>,
}

impl ArchivePart {
    /// The archive of its cluster at a URL.
    pub fn at(&self, url: &str) -> ArchiveArgs {
        ArchiveArgs { url: url.to_owned(), cluster: self.cluster }
    }
}

/// Parses the id of a cluster.
pub fn hexadecimal(text: &str) -> Result<ClusterId, String> {
    u64::from_str_radix(text, 16)
        .map(ClusterId)
        .map_err(|_| String::from("a cluster's id is hexadecimal"))
}

/// The archive of a cluster.
pub struct Catalog {
    /// Where it is.
    pub store: ArchiveStore,
    /// The id of the cluster.
    pub cluster: u64,
}

/// The objects of a checkpoint.
#[derive(Clone, Copy, Debug, Default)]
pub struct CheckpointContents {
    /// Whether it is whole.
    pub whole: bool,
    /// The number of objects.
    pub objects: usize,
    /// Their size.
    pub bytes: u64,
}

impl Catalog {
    /// The archives of all clusters at a URL, or of the one that is asked for.
    pub async fn all(args: &ArchiveArgs) -> Result<Vec<Catalog>, ExitError> {
        let store = ArchiveStore::open(&args.url, &public_servers())?;
        let mut found = Catalog::all_in(&store).await?;
        found.retain(|it| args.cluster.is_none_or(|cluster| cluster == ClusterId(it.cluster)));
        match (found.is_empty(), args.cluster) {
            (false, _) => Ok(found),
            (true, Some(ClusterId(cluster))) => {
                Err(ExitError::new(format!("{store} holds no archive of cluster {cluster:x}")))
            }
            (true, None) => Err(ExitError::new(format!(
                "{store} holds no archive: name the URL that the servers have as --archive-url"
            ))),
        }
    }

    /// The archives in a store, which may have none.
    pub async fn all_in(store: &ArchiveStore) -> Result<Vec<Catalog>, ExitError> {
        let ids = store.clusters().await?.into_iter();
        Ok(ids.map(|cluster| Catalog { store: store.clone(), cluster }).collect())
    }

    /// The archive of the only cluster at a URL, or of the one that is asked for.
    pub async fn open(args: &ArchiveArgs) -> Result<Catalog, ExitError> {
        Catalog::open_with_line(args, None).await
    }

    /// The same, or that of the only cluster which has this timeline.
    pub async fn open_with_line(
        args: &ArchiveArgs,
        line: Option<Timeline>,
    ) -> Result<Catalog, ExitError> {
        let mut found = Catalog::all(args).await?;
        if let Some(line) = line.filter(|_| found.len() > 1) {
            let mut owners = Vec::new();
            for (nth, catalog) in found.iter().enumerate() {
                owners.extend(catalog.lines().await?.contains(&line).then_some(nth));
            }
            if let [only] = owners[..] {
                return Ok(found.remove(only));
            }
        }
        if found.len() > 1 {
            let ids: Vec<_> = found.iter().map(|it| format!("{:x}", it.cluster)).collect();
            return Err(ExitError::arguments(format!(
                "{} holds the archives of several clusters: choose one with --cluster, of {}; \
                 `etcdutl archive status` shows their times",
                found[0].store,
                ids.join(", ")
            )));
        }
        Ok(found.remove(0))
    }

    /// The same archive, read with these secret keys where it is encrypted.
    #[must_use]
    pub fn with_identities(self, identities: &Identities) -> Catalog {
        Catalog { store: self.store.with_identities(identities.clone()), ..self }
    }

    /// What it says about its cluster.
    pub async fn labels(&self) -> Result<BTreeSet<ArchiveLabel>, ExitError> {
        Ok(self.store.labels(self.cluster).await?)
    }

    /// Its lines, oldest first.
    pub async fn lines(&self) -> Result<Vec<Timeline>, ExitError> {
        let names = self.store.folders(&cluster_folder(self.cluster)).await?;
        let mut lines: Vec<_> = names.iter().filter_map(|name| Timeline::parse(name)).collect();
        lines.sort_unstable();
        Ok(lines)
    }

    /// The checkpoints of a line, oldest first.
    pub async fn checkpoints(&self, line: Timeline) -> Result<Vec<CheckpointFolder>, ExitError> {
        let names = self.store.folders(&line.folder(self.cluster)).await?;
        let mut folders: Vec<_> =
            names.iter().filter_map(|name| CheckpointFolder::parse(name)).collect();
        folders.sort_unstable();
        Ok(folders)
    }

    /// What is in the folder of a checkpoint.
    pub async fn contents(
        &self,
        line: Timeline,
        folder: &CheckpointFolder,
    ) -> Result<CheckpointContents, ExitError> {
        let mut contents = CheckpointContents::default();
        for (name, bytes) in self.store.objects(&self.folder(line, folder), "", "").await? {
            contents.objects += 1;
            contents.bytes = contents.bytes.saturating_add(bytes);
            contents.whole |= CheckpointObject::parse(&name) == Some(CheckpointObject::Manifest);
        }
        Ok(contents)
    }

    /// Whether a checkpoint was completed, and has lost its manifest since.
    pub async fn has_lost_manifest(&self, folder: &str) -> Result<bool, ExitError> {
        let objects = self.store.objects(folder, "", "").await?;
        let is_sized = objects.iter().any(|(name, _)| CheckpointSize::parse(name).is_some());
        let manifest = CheckpointObject::Manifest.to_string();
        Ok(is_sized && objects.iter().all(|(name, _)| *name != manifest))
    }

    /// The runs of a line and their sizes: those that may hold entries after `after`, and begin at `until`
    /// at the latest.
    pub async fn runs(
        &self,
        line: Timeline,
        after: Index,
        until: Option<Index>,
    ) -> Result<Vec<(RunName, u64)>, ExitError> {
        let (after, before) =
            (RunName::bound_with(after), until.map(|it| RunName::bound(it.next())));
        let folder = line.log_folder(self.cluster);
        let found = self.store.objects(&folder, &after, &before.unwrap_or_default()).await?;
        Ok(found.iter().filter_map(|(name, bytes)| Some((RunName::parse(name)?, *bytes))).collect())
    }

    /// The newest heartbeat of a line.
    pub async fn heartbeat(&self, line: Timeline) -> Result<Option<Heartbeat>, ExitError> {
        Ok(Heartbeat::all(&self.newest_heartbeats(line).await?).pop())
    }

    /// The first fork that a writer has marked in a line.
    pub async fn fork(&self, line: Timeline) -> Result<Option<TimelineFork>, ExitError> {
        Ok(TimelineFork::all(&self.newest_heartbeats(line).await?).min())
    }

    async fn newest_heartbeats(&self, line: Timeline) -> Result<Vec<(String, u64)>, ExitError> {
        let folder = line.heartbeat_folder(self.cluster);
        let mut listing = self.store.listing(&folder, "", "");
        while self.store.read_page(&folder, &mut listing).await? && !listing.is_resumable() {}
        Ok(listing.into_objects())
    }

    /// The name of a checkpoint's folder.
    pub fn folder(&self, line: Timeline, folder: &CheckpointFolder) -> String {
        format!("{}{folder}/", line.folder(self.cluster))
    }
}
