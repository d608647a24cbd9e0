//! `archive status`: which moments an archive holds.

use super::super::common::Common;
use super::catalog::{ArchiveArgs, Catalog};
use super::moment::{Moment, shown};
use super::recover::Recovery;
use clap::Args;
use keel_core::Index;
use keel_core::archive::{ArchiveFormat, ArchiveLabel, CheckpointFolder, Timeline};
use keel_tools::exit::ExitError;
use keel_tools::formats::{human, table};
use keel_tools::listing::Page;
use serde_json::{Value, json};

/// Only a replay tells the last revision of a line. Unasked, it reads at most so many bytes and runs.
const REPLAY_BYTES_MAX: u64 = 32 * 1024 * 1024;
const REPLAY_RUNS_MAX: usize = 2000;
/// Compressed objects of this size take about as long.
const REPLAY_COMPRESSED_BYTES_MAX: u64 = REPLAY_BYTES_MAX / 8;

const HEADS: [&str; 9] = [
    "CLUSTER",
    "TIMELINE",
    "FROM",
    "FIRST REVISION",
    "TO",
    "LAST REVISION",
    "CHECKPOINTS",
    "OBJECTS",
    "SIZE",
];

/// Arguments of `archive status`.
#[derive(Debug, Args)]
pub(in super::super) struct ArchiveStatus {
    #[command(flatten)]
    archive: ArchiveArgs,
    /// Find the last revision of large timelines, too, which takes as long as a restore of each
    #[arg(long)]
    exact: bool,
}

/// What is known about a line.
struct TimelineStatus {
    line: Timeline,
    /// The format of its newest heartbeat.
    format: Option<ArchiveFormat>,
    /// The oldest and the newest whole checkpoint.
    whole: Option<(CheckpointFolder, CheckpointFolder)>,
    /// The time of the newest entry, and its revision if that is known.
    to: u64,
    to_revision: Option<i64>,
    checkpoints: usize,
    objects: usize,
    bytes: u64,
    /// What a restore of the newest moment reads.
    replay_runs: usize,
    replay_bytes: u64,
}

pub(super) async fn run(common: &Common, args: &ArchiveStatus) -> Result<(), ExitError> {
    let is_table = common.write_out == "table";
    let json = !is_table && common.wants_json()?;
    let mut clusters = Vec::new();
    for catalog in common.catalogs(&args.archive).await? {
        let mut lines = Vec::new();
        for line in catalog.lines().await? {
            let mut status = TimelineStatus::list(&catalog, line).await?;
            status.find_last_revision(common, &catalog, args.exact).await?;
            lines.push(status);
        }
        let labels = if lines.is_empty() { [].into() } else { catalog.labels().await? };
        let name = labels.iter().find_map(ArchiveLabel::name).map(str::to_owned);
        clusters.push((format!("{:x}", catalog.cluster), name, lines));
    }
    let mut page = Page::new();
    if json {
        let cluster = |(id, name, lines): &(String, Option<String>, Vec<TimelineStatus>)| {
            let lines: Vec<_> = lines.iter().map(TimelineStatus::json).collect();
            json!({ "cluster": id, "deployment": name, "lines": lines })
        };
        page.line(json!({ "clusters": clusters.iter().map(cluster).collect::<Vec<_>>() }))?;
    } else if is_table {
        let rows = clusters.iter().flat_map(|(id, _, lines)| lines.iter().map(|line| line.row(id)));
        page.line(table(&HEADS, &rows.collect::<Vec<_>>()).trim_end())?;
    } else {
        for (id, name, lines) in &clusters {
            let owner = name.as_ref().map(|it| format!(" of {it}")).unwrap_or_default();
            page.line(format_args!("cluster {id}{owner}"))?;
            lines.iter().try_for_each(|line| page.line(line.text()))?;
        }
    }
    page.turn()
}

impl TimelineStatus {
    /// What the names of a line's objects tell.
    async fn list(catalog: &Catalog, line: Timeline) -> Result<TimelineStatus, ExitError> {
        let mut status = TimelineStatus {
            line,
            format: catalog.heartbeat(line).await?.map(|heartbeat| heartbeat.format()),
            whole: None,
            to: 0,
            to_revision: None,
            checkpoints: 0,
            objects: 0,
            bytes: 0,
            replay_runs: 0,
            replay_bytes: 0,
        };
        for folder in catalog.checkpoints(line).await? {
            let contents = catalog.contents(line, &folder).await?;
            status.objects += contents.objects;
            status.bytes = status.bytes.saturating_add(contents.bytes);
            if contents.whole {
                status.checkpoints += 1;
                status.whole = Some((status.whole.map_or(folder, |(first, _)| first), folder));
                status.to = status.to.max(folder.time);
                status.replay_bytes = contents.bytes;
            }
        }
        for (run, bytes) in catalog.runs(line, Index(0), None).await? {
            status.objects += 1;
            status.bytes = status.bytes.saturating_add(bytes);
            status.to = status.to.max(run.latest);
            if status.whole.is_some_and(|(_, newest)| run.last > newest.index) {
                status.replay_runs += 1;
                status.replay_bytes = status.replay_bytes.saturating_add(bytes);
            }
        }
        Ok(status)
    }

    async fn find_last_revision(
        &mut self,
        common: &Common,
        catalog: &Catalog,
        exact: bool,
    ) -> Result<(), ExitError> {
        let Some((_, newest)) = self.whole else { return Ok(()) };
        let replay = async {
            let mut recovery = Recovery::new(catalog, &common.logger, &std::env::temp_dir())?;
            recovery.line = Some(self.line);
            recovery.recover(Moment::Newest).await.map(|end| end.replay.revision())
        };
        let bytes_max = match self.format {
            Some(ArchiveFormat::Compressed) => REPLAY_COMPRESSED_BYTES_MAX,
            Some(ArchiveFormat::Plain) | None => REPLAY_BYTES_MAX,
        };
        let is_small = self.replay_runs <= REPLAY_RUNS_MAX && self.replay_bytes <= bytes_max;
        self.to_revision = match self.replay_runs {
            0 => Some(newest.revision),
            _ if exact => Some(replay.await?),
            // The rest of the status needs neither a secret key nor sound objects.
            _ if is_small => replay.await.ok(),
            _ => None,
        };
        Ok(())
    }

    fn last_revision(&self, newest: CheckpointFolder) -> String {
        self.to_revision
            .map_or_else(|| format!("{} or later", newest.revision), |it| it.to_string())
    }

    fn size(&self) -> String {
        human(i64::try_from(self.bytes).unwrap_or(i64::MAX))
    }

    fn text(&self) -> String {
        let (line, objects) = (self.line, counted(self.objects, "object"));
        let Some((first, newest)) = self.whole else {
            return format!("timeline {line}: no complete checkpoint yet, {objects}");
        };
        format!(
            "timeline {line}: {} (revision {}) to {}, {}, {} in {objects}, last revision {}",
            shown(first.time),
            first.revision,
            shown(self.to),
            counted(self.checkpoints, "checkpoint"),
            self.size(),
            self.last_revision(newest),
        )
    }

    fn row(&self, cluster: &str) -> Vec<String> {
        let span = self.whole.map(|(first, newest)| {
            [
                shown(first.time),
                first.revision.to_string(),
                shown(self.to),
                self.last_revision(newest),
            ]
        });
        let names = [cluster.to_owned(), self.line.to_string()];
        let amounts = [self.checkpoints.to_string(), self.objects.to_string(), self.size()];
        [&names[..], &span.unwrap_or_default(), &amounts].concat()
    }

    fn json(&self) -> Value {
        json!({
            "line": self.line.to_string(),
            "format": self.format.map(|format| format as u32),
            "from": self.whole.map(|(first, _)| shown(first.time)),
            "fromRevision": self.whole.map(|(first, _)| first.revision),
            "to": self.whole.map(|_| shown(self.to)),
            "toRevision": self.to_revision,
            "checkpoints": self.checkpoints,
            "objects": self.objects,
            "bytes": self.bytes,
        })
    }
}

fn counted(count: usize, thing: &str) -> String {
    format!("{count} {thing}{}", if count == 1 { "" } else { "s" })
}
