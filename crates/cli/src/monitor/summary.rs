//! Describes what a cluster stores, and its backups, for `status` and `top`.

use std::collections::BTreeMap;

use raftmap_proto::v1::SummaryResponse;
use raftmap_raft::NodeId;
use serde::Serialize;

use crate::client::explain::uptime;
use crate::io::output::counted;

/// An older count of keys is shown with its age.
const RECENT_MS: u64 = 5_000;

/// Unknown values are `null`.
#[derive(Default, Serialize)]
pub(crate) struct Summary {
    cluster: Option<String>,
    keys: Option<u64>,
    keys_age_ms: Option<u64>,
    bytes: Option<u64>,
    /// The age of the last scheduled backup of any server that responded.
    backup_age_ms: Option<u64>,
    #[serde(skip)]
    has_schedule: bool,
}

impl Summary {
    /// The data is that of the leader, if it has responded.
    pub(crate) fn of(servers: &BTreeMap<NodeId, SummaryResponse>, leader: Option<NodeId>) -> Self {
        let Some(one) = leader.and_then(|leader| servers.get(&leader)).or(servers.values().next()) else {
            return Self::default();
        };
        Self {
            cluster: Some(one.cluster.clone()),
            keys: one.keys,
            keys_age_ms: one.keys.map(|_| one.keys_age_ms),
            bytes: Some(one.bytes),
            backup_age_ms: servers.values().filter_map(|server| server.backup_age_ms).min(),
            has_schedule: servers.values().any(|server| server.backup_every_ms > 0),
        }
    }

    /// `None` if no server has given a summary.
    pub(crate) fn text(&self) -> Option<String> {
        let (cluster, bytes) = self.cluster.as_ref().zip(self.bytes)?;
        let keys = match self.keys.zip(self.keys_age_ms) {
            None => "keys not counted yet".to_owned(),
            Some((keys, ..RECENT_MS)) => counted(keys, "key"),
            Some((keys, age_ms)) => format!("{} {} ago", counted(keys, "key"), uptime(age_ms)),
        };
        let backup = match self.backup_age_ms {
            Some(age_ms) => format!(", last backup {} ago", uptime(age_ms)),
            None if self.has_schedule => ", no backup yet".to_owned(),
            None => String::new(),
        };
        Some(format!(
            "cluster {}: {keys}, {} MiB on disk{backup}",
            cluster.escape_debug(),
            bytes.div_ceil(1 << 20)
        ))
    }
}

/// The note on a server whose last backup has failed.
pub(crate) fn backup_note(server: &SummaryResponse) -> Option<String> {
    (!server.backup_failure.is_empty())
        .then(|| format!("its last backup has failed: {}", server.backup_failure))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_old_or_unknown_is_not_shown_as_current() {
        let known = SummaryResponse { cluster: "shop".into(), keys: Some(1), bytes: 1, ..Default::default() };
        let text = |leader: SummaryResponse, other: SummaryResponse| {
            Summary::of(&[(NodeId(1), other), (NodeId(2), leader)].into(), Some(NodeId(2))).text().unwrap()
        };
        let scheduled = SummaryResponse { backup_every_ms: 1, ..Default::default() };
        assert_eq!(
            text(known.clone(), scheduled.clone()),
            "cluster shop: 1 key, 1 MiB on disk, no backup yet"
        );
        let (old, done) = (
            SummaryResponse { keys_age_ms: 60_000, ..known.clone() },
            SummaryResponse { backup_age_ms: Some(9_000), ..scheduled },
        );
        assert_eq!(text(old, done), "cluster shop: 1 key 1m00s ago, 1 MiB on disk, last backup 9s ago");
        let uncounted = SummaryResponse { keys: None, ..known.clone() };
        assert_eq!(text(uncounted, known), "cluster shop: keys not counted yet, 1 MiB on disk");
        assert_eq!(Summary::of(&BTreeMap::new(), None).text(), None);
    }
}
