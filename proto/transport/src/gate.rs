//! What every request passes before its service sees it, whatever its protocol and port.

use crate::admission::Account;
use crate::control::ConnectionControl;
use crate::frequent::{KeepAliveCall, KeepAliveMethod, KvCall, KvMethod};
use crate::page_turns::PageTurns;
use crate::seats::{Seat, Share};
use crate::service::Service;
use bytes::Bytes;
use http::{Extensions, Request, Response};
use keel_host::Time;
use keel_wire::messages::grpc_call::{RequestBody, is_grpc};
use std::rc::Rc;
use tokio::sync::Mutex;
use tonic::Status;
use tonic::body::Body;

/// How a request shares a member with others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestClass {
    /// It carries raft's messages or a state. Its connection counts among those that are reserved for that.
    Raft,
    /// It begins at once, since it is cheap or takes turns by itself.
    Call,
    /// Any other. It waits for a turn.
    Page,
}

/// Tells the classes of a port's requests apart.
pub type Classify = fn(&Request<RequestBody>) -> RequestClass;

impl RequestClass {
    /// For a port whose only calls are those of gRPC.
    #[must_use]
    pub fn by_content_type(request: &Request<RequestBody>) -> RequestClass {
        if is_grpc(request.headers()) { RequestClass::Call } else { RequestClass::Page }
    }
}

/// The gate of one connection.
pub(crate) struct Gate {
    classify: Classify,
    turns: Rc<PageTurns>,
    /// Held by the connection's one page that waits for a turn. So connections alternate, and the streams of a client
    /// that does not read cannot save up turns.
    next_page: Mutex<()>,
    /// Only on a peer port.
    seat: Option<Seat>,
}

/// A service behind a gate.
pub(crate) struct Gated<S> {
    pub(crate) gate: Rc<Gate>,
    pub(crate) service: Rc<S>,
}

impl Gate {
    pub(crate) fn new(classify: Classify, turns: Rc<PageTurns>, seat: Option<Seat>) -> Gate {
        Gate { classify, turns, next_page: Mutex::new(()), seat }
    }

    /// Waits until the connection has to make room for others.
    pub(crate) async fn evicted(&self, time: &impl Time) {
        match &self.seat {
            // Boxed, because the connections of clients never need its size.
            Some(seat) => Box::pin(seat.lost(time)).await,
            None => std::future::pending().await,
        }
    }

    async fn pass(&self, class: RequestClass) {
        if let Some(seat) = &self.seat {
            seat.use_for(if class == RequestClass::Raft { Share::Raft } else { Share::Other });
        }
        if class == RequestClass::Page {
            let _next = self.next_page.lock().await;
            self.turns.take().await;
        }
    }
}

impl<S: Service> Service for Gated<S> {
    type Upgrade = S::Upgrade;

    fn answer(
        &self,
        request: Request<RequestBody>,
    ) -> impl Future<Output = Response<Body>> + 'static {
        let (gate, service) = (Rc::clone(&self.gate), Rc::clone(&self.service));
        async move {
            gate.pass((gate.classify)(&request)).await;
            service.answer(request).await
        }
    }

    fn mark(&self, extensions: &mut Extensions) {
        self.service.mark(extensions);
    }

    fn supervise(&self, control: &ConnectionControl, time: &impl Time) -> impl Future<Output = ()> {
        self.service.supervise(control, time)
    }

    fn framed_max(&self) -> Option<usize> {
        self.service.framed_max()
    }

    fn begin_kv(
        &self,
        method: KvMethod,
        request: &Request<()>,
        body: &Bytes,
        account: &Account,
    ) -> Option<KvCall> {
        self.service.begin_kv(method, request, body, account)
    }

    fn begin_keep_alives(
        &self,
        method: KeepAliveMethod,
        request: &Request<()>,
    ) -> Option<Result<Box<dyn KeepAliveCall>, Status>> {
        self.service.begin_keep_alives(method, request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_host::fixed::now;
    use std::pin::Pin;

    type Waiting<'a> = Vec<Pin<Box<dyn Future<Output = ()> + 'a>>>;

    fn pages(gate: &Gate, count: usize) -> Waiting<'_> {
        (0..count).map(|_| Box::pin(gate.pass(RequestClass::Page)) as _).collect()
    }

    /// Polls all, and returns how many have passed.
    fn advance(waiting: &mut Waiting<'_>) -> usize {
        waiting.extract_if(.., |page| now(page).is_some()).count()
    }

    #[test]
    fn one_page_begins_at_each_look_and_an_unread_connection_saves_up_no_turns() {
        let turns = Rc::new(PageTurns::new());
        let gate = || Gate::new(RequestClass::by_content_type, Rc::clone(&turns), None);
        let (flood, other, mut giver) = (gate(), gate(), Box::pin(turns.give()));
        let (mut flooded, mut others) = (pages(&flood, 100), pages(&other, 10));
        assert_eq!((advance(&mut flooded), advance(&mut others)), (1, 0));
        assert!(now(flood.pass(RequestClass::Call)).is_some(), "a call does not wait");
        for _look in 0..12 {
            assert!(now(&mut giver).is_none());
            assert!(advance(&mut others) <= 1);
        }
        assert!(others.is_empty());
        assert_eq!(advance(&mut flooded), 1);
    }
}
