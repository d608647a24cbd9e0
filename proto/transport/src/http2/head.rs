//! The head of a call: how it is served, and how it is admitted.

use crate::admission::{Account, Charge, Overloaded};
use crate::deadline;
use crate::frequent::{KeepAliveMethod, KvMethod};
use crate::rpcs::{self, RPCS};
use http::Request;
use keel_wire::messages::grpc_call::is_grpc;
use std::time::Duration;

/// The memory of a call of `KV` or of keep-alives, and of any other.
pub(super) const CALL_BYTES: usize = 2 * 1024;
pub(super) const HTTP_CALL_BYTES: usize = 6 * 1024;

/// The memory of a header besides its text.
const FIELD_BYTES: usize = 64;

/// The head of a request, and what follows from it.
pub(super) struct CallHead {
    pub(super) request: Request<()>,
    /// The method, if it is one of `KV` that needs no stream.
    pub(super) frequent: Option<KvMethod>,
    /// The method, if the call is one of keep-alives without a deadline.
    pub(super) keep_alives: Option<KeepAliveMethod>,
    pub(super) timeout: Option<Duration>,
    pub(super) class: CallClass,
    pub(super) is_txn: bool,
    /// The size of its path and headers.
    bytes: usize,
}

/// How a call is admitted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CallClass {
    /// Its request waits for memory before the call begins.
    Kv,
    /// It may stay open for ever, and no lease depends on it.
    Lasting,
    /// A health check, a page or JSON. Its service answers also beyond the cap on connections.
    Page,
    Other,
}

impl CallHead {
    pub(super) fn of(request: Request<()>) -> CallHead {
        let timeout = deadline::timeout(request.headers());
        let frequent = KvMethod::of(&request).filter(|_| timeout.is_ok());
        let keep_alives = KeepAliveMethod::of(&request).filter(|_| matches!(timeout, Ok(None)));
        let rpc =
            rpcs::find_by_path(request.uri().path()).map(|at| (RPCS[at].service, RPCS[at].name));
        let class = match rpc.filter(|_| is_grpc(request.headers())) {
            Some((rpcs::KV, _)) => CallClass::Kv,
            Some((_, "Watch" | "Lock" | "Campaign" | "Observe")) => CallClass::Lasting,
            Some((rpcs::HEALTH, _)) | None => CallClass::Page,
            Some(_) => CallClass::Other,
        };
        let (timeout, is_txn) = (timeout.unwrap_or_default(), rpc == Some((rpcs::KV, "Txn")));
        let fields = request
            .headers()
            .iter()
            .map(|(name, value)| FIELD_BYTES + name.as_str().len() + value.len());
        let path = request.uri().path_and_query().map_or(0, |path| path.as_str().len());
        let bytes = path + fields.sum::<usize>();
        CallHead { request, frequent, keep_alives, timeout, class, is_txn, bytes }
    }

    /// Counts the call, and apart from it a head that is larger than a call.
    pub(super) fn admit(&self, account: &Account) -> Result<(Charge, Option<Charge>), Overloaded> {
        if self.class != CallClass::Page {
            account.check_admitted()?;
        }
        let call = match self.class {
            CallClass::Kv => account.admit_call(CALL_BYTES),
            CallClass::Lasting => account.admit_stream(HTTP_CALL_BYTES),
            CallClass::Page | CallClass::Other => account.admit_call(HTTP_CALL_BYTES),
        }?;
        Ok((call, (self.bytes > CALL_BYTES).then(|| account.admit_call(self.bytes)).transpose()?))
    }
}
