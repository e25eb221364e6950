//! The tables on disk, and all that depends on the internals of lsm-tree.
//!
//! `tables` is the entry point: it adds and merges tables. `directory` and `table_list` open the trees, and
//! `history_tables` is the tree of the history. `upkeep` plans merges, `dividers` steers them, and `write_behind`
//! spreads their writes. Readers hold one of the `table_sets`, with a `tree_version` of each tree. `table_cache` keeps
//! each table that is read often as a `loaded_table`, and `table_file` gets keys from the others. `table_changes` and
//! `table_range` outlast a lack of file descriptors.
//!
//! # Assumptions about lsm-tree 3.1.10
//!
//! Most of these are undocumented, so the version is pinned. Each is followed by its test, which is in `tables.rs` or
//! in `tests/state`.
//!
//! - An *ingestion* writes sorted rows as new tables, and registers all of them in one step. They form one *run* of
//!   the first level. lsm-tree merges nothing by itself, and can store 255 runs, since it counts them in one byte.
//!   (`each_finished_ingestion_adds_one_run`)
//! - Tables are in the folder `tables`, and are named by ascending numbers. (The same test.)
//! - Tables that do not overlap join one run. (`ascending_ingestions_form_one_run`)
//! - A version lists its runs newest first, and the tables of a run in key order. A scan of a table returns its rows
//!   and tombstones in key order. (`tables_that_are_read_often_are_loaded_until_they_are_replaced`)
//! - The newest item of a key is in the first block that does not end before the key.
//!   (`a_get_finds_what_the_library_finds`, in `table_file.rs`)
//! - Keys have up to 65,535 bytes. The bounds of a table's range can be longer.
//!   (`reads_take_keys_that_are_too_long_to_be_stored`)
//! - A merge keeps only the newest item of a key below a sequence number, its *watermark*.
//!   (`removed_rows_free_disk_space_without_another_write`)
//! - Replaced tables stay until the next merge or a call of `maintenance`, and then until their last handle is dropped.
//!   (`a_view_keeps_its_own_tables_and_no_later_ones`)
//! - A merge starts a new table after a given size, which tombstones count toward.
//!   (`no_slice_overlaps_two_tables_of_the_last_level`)
//! - A merge takes the level that exceeds its limit the most, and below the first level the smallest possible set of
//!   tables. (`merges_write_no_more_than_predicted`)
//! - `PullDown` merges two whole levels. (`a_level_is_lowered_to_the_last_but_one`)
//! - lsm-tree stores a checksum of each whole table file, and leaves it to the caller to verify it.
//!   (`the_files_of_an_intact_engine_match_their_checksums`, `a_changed_byte_anywhere_in_a_file_is_found`)
//! - The file `current` has the number and the checksum of the list of tables.
//!   (`a_wrong_bit_in_a_list_of_tables_is_damage_and_costs_no_table`)
//! - A corrupted table causes an error without a source, which [`raftmap_state::EngineError`] takes for damage.
//!   (`a_scan_of_damaged_files_fails_and_reports_damage`)
//!
//! No test checks the following. Read the library's source again before an upgrade.
//!
//! - An ingestion syncs its tables, their folder and the new list before `current` names that list. So the tree
//!   survives a loss of power.
//! - Versions are registered under a lock, so a question about the tree may wait for the disk.
//! - A failed ingestion or merge leaves the tree in memory as it was. A merge creates its filter before its first table,
//!   and finishes it before its commit, without holding a lock that an ingestion needs.
//! - A merge below the first level tries more and more adjacent tables of the lower level, until some have the size of 50.
//! - Keys of an ingestion that do not ascend cause a panic.
//! - A merge of the first level starts a new level if the last one is full, which takes 256 MiB or more.

pub(crate) mod directory;
mod dividers;
pub(crate) mod history_tables;
mod loaded_table;
mod table_cache;
mod table_changes;
mod table_file;
mod table_list;
mod table_range;
mod table_sets;
pub(crate) mod tables;
mod tree_version;
mod upkeep;
mod write_behind;
