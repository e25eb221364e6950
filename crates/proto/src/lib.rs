//! The messages and services of raftmap, generated at build time from the files in `proto/`, which document them.
//!
//! [`v1`] is the API for clients and operators (`map.proto`, `cluster.proto`). `peer` is the protocol between servers
//! (`peer.proto`). [`health`] and [`reflection`] are the standard gRPC services. `bytes` fields are [`bytes::Bytes`],
//! so decoding from a `Bytes` does not copy them. The generated service traits and clients use [`connectrpc`], which
//! serves gRPC and Connect, protobuf and JSON, from one implementation. The clients need the feature `client`.

pub mod descriptors;

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::cast_possible_truncation, clippy::cast_sign_loss)]
mod generated {
    connectrpc::include_generated!();
}

pub use generated::grpc::health::v1 as health;
pub use generated::grpc::reflection::v1 as reflection;
#[doc(hidden)]
pub use generated::raftmap::peer::v1 as peer;
pub use generated::raftmap::v1;
