//! A replica combines consensus and requests with the log and the state machine of a server. It takes events and
//! returns effects. It is deterministic and uses no threads, clocks, sockets or async code.
//!
//! ```text
//!                         ┌───────────────────────── Replica ─────────────────────────┐
//!  clients ── Request ──► │ admission ─► queue ─► propose ─► Raft ─► Apply ─► answers │ ── Answer, Read ──► clients
//!  servers ── Peer ─────► │                                 │   ▲                     │ ── Send ──────────► servers
//!                         └─────────────────────────────────┼───┼─────────────────────┘
//!                                              Write, Fetch ▼   │ Persisted, Fetched, Applied
//!                                                 log worker, state worker
//! ```
//!
//! The driver passes everything that has happened to the replica, then carries out its effects in order. In
//! production the driver is a thread with real disks, sockets and clocks; in the simulator it is a loop with
//! simulated ones. The driver makes no decisions.
//!
//! **Terms.**
//!
//! | Term | Meaning |
//! |---|---|
//! | state, rows | the state machine, and its key-value pairs in the storage engine |
//! | log time | the clock that leaders stamp on entries and that TTLs count; it does not jump with wall clocks |
//! | cluster time | log time plus an offset; the time that clients see |
//! | level | the feature level: the version of the formats that all members support |
//! | scan | an integrity scan: all servers hash their rows at the same index and compare the digests |
//! | milestone | a log index at a fixed interval, at which servers compare the running digests of their states |
//! | quarantine | a server stops using a state that is wrong or unreadable, until a snapshot replaces it |
//! | incarnation | the random ID of a data directory |
//! | founders | the initial members, with their incarnations |
//! | wait | a transaction that waits at the leader until its conditions hold |
//! | notice | an event that the driver logs for the operator |
//!
//! **Where to read.** `replica.rs` connects the parts: it passes each event to consensus and to the parts that it
//! concerns, and turns their decisions into effects. `replica/serving.rs` has the path of a request,
//! `replica/leading.rs` the tasks of a leader, and `replica/log_time.rs` how a new leader continues log time. Each part
//! owns its data and has its own tests:
//!
//! | part | decides |
//! |---|---|
//! | `health.rs`, `digests.rs` | whether this server's state is valid, and what it may be used for |
//! | `peers.rs`, `levels.rs` | which servers are refused, and which features the others support |
//! | `copies/` | whether a process on a copy of a data directory may take part |
//! | `formation.rs` | when a new server may vote, and when a new cluster forms |
//! | `members.rs`, `member_call.rs` | which membership a request to add or remove a server leads to |
//! | `limits.rs` | which requests are refused for lack of memory or disk space |
//! | `requests.rs` | what is known about a request when it ends |
//! | `batches.rs` | when the next batch is proposed |
//! | `pacing.rs` | how fast writes are proposed while servers lag in applying them |
//! | `read_rounds.rs` | when the rounds that confirm reads overlap |
//! | `round_trips.rs` | how distant each follower is |
//! | `fitness.rs` | when a leader gives way to a server with a better disk |
//! | `gathering.rs` | how long requests wait for others to share a batch |
//! | `waits.rs` | which waiting transactions are tried next |
//! | `leader.rs` | how long requests wait for a leader |
//! | `clock.rs` | the time that a leader stamps on entries, and which clocks are wrong |
//! | `compaction.rs` | when the log is compacted, and up to where |
//! | `retention.rs` | for which members the log keeps entries |
//! | `copying.rs` | whether a snapshot that is being copied is still useful |
//! | `integrity_scans.rs`, `gossip.rs` | when rows are hashed, and when digests are sent |

#![allow(missing_docs, reason = "internal crate: most names need no comment")]

mod batches;
mod clock;
mod cluster;
mod compaction;
mod config;
pub mod copies;
mod copying;
mod digests;
mod event;
mod failure;
mod fitness;
mod formation;
mod gathering;
mod gossip;
mod health;
mod integrity_scans;
mod leader;
mod levels;
mod limits;
mod log_size;
mod member_call;
mod members;
mod outbox;
mod pacing;
mod peer;
mod peers;
mod read_rounds;
mod recent;
mod recovery;
mod released;
mod replica;
mod requests;
mod retention;
mod room;
mod round_trips;
mod stalls;
mod start;
mod state_worker;
mod status;
mod ticks;
mod view;
mod vitals;
mod waits;

pub use clock::ClockStatus;
pub use compaction::CompactionConfig;
pub use config::ReplicaConfig;
pub use digests::{DigestKind, StateDigest};
pub use event::{Effect, Event, Notice, Now, Request, RequestKind, Serves, StopKind};
pub use failure::{Failure, Reason};
pub use fitness::{GaveWay, Unfit};
pub use formation::{FormationMessage, FormationWait, JoinState, Joined, is_alone};
pub use health::StateHealth;
pub use log_size::LogSize;
pub use member_call::MemberCall;
pub use peer::{Forward, ForwardReply};
pub use peers::RefusalKind;
#[expect(deprecated)]
pub use released::{PeerBatch, PeerMessage};
pub use replica::Replica;
pub use stalls::Stall;
pub use start::{FoundState, StartError, member_of, restore};
pub use state_worker::StateWorker;
pub use status::{ReplicaStatus, Unready};
pub use ticks::Ticks;
pub use view::StateView;
pub use vitals::{StateSize, Vitals};

/// The messages that a [`Replica`] uses. No stable crate exposes them, so they can grow.
pub mod live {
    pub use crate::peer::{ForwardedCall, PeerBatch, PeerMessage};
}
