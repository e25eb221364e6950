//! Keeps a copy of a data directory from being taken for the original. These
//! decisions come before a connection reaches the replica.
//!
//! | part | decides |
//! |---|---|
//! | `routes.rs` | at which addresses a server looks for the others |
//! | `twins.rs` | whether a new process is the member that it claims to be |
//! | `standing.rs` | how a server starts if it knows that its directory is a copy |

mod routes;
mod standing;
mod twins;

pub use self::routes::Routes;
pub use self::standing::{CopyStart, Report, Standing, decide_start};
pub use self::twins::{Admission, AtAddress, ProcessId, admit};
