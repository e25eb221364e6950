//! The databases that clients choose with `SELECT`. Database 0 is the default map of the cluster. Each other one is a
//! map of its own.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use raftmap_node::users::Rights;
use raftmap_redis_data::limits::Limits;
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::source::{DATABASES, map_name};
use tokio::task::JoinSet;

use super::cursors::Cursors;
use super::fresh_views::FreshViews;
use super::{Map, MapError};
use crate::host::Node;

/// Clones share the maps.
#[derive(Clone)]
pub(crate) struct Databases {
    maps: Arc<[Map]>,
    cursors: Arc<Cursors>,
}

impl Databases {
    pub(crate) fn new(node: &Node, limits: Limits, timeout: Duration) -> Self {
        let last_write = Arc::new(AtomicU64::new(0));
        let fresh_views = Arc::new(FreshViews::new(node, timeout));
        let map = |database| Map {
            database,
            name: map_name(database),
            node: node.clone(),
            limits,
            last_write: Arc::clone(&last_write),
            fresh_views: Arc::clone(&fresh_views),
            timeout,
        };
        Self { maps: (0..DATABASES).map(map).collect(), cursors: Arc::default() }
    }

    pub(crate) fn cursors(&self) -> &Arc<Cursors> {
        &self.cursors
    }

    /// The map of a database.
    pub(crate) fn get(&self, database: usize) -> &Map {
        &self.maps[database]
    }

    /// The map of database 0, which also carries all published messages.
    pub(crate) fn default_map(&self) -> &Map {
        self.get(0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Map> {
        self.maps.iter()
    }

    /// Checks the permission for a command that concerns all databases or clients, such as `CONFIG SET`.
    pub(crate) fn check_whole_server(&self, rights: &Rights, command: &str) -> Result<(), Refusal> {
        if self.iter().all(|map| map.may_clear(rights)) {
            return Ok(());
        }
        let reason = "concerns all clients, so it needs the permission to write all keys of all 16 databases";
        Err(Refusal(format!("NOPERM {command} {reason}").into()))
    }

    /// Removes all keys of all databases: `FLUSHALL`.
    pub(crate) async fn clear(&self) -> Result<(), MapError> {
        let mut clearing = JoinSet::new();
        for database in 0..DATABASES {
            let databases = self.clone();
            clearing.spawn(async move { databases.get(database).clear().await });
        }
        // All of them complete, even if one fails.
        clearing.join_all().await.into_iter().collect()
    }
}
