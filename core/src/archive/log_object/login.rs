//! Logins in an archive. Their tokens may still be valid, and whoever may read a backup must not get them.
//!
//! A login changes nothing that is restored, so its token is overwritten. The entry keeps its length, and the name of a
//! run keeps the mark of the entry as the log has it: by these two, each version recognizes the runs of the others.

use super::command;
use crate::basics::varint;
use crate::command::RawEntry;
use crate::rollback::before_voiding;
use core::iter;
use core::ops::Range;

/// Protobuf's wire types.
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const DELIMITED: u64 = 2;
const FIXED_32: u64 = 5;

/// The key of `InternalRaftRequest.authenticate`.
const LOGIN: u64 = 1012 << 3 | DELIMITED;
/// The keys of its `password`, which old versions of etcd have logged, and of its `simple_token`.
const SECRETS: [u64; 2] = [2 << 3 | DELIMITED, 3 << 3 | DELIMITED];
/// A valid token has exactly one dot, so no server accepts one that is made of these.
const BLANK: u8 = b'.';

/// An entry as an archive holds it.
#[must_use]
pub fn without_token(entry: &RawEntry) -> RawEntry {
    let Some(request) = command(entry) else { return entry.clone() };
    let logins = fields(request, 0..request.len()).filter(|(key, _)| *key == LOGIN);
    let parts = logins.flat_map(|(_, login)| fields(request, login));
    let mut secrets = parts.filter(|(key, _)| SECRETS.contains(key)).peekable();
    if secrets.peek().is_none() {
        return entry.clone();
    }
    let mut blanked = request.to_vec();
    secrets.for_each(|(_, secret)| blanked[secret].fill(BLANK));
    RawEntry { bytes: blanked.into(), ..*entry }
}

/// Whether two entries have the same command, or both have none. One log may have a login void and another whole, and
/// versions up to 0.6.0 have archived it with its token.
#[must_use]
pub fn is_same_command(one: &RawEntry, other: &RawEntry) -> bool {
    let archived = |entry| without_token(before_voiding(entry).as_ref().unwrap_or(entry));
    command(one) == command(other) || command(&archived(one)) == command(&archived(other))
}

/// The key and the place of each field of a message within `bytes`, as far as it is one.
fn fields(bytes: &[u8], message: Range<usize>) -> impl Iterator<Item = (u64, Range<usize>)> {
    let end = message.end;
    let mut rest = &bytes[message];
    iter::from_fn(move || {
        let key = varint::take(&mut rest)?;
        let len = match key & 7 {
            VARINT => varint::take(&mut rest).map(|_| 0)?,
            FIXED_64 => 8,
            DELIMITED => usize::try_from(varint::take(&mut rest)?).ok()?,
            FIXED_32 => 4,
            _ => return None,
        };
        let start = end - rest.len();
        rest = rest.get(len..)?;
        Some((key, start..start + len))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::{RunMark, RunMerge, decode_run, encode_run};
    use crate::basics::{Index, Term};
    use crate::command::EntryKind;
    use crate::storage::wal::LoggedEntry;
    use alloc::vec;

    const HEADER: &[u8] = b"\xa2\x06\x02\x08\x07";
    const WHOLE: &[u8] = b"\xa2\x3f\x0b\x0a\x03ann\x1a\x04abcd";
    const BLANKED: &[u8] = b"\xa2\x3f\x0b\x0a\x03ann\x1a\x04....";
    const VOID: &[u8] = b"\xa2\x06\x02\x08\x00\xa2\x3f\x04\x0a\x00\x1a\x00";

    fn logged(parts: &[&[u8]]) -> LoggedEntry {
        let bytes = parts.concat().into();
        let entry = RawEntry { term: Term(1), index: Index(1), kind: EntryKind::Normal, bytes };
        LoggedEntry { time: 1, entry }
    }

    #[test]
    fn a_run_has_no_token_and_the_mark_of_the_log() {
        type Fields<'a> = &'a [&'a [u8]];
        let put: &[u8] = b"\x22\x10\x12\x0e";
        let cases: [(&str, Fields, Fields); 6] = [
            ("a login", &[HEADER, WHOLE], &[HEADER, BLANKED]),
            ("a void login", &[HEADER, WHOLE, VOID], &[HEADER, BLANKED, VOID]),
            ("an id before it", &[b"\x08\xff\x01", WHOLE], &[b"\x08\xff\x01", BLANKED]),
            ("a password", &[b"\xa2\x3f\x04\x12\x02pw"], &[b"\xa2\x3f\x04\x12\x02.."]),
            ("a value that looks like a login", &[put, WHOLE, HEADER], &[put, WHOLE, HEADER]),
            ("no message", &[b"\xa2\x3f\x7f\x1a"], &[b"\xa2\x3f\x7f\x1a"]),
        ];
        for (what, in_log, in_archive) in cases {
            let in_log = [logged(in_log)];
            let (name, object) = encode_run(7, &in_log);
            assert_eq!(decode_run(7, &name, &object), Ok(vec![logged(in_archive)]), "{what}");
            assert_eq!(name.mark, Some(RunMark::of(&in_log[0].entry)), "{what}");
        }
    }

    #[test]
    fn the_forms_of_one_login_are_no_fork() {
        let cases: [(&[&[u8]], bool); 4] = [
            (&[HEADER, WHOLE], false),
            (&[HEADER, WHOLE, VOID], false),
            (&[HEADER, BLANKED, VOID], false),
            (&[b"\xa2\x06\x02\x08\x08", BLANKED], true),
        ];
        for (other, is_fork) in cases {
            let mut merge = RunMerge::default();
            merge.add(vec![logged(&[HEADER, BLANKED])]);
            merge.add(vec![logged(other)]);
            assert_eq!(merge.fork().is_some(), is_fork, "{other:?}");
        }
    }
}
