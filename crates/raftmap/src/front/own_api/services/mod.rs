//! The services as `connectrpc` sees them.
//!
//! `service` passes each call of `map.proto` and `cluster.proto` to the module that implements it. `contents` and
//! `large_keys` add further services to the same type. `standard` has gRPC's health and reflection.

mod contents;
mod large_keys;
pub(super) mod service;
pub(super) mod standard;
