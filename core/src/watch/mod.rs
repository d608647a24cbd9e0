//! Watches: distributes the events of batches to watch streams, outside the apply loop.
//!
//! ```text
//!   Batch ──► index (who wants it) ──► piece (cut once, shared) ──► queue ──► Delivery
//!                                        ▲ │ no credit left
//!             history ──► catch_up ──────┘ └─► behind
//! ```
//!
//! Flow control uses a credit in bytes for each stream, instead of etcd's groups of synced,
//! unsynced and victim watches. While a stream has credit, its watches receive events as they
//! happen. Without credit they become unsynced, and read the missed events from the history when
//! the stream has credit again. Queued responses count against the credit, so a slow client takes
//! no more memory than its window. The last response may overdraw the credit by any amount; if the
//! driver has no room for it, its events stay in the history: see [`StoredDelivery`].

mod catch_up;
mod config;
mod copies;
mod hub;
mod index;
mod intervals;
mod invariants;
mod large;
mod permit;
mod polling;
mod progress;
mod readable;
mod router;
mod slab;
mod split;
mod stored;
mod stream;

pub use config::HubConfig;
pub use hub::{Counts, Hub};
pub use permit::WatchPermit;
pub use readable::ReadableStates;
#[doc(hidden)]
pub use router::{Coverage, Router};
pub use stored::{EventSpan, Outgoing, StoredDelivery, StoredResponse};

use crate::command::{Event, Keys};
use crate::store::Batch;
use alloc::string::String;
use alloc::sync::Arc;

/// Identifies a client's watch stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u64);

/// An input of the hub.
#[derive(Clone, Debug)]
pub enum HubInput {
    /// Time has passed.
    Tick,
    /// A stream was opened. It has no credit yet.
    Open {
        /// The stream.
        stream: StreamId,
    },
    /// A stream was closed.
    Close {
        /// The stream.
        stream: StreamId,
    },
    /// A client creates a watch, which is canceled when its user loses the permission to read its keys.
    Create {
        /// The stream.
        stream: StreamId,
        /// The watch's parameters.
        watch: Watch,
        /// Its user. The driver has checked that user's permission in the permit's state.
        permit: WatchPermit,
    },
    /// A client tries to create a watch without permission.
    Refuse {
        /// The stream.
        stream: StreamId,
        /// etcd's error message.
        reason: String,
    },
    /// A client cancels a watch.
    Cancel {
        /// The stream.
        stream: StreamId,
        /// The watch's id.
        id: i64,
    },
    /// A client requests a progress notification for all its watches.
    Progress {
        /// The stream.
        stream: StreamId,
    },
    /// Adds to a stream's credit: first the size of its window, then the [`cost`](Delivery::cost)
    /// of each delivery that the client has received.
    Credit {
        /// The stream.
        stream: StreamId,
        /// The number of bytes.
        bytes: usize,
    },
    /// Entries were applied.
    Applied(Arc<Batch>),
}

/// The parameters of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watch {
    /// The requested id; zero lets the hub choose one.
    pub id: i64,
    /// The watched keys; `None` for a range that etcd refuses as empty.
    pub keys: Option<Keys>,
    /// The first revision to watch; zero means the next one. A negative revision is refused as
    /// compacted.
    pub start: i64,
    /// Whether to send progress notifications while the watch is idle.
    pub progress: bool,
    /// Omit puts.
    pub no_put: bool,
    /// Omit deletions.
    pub no_delete: bool,
    /// Include the previous version in events.
    pub prev_kv: bool,
    /// Whether a large response may be split within a revision.
    pub fragment: bool,
}

/// A response for a stream.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The stream.
    pub stream: StreamId,
    /// The watch's id; -1 for responses that concern no single watch.
    pub id: i64,
    /// The revision for the header; zero if the watch was canceled because of a compaction. With
    /// events, the watch has all up to this revision once their last fragment is sent.
    pub revision: i64,
    /// The credit that it took from the stream. The driver returns it when the client has received
    /// the response.
    pub cost: usize,
    /// The response.
    pub answer: WatchResponse,
}

impl Delivery {
    /// The encoded size of its events in a response.
    #[must_use]
    pub fn events_len(&self) -> usize {
        self.cost.saturating_sub(split::ANSWER_COST)
    }
}

/// The content of a watch response.
#[derive(Clone, Debug)]
pub enum WatchResponse {
    /// The watch was created.
    Created,
    /// The watch could not be created. etcd reports `created` and `canceled` in one response.
    Refused {
        /// etcd's error message.
        reason: String,
    },
    /// The watch was canceled.
    Canceled {
        /// The compacted revision, if that is the reason; otherwise zero.
        compacted: i64,
        /// etcd's error message; empty if the client canceled the watch.
        reason: String,
    },
    /// Events of the watched keys.
    Events {
        /// The events in revision order. Watches with the same parameters share one slice within a
        /// step, so its encoding can be reused: while the slice is held, the same pointer and the
        /// same `prev_kv` give the same bytes. They keep no file of the store mapped.
        events: Arc<[Event]>,
        /// Whether the events include the previous version.
        prev_kv: bool,
        /// Whether more events of the last revision follow in the next response.
        fragment: bool,
    },
    /// A progress notification: there are no further events up to the delivery's revision.
    Progress,
}
