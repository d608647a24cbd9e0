//! A watch gets events only while its user may read its keys.

use super::Violation;
use keel_core::store::auth::Identity;
use keel_core::{Keys, View};

/// Checks that a member with this state may send events of these keys to a user, or to a client
/// without credentials.
///
/// # Errors
///
/// If a read of them would be denied.
pub fn check(user: Option<&str>, keys: &Keys, view: &View) -> Result<(), Violation> {
    let identity = user.map(|user| Identity { user: user.into(), revision: view.auth.revision() });
    view.auth.permit_range(identity.as_ref(), keys).map_err(|denial| {
        Violation::new("permits", format!("{user:?} gets events of {keys:?} despite {denial:?}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::store::auth::{Auth, ROOT, User};
    use keel_core::store::mvcc::Store;
    use std::sync::Arc;

    #[test]
    fn events_for_a_user_without_the_permission_are_seen() {
        let root = User { roles: vec![ROOT.into()], ..User::default() };
        let view = View {
            kv: Store::new().view(),
            index: Default::default(),
            term: Default::default(),
            alarms: Default::default(),
            cluster: Default::default(),
            auth: Arc::new(Auth::new(Some(true), 5, [(ROOT.into(), root)].into(), [].into())),
        };
        let passes =
            [Some(ROOT), Some("ann"), None].map(|user| check(user, &Keys::All, &view).is_ok());
        assert_eq!(passes, [true, false, false]);
    }
}
