//! etcd's users and roles.
//!
//! `accounts` stores them, and `tokens` proves a login. `directory` uses both to tell the port who a caller is.

pub(crate) mod accounts;
pub(crate) mod directory;
pub(crate) mod tokens;
