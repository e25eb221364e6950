//! Shared parts of all calls: each is a builder that runs when it is awaited.

use std::pin::Pin;

use crate::error::{Cause, Error};

/// The future of a call. It returns an [`Error`] if the call fails.
pub type Running<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// The response is not of the kind or length that was requested. Its server, or something in between, is faulty.
pub(crate) fn unexpected_answer() -> Box<Cause> {
    Box::new(Cause {
        reason: "the server's response does not match the request".to_owned(),
        ..Cause::default()
    })
}

/// The outcome is unknown, because the server may have applied the write.
pub(crate) fn unexpected_write_answer() -> Error {
    Error::OutcomeUnknown(unexpected_answer())
}

pub(crate) fn unexpected_read_answer() -> Error {
    Error::NotApplied(unexpected_answer())
}

/// Lets a call be awaited. That runs the given method, which returns this output or an [`Error`].
macro_rules! into_future {
    ($call:ident::$run:ident -> $output:ty) => {
        impl<'a> IntoFuture for $call<'a> {
            type Output = Result<$output, $crate::Error>;
            type IntoFuture = $crate::Running<'a, $output>;

            fn into_future(self) -> Self::IntoFuture {
                Box::pin(self.$run())
            }
        }
    };
}

/// The option that every call has.
macro_rules! timeout_option {
    () => {
        /// Sets the timeout of this call, retries included. The default is that of the client.
        pub fn timeout(mut self, timeout: std::time::Duration) -> Self {
            self.timeout = Some(timeout);
            self
        }
    };
}

/// The options that every read has. They are stored in `self.freshness`.
macro_rules! freshness_options {
    () => {
        /// Reads the data that the contacted server has applied, which may be outdated. Any server can be contacted.
        /// Without it, the read sees every write that was acknowledged before it began.
        pub fn stale(mut self) -> Self {
            self.freshness.consistency = raftmap_proto::v1::Consistency::STALE;
            self
        }

        /// Waits until the server has applied this revision. With [`Self::stale`], a client can thus read its own
        /// writes from any server.
        pub fn min_revision(mut self, revision: u64) -> Self {
            self.freshness.min_revision = revision;
            self
        }
    };
}

/// The option that every put and delete has. It is stored in `self.return_previous`.
macro_rules! previous_option {
    () => {
        /// Also returns the previous value. By default, it is not returned.
        pub fn return_previous(mut self) -> Self {
            self.return_previous = true;
            self
        }
    };
}

pub(crate) use {freshness_options, into_future, previous_option, timeout_option};
