//! The messages and services of raftmap, generated at build time from the files in `proto/`, which document them.
//!
//! [`v1`] is the API for clients and operators (`map.proto`, `cluster.proto`). `peer.proto`, the protocol between
//! servers, is internal. [`health`] is gRPC's standard health service. `bytes` fields are [`bytes::Bytes`],
//! so decoding from a `Bytes` does not copy them. The generated service traits and clients use [`connectrpc`], which
//! serves gRPC and Connect, protobuf and JSON, from one implementation. The clients need the feature `client`.

/// The encoded `FileDescriptorSet` of [`v1`] and [`health`], with their comments, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/raftmap.fds"));

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::cast_possible_truncation, clippy::cast_sign_loss)]
mod generated {
    connectrpc::include_generated!();
}

pub use generated::grpc::health::v1 as health;
pub use generated::raftmap::v1;

/// The messages between servers.
#[allow(missing_docs, non_camel_case_types, unused_imports, unused_qualifications, unreachable_pub)]
#[allow(clippy::all, clippy::cast_possible_truncation, clippy::cast_sign_loss)]
pub mod peer {
    include!(concat!(env!("OUT_DIR"), "/peer.rs"));
}
