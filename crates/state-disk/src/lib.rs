//! The [`Engine`](raftmap_state::Engine) of real servers: it stores the rows of the state machine on disk.
//!
//! Everything here has files, threads or clocks, so the simulator runs [`raftmap_state::MemoryEngine`] instead. Both
//! share the format of value files and the order of a flush, which [`raftmap_state::engine`] defines.
//!
//! | module | task |
//! |---|---|
//! | `disk` | the engine, its snapshots and ingestion |
//! | `files`, `repair` | find damage, and repair it |
//! | `layers`, `lsm` | recent rows in memory, and older ones in tables on disk |
//! | `real_folder`, `cleaner` | the folder of value files, and the thread that frees their space |
//! | `options`, `index_size`, `error` | settings, the memory of the tables' index, and which failures are damage |

#![allow(missing_docs, reason = "internal crate: most names need no comment")]

mod cleaner;
mod disk;
mod error;
mod files;
mod index_size;
mod layers;
mod lsm;
mod options;
mod real_folder;
mod repair;

pub use disk::{DiskEngine, DiskIngest, DiskSnapshot, FreshDiskEngine};
pub use files::FileCheck;
pub use index_size::{IndexRoom, IndexSize};
pub use lsm::directory::shadow;
pub use options::DiskOptions;
pub use repair::{DamagedValue, Loss, Repair, RowCopy};
