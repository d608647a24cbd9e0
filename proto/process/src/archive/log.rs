//! What the server's log says about the archive.

use keel_core::archive::{ArchiveEvent, ArchiveNote, EntryGap, Timeline};
use keel_host::Logger;
use serde_json::Value;

/// The kinds of requests, each of which a store may refuse by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    List,
    Write,
    Delete,
}

pub(super) struct ArchiveLog {
    logger: Logger,
    url: String,
    /// The kinds whose last request failed.
    failing: Vec<RequestKind>,
}

impl ArchiveLog {
    pub(super) fn new(logger: Logger, url: String) -> ArchiveLog {
        ArchiveLog { logger, url, failing: Vec::new() }
    }

    fn url(&self) -> (&'static str, Value) {
        ("archive-url", self.url.as_str().into())
    }

    pub(super) fn failed(&mut self, kind: RequestKind, error: &str) {
        let is_new = !self.failing.contains(&kind);
        self.failing.extend(is_new.then_some(kind));
        let fields = [("error", error.into())];
        match kind {
            // A bucket may be meant to refuse it, so it is said once.
            RequestKind::Delete if is_new => self.logger.warn(
                "old objects of the archive cannot be deleted: allow that, or let the bucket expire them",
                &fields,
            ),
            RequestKind::Delete => {}
            RequestKind::List | RequestKind::Write => {
                self.logger.warn("the archive cannot be written; trying again", &fields);
            }
        }
    }

    pub(super) fn succeeded(&mut self, kind: RequestKind) {
        let hinders = |failing: &[RequestKind]| failing.iter().any(|it| *it != RequestKind::Delete);
        let was_hindered = hinders(&self.failing);
        self.failing.retain(|failing| *failing != kind);
        if was_hindered && !hinders(&self.failing) {
            self.logger.info("the archive can be written again", &[self.url()]);
        }
    }

    pub(super) fn note(&self, note: ArchiveNote) {
        let (logger, url) = (&self.logger, self.url());
        match note {
            ArchiveNote::Begun { line } => {
                logger.info(
                    "started a new archive timeline",
                    &[url, ("line", line.to_string().into())],
                );
            }
            ArchiveNote::Continued { line, after } => {
                let fields =
                    [url, ("line", line.to_string().into()), ("after-index", after.0.into())];
                logger.info("continuing the archive", &fields);
            }
            ArchiveNote::LogGone { archived, first } => logger.warn(
                "the log no longer holds what the archive lacks: it restarts from a checkpoint, \
                 and the gap cannot be restored unless another member adds them",
                &[url, ("archived-index", archived.0.into()), ("first-index", first.0.into())],
            ),
            ArchiveNote::CheckpointArchived { index, bytes } => {
                let fields = [url, ("index", index.0.into()), ("bytes", bytes.into())];
                logger.info("archived a checkpoint", &fields);
            }
            ArchiveNote::Removed { objects } => {
                logger.info(
                    "deleted old objects of the archive",
                    &[url, ("objects", objects.into())],
                );
            }
        }
    }

    pub(super) fn event(&self, event: ArchiveEvent) {
        let logger = &self.logger;
        match event {
            ArchiveEvent::CheckpointLost { line, index } => logger.warn(
                "the archive has lost its newest checkpoint, and gets another: find out what deletes objects",
                &[self.url(), ("line", line.to_string().into()), ("index", index.0.into())],
            ),
            ArchiveEvent::EntriesLost { line, entries } => logger.warn(
                "the archive has lost entries, and gets them again or a checkpoint: find out what deletes \
                 objects",
                &self.entries(line, entries),
            ),
            ArchiveEvent::Forked { line, entries } => logger.warn(
                "a copy of this cluster has written to its archive timeline, and a new \
                 timeline begins: give the copy another --archive-url",
                &self.entries(line, entries),
            ),
            ArchiveEvent::Filled { line, entries } => {
                logger.info("added entries that the archive lacked", &self.entries(line, entries));
            }
            ArchiveEvent::Unfilled { line, entries } => logger.warn(
                "this member, too, lacks the entries between two timelines of the archive",
                &self.entries(line, entries),
            ),
        }
    }

    fn entries(&self, line: Timeline, entries: EntryGap) -> [(&'static str, Value); 4] {
        let (first, last) = (entries.first.0.into(), entries.last.0.into());
        [
            self.url(),
            ("line", line.to_string().into()),
            ("first-index", first),
            ("last-index", last),
        ]
    }
}
