//! Reaches peers at the addresses from which they have called, since DNS may have an old one for long.

use keel_host::tls::Connector;
use keel_host::{AnyHost, BoxedTask, Host, Time};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a known address may be silent before the name is looked up.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A host for connections to peers. TLS still checks their names. Clones share the addresses, of which there are
/// none without the autopilot.
#[derive(Clone, Debug)]
pub(in crate::member) struct PeerHost<H = AnyHost> {
    pub(in crate::member) runtime: H,
    /// By `host:port`.
    addresses: Arc<Mutex<BTreeMap<String, SocketAddr>>>,
}

impl<H: Host> PeerHost<H> {
    pub(in crate::member) fn new(runtime: H) -> PeerHost<H> {
        PeerHost { runtime, addresses: Arc::default() }
    }

    /// A clone that hides the runtime's type.
    pub(in crate::member) fn erased(&self) -> PeerHost {
        PeerHost {
            runtime: AnyHost::of(self.runtime.clone()),
            addresses: Arc::clone(&self.addresses),
        }
    }

    pub(super) fn address(&self, place: &str) -> Option<SocketAddr> {
        self.addresses().get(place).copied()
    }

    pub(super) fn learn(&self, place: &str, address: SocketAddr) {
        self.addresses().insert(place.to_owned(), address);
    }

    /// Forgets an address that has failed, unless a newer one is known by now.
    pub(super) fn forget(&self, place: &str, address: SocketAddr) {
        let mut addresses = self.addresses();
        if addresses.get(place) == Some(&address) {
            addresses.remove(place);
        }
    }

    fn addresses(&self) -> MutexGuard<'_, BTreeMap<String, SocketAddr>> {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<H: Host> Host for PeerHost<H> {
    type Stream = H::Stream;
    type Time = H::Time;

    fn time(&self) -> &H::Time {
        self.runtime.time()
    }

    fn tls(&self) -> Option<&Connector> {
        self.runtime.tls()
    }

    fn with_tls(self, tls: Option<Connector>) -> PeerHost<H> {
        PeerHost { runtime: self.runtime.with_tls(tls), ..self }
    }

    async fn connect(&self, to: &str) -> io::Result<H::Stream> {
        if let Some(address) = self.address(to) {
            let known = address.to_string();
            match self.time().within(CONNECT_TIMEOUT, self.runtime.connect(&known)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(_)) | Err(_) => self.forget(to, address),
            }
        }
        self.runtime.connect(to).await
    }

    async fn look_up(&self, place: &str) -> io::Result<SocketAddr> {
        self.runtime.look_up(place).await
    }

    fn spawn_boxed<T: 'static>(&self, task: BoxedTask<T>) {
        self.runtime.spawn_boxed(task);
    }
}
