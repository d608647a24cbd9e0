//! The stage record: what one start must tell the next. A running member has none.

use super::Place;
use crate::basics::NodeId;
use crate::membership::autopilot::{Fence, QuarantineReason};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// Which files of a directory count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StartStage {
    /// Those that are there.
    #[default]
    Settled,
    /// The same, but their member has stopped serving for another cluster, which its flags may not name.
    Yielded,
    /// The same, unless this member upholds the message that has contradicted their log.
    Contradicted { by: NodeId, reason: QuarantineReason },
    /// The same, but their member must not run until this peer lists it again.
    Fenced(Fence),
    /// None: a quarantine has left its mark, and no text. Only earlier releases begin one without a record.
    Repairing,
    /// The member has no state, and has drawn an id.
    Vacant(Vacancy),
    /// The member stopped `at` this Unix time, since an operator asked it to recover its cluster: from its files, or
    /// from a quarantined copy.
    Consent { at: u64, copy: Option<u32> },
    /// None: this copy is leaving the quarantine, to be read. No member may run on it.
    Unquarantining { copy: u32 },
    /// Those from before the recovery, which may be in quarantine, with a part of the new state in their place.
    Recovering { has_void_files: bool },
}

/// A directory without a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vacancy {
    /// No process has ever run under this id.
    pub id: NodeId,
    /// Whether it has held a member before.
    pub has_served: bool,
    /// Whether it may have files that do not count: a former member's, or an incomplete state.
    pub has_void_files: bool,
    /// Set if the member replaces its former id by itself.
    pub place: Option<Place>,
}

impl Vacancy {
    /// That of a directory that has never had a member.
    #[must_use]
    pub fn new(id: NodeId) -> Vacancy {
        Vacancy { id, has_served: false, has_void_files: false, place: None }
    }

    /// That of a directory whose member is gone.
    #[must_use]
    pub fn after_member(id: NodeId) -> Vacancy {
        Vacancy { id, has_served: true, has_void_files: true, place: None }
    }
}

impl StartStage {
    /// Whether a member without the autopilot follows it too.
    #[must_use]
    pub fn is_repair(self) -> bool {
        matches!(self, StartStage::Vacant(Vacancy { place: Some(_), .. }))
    }

    pub(super) fn has_void_files(self) -> bool {
        match self {
            StartStage::Repairing | StartStage::Unquarantining { .. } => true,
            StartStage::Vacant(Vacancy { has_void_files, .. })
            | StartStage::Recovering { has_void_files } => has_void_files,
            _ => false,
        }
    }

    /// Its text in data format 2. Without a text, the mark that a quarantine leaves tells the stage.
    #[must_use]
    pub fn encode(self) -> Option<String> {
        Some(match self {
            StartStage::Settled | StartStage::Repairing => return None,
            StartStage::Vacant(Vacancy { id, has_served, has_void_files, place }) => {
                let place = place.map(|Place { cluster, is_learner, is_advertised }| {
                    format!(
                        "rejoin {cluster:x}\nlearner {is_learner}\nadvertised {is_advertised}\n"
                    )
                });
                let place = place.unwrap_or_default();
                format!("id {id}\nserved {has_served}\nvoid-files {has_void_files}\n{place}")
            }
            StartStage::Contradicted { by, reason } => format!("{by} calls it {}\n", reason.name()),
            // Version 0.5.0 takes these for a contradiction: it waits, and never prunes the files that it gives up.
            StartStage::Fenced(Fence { by, has_forked }) => {
                format!("{by} calls it {}\n", if has_forked { "replaced" } else { "evicted" })
            }
            // Earlier releases take this for a consent that has expired, and start.
            StartStage::Yielded => String::from("recover at 0 s\n"),
            StartStage::Consent { at, copy: None } => format!("recover at {at} s\n"),
            StartStage::Consent { at, copy: Some(copy) } => {
                format!("recover copy {copy} at {at} s\n")
            }
            StartStage::Unquarantining { copy } => format!("copy {copy} returns\n"),
            StartStage::Recovering { has_void_files } => {
                format!("recovering\nvoid-files {has_void_files}\n")
            }
        })
    }

    /// `None` if the text is damaged.
    #[must_use]
    pub fn decode(text: Option<&str>, is_marked: bool) -> Option<StartStage> {
        let Some(text) = text else {
            return Some(if is_marked { StartStage::Repairing } else { StartStage::Settled });
        };
        let node = |hex| u64::from_str_radix(hex, 16).ok().map(NodeId);
        Some(match text.split_whitespace().collect::<Vec<_>>()[..] {
            ["id", id, "served", served, "void-files", void, ref place @ ..] => {
                StartStage::Vacant(Vacancy {
                    id: node(id)?,
                    has_served: served.parse().ok()?,
                    has_void_files: void.parse().ok()?,
                    place: match *place {
                        [] => None,
                        ["rejoin", cluster, ref role @ ..] => Some(decode_place(cluster, role)?),
                        _ => return None,
                    },
                })
            }
            // Version 0.5.0 leaves the former files in place until it has fetched a state.
            ["rejoin", cluster, "as", id, ref role @ ..] => StartStage::Vacant(Vacancy {
                place: Some(decode_place(cluster, role)?),
                ..Vacancy::after_member(node(id)?)
            }),
            [by, "calls", "it", word @ ("evicted" | "replaced")] => {
                StartStage::Fenced(Fence { by: node(by)?, has_forked: word == "replaced" })
            }
            [by, "calls", "it", reason] => {
                StartStage::Contradicted { by: node(by)?, reason: QuarantineReason::named(reason)? }
            }
            ["recover", "at", "0", "s"] => StartStage::Yielded,
            ["recover", "at", at, "s"] => StartStage::Consent { at: at.parse().ok()?, copy: None },
            ["recover", "copy", copy, "at", at, "s"] => {
                StartStage::Consent { at: at.parse().ok()?, copy: Some(copy.parse().ok()?) }
            }
            ["copy", copy, "returns"] => StartStage::Unquarantining { copy: copy.parse().ok()? },
            ["recovering", "void-files", void] => {
                StartStage::Recovering { has_void_files: void.parse().ok()? }
            }
            _ => return None,
        })
    }
}

fn decode_place(cluster: &str, role: &[&str]) -> Option<Place> {
    let ["learner", learner, "advertised", advertised] = role else { return None };
    Some(Place {
        cluster: u64::from_str_radix(cluster, 16).ok()?,
        is_learner: learner.parse().ok()?,
        is_advertised: advertised.parse().ok()?,
    })
}
