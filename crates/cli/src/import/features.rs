//! What the cluster can store. Servers of earlier versions lack named maps, sets, large collections and etcd's map.

use std::time::{Duration, Instant};

use raftmap_client::Client;
use raftmap_redis::Kind;
use raftmap_state::{LEVEL_OF_ELEMENTS, LEVEL_OF_MAPS, LEVEL_OF_VERSIONS};

use super::lines::Line;
use crate::exit::Failure;

/// How long to wait for a higher feature level, and the pause between two checks. A cluster raises it shortly after its
/// start or upgrade.
const RAISE_TIMEOUT: Duration = Duration::from_secs(3);
const RAISE_PAUSE: Duration = Duration::from_millis(50);

/// The features that all servers of a cluster support.
#[derive(Clone, Copy)]
pub(super) struct Features {
    pub(super) has_maps: bool,
    /// Sets, sorted sets, and hashes above 1 MiB.
    pub(super) has_collections: bool,
}

impl Features {
    pub(super) async fn of(client: &Client) -> Result<Self, Failure> {
        let level = level(client, LEVEL_OF_ELEMENTS).await?;
        Ok(Self { has_maps: level >= LEVEL_OF_MAPS, has_collections: level >= LEVEL_OF_ELEMENTS })
    }
}

/// The cluster's feature level. Waits for `wanted` if the server that responds supports it.
async fn level(client: &Client, wanted: u8) -> Result<u8, Failure> {
    let began = Instant::now();
    loop {
        let status = client.cluster_status().await.map_err(Failure::of_read)?;
        let own = status.members.iter().find(|member| member.id == status.responded_by);
        let level =
            own.and_then(|own| own.feature_level).map_or(0, |level| level.try_into().unwrap_or(u8::MAX));
        let may_rise = level < wanted && own.is_some_and(|own| own.feature_level_max >= Some(wanted.into()));
        if !may_rise || began.elapsed() >= RAISE_TIMEOUT {
            return Ok(level);
        }
        tokio::time::sleep(RAISE_PAUSE).await;
    }
}

/// Fails if the cluster lacks the map of etcd's clients.
pub(super) async fn check_versions(client: &Client) -> Result<(), Failure> {
    match level(client, LEVEL_OF_VERSIONS).await? {
        LEVEL_OF_VERSIONS.. => Ok(()),
        level => Err(Failure::Failed(format!(
            "the cluster is at feature level {level}, but etcd's keys need level {LEVEL_OF_VERSIONS}\nUpgrade all its \
             servers, and run the import again."
        ))),
    }
}

/// Whether a line needs [`Features::has_collections`].
pub(super) fn needs_collections(line: &Line) -> bool {
    !line.elements.is_empty() || matches!(Kind::of(&line.value), Some(Kind::Set | Kind::SortedSet))
}

/// Fails if the cluster lacks what an import needs. `collection` is the number of a line with [`needs_collections`].
pub(super) async fn check(client: &Client, needs_maps: bool, collection: Option<u64>) -> Result<(), Failure> {
    if !needs_maps && collection.is_none() {
        return Ok(());
    }
    let features = Features::of(client).await?;
    let lacking = match collection {
        _ if needs_maps && !features.has_maps => "named maps".to_owned(),
        Some(number) if !features.has_collections => {
            format!("sets, sorted sets and hashes above 1 MiB, such as that of line {number}")
        }
        _ => return Ok(()),
    };
    Err(Failure::Failed(format!(
        "the cluster does not support {lacking}\nUpgrade all its servers, and run the import again."
    )))
}
