//! The services as `connectrpc` sees them.
//!
//! `service` implements `Map` and `Cluster`. `contents`, `large_keys`, `ranges` and `transactions` add further services
//! to the same type. `standard` has gRPC's health and reflection.

mod contents;
mod large_keys;
mod ranges;
pub(super) mod service;
pub(super) mod standard;
mod transactions;
