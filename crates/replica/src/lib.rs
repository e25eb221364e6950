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
//! **Where to read.** `replica/mod.rs` connects the parts: it passes each event to consensus and to the parts that it
//! concerns, and turns their decisions into effects. `replica/serving.rs` has the path of a request,
//! `replica/readiness.rs` when a server is ready, `replica/leading.rs` the tasks of a leader,
//! `replica/log_time.rs` how a new leader continues log time, and `replica/invariants.rs` what always holds. Each part
//! owns its data and has its own tests:
//!
//! | part | decides |
//! |---|---|
//! | `requests/` | which requests are admitted, and how long they wait |
//! | `batching/` | when writes are proposed and reads are confirmed |
//! | `turns/` | which writes wait, so that a transaction can commit without a conflict |
//! | `cluster/` | how a cluster forms, who its members are, and which servers are refused |
//! | `copies/` | whether a process on a copy of a data directory may take part |
//! | `log/` | when the log is compacted, and up to where |
//! | `state/`, `health.rs` | whether this server's state is valid, and what it may be used for |
//! | `disks/` | what happens when a disk is full or slow |
//! | `clock.rs` | the time that a leader stamps on entries, and which clocks are wrong |
//!
//! `interface/` defines the events, effects and messages.

#![allow(missing_docs, reason = "internal crate: most names need no comment")]

mod batching;
mod clock;
mod cluster;
mod config;
pub mod copies;
mod disks;
mod failure;
mod health;
mod interface;
mod log;
mod replica;
mod requests;
mod state;
mod status;
mod turns;
mod unready;

pub use batching::recent::RecentMin;
pub use clock::ClockStatus;
pub use cluster::formation::{FormationMessage, FormationWait, JoinState, Joined, is_alone};
pub use cluster::founder::Founder;
pub use cluster::member_call::MemberCall;
pub use cluster::peers::RefusalKind;
pub use config::ReplicaConfig;
pub use disks::fitness::{GaveWay, Unfit};
pub use disks::stalls::Stall;
pub use disks::vitals::{StateSize, Vitals};
pub use failure::{Failure, Reason};
pub use health::StateHealth;
pub use interface::event::{Effect, Event, Notice, Now, Request, RequestKind, Serves, StopKind};
pub use interface::peer::{Forward, ForwardReply, ForwardedCall, PeerBatch, PeerMessage};
pub use interface::start::{FoundState, StartError, member_of, restore};
pub use interface::state_worker::StateWorker;
pub use interface::ticks::Ticks;
pub use log::compaction::CompactionConfig;
pub use log::log_size::LogSize;
pub use replica::Replica;
pub use state::digests::{DigestKind, StateDigest};
pub use state::history::{History, HistoryConflict};
pub use state::view::StateView;
pub use status::ReplicaStatus;
pub use turns::{Admitted, Proposal, TURN_SILENCE_MS_MAX, TurnTime, Turns};
pub use unready::Unready;
