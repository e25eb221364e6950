//! Tells the operator what the replica has noticed.

use raftmap_replica::{Joined, Notice, Unready};

/// Logs a notice for the operator, and counts it.
pub(super) fn log_notice(notice: &Notice) {
    use raftmap_raft::Event as Raft;
    match notice {
        Notice::Raft(Raft::Following { term, leader: Some(leader) }) => {
            tracing::info!(%term, %leader, "following");
        }
        Notice::Raft(Raft::Following { term, leader: None }) => tracing::info!(%term, "waiting for a leader"),
        Notice::Raft(Raft::PreCampaigning { term }) => {
            tracing::info!(%term, "no contact with a leader, starting a pre-vote")
        }
        Notice::Raft(Raft::Campaigning { term }) => tracing::info!(%term, "starting an election"),
        Notice::Raft(Raft::Leading { term, votes }) => tracing::info!(%term, ?votes, "elected"),
        Notice::Raft(Raft::SteppedDown { term, reason }) => tracing::warn!(%term, ?reason, "stepped down"),
        Notice::Raft(Raft::TransferringLeadership { to }) => tracing::info!(%to, "transferring leadership"),
        Notice::Raft(Raft::TransferFailed { to, reason }) => {
            tracing::warn!(%to, ?reason, "the leadership transfer failed");
        }
        Notice::Raft(Raft::Compacted { to }) => tracing::info!(%to, "log compacted"),
        Notice::Raft(Raft::StateInvalidated { applied }) => {
            tracing::error!(
                %applied,
                "this server's data cannot be used: it requests a snapshot, and answers no reads until that is installed"
            );
        }
        Notice::Raft(Raft::SnapshotWanted { from }) => tracing::info!(%from, "requesting a snapshot"),
        Notice::Raft(Raft::Installing { position }) => {
            tracing::info!(index = %position.index, term = %position.term, "installing a snapshot");
        }
        Notice::Raft(Raft::Truncated { to }) => {
            tracing::info!(%to, "replacing uncommitted entries");
        }
        Notice::Raft(Raft::Repaired { up_to }) => {
            tracing::info!(%up_to, "the log is repaired: this server votes again");
        }
        Notice::Raft(Raft::AcknowledgedLost { .. }) => {
            tracing::error!(?notice, "a server lost acknowledged entries, sending them again")
        }
        Notice::ClockWrong { skew_ms } => {
            tracing::warn!(
                skew_ms,
                "this server's clock disagrees with the other servers: cluster time ignores it; check its \
                 synchronization"
            );
        }
        Notice::ClockRight => tracing::info!("this server's clock agrees with the others' again"),
        Notice::ClusterTimeWrong { ahead_ms } => {
            tracing::warn!(
                ahead_ms,
                "cluster time disagrees with the servers' clocks: clients see wrong expiry times until it is \
                 corrected; TTLs are not affected"
            );
        }
        Notice::TimeResumed { passed_ms: 0 } => {}
        Notice::TimeResumed { passed_ms } => {
            tracing::info!(
                passed_ms,
                "no running server knows the cluster time: it continues by the servers' clocks"
            );
        }
        Notice::TimeOutdated { late_ms } => {
            tracing::info!(late_ms, "no running server knows the last leader's time: keys expire later");
        }
        Notice::ClusterTimeRight => tracing::info!("cluster time agrees with the servers' clocks again"),
        Notice::FormationWait(formation_wait) => tracing::info!("{formation_wait}"),
        Notice::Joined(Joined::Formed) => {
            tracing::info!("the cluster has formed: all initial members have met");
        }
        Notice::Joined(Joined::Accepted) => {
            tracing::info!("a leader has accepted this server: it votes if it is a voter");
        }
        Notice::DataLossDisputed { reason } => {
            tracing::error!(
                reason,
                "another server says that this one lost its data, but this one's data names it as a member: there are \
                 two clusters; stop the servers of the unwanted one, and delete their data directories"
            );
        }
        Notice::LevelRaised { level } => {
            tracing::info!(
                feature_level = level,
                "feature level raised: servers with an older version can no longer join"
            );
        }
        Notice::Diverged { peer, index } => {
            tracing::error!(%peer, %index, "this server's data differs from the peer's: one of the two is wrong");
            metrics::counter!("raftmap_diverged_total").increment(1);
        }
        Notice::Quarantined { kind, index, by } => {
            tracing::error!(
                ?kind,
                %index,
                ?by,
                "this server's data differs from the majority's: it answers no reads until it has installed \
                 a snapshot"
            );
            metrics::counter!("raftmap_quarantines_total").increment(1);
        }
        Notice::StateUnreadable { index, reason } => {
            tracing::error!(
                %index,
                reason,
                "this server cannot read its data: it answers no reads until it has installed a snapshot"
            );
            metrics::counter!("raftmap_quarantines_total").increment(1);
        }
        Notice::LogCorrupted { last, reason } => {
            tracing::error!(
                %last,
                reason,
                "part of the log is corrupted on disk: it will be deleted once its entries are in the state \
                 machine on disk"
            );
            metrics::counter!("raftmap_log_rot_total").increment(1);
        }
        Notice::LogKept { members, log_bytes, max_bytes } => {
            tracing::info!(
                ?members,
                log_bytes,
                max_bytes,
                "the log is larger than usual: it keeps entries for servers that lag, copy the data or were offline \
                 for a moment"
            );
        }
        Notice::LogNotKept { member, max_bytes } => {
            tracing::warn!(
                %member,
                max_bytes,
                "the log has reached its limit, so it no longer keeps entries for this server, which will need a \
                 snapshot"
            );
        }
        Notice::CopyOutdated { log_base } => {
            tracing::warn!(
                %log_base,
                "more was written during the copy than the leader keeps in its log: copying the data again \
                 (docs/troubleshooting.md, \"A server does not catch up\")"
            );
        }
        Notice::StateVerified { index } => {
            tracing::info!(%index, "integrity scan finished: this server's data equals the majority's");
            metrics::counter!("raftmap_scans_total").increment(1);
        }
        Notice::StateReplaced { index } => {
            tracing::info!(%index, "snapshot installed: this server answers reads again");
        }
        Notice::StatesDiffer => tracing::error!(
            "the servers' data differs, and no majority agrees: requests are refused until one does \
             (docs/troubleshooting.md, \"Data differs\")"
        ),
        Notice::StatesAgree => {
            tracing::info!("a majority agrees with this server's data: requests are accepted again")
        }
        Notice::SpaceLow(space) => {
            tracing::warn!(
                free_bytes = space.free_bytes,
                required_bytes = space.required_bytes(),
                "the disk is nearly full: writes that need space are refused unless a majority has room; free some space, or delete keys"
            );
        }
        Notice::Stalled(stall) => tracing::error!("this server is stuck, and not ready: {stall}"),
        Notice::StallEnded => tracing::info!("this server is no longer stuck"),
        // The refusal that follows has the details.
        Notice::Raft(Raft::Contradicted { .. }) => {}
        Notice::Refusing(Unready::Conflict(conflict)) => tracing::error!("{conflict}"),
        Notice::Refusing(reason) => tracing::warn!("this server sends its clients away: {reason}"),
        Notice::RefusalEnded => tracing::info!("this server no longer sends its clients away"),
        Notice::HistoriesDiffer { peer } => {
            tracing::error!(
                %peer,
                "this server and the peer have committed different entries, so they ignore each other: keep the data of \
                 both (docs/copies.md, \"After a rollback\")"
            );
        }
        Notice::StateGivenUp { copy_bytes } => {
            tracing::warn!(
                copy_bytes,
                "a snapshot does not fit beside this server's outdated data: it deletes that first, since a majority \
                 has later data"
            );
        }
        Notice::GivingWay { to, reason } => tracing::warn!(%to, "this server gives up leadership: {reason}"),
        Notice::SpaceEnough(space) => {
            tracing::info!(
                free_bytes = space.free_bytes,
                required_bytes = space.required_bytes(),
                "disk space is available again"
            );
        }
    }
}
