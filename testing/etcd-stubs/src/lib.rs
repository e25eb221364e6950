//! Generated gRPC clients of etcd's API, with their own copy of its messages. Only tests use them: they are twice as
//! much code as the messages of `raftmap-etcd-proto`, which is all that the program needs.

pub use self::generated::{authpb, etcdserverpb, mvccpb, v3electionpb, v3lockpb};

#[allow(missing_docs, unreachable_pub, unused_qualifications, clippy::all, clippy::pedantic)]
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::unwrap_used, rustdoc::all)]
mod generated {
    connectrpc::include_generated!();
}
