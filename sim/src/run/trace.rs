//! A digest of all events of a run: equal runs have equal digests.

/// The digest so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trace(pub(crate) u64);

impl Trace {
    pub(crate) fn add_number(&mut self, fact: u64) {
        self.0 = (self.0.rotate_left(5) ^ fact).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    pub(crate) fn text(&mut self, text: &str) {
        for byte in text.bytes() {
            self.add_number(u64::from(byte));
        }
    }

    /// Adds a line of a server's log without its place in the source, so that moving code changes no trace.
    pub(crate) fn log_line(&mut self, line: &str) {
        let (before, caller) = line.split_once(r#""caller":""#).unwrap_or((line, ""));
        self.text(before);
        self.text(caller.split_once('"').map_or("", |(_, after)| after));
    }

    /// Adds bytes, eight at a time.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.add_number(bytes.len() as u64);
        for part in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..part.len()].copy_from_slice(part);
            self.add_number(u64::from_le_bytes(word));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_of_a_log_line_counts_but_its_caller() {
        let trace = |level, caller, message| {
            let mut trace = Trace::default();
            trace.log_line(&format!(
                r#"{{"level":"{level}","caller":"{caller}","msg":"{message}"}}"#
            ));
            trace
        };
        let first = trace("info", "a.rs:1", "ready");
        assert_eq!(first, trace("info", "b.rs:22", "ready"));
        assert_ne!(first, trace("warn", "a.rs:1", "ready"));
        assert_ne!(first, trace("info", "a.rs:1", "closed"));
    }
}
