//! The client's network side: the servers it knows, and how calls reach them.
//!
//! | module | what it does |
//! |---|---|
//! | `cluster` | the known servers, and which of them to use |
//! | `cluster_mark`, `affinity`, `home` | which cluster a server belongs to, and which one the client stays with |
//! | `link` | one server: how each call is sent to it, and the stream that most calls share |
//! | `pending` | the calls of that stream, until their callers have the responses |
//! | `read` | the requests of a scan, which follow its reader |
//! | `size` | the size of a request, for the limits of messages and of writes in flight |
//! | `connection` | the connection to one server, opened and reopened as needed |
//! | `version` | which servers are too old |
//! | `dial`, `tcp` | TCP, TLS 1.3, HTTP/2 |
//! | `grpc`, `encoded` | separate calls, whose code all message types share |
//! | `runtime` | where the client's tasks run |
//! | `http` | HTTP requests that a program builds itself |
//! | `login` | the token that the program `raftmap` has got for a password |
//! | `status` | what to do after a call that ended with an error status |
//! | `endpoint` | the address of a server |

mod affinity;
mod cluster;
mod cluster_mark;
mod connection;
mod dial;
mod encoded;
mod endpoint;
mod grpc;
mod home;
mod http;
mod link;
mod login;
mod pending;
mod read;
mod runtime;
mod size;
mod status;
mod tcp;
mod version;

pub(crate) use cluster::{Cluster, Config, READS_MAX, Refresher, Target};
pub use cluster_mark::{ClusterMark, ReportedIdentity};
pub(crate) use endpoint::Endpoint;
pub use grpc::{Grpc, Socket};
pub use http::HttpConnection;
pub(crate) use link::Link;
pub use login::set_login;
pub(crate) use read::{PAGE_BYTES_MAX, Progress, SMALL_PAGE_BYTES};
pub(crate) use size::request_bytes;
pub use tcp::connect_to_host;
