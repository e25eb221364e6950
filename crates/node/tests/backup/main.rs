//! Backup files and data directories, without running servers.
#![expect(clippy::unwrap_used, reason = "a test")]

mod file;
mod restore;
mod support;
