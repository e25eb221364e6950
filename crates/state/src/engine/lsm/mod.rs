//! The tables on disk, and all that depends on the internals of lsm-tree.

pub(super) mod directory;
mod dividers;
pub(super) mod history_tables;
mod loaded_table;
mod table_cache;
mod table_list;
mod table_sets;
pub(super) mod tables;
mod tree_version;
mod upkeep;
mod write_behind;
