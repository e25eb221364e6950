//! Deprecated aliases for names of earlier releases.

use raftmap_raft::LogIndex;

use crate::engine::Engine;
use crate::error::StateError;
use crate::model::code::Code;
use crate::model::command::MemberAddress;
use crate::model::level::LEVEL_OF_RANDOM_SESSIONS;
use crate::model::request::WatchFrom;
use crate::read::reader::Reader;
use crate::read::watcher::Watcher;
use crate::watch::Moment;

/// The earlier name of [`Code`].
#[deprecated(note = "use Code")]
pub type FailureCode = Code;

/// The earlier name of [`MemberAddress`].
#[deprecated(note = "use MemberAddress")]
pub type Introduction = MemberAddress;

/// The earlier name of [`LEVEL_OF_RANDOM_SESSIONS`].
#[deprecated(note = "use LEVEL_OF_RANDOM_SESSIONS")]
pub const LEVEL_OF_DRAWN_SESSIONS: u8 = LEVEL_OF_RANDOM_SESSIONS;

impl WatchFrom {
    /// The earlier name of [`Self::Records`].
    #[deprecated(note = "use `Records`")]
    #[expect(non_upper_case_globals, reason = "it stands for a variant")]
    pub const Entries: Self = Self::Records;
}

impl Watcher {
    /// The earlier name of [`Self::min_applied_index`].
    #[deprecated(note = "use `min_applied_index`")]
    pub fn awaits(&self) -> LogIndex {
        self.min_applied_index()
    }

    /// The earlier name of [`Self::reads_records`].
    #[deprecated(note = "use `reads_records`")]
    pub fn reads_entries(&self) -> bool {
        self.reads_records()
    }

    /// The earlier name of [`Self::sent_through`].
    #[deprecated(note = "use `sent_through`")]
    pub fn through(&self) -> Option<Moment> {
        self.sent_through()
    }

    /// The earlier name of [`Self::skip_to`].
    #[deprecated(note = "use `skip_to`")]
    pub fn pass(&mut self, moment: Moment) {
        self.skip_to(moment);
    }
}

impl<E: Engine> Reader<E> {
    /// The earlier name of [`Self::member_addresses`].
    ///
    /// # Errors
    /// If the engine fails; the node must stop.
    #[deprecated(note = "use `member_addresses`")]
    pub fn introductions(&self) -> Result<(LogIndex, Vec<MemberAddress>), StateError> {
        self.member_addresses()
    }
}
