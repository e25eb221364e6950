//! What raftmap uses of Linux alone. Each module has two forms with the same items: one in `linux`, and one in
//! `portable` for macOS and other Unix systems. The feature `portable` selects the second on Linux, too.
//!
//! A portable form may be slower or know less, but never puts acknowledged data at risk. Syncs are not here: `sync_data`
//! and `sync_all` of [`std::fs::File`] flush the drive on every system, with `F_FULLFSYNC` on macOS.
//!
//! | subject | portable form |
//! |---|---|
//! | checks for corruption | can read the system's cache instead of the disk |
//! | large values, background work | a request can wait for the disk on its own thread; merges have the normal priority |
//! | reads and Redis scripts | one that takes long counts as a wait for the disk, so later ones may run on other threads |
//! | memory and disk space | the machine's memory is the limit; quotas are unknown |
//! | receipts | if the network to a client fails, the item of its last pop can be lost |
//! | `raftmap lock` | finds orphans by their `RAFTMAP_LOCK_TOKEN`; in the foreground of a terminal, it takes each SIGINT, SIGQUIT or SIGHUP for the terminal's |
//! | the demo | needs `lsof`, and cannot stall a disk |
//!
//! This crate is a part of raftmap. Its interface can change in any release.

pub mod descriptors;
pub mod host;
mod process_facts;

pub use process_facts::{MemoryUsage, ProcessState};

cfg_select! {
    all(target_os = "linux", not(feature = "portable")) => {
        mod linux;
        pub use linux::*;
    }
    _ => {
        mod portable;
        pub use portable::*;
    }
}
