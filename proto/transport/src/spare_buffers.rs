//! Output buffers that a thread lends to each connection for one turn.
//!
//! A connection's own buffer would either stay large while it is idle, or grow again, by copies, in every turn.

use std::cell::RefCell;

/// One for each layer of a connection that collects output.
const SPARES_MAX: usize = 2;
const CAPACITY_MAX: usize = 256 * 1024;

thread_local! {
    static SPARES: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// Gives room to a buffer that has none.
pub(crate) fn lend(buffer: &mut Vec<u8>) {
    if buffer.capacity() == 0 {
        *buffer = SPARES.with_borrow_mut(Vec::pop).unwrap_or_default();
    }
}

/// Ends a turn: the buffer keeps no more room than if it had grown by itself.
pub fn reclaim(buffer: &mut Vec<u8>) {
    if !buffer.is_empty() {
        return buffer.shrink_to(2 * buffer.len());
    }
    let spare = std::mem::take(buffer);
    SPARES.with_borrow_mut(|spares| {
        if spares.len() < SPARES_MAX && (1..=CAPACITY_MAX).contains(&spare.capacity()) {
            spares.push(spare);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_passes_from_an_idle_connection_to_the_next_but_does_not_stay_with_a_blocked_one() {
        let (mut idle, mut blocked) = (Vec::with_capacity(64 * 1024), Vec::new());
        reclaim(&mut idle);
        lend(&mut blocked);
        assert_eq!((idle.capacity(), blocked.capacity()), (0, 64 * 1024));
        blocked.extend(b"unsent");
        reclaim(&mut blocked);
        assert_eq!((&blocked[..], blocked.capacity()), (&b"unsent"[..], 12));
    }
}
