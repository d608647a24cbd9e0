//! A host whose type is hidden, for code off the hot paths, which would otherwise be compiled for each runtime.
//!
//! The body of an `async fn` is compiled in each crate that polls it, even if it is not generic. So generic code
//! enters such code through a plain function, which spawns the future or returns it in a box.

use crate::tls::Connector;
use crate::{AnyTime, BoxedTask, Host};
use futures_util::future::LocalBoxFuture;
use hyper::rt::{Read, Write};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

/// The host of any runtime. Its connections and timers are boxed.
#[derive(Clone)]
pub struct AnyHost {
    host: Rc<dyn DynHost>,
    time: AnyTime,
}

impl AnyHost {
    /// Hides a host's type.
    pub fn of(host: impl Host) -> AnyHost {
        AnyHost { time: AnyTime::of(host.time().clone()), host: Rc::new(host) }
    }
}

impl Host for AnyHost {
    type Stream = Box<dyn AnyStream>;
    type Time = AnyTime;

    fn time(&self) -> &AnyTime {
        &self.time
    }

    fn tls(&self) -> Option<&Connector> {
        self.host.tls()
    }

    fn with_tls(self, tls: Option<Connector>) -> AnyHost {
        self.host.with_tls(tls)
    }

    async fn connect(&self, to: &str) -> io::Result<Self::Stream> {
        self.host.connect(to).await
    }

    async fn look_up(&self, place: &str) -> io::Result<SocketAddr> {
        self.host.look_up(place).await
    }

    fn spawn_boxed<T: 'static>(&self, task: BoxedTask<T>) {
        self.host.spawn(Box::pin(async { drop(task.await) }));
    }
}

/// An outgoing connection of any runtime.
pub trait AnyStream: Read + Write + Unpin {}

impl<S: Read + Write + Unpin> AnyStream for S {}

/// [`Host`] in a form that can stand behind a pointer.
trait DynHost {
    fn tls(&self) -> Option<&Connector>;
    fn with_tls(&self, tls: Option<Connector>) -> AnyHost;
    fn connect<'a>(&'a self, to: &'a str) -> LocalBoxFuture<'a, io::Result<Box<dyn AnyStream>>>;
    fn look_up<'a>(&'a self, place: &'a str) -> LocalBoxFuture<'a, io::Result<SocketAddr>>;
    fn spawn(&self, task: BoxedTask);
}

impl<H: Host> DynHost for H {
    fn tls(&self) -> Option<&Connector> {
        Host::tls(self)
    }

    fn with_tls(&self, tls: Option<Connector>) -> AnyHost {
        AnyHost::of(Host::with_tls(self.clone(), tls))
    }

    fn connect<'a>(&'a self, to: &'a str) -> LocalBoxFuture<'a, io::Result<Box<dyn AnyStream>>> {
        Box::pin(async move { Ok(Box::new(Host::connect(self, to).await?) as _) })
    }

    fn look_up<'a>(&'a self, place: &'a str) -> LocalBoxFuture<'a, io::Result<SocketAddr>> {
        Box::pin(Host::look_up(self, place))
    }

    fn spawn(&self, task: BoxedTask) {
        self.spawn_boxed(task);
    }
}
