//! The types and commands of Redis, as functions of a raftmap state. This crate has no node, no sockets and no clock.
//!
//! A command runs on a *draft*, which reads one revision of the state and records what is read and changed. The draft
//! then becomes a transaction, with the condition that the keys it has read are unchanged. `raftmap-redis` commits that.
//! A *unit* is what runs atomically: one command, one script, or the commands between `MULTI` and `EXEC`.
//!
//! | module | contents |
//! |---|---|
//! | `command` | the table of commands, and the code of those on keys |
//! | `draft` | the reads and changes of some commands, and their transaction |
//! | `dump` | reads the dump files of Redis, and encodes values for imports |
//! | `timers` | keys that stand for later work: expiring fields, large removals, receipts |
//! | `collection`, `hyperloglog` | how the types are stored |
//! | `source` | the state that a draft reads, and which map a database is |
//! | `request`, `reply`, `refusal` | the protocol in versions 2 and 3, and its errors |
//! | `limits`, `memory` | how large values and writes may be, and how much memory running commands take |
//! | `topic`, `notification` | channels and patterns, and the events of keys |
//! | `number`, `decimal`, `glob`, `codec` | floating-point numbers, decimal sums, pattern matching, byte strings |
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "only the other Redis crates use this one")]

pub mod collection;
pub mod command;
mod decimal;
pub mod draft;
pub mod dump;
pub mod glob;
mod hyperloglog;
pub mod limits;
pub mod memory;
pub mod notification;
pub mod number;
pub mod refusal;
pub mod reply;
pub mod request;
pub mod source;
pub mod timers;
pub mod topic;

pub use raftmap_state::redis::codec;
