//! Bounds what members may send before a client has read it. A stream's flow control window is fixed before the size
//! of its response is known. So a few streams get a wide one, which only saves time, and nobody waits for that.

use super::connection::Pool;
use super::message::PIECE_BYTES;
use http_body_util::BodyExt;
use keel_transport::budget::{ClientBudget, ClientShare, HeldBytes};
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;

/// The memory of a call that waits for a lock or for leadership.
const WAITER_BYTES: usize = 8 << 10;

/// The largest response with events that may use their allowance.
const MODEST_EVENTS_BYTES: usize = 512 << 10;

/// Counts a window for as long as it is kept.
type Permit = Arc<()>;

/// The windows that need no reservation. Each kind may add up to an eighth of the budget.
#[derive(Default)]
pub(super) struct Windows {
    budget: Option<ClientBudget>,
    wide_calls: Permit,
    wide_feeds: Permit,
    /// For writes, leases, health checks and backups, which must not queue behind reads.
    allowance: Permit,
    /// For modest events, while clients that do not read hold the budget.
    event_allowance: Permit,
}

/// The memory of a response with events.
#[derive(Default)]
pub(super) struct EventMemory {
    _held: HeldBytes,
    _permits: Vec<Permit>,
}

impl From<HeldBytes> for EventMemory {
    fn from(_held: HeldBytes) -> EventMemory {
        EventMemory { _held, _permits: Vec::new() }
    }
}

/// The right of one call to receive its response.
#[derive(Default)]
pub(super) struct Window {
    pub(super) pool: Pool,
    share: ClientShare,
    memory: HeldBytes,
    /// For a response that is held whole.
    whole: Option<HeldBytes>,
    _permit: Option<Permit>,
}

impl Windows {
    pub(super) fn within(budget: ClientBudget) -> Windows {
        Windows { budget: Some(budget), ..Windows::default() }
    }

    fn budget_bytes(&self) -> usize {
        self.budget.as_ref().map_or(0, |budget| budget.usage().1)
    }

    /// A new share, for memory that belongs to no single client.
    pub(super) fn neutral_share(&self) -> ClientShare {
        self.budget.as_ref().map(ClientBudget::common_share).unwrap_or_default()
    }

    /// For a call of the proxy itself, which does not wait.
    pub(super) fn for_own_call(&self) -> Window {
        Window { share: self.neutral_share(), ..Window::default() }
    }

    fn permit(&self, kind: &Permit, pool: Pool) -> Option<(Pool, Option<Permit>)> {
        let fits = Arc::strong_count(kind) * pool.window() <= self.budget_bytes() / 8;
        fits.then(|| (pool, Some(Arc::clone(kind))))
    }

    /// A narrow window counts only while its feed is blocked.
    pub(super) fn for_feed(&self) -> (Pool, Option<Permit>) {
        self.permit(&self.wide_feeds, Pool::WideWatches).unwrap_or((Pool::Watches, None))
    }

    /// Whether a feed's response is too large to be held whole. Each watcher then fetches its own copy, which may
    /// wait for those of others, or be compacted meanwhile. So whatever fits is held.
    pub(super) fn is_oversized(&self, len: usize) -> bool {
        self.budget.is_some() && len > self.budget_bytes()
    }

    /// Waits for the memory of a feed's response.
    ///
    /// # Errors
    ///
    /// It is larger than the budget.
    pub(super) async fn for_events(
        &self,
        len: usize,
        share: &ClientShare,
    ) -> Result<EventMemory, Status> {
        let allowed = async {
            let permits = (0..len.div_ceil(Pool::Watches.window()))
                .map(|_| self.permit(&self.event_allowance, Pool::Watches)?.1);
            permits.collect::<Option<Vec<Permit>>>()
        };
        // At the first share, unread lists may have the overdraft.
        let share = share.second();
        tokio::select! {
            biased;
            reserved = share.reserve(len) => reserved.map(EventMemory::from),
            Some(_permits) = allowed, if len <= MODEST_EVENTS_BYTES => {
                Ok(EventMemory { _held: share.hold(len), _permits })
            }
        }
    }

    /// Waits for the window of a client's call of a method.
    ///
    /// # Errors
    ///
    /// The call may last for ever, and there are too many of those.
    pub(super) async fn for_call(
        &self,
        method: &str,
        share: &ClientShare,
    ) -> Result<Window, Status> {
        let wide = || self.permit(&self.wide_calls, Pool::WideCalls);
        let lasting = |bytes| {
            let memory = share.admit_watch(bytes)?;
            Ok(Window { memory, share: share.clone(), ..Window::default() })
        };
        let permit = match method {
            "Lock" | "Campaign" => return lasting(WAITER_BYTES),
            "Observe" => return lasting(Pool::Calls.window()),
            "Range" | "RangeStream" => wide(),
            "Txn" | "DeleteRange" | "Snapshot" => {
                wide().or_else(|| self.permit(&self.allowance, Pool::Calls))
            }
            _ => self.permit(&self.allowance, Pool::Calls),
        };
        // An unread response also has a piece in its client's connection.
        let narrow = Pool::Calls.window() + PIECE_BYTES;
        // One byte never waits, and binds the client to the least rate.
        let memory = share.reserve(if permit.is_some() { 1 } else { narrow }).await?;
        let (pool, _permit) = permit.unwrap_or_default();
        Ok(Window { pool, memory, _permit, share: share.clone(), ..Window::default() })
    }
}

impl Window {
    /// Waits for the memory to hold a response whole.
    ///
    /// # Errors
    ///
    /// It is larger than the budget.
    pub(super) async fn reserve_whole(&mut self, len: usize) -> Result<(), Status> {
        // A repeated call must not wait for what its last attempt holds.
        self.whole = None;
        self.whole = Some(self.share.second().reserve(len).await?);
        Ok(())
    }

    /// Keeps it until the client has read a body, which holds so many bytes.
    pub(super) fn keep_for(mut self, body: Body, bytes: usize) -> Body {
        self.whole.as_mut().unwrap_or(&mut self.memory).set(bytes);
        Body::new(body.map_frame(move |frame| {
            let _window = &self;
            frame
        }))
    }
}
