//! Snapshots: the state as a stream of bytes, from which a new state machine can be created (Raft paper, section 7).
//!
//! A [`SnapshotReader`] keeps a view of the engine at one applied position, while writes continue. The stream has a
//! header, chunks of rows sorted by key, and a trailer. Each of these is one [`Bytes`](bytes::Bytes), to be sent or
//! stored as a unit; `docs/format.md` shows them in detail. A [`SnapshotInstall`] writes the rows to an empty engine of
//! any kind.
//!
//! ```text
//! engine ─► SnapshotReader ─► header ─► chunk 1 ─► chunk 2 ─► … ─► trailer ─► SnapshotInstall ─► another engine
//!                  ▲                                  ┊ the connection breaks        │
//!                  └──────────── resume ◄─────────────┴───────── token ◄─────────────┘
//! ```
//!
//! Each chunk has a CRC32C against corruption and the *chain*: a hash of all chunks so far, so that none can be
//! missing, repeated or from another stream. The receiver trusts nothing. It checks version, group, order and encoding
//! of all rows, and compares the header with them. Both ends hold one chunk in memory at a time, and allocate only for
//! bytes that exist.
//!
//! After [`SnapshotInstall::finish`], the new engine is complete and durable. Otherwise, it must be deleted.

mod chunk;
mod error;
mod excerpt;
mod header;
mod install;
mod kinds;
mod portable;
mod progress;
mod reader;
mod rows;

pub use chunk::{CHUNK_BYTES_MAX, CHUNK_HEADER_BYTES as CHUNK_HEAD_BYTES, chunk_bytes};
pub use error::SnapshotError;
pub use excerpt::Excerpt;
pub use header::SnapshotHeader;
pub use install::SnapshotInstall;
pub use kinds::{Discarded, OfNewCluster};
pub use reader::{SnapshotChunks, SnapshotReader};
