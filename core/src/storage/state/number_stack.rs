//! A stack of numbers that takes a byte or two for each that is a little above the one before it, as the numbers of a
//! file's chunks are.

use crate::basics::varint;
use alloc::vec::Vec;

#[derive(Clone, Debug, Default)]
pub(super) struct NumberStack {
    top: u64,
    /// For each number, as a varint, its distance from the one below it.
    distances: Vec<u8>,
}

impl NumberStack {
    pub(super) fn push(&mut self, number: u64) {
        varint::put(&mut self.distances, number.wrapping_sub(self.top));
        self.top = number;
    }

    pub(super) fn pop(&mut self) -> Option<u64> {
        // Only the last byte of a varint has no high bit.
        let (_, before) = self.distances.split_last()?;
        let start = before.iter().rposition(|byte| *byte < 0x80).map_or(0, |end| end + 1);
        let distance = varint::take(&mut &self.distances[start..]).expect("it was pushed");
        self.distances.truncate(start);
        let number = self.top;
        self.top = number.wrapping_sub(distance);
        Some(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_numbers_come_back_in_reverse() {
        let numbers = [0, 1, 1, 200, 70_000, 3, u64::MAX, 0, 128];
        let mut stack = NumberStack::default();
        numbers.into_iter().for_each(|number| stack.push(number));
        assert!(core::iter::from_fn(|| stack.pop()).eq(numbers.into_iter().rev()));
    }
}
