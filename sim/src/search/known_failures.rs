//! The failures that `sim/known-failures.txt` lists by their cause.

/// A cause of failures that is not fixed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownFailure {
    /// The name of the scenario that shows and explains it.
    pub name: &'static str,
    invariant: &'static str,
    text: &'static str,
}

impl KnownFailure {
    /// The whole list.
    pub fn all() -> impl Iterator<Item = KnownFailure> {
        let lines = include_str!("../../known-failures.txt").lines();
        lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
            match line.split('|').map(str::trim).collect::<Vec<_>>()[..] {
                [name, invariant, text] => KnownFailure { name, invariant, text },
                _ => panic!("a known failure has three columns: {line}"),
            }
        })
    }

    /// The entry that explains a printed violation.
    #[must_use]
    pub fn of(violation: &str) -> Option<KnownFailure> {
        let (invariant, what) = violation.split_once(": ")?;
        KnownFailure::all().find(|known| known.invariant == invariant && what.contains(known.text))
    }
}
