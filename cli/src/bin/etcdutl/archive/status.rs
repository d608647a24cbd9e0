//! `archive status`: which moments an archive holds.

use super::super::common::Common;
use super::catalog::{ArchiveArgs, Catalog};
use super::moment::shown;
use keel_core::Index;
use keel_core::archive::ArchiveLine;
use keel_tools::exit::ExitError;
use keel_tools::formats::human;
use keel_tools::listing::Page;
use serde_json::{Value, json};

/// What is known about a line from its names.
struct LineStatus {
    line: ArchiveLine,
    /// The time and the revision of the oldest whole checkpoint.
    from: Option<(u64, i64)>,
    /// The time of the newest entry.
    to: u64,
    checkpoints: usize,
    objects: usize,
    bytes: u64,
}

pub(super) async fn run(common: &Common, args: &ArchiveArgs) -> Result<(), ExitError> {
    let json = match common.write_out.as_str() {
        "simple" => false,
        "json" => true,
        other => return Err(ExitError::feature(format!("{other} not supported as output format"))),
    };
    let mut page = Page::new();
    let mut clusters = Vec::new();
    for catalog in Catalog::all(args).await? {
        let mut lines = Vec::new();
        for line in catalog.lines().await? {
            lines.push(status(&catalog, line).await?);
        }
        if json {
            let lines: Vec<Value> = lines.iter().map(LineStatus::json).collect();
            clusters.push(json!({ "cluster": format!("{:x}", catalog.cluster), "lines": lines }));
            continue;
        }
        page.line(format_args!("cluster {:x}", catalog.cluster))?;
        for line in &lines {
            page.line(line.text())?;
        }
    }
    if json {
        page.line(json!({ "clusters": clusters }))?;
    }
    page.turn()
}

async fn status(catalog: &Catalog, line: ArchiveLine) -> Result<LineStatus, ExitError> {
    let mut status = LineStatus { line, from: None, to: 0, checkpoints: 0, objects: 0, bytes: 0 };
    for folder in catalog.checkpoints(line).await? {
        let contents = catalog.contents(line, &folder).await?;
        status.objects += contents.objects;
        status.bytes += contents.bytes;
        if contents.whole {
            status.checkpoints += 1;
            status.from = status.from.or(Some((folder.time, folder.revision)));
            status.to = status.to.max(folder.time);
        }
    }
    for (run, bytes) in catalog.runs(line, Index(0), None).await? {
        status.objects += 1;
        status.bytes += bytes;
        status.to = status.to.max(run.latest);
    }
    Ok(status)
}

impl LineStatus {
    fn text(&self) -> String {
        let LineStatus { line, from, to, checkpoints, objects, bytes } = self;
        let Some((time, revision)) = from else {
            return format!("line {line}: no whole checkpoint yet, {objects} objects");
        };
        let size = human(i64::try_from(*bytes).unwrap_or(i64::MAX));
        format!(
            "line {line}: {} (revision {revision}) to {}, {checkpoints} checkpoints, {size} in {objects} \
             objects",
            shown(*time),
            shown(*to)
        )
    }

    fn json(&self) -> Value {
        let LineStatus { line, from, to, checkpoints, objects, bytes } = self;
        json!({
            "line": line.to_string(),
            "from": from.map(|(time, _)| shown(time)),
            "fromRevision": from.map(|(_, revision)| revision),
            "to": from.map(|_| shown(*to)),
            "checkpoints": checkpoints,
            "objects": objects,
            "bytes": bytes,
        })
    }
}
