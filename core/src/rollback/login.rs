//! Logins in etcd's log. Its replay would issue their tokens again, however long ago those have expired.
//!
//! So a login is written *void*: behind its bytes follow fields that make it the login of nobody, which fails and
//! changes nothing. In protobuf a later field overrides an earlier one, so the original is still there, and a start
//! gets it back. An empty entry would lose it, and a leader of etcd goes through all its leases for each empty entry.

use crate::command::{Command, Entry, RawEntry};
use crate::store::auth::Request;

/// An `InternalRaftRequest` that spells out `header { ID: 0 }` and `authenticate { name: "", simple_token: "" }`. No
/// user has that name, and no client waits for that id.
const VOID: &[u8] = &[0xa2, 0x06, 2, 0x08, 0, 0xa2, 0x3f, 4, 0x0a, 0, 0x1a, 0];

/// Whether it is a login that yields a simple token. The others yield a JWT, which no member stores.
#[must_use]
pub fn issues_token(entry: &Entry) -> bool {
    let Some(Command::Auth(request)) = entry.payload.command() else { return false };
    matches!(&**request, Request::Authenticate { prefix, .. } if !prefix.expose_secret().is_empty())
}

/// An entry as etcd's log gets it.
pub(super) fn for_etcd(entry: &Entry) -> RawEntry {
    let mut raw = RawEntry::from(entry);
    if issues_token(entry) && !mutant!(EtcdLogKeepsLogins) {
        raw.bytes = [&raw.bytes[..], VOID].concat().into();
    }
    raw
}

/// What an entry was before, if it ends as a void login does. A value may end so too, and then the rest is no request.
#[must_use]
pub fn before_voiding(entry: &RawEntry) -> Option<RawEntry> {
    let len = entry.bytes.strip_suffix(VOID)?.len();
    Some(RawEntry { bytes: entry.bytes.slice(..len), ..*entry })
}

/// Whether two logs have the same entry. Either may have it void, since etcd passes it on to peers as it finds it.
pub(super) fn is_same_entry(one: &RawEntry, other: &RawEntry) -> bool {
    let is_void_of = |void, login| before_voiding(void).as_ref() == Some(login);
    one == other || is_void_of(one, other) || is_void_of(other, one)
}
