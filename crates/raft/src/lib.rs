//! Raft consensus as a pure state machine: inputs in, actions out. No clock, no files, no threads, no async; randomness
//! comes from a seed.
//!
//! A group of servers agrees on a log of entries. Each *term* has at most one leader. The leader appends a client's
//! command to its log and sends it to its followers. Once a majority has the entry on disk, it is *committed*: every
//! later leader has it, and every server applies it in the same order. When followers hear nothing from a leader, one
//! of them starts an election in a new term. Any majority that commits shares a server with any majority that elects,
//! and a server votes only for a log at least as complete as its own, so no committed entry is ever lost. (Ongaro and
//! Ousterhout, "In search of an understandable consensus algorithm"; Ongaro's dissertation.)
//!
//! ```text
//!              timeout                    a quorum would vote          a quorum voted
//!  Follower ──────────────► PreCandidate ────────────────► Candidate ────────────────► Leader
//!   ▲  ▲ ▲                   │  │    ▲         timeout         │ │                       │
//!   │  │ │   voted, leader   │  └────┴────────────────────────┘  │ leader of the term    │ later term, no quorum,
//!   │  │ └───────────────────┘                                   │ or later term         │ disk stalled
//!   │  └─────────────────────────────────────────────────────────┘                       │
//!   └────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! **How to drive it.** Create a [`Raft`] from what is on disk ([`Restored`]). Call [`Raft::step`] with an [`Input`]
//! for everything that happens, then carry out the actions that [`Raft::take_actions`] returns, in order. The caller
//! makes no decisions, so the simulator runs exactly the code that production runs.
//!
//! **Durability.** These wait for the disk: a granted vote, a candidate's vote for itself, the acknowledgement of an
//! append, and the leader's count of its own entry. Only `outbox.rs` can send a message, and it sends those that
//! depend on a write after [`Input::Persisted`].
//!
//! **Where to read.** `raft.rs`: the entry point. `follower.rs`, `candidate.rs`, `leader.rs`: the roles. `core.rs`:
//! state that all roles share. `progress.rs`: how a leader tracks its followers. `reads.rs`: linearizable reads
//! without the log. `quorum.rs`: majorities. `log_view.rs`: the log in memory. `invariants.rs`: assertions that run
//! in production.
//!
//! **Terms beyond the paper.**
//!
//! | Term | Meaning |
//! |---|---|
//! | base | the last compacted entry; the log starts after it |
//! | round | a numbered set of heartbeats; replies from a quorum confirm leadership for the reads that waited for it |
//! | rank | a follower's place in the order of elections if the leader fails; the most complete log goes first |
//! | damaged | the disk lost data that the node may have acknowledged; it counts for no quorum until repaired |
//! | scenario 25 | a failure scenario, by its number in the table in `tests/golden.rs` |
//!
//! **Examples.** `tests/scripts` has short scenarios, each with all messages and disk writes. `tests/random.rs` runs
//! whole clusters under random faults and checks Raft's guarantees at every step.

#![allow(missing_docs, reason = "internal crate: most names need no comment")]

mod candidate;
mod config;
mod core;
mod entry;
mod follower;
mod ids;
mod invariants;
mod io;
mod leader;
mod log_view;
mod membership;
mod message;
mod outbox;
mod progress;
mod quorum;
mod raft;
mod reads;
mod status;
mod terms;
mod write;

pub use config::{Config, Restored};
pub use entry::{Entry, HardState, LogPosition, Payload, PayloadError};
pub use ids::{Ctx, DamageId, GroupId, LogIndex, NodeId, StateId, Term, WriteId};
pub use io::{
    Action, ChangeRefusal, Event, FailReason, FetchPurpose, Input, Outcome, Snapshot, StepDownReason,
    TransferFailure,
};
pub use membership::{Membership, MembershipError};
pub use message::{
    Append, AppendReply, AppendResult, Body, Conflict, Heartbeat, HeartbeatReply, Message, MessageError,
    ReadIndex, ReadIndexReply, Repair, SnapshotOffer, VoteReply, VoteRequest,
};
pub use raft::Raft;
pub use status::{FollowerStatus, RoleName, Status};
pub use terms::TermRun;
pub use write::{Base, Write};
