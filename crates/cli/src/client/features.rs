//! What the cluster can store. Servers of earlier versions lack named maps, sets, large collections, lists and etcd's map.

use std::time::{Duration, Instant};

use raftmap_client::{Client, Code, Expected};
use raftmap_redis::Kind;
use raftmap_redis::dump::{needs_large_writes, needs_queues};
use raftmap_state::validate::{KEY_BYTES_CEILING, RequestLimits, VALUE_BYTES_CEILING};
use raftmap_state::{
    LEVEL_FIRST, LEVEL_OF_ELEMENTS, LEVEL_OF_LARGE_WRITES, LEVEL_OF_MAPS, LEVEL_OF_QUEUES, LEVEL_OF_VERSIONS,
};

use crate::exit::Failure;

/// How long to wait for a higher feature level, and the pause between two checks. A cluster raises it shortly after its
/// start or upgrade.
const RAISE_TIMEOUT: Duration = Duration::from_secs(3);
const RAISE_PAUSE: Duration = Duration::from_millis(50);

/// The features that all servers of a cluster support.
#[derive(Clone, Copy)]
pub(crate) struct Features {
    pub(crate) level: u8,
}

impl Features {
    pub(crate) async fn of(client: &Client) -> Result<Self, Failure> {
        Ok(Self { level: level(client, LEVEL_OF_LARGE_WRITES).await? })
    }

    pub(crate) fn has_large_writes(self) -> bool {
        self.level >= LEVEL_OF_LARGE_WRITES
    }

    pub(crate) fn has_maps(self) -> bool {
        self.level >= LEVEL_OF_MAPS
    }
}

/// The largest keys and values that a cluster accepts in ordinary requests.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) key_bytes_max: usize,
    pub(crate) value_bytes_max: usize,
}

impl Limits {
    /// The largest value or element that an import can write.
    pub(crate) fn imported_bytes_max(self, features: Features) -> usize {
        let ordinary = RequestLimits { value_bytes_max: self.value_bytes_max, ..RequestLimits::default() };
        if features.has_large_writes() { ordinary.of_imports().value_bytes_max } else { self.value_bytes_max }
    }

    /// The limit that a key or value of this size exceeds, if any. Servers name their limits only when they refuse a
    /// request. An empty key makes sure that they do.
    pub(crate) async fn exceeded_by(
        client: &Client,
        key_bytes: usize,
        value_bytes: usize,
    ) -> Result<Option<usize>, Failure> {
        let expected = Expected::Value(vec![0; value_bytes].into());
        match client.txn().when(vec![b'k'; key_bytes], expected).when("", Expected::Absent).await {
            Err(error) if error.cause().code == Some(Code::TOO_LARGE) => {
                Ok(usize::try_from(error.cause().limit).ok())
            }
            Err(error) if error.cause().code != Some(Code::INVALID) => Err(Failure::of_read(error)),
            _ => Ok(None),
        }
    }

    pub(crate) async fn of(client: &Client) -> Result<Self, Failure> {
        let limit = |key_bytes, value_bytes| Self::exceeded_by(client, key_bytes, value_bytes);
        let key_bytes_max = limit(KEY_BYTES_CEILING + 1, 0).await?.unwrap_or(KEY_BYTES_CEILING);
        let mut fitting = RequestLimits::default().value_bytes_max;
        while fitting < VALUE_BYTES_CEILING {
            if let Some(limit) = limit(1, fitting + 1).await? {
                return Ok(Self { key_bytes_max, value_bytes_max: limit.min(fitting) });
            }
            fitting *= 2;
        }
        Ok(Self { key_bytes_max, value_bytes_max: VALUE_BYTES_CEILING })
    }
}

/// The cluster's feature level. Waits for `wanted`, or for the highest that the responding server supports.
async fn level(client: &Client, wanted: u8) -> Result<u8, Failure> {
    let began = Instant::now();
    loop {
        let status = client.cluster_status().await.map_err(Failure::of_read)?;
        let own = status.members.iter().find(|member| member.id == status.responded_by);
        let level =
            own.and_then(|own| own.feature_level).map_or(0, |level| level.try_into().unwrap_or(u8::MAX));
        let may_rise = level < wanted && own.is_some_and(|own| own.feature_level_max > Some(level.into()));
        if !may_rise || began.elapsed() >= RAISE_TIMEOUT {
            return Ok(level);
        }
        tokio::time::sleep(RAISE_PAUSE).await;
    }
}

/// Fails if the cluster lacks the map of etcd's clients.
pub(crate) async fn check_versions(client: &Client) -> Result<(), Failure> {
    match level(client, LEVEL_OF_VERSIONS).await? {
        LEVEL_OF_VERSIONS.. => Ok(()),
        level => Err(Failure::Failed(format!(
            "the cluster is at feature level {level}, but etcd's keys need level {LEVEL_OF_VERSIONS}\nUpgrade all its \
             servers, and run the import again."
        ))),
    }
}

/// The feature level that a key with this value needs.
pub(crate) fn level_of(value: &[u8], has_elements: bool) -> u8 {
    match Kind::of(value) {
        _ if needs_large_writes(value) => LEVEL_OF_LARGE_WRITES,
        _ if needs_queues(value) => LEVEL_OF_QUEUES,
        Some(Kind::Set | Kind::SortedSet) => LEVEL_OF_ELEMENTS,
        _ if has_elements => LEVEL_OF_ELEMENTS,
        _ => LEVEL_FIRST,
    }
}

/// Fails if the cluster lacks what an import needs. `needed` is the highest [`level_of`], with the number of its line.
pub(crate) async fn check(
    client: &Client,
    needs_maps: bool,
    (needed, number): (u8, u64),
) -> Result<(), Failure> {
    let wanted = needed.max(if needs_maps { LEVEL_OF_MAPS } else { LEVEL_FIRST });
    let lacking = match if wanted > LEVEL_FIRST { level(client, wanted).await? } else { wanted } {
        level if level >= wanted => return Ok(()),
        ..LEVEL_OF_MAPS if needs_maps => "named maps".to_owned(),
        _ if needed == LEVEL_OF_LARGE_WRITES => format!("the form of the collection of line {number}"),
        _ if needed == LEVEL_OF_QUEUES => {
            format!("lists, streams and fields that expire, such as that of line {number}")
        }
        _ => format!("sets, sorted sets and hashes above 1 MiB, such as that of line {number}"),
    };
    Err(Failure::Failed(format!(
        "the cluster does not support {lacking}\nUpgrade all its servers, and run the import again."
    )))
}
