//! Runs a replica: threads, clocks and queues around deterministic code. Nothing is decided here.
//!
//! ```text
//!  tasks (client port, embedding program), peer connections
//!        │ Inbox: each kind of item has its own limit
//!        ▼
//!   replica (task) ──── writes ────► log thread ───── Persisted ──┐
//!    │  ▲    │  │                     one write, one sync for     │
//!    │  │    │  │                     all waiting writes          │
//!    │  │    │  └─ entries: many ──► state thread ─── Applied ────┤
//!    │  │    │     or blocking                                    │
//!    │  │    └───────── ranges ────► fetch thread ─── Fetched ────┤
//!    │  └──────────────────────────────────────────────────────────┘
//!    └── batches ──► Peers (tasks on the same thread, or on another with four or more cores)
//! ```
//!
//! Any error of the disk, the log or the state machine, and any violated invariant, stops the node: [`Failstop`].

mod addresses;
mod clocks;
mod driver;
mod drop_progress;
mod failstop;
mod formation;
mod inbox;
mod integrity_scan;
pub(crate) mod large_answers;
mod meters;
mod notices;
mod runtimes;
mod scrub;
mod snapshots;
mod state;
mod state_dirs;
mod traces;
mod wakes;
mod workers;

pub(crate) use addresses::AddressBook;
pub use clocks::ClusterClock;
pub(crate) use clocks::millis;
pub(crate) use driver::{Driver, DriverHandles, Published};
pub(crate) use drop_progress::DropProgress;
pub(crate) use failstop::Failstop;
pub use failstop::{LOST_MAJORITY, NodeError, NodeStop, StopCause};
pub(crate) use formation::{FormationKeeper, fence_lost};
pub(crate) use inbox::{Callback, Inbox, InboxReceiver, Reply};
pub(crate) use integrity_scan::IntegrityScanner;
pub(crate) use meters::Meters;
pub(crate) use runtimes::{Runtimes, Threading};
pub(crate) use scrub::ScrubThread;
pub(crate) use snapshots::{SnapshotFetcher, StateSource};
pub(crate) use state::{Lent, StateHandle, StateSlot};
pub(crate) use state_dirs::StateDirs;
pub(crate) use wakes::after_batch;
pub(crate) use workers::{FetchWorker, LogQueues, LogThread, StateKeeper, StateObserver, StateQueue};
