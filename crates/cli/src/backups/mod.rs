//! The commands that save data and get it back.
//!
//! `backup` writes a backup. `restore` creates a new cluster from it, and `revert` returns keys of a running cluster
//! to it. `recover` saves the data of stopped servers. `check` verifies data directories and, with `check_backups`,
//! backups. `backup_file` opens a backup, `cluster_label` names its cluster, and `temporary` holds its state.

pub(crate) mod backup;
mod backup_file;
pub(crate) mod check;
mod check_backups;
mod cluster_label;
pub(crate) mod recover;
pub(crate) mod restore;
pub(crate) mod revert;
pub(crate) mod temporary;
