//! A watch lasts as long as its user may read its keys.
//!
//! etcd checks the permission once, when the watch is created. Here the hub checks it again whenever
//! users or roles change, before it sends any event of that batch.

use super::WatchResponse;
use super::hub::Hub;
use super::stream::{WatchState, Watcher};
use crate::auth::{Auth, Identity};
use crate::command::Keys;
use crate::types::Index;
use crate::view::View;
use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;

/// etcd's reason for a denied watch.
pub(super) const DENIED: &str =
    "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

/// The user of a watch, and the state in which the watch was permitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchPermit {
    /// `None` for a client without credentials, which may watch while authentication is disabled.
    /// Boxed, since most watches have no user.
    user: Option<Box<WatchUser>>,
    /// The applied index of that state. A hub may not have reached it yet.
    index: Index,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct WatchUser {
    name: String,
    /// The hash of the user's password, if the user has shown a token.
    password: Option<Bytes>,
}

impl WatchPermit {
    /// For a client without credentials. It ends when authentication is enabled.
    #[must_use]
    pub fn anonymous(view: &View) -> WatchPermit {
        WatchPermit { user: None, index: view.index }
    }

    /// For the user that a client's certificate names.
    #[must_use]
    pub fn by_certificate(user: String, view: &View) -> WatchPermit {
        WatchPermit {
            user: Some(Box::new(WatchUser { name: user, password: None })),
            index: view.index,
        }
    }

    /// For the user of a token. Like the token it ends with a change of the user's password, but it
    /// does not expire.
    #[must_use]
    pub fn by_token(user: String, view: &View) -> WatchPermit {
        let password = password_hash(&view.auth, &user).cloned();
        WatchPermit { user: Some(Box::new(WatchUser { name: user, password })), index: view.index }
    }

    /// Whether the user may still read these keys in this state.
    pub(super) fn covers(&self, keys: &Keys, view: &View) -> bool {
        if view.index <= self.index || !view.auth.is_enabled() {
            return true;
        }
        let Some(user) = &self.user else { return false };
        let current = password_hash(&view.auth, &user.name);
        let identity = Identity { user: user.name.clone(), revision: view.auth.revision() };
        user.password.as_ref().is_none_or(|shown| Some(shown) == current)
            && view.auth.permit_range(Some(&identity), keys).is_ok()
    }
}

fn password_hash<'a>(auth: &'a Auth, user: &str) -> Option<&'a Bytes> {
    auth.users().get(user).map(|user| &user.hash)
}

impl Hub {
    /// Cancels the watches that have lost their permission since users and roles were `before`, at the
    /// revision `sent`. Each response has the revision up to which its watch has all events.
    pub(super) fn cancel_denied(&mut self, before: &Auth, sent: i64) {
        let version = |auth: &Auth| (auth.revision(), auth.is_enabled());
        if version(before) == version(&self.view.auth) || mutant!(WatchOutlivesUser) {
            return;
        }
        let denied = self.watchers.iter().filter(|(_, watcher)| watcher.is_denied(&self.view));
        let reached = |it: &Watcher| match it.sync_state {
            WatchState::Unsynced(from) => from - 1,
            WatchState::Synced(_) | WatchState::EndedByCompaction => sent,
        };
        let denied: Vec<_> = denied.map(|(_, it)| (it.stream, it.id, reached(it))).collect();
        for (stream, id, revision) in denied {
            let answer = WatchResponse::Canceled { compacted: 0, reason: DENIED.to_string() };
            self.cancel(stream, id, revision, answer);
        }
    }
}

impl Watcher {
    fn is_denied(&self, view: &View) -> bool {
        let keys = self.watch.keys.as_ref().expect("a watch without keys is refused");
        self.sync_state != WatchState::EndedByCompaction
            && self.permit.as_ref().is_some_and(|permit| !permit.covers(keys, view))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::{Access, Permission, ROOT, Request};
    use crate::command::Put;
    use crate::mvcc::Store;
    use crate::output::Batch;
    use crate::types::{Instant, Term};
    use crate::watch::{HubConfig, HubInput, Outgoing, StreamId, Watch};
    use alloc::sync::Arc;
    use alloc::{format, vec};

    const STREAM: StreamId = StreamId(1);

    /// A member at which `ann` may read the key `k`, and a hub with one stream.
    struct WatchedStore {
        store: Store,
        auth: Arc<Auth>,
        index: Index,
        hub: Hub,
    }

    impl WatchedStore {
        fn new(credit: usize) -> WatchedStore {
            let (store, auth, index) = (Store::new(), Arc::default(), Index(0));
            let hub = Hub::new(HubConfig::default(), view(&store, &auth, index));
            let mut member = WatchedStore { store, auth, index, hub };
            let read =
                Permission { access: Access::Read, key: "k".into(), range_end: Bytes::new() };
            let batch = member.apply(&[
                add_user(ROOT, "hash"),
                grant(ROOT, ROOT),
                add_user("ann", "hash"),
                Request::AddRole { role: "reader".into() },
                Request::GrantPermission { role: "reader".into(), permission: Some(read) },
                grant("ann", "reader"),
                Request::Enable,
            ]);
            member.step(batch);
            member.step(HubInput::Open { stream: STREAM });
            member.step(HubInput::Credit { stream: STREAM, bytes: credit });
            member
        }

        fn view(&self) -> View {
            view(&self.store, &self.auth, self.index)
        }

        /// One batch: these requests, then a put of the key.
        fn apply(&mut self, requests: &[Request]) -> HubInput {
            for request in requests {
                Auth::apply(&mut self.auth, request).expect("a valid request");
            }
            let before = self.store.revision();
            let put = Put { key: "k".into(), ..Put::default() };
            self.store.put(&put, &|_| false).expect("a plain put");
            self.index = self.index.next();
            let events = self.store.take_events();
            HubInput::Applied(Arc::new(Batch { view: self.view(), before, events }))
        }

        fn watch(&mut self, permit: WatchPermit) -> Vec<String> {
            let watch = Watch { keys: Some(Keys::One("k".into())), ..Watch::default() };
            self.hub.create_permitted(Instant(0), STREAM, watch, permit);
            self.responses()
        }

        fn step(&mut self, input: HubInput) -> Vec<String> {
            self.hub.step(Instant(0), input);
            self.responses()
        }

        fn responses(&mut self) -> Vec<String> {
            let responses = core::iter::from_fn(|| match self.hub.poll_within(|_| true)? {
                Outgoing::Whole(delivery) => Some(delivery),
                Outgoing::Stored(_) => panic!("the hub has no limit"),
            });
            let text = responses.map(|delivery| match delivery.answer {
                WatchResponse::Canceled { reason, .. } if reason == DENIED => "denied".into(),
                WatchResponse::Refused { reason } if reason == DENIED => "refused".into(),
                WatchResponse::Events { .. } => "events".into(),
                other => format!("{other:?}"),
            });
            text.collect()
        }
    }

    fn view(store: &Store, auth: &Arc<Auth>, index: Index) -> View {
        let (alarms, cluster) = (Arc::default(), Arc::default());
        View { kv: store.view(), index, term: Term(1), alarms, cluster, auth: Arc::clone(auth) }
    }

    fn add_user(user: &str, hash: &'static str) -> Request {
        Request::AddUser { user: user.into(), hash: Some(hash.into()), no_password: false }
    }

    fn grant(user: &str, role: &str) -> Request {
        Request::GrantRole { user: user.into(), role: role.into() }
    }

    fn delete_ann() -> Request {
        Request::DeleteUser { user: "ann".into() }
    }

    fn new_password(user: &str) -> Request {
        Request::ChangePassword { user: user.into(), hash: Some("new".into()) }
    }

    #[test]
    fn a_watch_ends_with_its_users_permission() {
        let (user, role) = (String::from("ann"), String::from("reader"));
        let (key, range_end) = (Bytes::from("k"), Bytes::new());
        // The requests of a batch, and what the watches of a token and of a certificate get.
        let table = [
            (vec![delete_ann()], ["denied", "denied"]),
            (vec![Request::RevokeRole { user, role: role.clone() }], ["denied", "denied"]),
            (vec![Request::DeleteRole { role: role.clone() }], ["denied", "denied"]),
            (vec![Request::RevokePermission { role, key, range_end }], ["denied", "denied"]),
            (vec![new_password("ann")], ["denied", "events"]),
            (vec![delete_ann(), add_user("ann", "new"), grant("ann", ROOT)], ["denied", "events"]),
            (vec![new_password(ROOT), add_user("bob", "hash")], ["events", "events"]),
            (vec![Request::Disable, delete_ann()], ["events", "events"]),
        ];
        for (requests, expected) in table {
            let permits = [WatchPermit::by_token, WatchPermit::by_certificate];
            for (permit, expected) in permits.into_iter().zip(expected) {
                let mut member = WatchedStore::new(1 << 20);
                assert_eq!(member.watch(permit("ann".into(), &member.view())), ["Created"]);
                let batch = member.apply(&requests);
                assert_eq!(member.step(batch), [expected], "{requests:?}");
                assert_eq!(member.hub.counts().watches, usize::from(expected == "events"));
            }
        }
    }

    #[test]
    fn a_watch_without_credentials_ends_when_they_are_required() {
        let mut member = WatchedStore::new(1 << 20);
        let batch = member.apply(&[Request::Disable]);
        member.step(batch);
        member.watch(WatchPermit::anonymous(&member.view()));
        let batch = member.apply(&[Request::Enable]);
        assert_eq!(member.step(batch), ["denied"]);
    }

    #[test]
    fn an_unsynced_watch_reads_no_history_after_a_missed_revocation() {
        let mut member = WatchedStore::new(0);
        member.watch(WatchPermit::by_token("ann".into(), &member.view()));
        let batch = member.apply(&[]);
        assert_eq!((member.step(batch).len(), member.hub.counts().behind), (0, 1));
        member.apply(&[delete_ann()]);
        let batch = member.apply(&[]);
        assert_eq!(member.step(batch), ["denied"]);
        assert!(member.step(HubInput::Credit { stream: STREAM, bytes: 1 << 20 }).is_empty());
    }

    #[test]
    fn a_denied_watch_is_told_the_revision_up_to_which_it_has_all_events() {
        // Without credit, it misses the put at revision 3. It is denied with that at revision 4.
        for (credit, expected) in [(1 << 20, 3), (0, 2)] {
            let mut member = WatchedStore::new(credit);
            member.watch(WatchPermit::by_token("ann".into(), &member.view()));
            let batch = member.apply(&[]);
            member.step(batch);
            let batch = member.apply(&[new_password("ann")]);
            member.hub.step(Instant(0), batch);
            let Some(Outgoing::Whole(denial)) = member.hub.poll_within(|_| true) else {
                panic!("the watch ends");
            };
            assert_eq!(denial.revision, expected, "with a credit of {credit}");
        }
    }

    #[test]
    fn the_newer_of_the_permits_state_and_the_hubs_decides() {
        let mut member = WatchedStore::new(1 << 20);
        let outdated = WatchPermit::by_token("ann".into(), &member.view());
        let batch = member.apply(&[new_password("ann")]);
        member.step(batch);
        assert_eq!(member.watch(outdated), ["refused"]);

        let late = [member.apply(&[add_user("bob", "hash")]), member.apply(&[grant("bob", ROOT)])];
        assert_eq!(member.watch(WatchPermit::by_token("bob".into(), &member.view())), ["Created"]);
        for batch in late {
            assert_eq!(member.step(batch), ["events"]);
        }
    }
}
