//! Who calls, and with which rights.
//!
//! `access` authenticates callers by certificate or token, and decides which calls they may make. It asks a
//! `directory` of users, which `admission` implements for certificates and a users file. `sessions` binds each
//! session to its owner.

pub(crate) mod access;
pub(crate) mod admission;
pub(crate) mod connection_turns;
pub(crate) mod directory;
mod sessions;
