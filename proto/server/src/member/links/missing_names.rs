//! Spares the name servers while a peer's name does not resolve, as that of a stopped pod does not.
//!
//! The tasks of a link dial about 30 times a second, and each lookup asks for every search domain. They keep that pace,
//! but a dial fails without a lookup until the next one is due. A member that starts calls all its peers, which ends
//! their back-off, so it is dialled as soon as ever.

use keel_core::{Instant, NodeId};
use keel_host::Time;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The pause between two lookups is this part of the time for which they have failed, up to a limit. The limit is all
/// that members lose if none could call another.
const PAUSE_DIVISOR: u32 = 8;
const PAUSE_MAX: Duration = Duration::from_secs(1);

type Outages = BTreeMap<NodeId, BTreeMap<String, Outage>>;

/// The URLs of each peer whose last lookup has failed; clones share them.
#[derive(Clone, Debug, Default)]
pub(in crate::member) struct MissingNames(Arc<Mutex<Outages>>);

#[derive(Debug)]
struct Outage {
    since: Instant,
    next_lookup: Instant,
}

impl MissingNames {
    /// Dials a peer's URL, unless its name was missing a moment ago.
    pub(super) async fn dial<T>(
        &self,
        time: &impl Time,
        (peer, url): (NodeId, &str),
        connect: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let next_lookup = self.lock().get(&peer).and_then(|urls| Some(urls.get(url)?.next_lookup));
        if next_lookup.is_some_and(|due| time.now() < due) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let connected = connect.await;
        if connected.as_ref().is_err_and(is_missing_name) {
            self.put_off(peer, url, time.now());
        } else if let Some(urls) = self.lock().get_mut(&peer) {
            urls.remove(url);
        }
        connected
    }

    fn put_off(&self, peer: NodeId, url: &str, now: Instant) {
        let (mut outages, first) = (self.lock(), Outage { since: now, next_lookup: now });
        let outage = outages.entry(peer).or_default().entry(url.to_owned()).or_insert(first);
        outage.next_lookup = now.after(PAUSE_MAX.min(now.since(outage.since) / PAUSE_DIVISOR));
    }

    /// Ends the back-off of a peer that has called, or was removed.
    pub(in crate::member) fn forget(&self, peer: NodeId) {
        self.lock().remove(&peer);
    }

    fn lock(&self) -> MutexGuard<'_, Outages> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The missing file of a Unix socket has the same kind, but is an error of the system.
fn is_missing_name(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound && error.raw_os_error().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use io::ErrorKind::{ConnectionRefused, NotFound};
    use keel_host::fixed::now;
    use std::future::{Pending, pending};
    use std::ops::Range;

    const PEER: NodeId = NodeId(2);

    #[derive(Clone)]
    struct At(Instant);

    impl Time for At {
        type Sleep = Pending<()>;

        fn now(&self) -> Instant {
            self.0
        }

        fn unix(&self) -> Duration {
            Duration::ZERO
        }

        fn sleep_until(&self, _: Instant) -> Pending<()> {
            pending()
        }
    }

    /// Dials at each of these tenths of a second, and returns how often that has reached the network.
    fn attempts(
        names: &MissingNames,
        url: &str,
        tenths: Range<u64>,
        error: io::ErrorKind,
    ) -> usize {
        let mut attempts = 0;
        for tenth in tenths {
            let time = At(Instant(0).after(Duration::from_millis(100 * tenth)));
            let connect = async {
                attempts += 1;
                Err::<(), _>(error.into())
            };
            assert!(now(names.dial(&time, (PEER, url), connect)).is_some_and(|it| it.is_err()));
        }
        attempts
    }

    #[test]
    fn only_a_missing_name_is_put_off_and_only_until_its_peer_calls() {
        let names = MissingNames::default();
        assert_eq!(attempts(&names, "a", 0..9, NotFound), 9, "a short lag costs no time");
        attempts(&names, "a", 9..100, NotFound);
        assert_eq!(attempts(&names, "a", 100..200, NotFound), 10);
        assert_eq!(attempts(&names, "b", 200..300, ConnectionRefused), 100);
        assert_eq!(attempts(&names, "a", 300..305, NotFound), 1);
        names.forget(PEER);
        assert_eq!(attempts(&names, "a", 305..314, NotFound), 9);
    }
}
