//! Counts the gRPC messages in the bytes of a body, however these are cut.

/// Bytes in front of each message: whether it is compressed, and its length.
const HEAD: usize = 5;

/// The position in a body.
#[derive(Debug, Default)]
pub(super) struct MessageCounter {
    head: [u8; HEAD],
    /// Bytes of the next message's head that were seen.
    head_len: usize,
    /// Bytes of the current message that are still to come.
    remaining: usize,
}

impl MessageCounter {
    /// The number of messages that begin in the next bytes of the body.
    pub(super) fn count(&mut self, mut bytes: &[u8]) -> u64 {
        let mut messages = 0;
        loop {
            let skipped = self.remaining.min(bytes.len());
            self.remaining -= skipped;
            bytes = &bytes[skipped..];
            if bytes.is_empty() {
                return messages;
            }
            let taken = (HEAD - self.head_len).min(bytes.len());
            self.head[self.head_len..self.head_len + taken].copy_from_slice(&bytes[..taken]);
            self.head_len += taken;
            bytes = &bytes[taken..];
            if self.head_len == HEAD {
                let [_compressed, len @ ..] = self.head;
                (self.head_len, self.remaining) = (0, u32::from_be_bytes(len) as usize);
                messages += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_counts_once_however_the_bytes_come() {
        let messages: [&[u8]; 4] = [b"first", b"", &[0; 300], b"last"];
        let mut bytes = Vec::new();
        for message in messages {
            bytes.push(0);
            bytes.extend(u32::try_from(message.len()).expect("small").to_be_bytes());
            bytes.extend(message);
        }
        for size in 1..=bytes.len() {
            let mut counter = MessageCounter::default();
            let pieces = bytes.chunks(size);
            assert_eq!(pieces.map(|piece| counter.count(piece)).sum::<u64>(), 4, "by {size}");
        }
    }
}
