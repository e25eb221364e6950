//! Hands a connection over to another protocol after a response, as WebSockets require.

use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use raftmap_state::locked;
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection of any kind.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<I: AsyncRead + AsyncWrite + Unpin + Send + 'static> Duplex for I {}

type Serve = Box<dyn FnOnce(Box<dyn Duplex>) -> BoxFuture<'static, ()> + Send>;

/// An extension of a response with the status 101. The connection still counts for the port's limits.
#[derive(Clone, Default)]
pub struct Takeover(Arc<Mutex<Option<Serve>>>);

impl Takeover {
    /// Once the response is sent, `serve` gets the connection.
    pub fn new(serve: impl FnOnce(Box<dyn Duplex>) -> BoxFuture<'static, ()> + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(Some(Box::new(serve)))))
    }

    pub(crate) fn take(&self) -> Option<Serve> {
        locked(&self.0).take()
    }

    pub(crate) fn move_to(&self, other: &Self) {
        *locked(&other.0) = self.take();
    }
}
