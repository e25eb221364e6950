//! The commands that read and write keys. Each has its own module; `ttl` has their options for expiry.

pub(crate) mod add;
pub(crate) mod cas;
pub(crate) mod count;
pub(crate) mod del;
pub(crate) mod extend;
pub(crate) mod get;
pub(crate) mod lock;
pub(crate) mod map;
pub(crate) mod put;
pub(crate) mod scan;
mod ttl;
pub(crate) mod watch;
