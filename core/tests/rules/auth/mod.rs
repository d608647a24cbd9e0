//! Tests of users and roles with the scripts in `tests/golden/auth`.
//!
//! ```text
//! add-user ann                        also: `certificate` for a user without a password
//! grant-role ann readers, permit readers read a:c, forbid readers a:c, enable, ..
//! ann put a  ann del a:c  ann get a:  ann txn get a put b      check a user's permission
//! ann@4 put a                         authenticated at an older auth revision
//! - put a                             not authenticated
//! lease 7 a b                         create a lease with these keys attached
//! reopen                              restore users and roles from their encoded form
//! ```

use crate::script;
use keel_core::command::{Command, Delete, Op, Put, Range, Txn};
use keel_core::storage::state::codec::{decode_auth, encode_auth};
use keel_core::store::auth::{
    Access, Auth, AuthReply, Denial, Identity, Permission, Request, User,
};
use keel_core::store::lease::Lessor;
use keel_core::{Instant, Keys, LeaseId};
use std::collections::BTreeMap;
use std::sync::Arc;

struct State {
    auth: Arc<Auth>,
    leases: Lessor,
}

#[test]
fn scripts() {
    let start = || State { auth: Arc::default(), leases: Lessor::new(0, false) };
    script::play_all("auth", start, run);
}

/// Ranges whose end is before their start, with the results of etcd's own tree. Each line has the
/// result, the range and the granted ranges.
#[test]
fn a_span_that_ends_before_it_begins_is_judged_as_by_etcd() {
    for line in include_str!("reversed.txt").lines() {
        let mut words = line.split_whitespace();
        let (answer, span) = (words.next(), words.next().expect("a span"));
        // Each permission gets its own role, since the permissions within a role are sorted.
        let role =
            |(nth, keys): (usize, &str)| (format!("{nth:02}"), vec![permission("read", keys)]);
        let roles: BTreeMap<_, _> = words.enumerate().map(role).collect();
        let user = User { roles: roles.keys().cloned().collect(), ..User::default() };
        let auth = Auth::new(Some(true), 1, [(String::from("ann"), user)].into(), roles);
        let ann = Identity { user: "ann".into(), revision: 1 };
        let permitted = auth.permit_range(Some(&ann), &keys(span)).is_ok();
        assert_eq!(answer, Some(if permitted { "yes" } else { "no" }), "{line}");
    }
}

/// Grants of keys in order, and the order in which etcd's sort leaves them.
#[test]
fn permissions_stand_in_the_order_that_etcd_gives_them() {
    for line in include_str!("order.txt").lines() {
        let (keys, order) = line.split_once("->").expect("grants, and an order");
        let mut auth = Arc::new(Auth::default());
        Auth::apply(&mut auth, &request(&["add-role", "some"])).expect("a new role");
        for (nth, key) in keys.split_whitespace().enumerate() {
            let grant = request(&["permit", "some", "read", &format!("{key}:~{nth:02}")]);
            Auth::apply(&mut auth, &grant).expect("it is for some keys");
        }
        let ends = auth.roles()["some"].iter().map(|one| &one.range_end[1..]);
        let order = order.split_whitespace().map(str::as_bytes);
        assert!(ends.eq(order), "{line}: {:?}", auth.roles()["some"]);
    }
}

fn run(state: &mut State, words: &[&str]) -> Vec<String> {
    match *words {
        ["lease", id, ref keys @ ..] => {
            let id = LeaseId(id.parse().expect("a number"));
            state.leases.grant(Instant(0), id, 60).expect("a new lease");
            keys.iter().for_each(|key| state.leases.attach(id, key.as_bytes()));
            Vec::new()
        }
        ["reopen"] => {
            let bytes = encode_auth(&state.auth, None);
            state.auth = Arc::new(decode_auth(&bytes).expect("what was written is read").0);
            Vec::new()
        }
        [who, what @ ("put" | "del" | "get" | "txn" | "revoke" | "ask"), ref rest @ ..] => {
            let by = identity(who, &state.auth);
            let command = command(what, rest);
            vec![format_permit(state.auth.permit(by.as_ref(), &command, &state.leases))]
        }
        _ => match Auth::apply(&mut state.auth, &request(words)) {
            Ok(AuthReply::Done) => vec![format!("@{}", state.auth.revision())],
            Ok(answer) => vec![format!("{answer:?}")],
            Err(denial) => vec![format!("{denial:?}")],
        },
    }
}

fn format_permit(permitted: Result<(), Denial>) -> String {
    permitted.map_or_else(|denial| format!("{denial:?}"), |()| String::from("may"))
}

fn identity(who: &str, auth: &Auth) -> Option<Identity> {
    let (user, revision) = match who.split_once('@') {
        Some((user, revision)) => (user, revision.parse().expect("a revision")),
        None => (who, auth.revision()),
    };
    (user != "-").then(|| Identity { user: user.into(), revision })
}

fn command(what: &str, rest: &[&str]) -> Command {
    match what {
        "put" => Command::Put(put(rest)),
        "del" => Command::Delete(delete(rest)),
        "get" => Command::Range(Box::new(Range::of(keys(rest[0])))),
        "revoke" => Command::Revoke { lease: LeaseId(rest[0].parse().expect("a number")) },
        "ask" => Command::Auth(Box::new(request(rest))),
        _ => {
            let op = |pair: &[&str]| match pair[0] {
                "get" => Op::Range(Range::of(keys(pair[1]))),
                "put" => Op::Put(put(&pair[1..])),
                _ => Op::Delete(delete(&pair[1..])),
            };
            let success = rest.chunks(2).map(op).collect();
            Command::Txn(Txn { success, ..Txn::default() })
        }
    }
}

fn put(words: &[&str]) -> Put {
    let lease = words.iter().find_map(|word| word.strip_prefix("lease="));
    let lease = LeaseId(lease.map_or(0, |lease| lease.parse().expect("a number")));
    let (key, prev_kv) = (words[0].to_owned().into(), words.contains(&"prev"));
    Put { key, lease, prev_kv, ..Put::default() }
}

fn delete(words: &[&str]) -> Delete {
    Delete { keys: keys(words[0]), prev_kv: words.contains(&"prev") }
}

/// Parses a range: `a`, `a:c` (from a, before c), `a:` (from a), `:` (all).
fn keys(word: &str) -> Keys {
    let own = |text: &str| text.to_owned().into();
    match word.split_once(':') {
        None => Keys::One(own(word)),
        Some(("", "")) => Keys::All,
        Some((from, "")) => Keys::From(own(from)),
        Some((from, to)) => Keys::Span { from: own(from), to: own(to) },
    }
}

fn permission(access: &str, keys: &str) -> Permission {
    let access = match access {
        "read" => Access::Read,
        "write" => Access::Write,
        _ => Access::ReadWrite,
    };
    let (key, range_end) = match keys.split_once(':') {
        None => (keys, String::new()),
        Some(("", "")) => ("\0", String::from("\0")),
        Some((from, "")) => (from, String::from("\0")),
        Some((from, to)) => (from, to.to_owned()),
    };
    Permission { access, key: key.to_owned().into(), range_end: range_end.into() }
}

fn request(words: &[&str]) -> Request {
    let hash = Some("hash".into());
    match *words {
        ["enable"] => Request::Enable,
        ["disable"] => Request::Disable,
        ["status"] => Request::Status,
        ["authenticate", user] => Request::Authenticate { user: user.into(), prefix: "x".into() },
        ["add-user"] => Request::AddUser { user: String::new(), hash, no_password: false },
        ["add-user", user] => Request::AddUser { user: user.into(), hash, no_password: false },
        ["add-user", user, "certificate"] => {
            Request::AddUser { user: user.into(), hash: None, no_password: true }
        }
        ["add-user", user, "unreadable"] => {
            Request::AddUser { user: user.into(), hash: None, no_password: false }
        }
        ["get-user", user] => Request::GetUser { user: user.into() },
        ["list-users"] => Request::ListUsers,
        ["delete-user", user] => Request::DeleteUser { user: user.into() },
        ["change-password", user] => Request::ChangePassword { user: user.into(), hash },
        ["grant-role", user, role] => Request::GrantRole { user: user.into(), role: role.into() },
        ["revoke-role", user, role] => Request::RevokeRole { user: user.into(), role: role.into() },
        ["add-role"] => Request::AddRole { role: String::new() },
        ["add-role", role] => Request::AddRole { role: role.into() },
        ["get-role", role] => Request::GetRole { role: role.into() },
        ["list-roles"] => Request::ListRoles,
        ["delete-role", role] => Request::DeleteRole { role: role.into() },
        ["permit", role] => Request::GrantPermission { role: role.into(), permission: None },
        ["permit", role, access, keys] => Request::GrantPermission {
            role: role.into(),
            permission: Some(permission(access, keys)),
        },
        ["forbid", role, keys] => {
            let Permission { key, range_end, .. } = permission("read", keys);
            Request::RevokePermission { role: role.into(), key, range_end }
        }
        ref other => panic!("no command of these scripts: {other:?}"),
    }
}
