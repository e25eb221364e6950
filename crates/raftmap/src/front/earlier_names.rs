//! Deprecated aliases for names of earlier releases.

use super::config::ClientPortConfig;
use super::{AcceptedConnection, ClientPort, ConnectionAcceptor};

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
