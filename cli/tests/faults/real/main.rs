//! `keel-sim real` and `keel-sim exec`, as a user without privileges runs them.

mod exec;
mod faults;
mod sandbox;
mod servers;

/// Runs cases at the same time: they mostly wait for their scenario's clock.
fn in_parallel<T: Sync, R: Send>(cases: &[T], test: impl Fn(&T) -> R + Sync) {
    std::thread::scope(|scope| {
        for case in cases {
            scope.spawn(|| test(case));
        }
    });
}
