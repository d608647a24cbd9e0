//! The levels of the key space: a separator divides a key into parts, as it does a path.
//!
//! A separator at the start of a key separates nothing: `/a/b` has the parts `/a/` and `b`. Every other
//! one ends a part, which may be empty: `a//b` has the parts `a/`, `/` and `b`.

/// The levels behind a prefix that all keys have.
#[derive(Clone, Debug)]
pub struct KeyLevels {
    /// Where the first level begins.
    pub from: usize,
    /// What divides the parts.
    pub separator: Vec<u8>,
    /// The number of levels; 0 means that each key stands by itself.
    pub depth: u64,
}

impl KeyLevels {
    /// Where the prefixes of a key end, the shortest first.
    pub fn ends(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        let is_whole = self.depth == 0 || self.separator.is_empty();
        let (mut from, mut left) = (self.from, self.depth);
        let parts = std::iter::from_fn(move || {
            left = left.checked_sub(1)?;
            from = part_end(key, from, &self.separator)?;
            Some(from)
        });
        is_whole.then_some(key.len()).into_iter().chain(parts)
    }
}

/// Where the first part of a key ends that begins at `from` or later, with its separator.
pub fn part_end(key: &[u8], from: usize, separator: &[u8]) -> Option<usize> {
    let (first, more) = separator.split_first()?;
    let leading = if key.starts_with(separator) { separator.len() } else { 0 };
    let from = from.max(leading);
    // Most separators are one byte, and comparing slices would take longer than all the rest.
    let is_separator = |part: &[u8]| part[0] == *first && (more.is_empty() || part == separator);
    let at = key.get(from..)?.windows(separator.len()).position(is_separator)?;
    Some(from + at + separator.len())
}

/// The range end of a prefix: the first key after all that have it.
pub fn behind_prefix(key: &[u8]) -> Vec<u8> {
    let mut end = key.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_end_parts() {
        for (key, from, part) in [
            ("/a/b", 0, Some("/a/")),
            ("/a/b", 1, Some("/a/")),
            ("/a/b", 3, None),
            ("/a", 0, None),
            ("/", 0, None),
            ("//", 0, Some("//")),
            ("a//b", 2, Some("a//")),
            ("a/", 0, Some("a/")),
            ("a/", 2, None),
            ("a", 5, None),
        ] {
            let end = part_end(key.as_bytes(), from, b"/");
            assert_eq!(end.map(|end| &key[..end]), part, "{key} from {from}");
        }
        assert_eq!(part_end(b"a::b::c", 3, b"::"), Some(6));
        assert_eq!(part_end(b"a/b", 0, b""), None);
    }
}
