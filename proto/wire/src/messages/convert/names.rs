//! Names of users and roles that are not UTF-8. etcd before 3.7 takes any bytes, and writes them into
//! its log before it checks a permission, so every member must be able to apply them.
//!
//! Each stray byte becomes one of Unicode's last 128 characters, which are for private use, and turns
//! back into that byte in a snapshot. Where a name has such a character itself, its bytes count as stray.

use keel_core::Command;
use keel_core::store::auth::{Identity, Request};

/// The character that stands for a byte is this plus the byte.
const ESCAPES: u32 = 0x10_ff00;

/// The text for any bytes.
pub(super) fn escape(bytes: &[u8]) -> String {
    let escaped = |byte: &u8| char::from_u32(ESCAPES + u32::from(*byte));
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match is_escape(character) {
                true => text.extend(character.to_string().as_bytes().iter().filter_map(escaped)),
                false => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().filter_map(escaped));
    }
    text
}

fn is_escape(character: char) -> bool {
    u32::from(character) >= ESCAPES + 0x80
}

/// The bytes that [`escape`] has made this text of; the text itself if it has made none.
pub(super) fn unescape(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for character in text.chars() {
        match is_escape(character) {
            true => bytes.push(u32::from(character).to_le_bytes()[0]),
            false => bytes.extend(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    if escape(&bytes) == text { bytes } else { text.into() }
}

/// Whether a proposal names such a user or role. Its entry would name another one to an etcd.
pub(super) fn has_escapes(command: &Command, by: Option<&Identity>) -> bool {
    let is_escaped = |name: &String| name.chars().any(is_escape);
    let Command::Auth(request) = command else { return by.is_some_and(|by| is_escaped(&by.user)) };
    by.is_some_and(|by| is_escaped(&by.user))
        || match &**request {
            Request::GrantRole { user, role } | Request::RevokeRole { user, role } => {
                is_escaped(user) || is_escaped(role)
            }
            Request::Authenticate { user: name, .. }
            | Request::AddUser { user: name, .. }
            | Request::DeleteUser { user: name }
            | Request::ChangePassword { user: name, .. }
            | Request::AddRole { role: name }
            | Request::DeleteRole { role: name }
            | Request::GrantPermission { role: name, .. }
            | Request::RevokePermission { role: name, .. } => is_escaped(name),
            Request::Enable
            | Request::Disable
            | Request::Status
            | Request::GetUser { .. }
            | Request::ListUsers
            | Request::GetRole { .. }
            | Request::ListRoles => false,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_come_back_and_no_two_names_become_one() {
        for bytes in [&b"ann"[..], "jürgen".as_bytes(), b"j\xfcrgen", b"\xc3", b"\xff\xfe\x80"] {
            assert_eq!(unescape(&escape(bytes)), bytes);
        }
        // A client may use these characters, too.
        for text in ["\u{10ffc3}\u{10ffa9}", "\u{10ff41}", "a\u{10ffff}"] {
            assert_eq!(unescape(&escape(text.as_bytes())), text.as_bytes());
        }
    }
}
