//! Pacing of background writes: commits have priority, but the background must keep ahead of them.
//!
//! A bulk flush delays commits by a factor of 20, so the background writes piece by piece, and
//! pauses while there are commits. But the log grows into segments that the background creates: if
//! the background were slower than the log, commits would have to wait for the next segment. So it
//! may always write [`BACKGROUND_SHARE`] times as much as the log, in bursts of a limited length.

use crate::tuning::{Writeback, write_back};
use keel_core::storage::wal::GroupCommit;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use std::{fs, io};

/// Bytes of a background write that are sent to the device at once.
pub(super) const PIECE_BYTES: usize = keel_core::limits::PIECE_BYTES as usize;

/// The same beside large commits, which such a piece delays little.
const LARGE_PIECE_BYTES: usize = 2 * PIECE_BYTES;

/// The same once so many bytes were written without a commit in between, as by a member that joins.
const IDLE_PIECE_BYTES: usize = 16 * PIECE_BYTES;
const IDLE_FROM_BYTES: u64 = 16 * 1024 * 1024;

/// Length of one pause in favor of commits.
const COMMIT_PAUSE: Duration = Duration::from_millis(2);

/// Bytes that the background may write for each byte of the log: one fills the next segment, one
/// goes into a state file, and one moves live data out of a file that is rewritten.
const BACKGROUND_SHARE: u64 = 3;

/// The most bytes between two pauses beside small commits, however much the log has grown meanwhile.
const BURST_BYTES_MAX: u64 = 1024 * 1024;

/// The same beside large ones, as a number of commits. With a pause after each megabyte the background
/// would be slower than the log on a fast disk.
const BURST_COMMITS_MAX: u64 = 32;

/// The newest commit is one part in so many of the mean.
const MEAN_OF: u64 = 8;

/// Totals since the directory was opened, and their values at the last pause.
#[derive(Debug, Default)]
pub(super) struct WriteTotals {
    commits: AtomicU64,
    logged: AtomicU64,
    commits_at_pause: AtomicU64,
    logged_at_pause: AtomicU64,
    /// A moving average of the bytes of a commit. Only the driver changes it.
    mean_commit: AtomicU64,
    /// Bytes that the background has written since the last pause.
    written_since_pause: AtomicU64,
}

impl WriteTotals {
    pub(super) fn committed(&self) {
        self.commits.fetch_add(1, Relaxed);
    }

    /// Counts the bytes of a commit.
    pub(super) fn logged(&self, bytes: usize) {
        self.logged.fetch_add(bytes as u64, Relaxed);
        let sum = self.mean_commit_bytes() * (MEAN_OF - 1) + bytes as u64;
        self.mean_commit.store(sum / MEAN_OF, Relaxed);
    }

    /// The size of the recent commits.
    pub(super) fn mean_commit_bytes(&self) -> u64 {
        self.mean_commit.load(Relaxed)
    }

    /// The size of a background write's pieces, beside the recent commits.
    fn piece_bytes(&self) -> usize {
        let is_idle = self.commits.load(Relaxed) == self.commits_at_pause.load(Relaxed)
            && self.written_since_pause.load(Relaxed) >= IDLE_FROM_BYTES;
        match GroupCommit::is_large(self.mean_commit_bytes()) {
            _ if is_idle => IDLE_PIECE_BYTES,
            true => LARGE_PIECE_BYTES,
            false => PIECE_BYTES,
        }
    }

    /// Counts bytes written in the background, and pauses if commits have to go first.
    pub(super) fn pause_for_commits(&self, bytes: u64) {
        if self.is_too_fast(bytes) {
            std::thread::sleep(COMMIT_PAUSE);
        }
    }

    /// Whether the background has used up its share since the last pause while there were commits.
    /// If so, a new period begins.
    fn is_too_fast(&self, bytes: u64) -> bool {
        let since = self.written_since_pause.load(Relaxed).saturating_add(bytes);
        let (commits, logged) = (self.commits.load(Relaxed), self.logged.load(Relaxed));
        let grown = logged.saturating_sub(self.logged_at_pause.load(Relaxed));
        let burst = BURST_BYTES_MAX.max(BURST_COMMITS_MAX * self.mean_commit_bytes());
        let share = (BACKGROUND_SHARE * grown).min(burst);
        let too_fast = commits != self.commits_at_pause.load(Relaxed) && since >= share;
        if too_fast {
            self.commits_at_pause.store(commits, Relaxed);
            self.logged_at_pause.store(logged, Relaxed);
        }
        self.written_since_pause.store(if too_fast { 0 } else { since }, Relaxed);
        too_fast
    }
}

/// Paces one background write.
pub(super) struct Pace<'a> {
    traffic: &'a WriteTotals,
    handle: &'a fs::File,
    /// The size of its pieces.
    pub piece_bytes: usize,
    /// The offset of the next byte.
    pub offset: u64,
    /// The offset of the first byte that was not sent to the device.
    flushed: u64,
}

impl<'a> Pace<'a> {
    pub(super) fn new(traffic: &'a WriteTotals, handle: &'a fs::File, at: u64) -> Pace<'a> {
        Pace { traffic, handle, piece_bytes: traffic.piece_bytes(), offset: at, flushed: at }
    }

    /// Counts written bytes, and sends them to the device once they make a whole piece.
    pub(super) fn count_written(&mut self, len: usize) -> io::Result<()> {
        self.offset += len as u64;
        if self.offset - self.flushed < self.piece_bytes as u64 { Ok(()) } else { self.flush() }
    }

    /// Sends the written bytes to the device.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        let len = self.offset - self.flushed;
        if len == 0 {
            return Ok(());
        }
        if self.piece_bytes > PIECE_BYTES {
            // One piece per round trip to a cloud volume would be slower than a log of large commits.
            // So two stay in flight while the next one is made.
            write_back(self.handle, self.flushed, len, Writeback::Start)?;
            let older = self.flushed.saturating_sub(self.piece_bytes as u64);
            write_back(self.handle, 0, older, Writeback::Wait)?;
        } else {
            // A small commit's sync never waits behind more than one piece.
            write_back(self.handle, self.flushed, len, Writeback::StartAndWait)?;
        }
        self.flushed = self.offset;
        self.traffic.pause_for_commits(len);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{BACKGROUND_SHARE, BURST_BYTES_MAX, PIECE_BYTES, WriteTotals};

    const LEN: u64 = PIECE_BYTES as u64;

    #[test]
    fn nobody_pauses_where_nobody_commits() {
        let traffic = WriteTotals::default();
        assert!((0..200).all(|_| !traffic.is_too_fast(LEN)));
        assert_eq!(traffic.piece_bytes(), 2 << 20);
        traffic.committed();
        assert_eq!(traffic.piece_bytes(), PIECE_BYTES, "the next commit ends that");
    }

    #[test]
    fn small_commits_go_first_after_each_piece() {
        let traffic = WriteTotals::default();
        for _ in 0..100 {
            traffic.logged(4096);
            traffic.committed();
            assert!(traffic.is_too_fast(LEN));
            assert!(!traffic.is_too_fast(LEN), "one pause for one commit");
        }
    }

    #[test]
    fn the_background_stays_ahead_of_large_commits() {
        let traffic = WriteTotals::default();
        let (mut logged, mut filled) = (0, 0);
        for _ in 0..100 {
            logged += 256 * 1024;
            traffic.logged(256 * 1024);
            traffic.committed();
            filled += bytes_until_pause(&traffic);
            assert!(filled >= BACKGROUND_SHARE * logged, "{filled} bytes beside {logged}");
        }
    }

    #[test]
    fn the_mean_is_that_of_the_recent_commits() {
        let traffic = WriteTotals::default();
        for bytes in [1 << 20, 4096, 200 << 10] {
            (0..100).for_each(|_| traffic.logged(bytes));
            assert!(traffic.mean_commit_bytes().abs_diff(bytes as u64) < 100, "{bytes}");
        }
        traffic.logged(0);
        assert!(traffic.mean_commit_bytes() > 150 << 10, "a single one changes little");
    }

    #[test]
    fn pieces_are_larger_beside_large_commits() {
        let traffic = WriteTotals::default();
        for (commit, piece) in [(100 << 10, 128 << 10), (200 << 10, 256 << 10), (4096, 128 << 10)] {
            (0..100).for_each(|_| traffic.logged(commit));
            assert_eq!(traffic.piece_bytes(), piece, "beside commits of {commit} bytes");
        }
    }

    /// The log's growth during an idle time of the background is no reason to delay commits.
    #[test]
    fn a_background_that_rested_begins_with_one_burst() {
        for (commit, burst) in [(4096, BURST_BYTES_MAX), (256 << 10, 8 << 20)] {
            let traffic = WriteTotals::default();
            (0..10_000).for_each(|_| traffic.logged(commit));
            traffic.committed();
            assert_eq!(bytes_until_pause(&traffic), burst, "beside commits of {commit} bytes");
        }
    }

    /// Bytes that are written before the first pause.
    fn bytes_until_pause(traffic: &WriteTotals) -> u64 {
        let pieces = (1..).take_while(|_| !traffic.is_too_fast(LEN)).count() as u64;
        (pieces + 1) * LEN
    }
}
