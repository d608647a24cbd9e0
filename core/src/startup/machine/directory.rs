//! Follows the data directory through the actions, and asserts what makes a kill harmless at any point.

use crate::startup::{DirContents, StartAction, StartStage};

/// The directory, after the actions that were handed out.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Directory {
    pub(super) stage: StartStage,
    pub(super) contents: DirContents,
    pub(super) has_imported: bool,
    pub(super) has_installed: bool,
}

impl Directory {
    /// Whether the files in place have come from the quarantine.
    pub(super) fn holds_copy(&self) -> bool {
        matches!(self.stage, StartStage::Unquarantining { .. })
    }

    pub(super) fn track(&mut self, action: &StartAction) {
        let is_void = self.stage.has_void_files();
        match action {
            StartAction::Record(stage) => {
                let is_given_up = matches!(stage, StartStage::Vacant(it) if it.has_void_files);
                assert!(is_given_up || !self.holds_copy(), "a copy never runs under its old id");
                self.stage = *stage;
            }
            StartAction::Unquarantine(Some(_)) => {
                assert!(self.holds_copy(), "a copy returns as void files");
            }
            StartAction::Quarantine(_) => {
                assert_ne!(
                    self.stage,
                    StartStage::Settled,
                    "the next start learns of a quarantine"
                );
                self.contents = DirContents::Empty;
            }
            StartAction::Install => {
                assert!(is_void, "an incomplete state must not count");
                assert_eq!(self.contents, DirContents::Empty, "a state overwrites nothing");
                (self.contents, self.has_installed) = (DirContents::Member, true);
            }
            StartAction::Discard => assert!(is_void, "files that count are never deleted"),
            StartAction::Import => self.has_imported = true,
            StartAction::Read => {
                assert!(!is_void || self.holds_copy(), "an incomplete state is never read");
            }
            StartAction::Run(_) => {
                assert_eq!(self.stage, StartStage::Settled, "a member runs without a record");
            }
            _ => {}
        }
    }
}
