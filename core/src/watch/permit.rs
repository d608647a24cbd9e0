//! A watch lasts as long as its user may read its keys.
//!
//! etcd checks the permission once, when the watch is created. Here the hub checks it again whenever
//! users or roles change, before it sends any event of that batch. Playbooks change a role by revoking and
//! granting, and a user by deleting and adding. So a watch that has lost its permission is suspended for a while.

use super::WatchResponse;
use super::hub::Hub;
use super::stream::{WatchState, Watcher};
use crate::basics::Index;
use crate::basics::steps::Pace;
use crate::command::Keys;
use crate::store::View;
use crate::store::auth::{Auth, Identity};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// etcd's reason for a denied watch.
pub(super) const DENIED: &str =
    "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

/// The reason for a watch whose credentials no longer name a user. Its client may have better ones.
const LOGGED_OUT: &str =
    "rpc error: code = PermissionDenied desc = log in again: etcdserver: permission denied";

/// How long a watch waits for a revoked permission to be granted again.
const SUSPENSION_MAX: Duration = Duration::from_secs(10);

/// What a permit has lost.
#[derive(PartialEq, Eq)]
pub(super) enum PermitLoss {
    Credentials,
    Permission,
}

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
    pub(super) fn check(&self, keys: &Keys, view: &View) -> Result<(), PermitLoss> {
        if view.index <= self.index || !view.auth.is_enabled() {
            return Ok(());
        }
        let user = self.user.as_ref().ok_or(PermitLoss::Credentials)?;
        // The permission first: a client that logged in again before that is back would be refused for good.
        let identity = Identity { user: user.name.clone(), revision: view.auth.revision() };
        view.auth.permit_range(Some(&identity), keys).map_err(|_| PermitLoss::Permission)?;
        match &user.password {
            Some(shown) if Some(shown) != password_hash(&view.auth, &user.name) => {
                Err(PermitLoss::Credentials)
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl WatchResponse {
    /// Whether the watch has ended with its user's permission.
    #[doc(hidden)]
    #[must_use]
    pub fn is_denial(&self) -> bool {
        matches!(self, WatchResponse::Canceled { reason, .. } if reason == DENIED)
    }

    /// Whether the watch has ended with its credentials.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_login(&self) -> bool {
        matches!(self, WatchResponse::Canceled { reason, .. } if reason == LOGGED_OUT)
    }
}

fn password_hash<'a>(auth: &'a Auth, user: &str) -> Option<&'a Bytes> {
    auth.users().get(user).map(|user| &user.hash)
}

impl Hub {
    /// Checks all permits if users or roles have changed since `before`. Synced watches have all events up to `sent`.
    pub(super) async fn review_permits(&mut self, before: &Auth, sent: i64, pace: &mut Pace) {
        let version = |auth: &Auth| (auth.revision(), auth.is_enabled());
        if version(before) == version(&self.view.auth) || mutant!(WatchOutlivesUser) {
            return;
        }
        // A client that logs in again resumes all watches of its stream, and loses those that are still denied.
        let (mut checked, mut waiting_streams) = (Vec::new(), BTreeSet::new());
        for (slot, watcher) in self.watchers.iter() {
            let verdict = watcher.check_permit(&self.view);
            let has_ended = watcher.sync_state == WatchState::EndedByCompaction;
            if verdict == Err(PermitLoss::Permission) && !has_ended {
                waiting_streams.insert(watcher.stream);
            }
            checked.push((slot, verdict));
            pace.visit(0).await;
        }
        for (slot, verdict) in checked {
            pace.visit(0).await;
            let watcher = self.watchers.get(slot);
            let (from, is_suspended) = match watcher.sync_state {
                WatchState::Synced(_) => (watcher.start.max(sent + 1), false),
                WatchState::Unsynced(from) => (from, false),
                WatchState::Suspended { from, .. } => (from, true),
                WatchState::EndedByCompaction => continue,
            };
            match (verdict, is_suspended) {
                (Err(PermitLoss::Credentials), _) if !waiting_streams.contains(&watcher.stream) => {
                    self.deny(slot, from, LOGGED_OUT);
                }
                (Err(_), false) => self.suspend(slot, from),
                (Ok(()), true) => self.resume(slot, from),
                (Err(_), true) | (Ok(()), false) => {}
            }
        }
    }

    fn suspend(&mut self, slot: u32, from: i64) {
        let until = self.now.after(SUSPENSION_MAX);
        self.set_aside(slot);
        self.watchers.get_mut(slot).sync_state = WatchState::Suspended { from, until };
        self.suspended.insert((until, slot));
    }

    fn resume(&mut self, slot: u32, from: i64) {
        self.set_aside(slot);
        if from > self.revision { self.make_synced(slot) } else { self.make_unsynced(slot, from) }
    }

    /// Ends the watches whose permission has not returned, and those that have waited for them.
    pub(super) async fn cancel_suspended(&mut self, pace: &mut Pace) {
        while let Some(&(until, slot)) = self.suspended.first()
            && until <= self.now
        {
            let watcher = self.watchers.get(slot);
            let needs_login = watcher.check_permit(&self.view) == Err(PermitLoss::Credentials);
            self.deny(slot, watcher.next_revision(), if needs_login { LOGGED_OUT } else { DENIED });
            pace.visit(0).await;
        }
    }

    /// The response has the revision up to which the watch has all events.
    fn deny(&mut self, slot: u32, from: i64, reason: &str) {
        let Watcher { stream, id, .. } = *self.watchers.get(slot);
        let answer = WatchResponse::Canceled { compacted: 0, reason: reason.to_string() };
        self.cancel(stream, id, self.revision.min(from - 1), answer);
    }
}

impl Watcher {
    fn check_permit(&self, view: &View) -> Result<(), PermitLoss> {
        let keys = self.watch.keys.as_ref().expect("a watch without keys is refused");
        self.permit.check(keys, view)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::{Instant, Term};
    use crate::command::Put;
    use crate::store::Batch;
    use crate::store::auth::{Access, Permission, ROOT, Request};
    use crate::store::mvcc::Store;
    use crate::watch::{HubConfig, HubInput, StreamId, Watch};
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
            self.watch_key("k", permit)
        }

        fn watch_key(&mut self, key: &'static str, permit: WatchPermit) -> Vec<String> {
            let watch = Watch { keys: Some(Keys::One(key.into())), ..Watch::default() };
            self.hub.step(Instant(0), HubInput::Create { stream: STREAM, watch, permit });
            self.responses()
        }

        fn step(&mut self, input: HubInput) -> Vec<String> {
            self.hub.step(Instant(0), input);
            self.responses()
        }

        fn outlast_suspensions(&mut self) -> Vec<String> {
            self.hub.step(Instant(0).after(SUSPENSION_MAX), HubInput::Tick);
            self.responses()
        }

        fn responses(&mut self) -> Vec<String> {
            let responses = core::iter::from_fn(|| self.hub.poll());
            let text = responses.map(|delivery| match delivery.answer {
                answer if answer.is_denial() => "denied".into(),
                answer if answer.needs_login() => "logged out".into(),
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
            (vec![new_password("ann")], ["logged out", "events"]),
            (
                vec![delete_ann(), add_user("ann", "new"), grant("ann", ROOT)],
                ["logged out", "events"],
            ),
            (vec![new_password(ROOT), add_user("bob", "hash")], ["events", "events"]),
            (vec![Request::Disable, delete_ann()], ["events", "events"]),
        ];
        for (requests, expected) in table {
            let permits = [WatchPermit::by_token, WatchPermit::by_certificate];
            for (permit, expected) in permits.into_iter().zip(expected) {
                let mut member = WatchedStore::new(1 << 20);
                assert_eq!(member.watch(permit("ann".into(), &member.view())), ["Created"]);
                let batch = member.apply(&requests);
                let responses = [member.step(batch), member.outlast_suspensions()].concat();
                assert_eq!(responses, [expected], "{requests:?}");
                assert_eq!(member.hub.counts().watches, usize::from(expected == "events"));
            }
        }
    }

    #[test]
    fn a_watch_goes_on_without_a_gap_if_its_permission_soon_returns() {
        let mut member = WatchedStore::new(1 << 20);
        member.watch(WatchPermit::by_token("ann".into(), &member.view()));
        let batch =
            member.apply(&[Request::RevokeRole { user: "ann".into(), role: "reader".into() }]);
        assert!(member.step(batch).is_empty());
        assert!(member.step(HubInput::Progress { stream: STREAM }).is_empty());
        assert_eq!(member.hub.deadline(), Some(Instant(0).after(SUSPENSION_MAX)));

        let batch = member.apply(&[grant("ann", "reader")]);
        member.hub.step(Instant(0), batch);
        let Some(delivery) = member.hub.poll() else {
            panic!("the watch goes on");
        };
        assert!(
            matches!(delivery.answer, WatchResponse::Events { events, .. } if events.len() == 2)
        );
        assert!(member.outlast_suspensions().is_empty());
    }

    #[test]
    fn a_user_that_is_made_anew_is_sent_to_log_in_only_once_it_has_its_role() {
        let mut member = WatchedStore::new(1 << 20);
        member.watch(WatchPermit::by_token("ann".into(), &member.view()));
        let responses =
            [delete_ann(), add_user("ann", "new"), grant("ann", "reader")].map(|request| {
                let batch = member.apply(&[request]);
                member.step(batch).concat()
            });
        assert_eq!(responses, ["", "", "logged out"]);
    }

    #[test]
    fn a_stream_is_sent_to_log_in_only_once_all_its_watches_have_their_permission() {
        let table = [
            (vec![grant("ann", ROOT)], ["logged out", "logged out"]),
            (vec![], ["logged out", "denied"]),
        ];
        for (second_grant, expected) in table {
            let mut member = WatchedStore::new(1 << 20);
            let batch = member.apply(&[grant("ann", ROOT)]);
            member.step(batch);
            for key in ["k", "other"] {
                member.watch_key(key, WatchPermit::by_token("ann".into(), &member.view()));
            }
            for request in [delete_ann(), add_user("ann", "new"), grant("ann", "reader")] {
                let batch = member.apply(&[request]);
                assert!(member.step(batch).is_empty());
            }
            let batch = member.apply(&second_grant);
            let at_once = member.step(batch);
            assert_eq!(at_once.is_empty(), second_grant.is_empty());
            assert_eq!([at_once, member.outlast_suspensions()].concat(), expected);
        }
    }

    #[test]
    fn a_suspended_watch_resumes_before_the_events_that_it_has_missed() {
        let mut member = WatchedStore::new(1 << 20);
        member.watch(WatchPermit::by_token("ann".into(), &member.view()));
        for requests in [vec![], vec![delete_ann()], vec![]] {
            let batch = member.apply(&requests);
            member.step(batch);
        }
        crate::basics::steps::at_once(async |pace| {
            member.hub.report_resume_points(pace, STREAM).await
        });
        let Some(point) = member.hub.poll() else {
            panic!("it gets a resume point");
        };
        assert_eq!((point.revision, member.store.revision()), (3, 5));
    }

    #[test]
    fn a_watch_without_credentials_ends_when_they_are_required() {
        let mut member = WatchedStore::new(1 << 20);
        let batch = member.apply(&[Request::Disable]);
        member.step(batch);
        member.watch(WatchPermit::anonymous(&member.view()));
        let batch = member.apply(&[Request::Enable]);
        assert_eq!(member.step(batch), ["logged out"]);
    }

    #[test]
    fn an_unsynced_watch_reads_no_history_after_a_missed_revocation() {
        let mut member = WatchedStore::new(0);
        member.watch(WatchPermit::by_token("ann".into(), &member.view()));
        let batch = member.apply(&[]);
        assert_eq!((member.step(batch).len(), member.hub.counts().behind), (0, 1));
        member.apply(&[delete_ann()]);
        let batch = member.apply(&[]);
        assert!(member.step(batch).is_empty());
        assert!(member.step(HubInput::Credit { stream: STREAM, bytes: 1 << 20 }).is_empty());
        assert_eq!(member.outlast_suspensions(), ["denied"]);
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
            let Some(denial) = member.hub.poll() else {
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
