//! The log lines of a member that has started on a full disk.

use super::Notes;

impl Notes {
    pub(in crate::member) fn log_full_disk(&self, free_bytes: u64) {
        self.logger.error(
            "the disk is full; serving reads and snapshots, and refusing new data until space is freed",
            &[("free-bytes", free_bytes.into())],
        );
    }

    pub(in crate::member) fn log_freed_disk(&self) {
        self.logger.info("the disk has space again; accepting new data", &[]);
    }
}
