//! Starts a server from the list of members, for `raftmap serve` and [`Node::open`](crate::Node::open).
//!
//! | module | task |
//! |---|---|
//! | `members` | parses the list |
//! | `certificates` | finds this server's certificate |
//! | `directory` | creates the data directory, as an initial member or a new one |
//! | `place` | finds which new member this server is |
//! | `probe` | tells a slow server from a stopped one |
//! | `listen` | derives the addresses to listen on |
//! | `open` | does all of this for a program that embeds a node |

mod certificates;
mod directory;
mod listen;
mod members;
mod open;
mod place;
mod probe;

use std::io;
use std::path::Path;

use crate::data_dir::InitFailure;
use crate::node::StartFailure;

pub use self::certificates::Certificates;
pub use self::directory::{Startup, init_joining, own_entry, read_identity};
pub use self::listen::{available, listen_address};
pub use self::members::{check_address, parse_addresses, parse_id, parse_list, parse_member};
pub use self::open::Opening;
pub use self::probe::ask_unless_stopped;

/// Why [`Node::open`](crate::Node::open) has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenFailure {
    /// An argument is invalid, or does not fit the data directory.
    #[error("{0}")]
    Setting(String),
    /// A file, a directory or the cluster cannot be used.
    #[error("{0}")]
    Unusable(String),
    /// The data directory cannot be created.
    #[error(transparent)]
    Init(#[from] InitFailure),
    /// The node cannot start.
    #[error(transparent)]
    Start(#[from] StartFailure),
}

impl OpenFailure {
    fn io(operation: &str, path: &Path, error: &io::Error) -> Self {
        Self::Unusable(format!("cannot {operation} {}: {error}", path.display()))
    }
}
