//! The interface between a node and its callers. An embedding program uses [`ReadAndWrite`], and the ports also use
//! [`Backend`].

mod backend;
pub mod collections;
mod cursor;
mod failure;
pub mod map_txns;
mod read_and_write;
mod requests;

use raftmap_proto::v1;

pub use self::backend::Backend;
pub use self::cursor::{Cursor, ScanPage};
pub use self::failure::{Code, Failure, FailureOutcome, by_deadline};
pub use self::read_and_write::ReadAndWrite;
pub use self::requests::{
    Backup, Call, Checked, Consistency, DeleteValueInput, GetValueInput, MapsView, MembersChange,
    ProposeValueInput, ReadOptions, ScanInput, ScanPages, TransactInput, WatchInput, WatchPages, Watching,
    WriteInput,
};
pub(crate) use self::requests::{check_ordinary, random_id};

/// Whether the leader knows the log of this member. To a new leader that has had no response, it looks empty.
pub(crate) fn has_responded(by_leader: &v1::MemberStatus) -> bool {
    by_leader.last_log_index > 0 || by_leader.reachable
}
