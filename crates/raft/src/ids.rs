//! Number types, so that the compiler catches a term in place of an index.

use std::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// A term (Raft paper, section 5.1): a period with at most one leader. 0 before the first election.
    Term
}
number! {
    /// The position of an entry in the log. The first entry has index 1; 0 means before the first entry.
    LogIndex
}
number! {
    /// The ID of a server, unique in its cluster and never reused, even if the server lost its data. Never 0.
    NodeId
}
number! {
    /// A Raft group on a server. There is only one, [`GroupId::DEFAULT`].
    GroupId
}
number! {
    /// Identifies a pending request. The core returns it exactly once. The caller must keep it unique among pending
    /// requests.
    Ctx
}
number! {
    /// Identifies one occurrence of disk damage. A random number, chosen at each start of a damaged node.
    ///
    /// A flag would not be enough. If a disk is damaged twice in one term, the leader could mistake the second damage
    /// for the first and not re-send what was lost since. A late repair of the first damage could also clear the
    /// second one, and the node could then vote against a committed entry.
    DamageId
}
number! {
    /// Identifies a state machine of this node. The first one is 0; each installed snapshot gets the next number.
    StateId
}
number! {
    /// The sequence number of a [`crate::Write`], starting at 1.
    WriteId
}

impl Term {
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl LogIndex {
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The previous index; 0 for 0.
    #[must_use]
    pub fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl GroupId {
    /// The only group of a server.
    pub const DEFAULT: Self = Self(1);
}
