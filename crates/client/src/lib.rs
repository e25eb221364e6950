//! The Rust client of raftmap, a replicated map.
//!
//! Most programs need only the [`Map`], which has types for its keys and values:
//!
//! ```no_run
//! use raftmap_client::{Client, Map};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let stock: Map<String, u32> = Client::from_env().await?.typed("stock");
//! stock.insert("apples", &3).await?;
//! stock.update("apples", |count| count.unwrap_or(0) + 1).await?;
//! # Ok(()) }
//! ```
//!
//! The [`Client`] itself works with bytes and revisions, and has locks and all options:
//!
//! ```no_run
//! use raftmap_client::{Client, Expected, Swap, Tls};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let tls = Tls::new(std::fs::read("ca.pem")?, std::fs::read("client.pem")?, std::fs::read("client.key")?);
//! let client = Client::connect(["db1:7000", "db2:7000", "db3:7000"], tls).await?;
//! client.put("greeting", "hello").await?;
//! let entry = client.get("greeting").await?.expect("it was put");
//! let swap = client.compare_and_swap("greeting", Expected::Revision(entry.revision), "hi").await?;
//! assert!(matches!(swap, Swap::Done { .. }), "another client has changed the key");
//! let mut pages = client.scan().prefix("gre").await?;
//! while let Some(page) = pages.next_page().await? {
//!     println!("{} entries at revision {}", page.entries.len(), page.revision);
//! }
//! # Ok(()) }
//! ```
//!
//! A test can get [a server of its own](testing).
//!
//! # Calls
//!
//! A call is a builder that runs when it is awaited: `client.put(key, value).ttl(ttl).await`. It sends the request to
//! the leader. If that fails, it retries at other servers until one responds, the failure is permanent, or the timeout
//! has passed: [`DEFAULT_TIMEOUT`], unless set by [`Builder::timeout`] or for one call.
//!
//! The endpoints given to [`Client::connect`] need not stay valid: the client learns the current members and the leader
//! from all servers. It never changes its cluster: while only another one responds, calls fail with [`Error::NotApplied`].
//!
//! Concurrent calls to a server share one HTTP/2 stream. Calls made while a message is being sent are batched into the
//! next one. Large requests, scans and watches use streams of their own on the same connection. After a minute without
//! a call, the client closes its connections, and the next call opens them again: see [`Builder::idle_timeout`].
//!
//! A client can be used from several tokio runtimes, for example as a static in tests. Its tasks run on the runtime on
//! which it was created. If that shuts down, they continue on a thread of their own.
//!
//! The client needs servers of 0.5.0 or later. At older ones, only [`Client::backup`] and the calls for the members and
//! their status work. All others fail with [`Code::UNSUPPORTED`].
//!
//! # Maps
//!
//! A cluster can have several maps. [`Client::map`] returns a client for one of them, which shares the connections and
//! the session. [`Client::transaction`] changes several maps at once.
//!
//! # Errors and retries
//!
//! Every write carries a *session* tag by which the servers recognize a retry. So a write is applied at most once,
//! however often and wherever it is sent. A failed call returns [`Error::NotApplied`] if no attempt was or will be
//! applied, and [`Error::OutcomeUnknown`] otherwise. If the future of a write is dropped before it completes, the write
//! may still be applied.
//!
//! # Embedded nodes
//!
//! A program that embeds a node uses the same API without a network: `raftmap::Node::client`. Such a client always
//! calls its own node, which forwards requests to the leader if necessary. Once that node has stopped, calls fail
//! immediately.
//!
//! # Limits
//!
//! Calls beyond these limits wait for others to complete, within their timeout:
//!
//! * 4,096 reads in flight per client
//! * 8 MiB of writes in flight per client; writes below 4 KiB do not count
//! * as many writes in flight per session as the servers allow: 1,024 by default
//!
//! If the timeout passes before a call is sent, it fails with [`Code::OVERLOADED`] and the limit. Make fewer calls at
//! once, or set a longer timeout.

mod backup;
mod builder;
mod call;
mod calls;
mod client;
mod clock;
pub mod cluster;
mod commands;
mod contended;
mod count;
mod entry;
mod environment;
mod error;
mod isolation;
mod lists;
mod local;
mod local_service;
mod lock;
mod lookup;
mod maps;
mod message_stream;
mod messages;
mod network;
mod outside;
mod passengers;
mod queues;
mod read;
mod retry;
mod scan;
mod security;
mod servers;
mod session;
mod several_maps;
pub mod testing;
mod timeouts;
mod txn;
pub mod typed;
mod validity;
mod watch;
mod write;
mod write_limit;

pub use backup::BackupStream;
pub use builder::Builder;
pub use call::Running;
pub use client::Client;
pub use count::Count;
pub use entry::Entry;
pub use environment::EnvError;
pub use error::{Cause, Error, SetupError};
pub use lock::{Lock, LockRequest};
pub use maps::Cleared;
pub use outside::outside_transaction;
pub use raftmap_proto::v1::failure::Code;
/// Messages of the protocol, for [`Client::members`] and [`Client::status`]. Use the types of [`cluster`] instead.
pub use raftmap_proto::v1::{MemberAddresses, MemberStatus, MembersResponse, StatusResponse};
pub use read::{Get, GetMany, Values};
pub use scan::{Entries, Page, Pages, SCANS_MAX, Scan};
pub use security::{Identity, Security, Tls};
pub use timeouts::{DEFAULT_ATTEMPT_TIMEOUT, DEFAULT_TIMEOUT, TIMEOUT_MAX};
pub use txn::{CompareAndSwap, Expected, Operation, OperationResult, Swap, Txn, TxnAnswer};
pub use typed::{Map, MapError};
pub use watch::{Change, ChangeKind, Changes, Mirror, MirrorRequest, Watch, Watching};
pub use write::{Delete, DeleteMany, Deleted, DeletedMany, Put, PutMany, Written, WrittenMany};

// Only raftmap's own crates use these items. They can change in any release.
#[doc(hidden)]
pub use self::{
    clock::Moment,
    environment::certificate_names,
    error::{AccessRefusal, CLUSTER_HEADER, SetupFailure, with_causes},
    lists::listed,
    local_service::{LocalAnswer, LocalMessages, LocalService},
    lookup::{Lookup, look_up, look_up_within},
    network::{ClusterMark, Grpc, HttpConnection, ReportedIdentity, Socket, connect_to_host, set_login},
    session::{Sequence, SessionSlot},
    validity::explain_certificate_dates,
};
