//! Who may connect: certificates, the identities in them, and the TLS settings of every connection.
//!
//! Each cluster has its own certificate authority (CA). The certificates that it signs contain a URI, as a subject
//! alternative name, with the cluster and the role of the holder:
//!
//! | URI | holder |
//! |---|---|
//! | `raftmap://CLUSTER/node/N` | server `N` |
//! | `raftmap://CLUSTER/client/NAME` | a client, which can read and write the map |
//! | `raftmap://CLUSTER/operator/NAME` | an operator: a client that can also change the cluster |
//!
//! Connections use TLS 1.3 only, with aws-lc-rs and without resumption: certificates are verified in each handshake.
//! They can be replaced while a server runs: [`renewal`].

pub mod certs;
mod clients;
pub mod config;
mod expiry;
pub mod identity;
pub mod renewal;
mod settings;
