//! Detects panics in tasks: tokio catches them, while in production they end the process.

use std::cell::RefCell;
use std::panic;
use std::sync::Once;

thread_local! {
    /// The first panic on this thread.
    static BROKEN: RefCell<Option<String>> = const { RefCell::new(None) };
}

static HOOK: Once = Once::new();

/// Installs a hook that records panics, besides the existing one.
pub(super) fn install_hook() {
    HOOK.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |what| {
            let message = what.payload_as_str().unwrap_or("an assertion").to_owned();
            BROKEN.with_borrow_mut(|broken| {
                broken.get_or_insert(message);
            });
            before(what);
        }));
    });
}

/// Returns the panic on this thread since the last call.
pub(super) fn take() -> Option<String> {
    BROKEN.take()
}
