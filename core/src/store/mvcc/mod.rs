//! The key space with its history.
//!
//! ```text
//!   Store ── the single writer ──► State { Tree, History, revision, compacted }
//!     │ view(): O(1), an immutable snapshot in memory
//!     └► KvView ── range, count, txn, history, hash, records
//! ```
//!
//! The history stores every version once, in revision order. The tree maps each key to its newest
//! version. Both are copy-on-write, so a view costs the writer one copied path per batch.
//!
//! The guarantees are etcd's: a write transaction that changes something takes exactly one main
//! revision; a view never changes; and a compaction keeps the version of each key that is current
//! at the compacted revision.

mod borrowed;
mod checksum;
mod chunk;
mod chunk_bytes;
mod compact;
mod compaction_hash;
mod crc32c;
mod digest;
mod events;
mod gain;
mod hash;
mod history;
mod import;
mod large;
mod large_write;
mod leaf;
mod leased;
mod list;
mod newest;
mod operations;
mod outline;
mod placement;
mod positions;
mod prefix;
mod range;
mod read_ahead;
pub mod record;
mod recording;
mod restore;
mod runs;
mod state;
mod store;
mod survey;
mod tree;
mod txn;
mod verify;
mod view;
mod visit;
mod write;

pub(crate) use checksum::{PrefixChecksum, combine};
pub use chunk::Chunk;
pub(crate) use chunk::ScatteredChunk;
pub use chunk_bytes::{ChunkBytes, ChunkRun};
pub use compact::{Compaction, CompactionHash, UnfinishedCompaction};
pub use events::Events;
pub(crate) use events::OmittedEvents;
pub(crate) use gain::CompactionGain;
pub use hash::{Hash, Hasher};
pub use import::Import;
pub(crate) use large_write::LargeWrite;
pub(crate) use leased::{KeySet, LeasedKeys};
pub use list::{DetachedList, Outline, RecordList};
pub use outline::{TxnOutline, ViewMark};
pub(crate) use placement::WeakPlacement;
pub use range::Page;
pub use read_ahead::ReadAhead;
pub use restore::RestoredStore;
pub use state::Usage;
pub use store::Store;
pub use verify::DamagedChunk;
pub use view::{KvView, Records, Stored};
