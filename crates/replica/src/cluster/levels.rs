//! Feature levels. No server receives an entry that it does not support, and no client writes below the minimum level.
//!
//! Each server reports the highest level of its version when it connects. Take a version that supports 23, and needs at
//! least 22:
//!
//! | It meets | It does this |
//! |---|---|
//! | a server of level 21 | refuses it. To Raft, that server is cut off |
//! | data of level 21 | as leader, raises it to 22 at once, since every server that it accepts supports 22 |
//! | data of level 22 | as leader, raises it to 23 once all members are connected and support 23 |
//!
//! Two rules protect the servers of level 22, which would exit at an unknown command. They are refused once 23 is applied.
//! And the entry that raises the level is not sent to them, whichever leader proposed it and in whatever term.

use raftmap_raft::{Body as MessageBody, Message, Payload};
use raftmap_state::{Body, Command, LEVEL_FIRST, LEVEL_OF_LARGE_WRITES};

/// The level that a client's command requires. Those that every cluster at the minimum level takes may report a lower one.
pub(crate) fn level_of(body: &Body) -> u8 {
    match body {
        Body::Write(write) => write.level(),
        Body::Part(_) => LEVEL_OF_LARGE_WRITES,
        Body::Commit(commit) => commit.level(),
        Body::RaiseLevel(level) => *level,
        _ => LEVEL_FIRST,
    }
}

/// The level that a server must support to apply the entries in a message.
pub(crate) fn needed_level(message: &Message) -> u8 {
    let MessageBody::Append(append) = &message.body else { return LEVEL_FIRST };
    let needed = append.entries.iter().map(|entry| match &entry.payload {
        Payload::Command(bytes) => Command::level_of(bytes),
        Payload::Noop | Payload::Membership(_) => LEVEL_FIRST,
    });
    needed.max().unwrap_or(LEVEL_FIRST)
}
