//! Deprecated aliases for names of earlier releases.

use super::port::config::ClientPortConfig;
use super::{AcceptedConnection, ClientPort, ConnectionAcceptor};
use crate::api::Failure;

/// The earlier name of [`ClientPort`].
#[deprecated(note = "use ClientPort")]
pub type FrontDoor = ClientPort;

/// The earlier name of [`ClientPortConfig`].
#[deprecated(note = "use ClientPortConfig")]
pub type FrontDoorConfig = ClientPortConfig;

/// The earlier name of [`ConnectionAcceptor`].
#[deprecated(note = "use ConnectionAcceptor")]
pub type Reception = ConnectionAcceptor;

/// The earlier name of [`AcceptedConnection`].
#[deprecated(note = "use AcceptedConnection")]
pub type Visitor = AcceptedConnection;

impl AcceptedConnection {
    /// The earlier name of [`Self::authenticate`].
    ///
    /// # Errors
    /// Fails if the token is malformed, unknown or revoked.
    #[deprecated(note = "use `authenticate`")]
    pub fn show_token(&mut self, token: &str) -> Result<(), Failure> {
        self.authenticate(token)
    }

    /// The earlier name of [`Self::has_users_file`].
    #[deprecated(note = "use `has_users_file`")]
    pub fn is_among_users(&self) -> bool {
        self.has_users_file()
    }
}
