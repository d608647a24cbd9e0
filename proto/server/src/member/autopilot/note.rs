//! What the autopilot keeps in a data directory from one start to the next. A member that runs has none.

use keel_core::NodeId;
use keel_host::Failure;
use keel_host::disk::Disk;

/// The note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskNote {
    /// The member has no state.
    Empty(Vacancy),
    /// An operator has agreed that this member makes a new cluster of itself.
    Recover {
        /// When the member stopped for that, in seconds since 1970.
        at: u64,
    },
    /// It has begun to: its files may be aside.
    Recovering {
        /// Whether a part of the new state may be in their place.
        has_void_files: bool,
    },
}

/// A directory without a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Vacancy {
    /// The id that it has drawn.
    pub(super) id: NodeId,
    /// Whether it has held a member before.
    pub(super) has_served: bool,
    /// Whether it may have files that do not count: a former member's, or an incomplete state.
    pub(super) has_void_files: bool,
}

impl Vacancy {
    /// That of a directory whose member is gone.
    pub(super) fn after_member(id: NodeId) -> Vacancy {
        Vacancy { id, has_served: true, has_void_files: true }
    }
}

impl DiskNote {
    pub(super) fn read(disk: &impl Disk) -> Result<Option<DiskNote>, Failure> {
        let Some(text) = disk.autopilot_note()? else { return Ok(None) };
        let unknown = || {
            Failure::new(
                "keel.autopilot in the data directory is damaged: empty the directory, and the member \
                 takes its state from the others",
            )
        };
        DiskNote::parse(&text).map(Some).ok_or_else(unknown)
    }

    pub(super) fn write(self, disk: &mut impl Disk) -> Result<(), Failure> {
        Ok(disk.set_autopilot_note(Some(&self.text()))?)
    }

    fn text(self) -> String {
        match self {
            DiskNote::Empty(Vacancy { id, has_served, has_void_files }) => {
                format!("id {id}\nserved {has_served}\nvoid-files {has_void_files}\n")
            }
            DiskNote::Recover { at } => format!("recover at {at} s\n"),
            DiskNote::Recovering { has_void_files } => {
                format!("recovering\nvoid-files {has_void_files}\n")
            }
        }
    }

    fn parse(text: &str) -> Option<DiskNote> {
        match text.split_whitespace().collect::<Vec<_>>()[..] {
            ["id", id, "served", served, "void-files", void] => Some(DiskNote::Empty(Vacancy {
                id: NodeId(u64::from_str_radix(id, 16).ok()?),
                has_served: served.parse().ok()?,
                has_void_files: void.parse().ok()?,
            })),
            ["recover", "at", at, "s"] => Some(DiskNote::Recover { at: at.parse().ok()? }),
            ["recovering", "void-files", void] => {
                Some(DiskNote::Recovering { has_void_files: void.parse().ok()? })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_reads_back_and_a_part_of_one_does_not() {
        let vacancy = Vacancy { id: NodeId(u64::MAX), has_served: true, has_void_files: false };
        let recovering = DiskNote::Recovering { has_void_files: true };
        for note in [DiskNote::Empty(vacancy), DiskNote::Recover { at: 17 }, recovering] {
            let text = note.text();
            assert_eq!(DiskNote::parse(&text), Some(note));
            assert_eq!(DiskNote::parse(&text[..text.len() - 2]), None);
        }
    }
}
