//! The parts of a port that its connections use.

use std::sync::Arc;
use std::time::Duration;

use raftmap_redis_data::limits::Limits;
use tokio_util::sync::CancellationToken;

use super::password::RedisPassword;
use crate::map::databases::Databases;
use crate::map::receipts::Receipts;
use crate::relay::{Mesh, Relay};
use crate::run::Runner;
use crate::server::Server;

/// How long a client may take to read a reply before it is disconnected.
pub(super) const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// Only connections see all of this. Each part holds the others that it needs.
pub(crate) struct Shared {
    pub(crate) server: Arc<Server>,
    pub(crate) databases: Databases,
    pub(crate) limits: Limits,
    pub(crate) runner: Arc<Runner>,
    pub(crate) relay: Arc<Relay>,
    pub(crate) mesh: Arc<Mesh>,
    pub(crate) receipts: Receipts,
    pub(crate) password: Option<RedisPassword>,
    pub(crate) stop: CancellationToken,
}
