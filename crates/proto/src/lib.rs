//! The messages and services of raftmap, generated at build time from the files in `proto/`, which document them.
//!
//! [`v1`] is the API for clients and operators (`map.proto`, `cluster.proto`). `peer.proto`, the protocol between
//! servers, is internal. [`health`] and [`reflection`] are the standard gRPC services. `bytes` fields are [`bytes::Bytes`],
//! so decoding from a `Bytes` does not copy them. The generated service traits and clients use [`connectrpc`], which
//! serves gRPC and Connect, protobuf and JSON, from one implementation. The clients need the feature `client`.

pub mod descriptors;

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::cast_possible_truncation, clippy::cast_sign_loss)]
mod generated {
    connectrpc::include_generated!();
}

pub use generated::grpc::health::v1 as health;
pub use generated::grpc::reflection::v1 as reflection;
pub use generated::raftmap::v1;

/// The protocol between servers, as of version 0.2.0.
#[doc(hidden)]
#[deprecated(
    since = "0.3.0",
    note = "the protocol between servers is internal; this copy lacks newer messages"
)]
pub mod peer {
    pub use crate::generated::raftmap::peer::v1::*;
}

/// What servers use. It can change with every version.
#[doc(hidden)]
pub mod live {
    /// The messages of `peer.proto`.
    #[allow(non_camel_case_types, unused_imports, unused_qualifications, unreachable_pub)]
    #[allow(clippy::all, clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    pub mod peer {
        include!(concat!(env!("OUT_DIR"), "/live_peer.rs"));
    }
}
