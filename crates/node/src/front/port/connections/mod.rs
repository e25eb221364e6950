//! Admits connections.
//!
//! `accept` checks the `connection_limit`, waits for a permit of the TLS `handshakes`, and identifies the caller.

pub(crate) mod accept;
pub(crate) mod connection_limit;
mod handshakes;
