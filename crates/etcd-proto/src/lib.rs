//! The messages of etcd's API, as far as raftmap serves them. They are generated from `proto/`.

pub use self::generated::{authpb, etcdserverpb, filespb, mvccpb, v3electionpb, v3lockpb};

#[allow(missing_docs, unreachable_pub, unused_qualifications, clippy::all, clippy::pedantic)]
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::unwrap_used, rustdoc::all)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/generated.rs"));
}

/// The request of a method with one response.
pub trait Unary: buffa::Message {
    /// The method's path in gRPC.
    const PATH: &str;
    /// The method's response.
    type Response: buffa::Message;
}

include!(concat!(env!("OUT_DIR"), "/methods.rs"));

/// A field of a message.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// Its number.
    pub number: u32,
    /// Its name in the `.proto` file, and in JSON.
    pub name: &'static str,
    /// The other name that JSON requests may use.
    pub camel_case: &'static str,
    /// The full name of its type, if that is a message.
    pub message: Option<&'static str>,
}

/// The fields of the message with this full name; none if there is no such message.
pub fn fields(message: &str) -> &'static [Field] {
    include!(concat!(env!("OUT_DIR"), "/fields.rs"))
}
