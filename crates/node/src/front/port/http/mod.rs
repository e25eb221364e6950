//! Serves HTTP/2 and HTTP/1.1.
//!
//! | module | task |
//! |---|---|
//! | `http_server` | serves the admitted connections of a port, and rejects requests on those beyond its limit |
//! | `handler` | what a protocol implements for that server |
//! | `host_names` | keeps websites from a port without TLS |
//! | `connection` | serves one connection, and closes it when it is idle or the server stops |
//! | `cork`, `floods` | combine the writes of a connection, and guard against floods of frames |
//! | `body`, `encoded`, `timeouts` | read a request within its limits of size and time |
//! | `sending` | notices that a response waits for its client |
//! | `takeover` | hands a connection over to another protocol |
//! | `http_service` | offers all this to the protocols of other crates |
//!
//! `h2` takes a large part of a get's time. Unlike an HTTP/2 implementation of our own, it is hardened against hostile
//! clients.

pub(crate) mod body;
mod connection;
mod cork;
pub(crate) mod encoded;
mod floods;
pub(crate) mod handler;
mod host_names;
pub(crate) mod http_server;
pub(crate) mod http_service;
mod sending;
pub(crate) mod takeover;
pub(crate) mod timeouts;
