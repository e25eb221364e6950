//! What all ports for clients share, whether they speak raftmap's API, etcd's or that of Redis.
//!
//! | module | task |
//! |---|---|
//! | `config` | settings and limits |
//! | `connections` | admits connections |
//! | `callers` | authenticates callers, and finds their rights |
//! | `memory` | limits the memory of requests and responses |
//! | `http`, `other_protocols` | combine these for a protocol over HTTP, and over plain TCP |
//! | `arrival` | the deadline and trace of a request |
//! | `status` | encodes failures as a status with details |
//! | `meters`, `client_text` | count and log requests, and limit the text of clients in logs |

pub(super) mod arrival;
pub(super) mod callers;
pub(super) mod client_text;
pub(super) mod config;
pub(super) mod connections;
pub(super) mod http;
pub(super) mod memory;
pub(super) mod meters;
pub(super) mod other_protocols;
pub(super) mod status;
