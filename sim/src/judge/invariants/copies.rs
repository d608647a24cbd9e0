//! `copies`: no automatic step lowers the number of intact copies of an acknowledged write below a quorum of the
//! desired size. A volume is one copy if a start could read the write from its files, or from quarantined ones.
//! That a needed member does not even quarantine its files is the [autopilot](super::autopilot)'s invariant `stays`.

use super::Violation;
use super::autopilot::{Write, majority};
use crate::machine::device::Device;
use crate::machine::member::name;
use bytes::Bytes;
use keel_core::Restored;
use keel_core::node::EntryReplay;
use keel_core::store::mvcc::KvView;

/// The protobuf tag of a put's key.
const KEY_TAG: u8 = 0x0a;

/// What can be read from some files.
#[derive(Default)]
pub(crate) struct Holdings {
    states: Vec<KvView>,
    entries: Vec<Bytes>,
}

impl Holdings {
    /// Of the files in use on these devices.
    pub(crate) fn of_files(devices: impl IntoIterator<Item = Device>) -> Holdings {
        let mut holdings = Holdings::default();
        for recovered in devices.into_iter().filter_map(|mut it| it.recover()) {
            let state = recovered.checkpoint.and_then(|image| Restored::of(image).ok());
            holdings.states.extend(state.map(|it| EntryReplay::new(it).view().kv));
            holdings.entries.extend(recovered.entries.into_iter().map(|entry| entry.bytes));
        }
        holdings
    }

    /// Of a device with its quarantine.
    pub(crate) fn of_volume(device: &Device) -> Holdings {
        let copies = device.quarantine.copies().into_iter().map(|(_, files)| files);
        Holdings::of_files(copies.chain([device.clone()]))
    }

    pub(crate) fn has(&self, Write { key, .. }: &Write) -> bool {
        let field =
            [&[KEY_TAG, u8::try_from(key.len()).expect("keys are short")], &key[..]].concat();
        self.states.iter().any(|state| state.get(key).is_some())
            || self.entries.iter().any(|entry| entry.windows(field.len()).any(|it| it == field))
    }
}

/// Judges a deletion by the member on the volume `at`, by what all volumes hold after it.
pub(crate) fn check_deletion<'a>(
    (at, deleted): (usize, &Holdings),
    volumes: &[Holdings],
    acknowledged: impl Iterator<Item = &'a Write>,
    size: usize,
) -> Result<(), Violation> {
    for write in acknowledged.filter(|it| deleted.has(it) && !volumes[at].has(it)) {
        let (left, key) = (volumes.iter().filter(|it| it.has(write)).count(), &write.key);
        if left < majority(size) {
            let what = format!("{} deletes {key:?}, and leaves {left} of {size} copies", name(at));
            return Err(Violation::new("copies", what));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::Instant;

    #[test]
    fn a_deletion_leaves_the_write_on_its_volume_or_on_a_quorum() {
        let write = Write { key: "0/1".into(), revision: 2, began: Instant(0), ended: Instant(0) };
        let files = |has: bool| {
            let put = if has { "\n\x030/1" } else { "\n\x040/12" };
            Holdings { entries: vec![put.into()], ..Holdings::default() }
        };
        let is_allowed = |deleted, volumes: [bool; 3]| {
            check_deletion((0, &files(deleted)), &volumes.map(files), [&write].into_iter(), 3)
                .is_ok()
        };
        assert!(is_allowed(true, [false, true, true]));
        assert!(is_allowed(true, [true, false, false]));
        assert!(is_allowed(false, [false, false, false]));
        assert!(!is_allowed(true, [false, true, false]));
    }
}
