//! What the cluster can store. Servers of earlier versions lack named maps, sets and large collections.

use std::time::{Duration, Instant};

use raftmap_client::Client;
use raftmap_redis::Kind;
use raftmap_state::{LEVEL_OF_ELEMENTS, LEVEL_OF_MAPS};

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
        let began = Instant::now();
        loop {
            let status = client.cluster_status().await.map_err(Failure::of_read)?;
            let own = status.members.iter().find(|member| member.id == status.responded_by);
            let has = |level: u8| own.is_some_and(|own| own.feature_level >= Some(level.into()));
            let features = Self { has_maps: has(LEVEL_OF_MAPS), has_collections: has(LEVEL_OF_ELEMENTS) };
            let may_rise = !features.has_collections
                && own.is_some_and(|own| own.feature_level_max >= Some(LEVEL_OF_ELEMENTS.into()));
            if !may_rise || began.elapsed() >= RAISE_TIMEOUT {
                return Ok(features);
            }
            tokio::time::sleep(RAISE_PAUSE).await;
        }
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
