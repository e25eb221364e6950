//! Starts, replacements and rescues of `raftmap serve`. Each printed command runs as printed.

mod backups;
mod copies;
mod dead_ends;
mod lone_founder;
mod printed;
mod revert;
mod shop;
mod starts;

pub(crate) use self::shop::{advice, killed_at, shell};
