//! Watches: the current records of some ranges, then every change to them.
//!
//! A client that applies the pages of a [`Watcher`] has, at each [`WatchPage::through`], what a scan of the ranges
//! would return. Changes come from a [`ChangeLog`] in memory. All watchers of a server share it; each is a position in
//! it and has no queue. A watcher that lags so far that changes are missing receives all records again.

mod awaited;
mod changed_keys;
mod changes;
mod feed;
mod page;
mod position;
mod watched;
mod watcher;

pub(crate) use awaited::AllAwaited;
pub use awaited::Awaited;
pub use changed_keys::ChangedKeys;
pub use changes::Moment;
pub(crate) use changes::{Change, ChangeKind, ChangeLog, KeyChange};
pub use feed::{Fed, Feed};
pub use page::{ChangeCause, MapChange, WatchPage};
pub use watcher::Watcher;
