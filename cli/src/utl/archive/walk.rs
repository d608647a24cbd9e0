//! Goes through all that happened in an archive between two times, line after line: also through what the
//! cluster has compacted.

use super::super::common::Common;
use super::catalog::ArchiveArgs;
use super::moment::{Millis, Moment};
use super::recover::{Recovery, Start};
use keel_core::archive::Timeline;
use keel_tools::archive::timelines::TimelineChoice;
use keel_tools::archive::{AppliedEntry, Position};
use keel_tools::exit::ExitError;

/// The part of an archive to go through.
pub(crate) struct Walk {
    pub(crate) archive: ArchiveArgs,
    /// By default all lines.
    pub(crate) line: Option<Timeline>,
    /// The walk begins at the checkpoint before this time.
    pub(crate) since: Option<Millis>,
    pub(crate) until: Option<Millis>,
}

/// What a walk meets, oldest first.
pub(crate) enum WalkStep<'a> {
    /// The checkpoint at which it enters a line, and whether it goes through several.
    Begin { state: &'a Position, is_one_of_several: bool },
    /// An entry of that line.
    Entry(&'a AppliedEntry),
    /// The state with which it leaves the line.
    End(&'a Position),
}

impl Walk {
    pub(crate) async fn run(
        &self,
        common: &Common,
        mut each: impl FnMut(WalkStep<'_>) -> Result<(), ExitError>,
    ) -> Result<(), ExitError> {
        let (since, moment) = (self.since.map_or(0, |since| since.0), Moment::at(self.until));
        if self.until.is_some_and(|until| until.0 < since) {
            return Err(ExitError::arguments("--since is later than the end that is asked for"));
        }
        let catalog = common.catalog(&self.archive, self.line).await?;
        let choice = TimelineChoice::of(&catalog, self.line).await?;
        let (mut lines, mut begins) = (Vec::new(), None);
        for &line in choice.lines.iter().rev() {
            let folders = catalog.checkpoints(line).await?;
            begins = folders.first().map(|first| first.time).or(begins);
            choice.refuse_lost(line, moment)?;
            let Some(first) = folders.iter().find(|folder| moment.is_after(folder)) else {
                continue;
            };
            choice.refuse_rivals(line).await?;
            let covers_all = first.time <= since && catalog.contents(line, first).await?.whole;
            lines.push((line, folders));
            if covers_all {
                break;
            }
        }
        let recovery = || Recovery::new(&catalog, &common.logger, &std::env::temp_dir());
        let (is_one_of_several, mut has_read) = (lines.len() > 1, false);
        while let Some((line, folders)) = lines.pop() {
            let mut recovery = recovery()?;
            let opened = recovery.open_line(line, folders, moment, Start::Since(since)).await?;
            let Some(mut reader) = opened else {
                let fields = [("line", line.to_string().into())];
                common.logger.warn("a timeline without a complete checkpoint is left out", &fields);
                continue;
            };
            each(WalkStep::Begin { state: &reader.position, is_one_of_several })?;
            while let Some(entry) = reader.next().await? {
                each(WalkStep::Entry(&entry))?;
            }
            each(WalkStep::End(&reader.position))?;
            if lines.is_empty() {
                reader.warn_of_end(&common.logger);
            }
            has_read = true;
        }
        if has_read { Ok(()) } else { Err(recovery()?.unreached(moment, begins)) }
    }
}

/// A user's name as a column shows it.
pub(crate) fn shown_user(user: Option<&str>) -> String {
    user.filter(|user| !user.is_empty()).unwrap_or("-").escape_debug().to_string()
}
