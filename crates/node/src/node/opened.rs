//! Opens the log and the state machine when a node starts.
//!
//! If the state machine is older than the base after a restart, the server moves it aside, keeps voting, and fetches a
//! snapshot. If the directory of the state machine is missing, the server counts as damaged.

use std::path::Path;
use std::time::Duration;

use raftmap_client::with_causes;
use raftmap_log::{Identity, Log, RealDisk, Recovered, Repair};
use raftmap_raft::{LogIndex, StateId};
use raftmap_replica::copies::Standing;
use raftmap_replica::{
    FoundState, JoinState, LogSize, Replica, ReplicaConfig, StateWorker, is_alone, member_of, restore,
};
use raftmap_state::{ClusterIdentity, StateError, StateMachine};
use raftmap_state_disk::DiskEngine;

use super::origin::Origin;
use super::{NodeConfig, NodeOptions, StartFailure};
use crate::access::tls::config::Credentials;
use crate::random::random_u64;
use crate::runtime::{StateDirs, StateHandle, StateSlot, millis};

/// How long the log is kept for an offline server. A machine restarts within this time.
const OFFLINE_LOG_RETENTION: Duration = Duration::from_secs(60);

/// Delay before a state machine that seems damaged is opened again.
const REOPEN_DELAY: Duration = Duration::from_secs(2);

/// The opened data of a node.
pub(super) struct Opened {
    pub(super) log: Log<RealDisk>,
    pub(super) identity: Identity,
    pub(super) dirs: StateDirs,
    /// The state machine that the log names.
    pub(super) current: StateId,
    pub(super) state: StateSlot,
    pub(super) worker: StateWorker<DiskEngine>,
    pub(super) replica: Replica,
    pub(super) origin: Origin,
    pub(super) is_copy: bool,
    /// Whether the replica would form an empty cluster by itself.
    pub(super) founds_alone: bool,
    /// How far the data reaches, if the directory is an intact copy.
    pub(super) as_copy: Option<Standing>,
}

impl Opened {
    pub(super) fn open(config: &NodeConfig, options: &NodeOptions) -> Result<Self, StartFailure> {
        let (mut log, recovered) = Log::open(RealDisk, &config.data_dir, &config.log)?;
        let has_etcd_trust = recovered.identity.has_etcd_trust();
        if has_etcd_trust != options.etcd_trust.is_some() {
            let command = if has_etcd_trust { "raftmap etcd" } else { "raftmap serve" };
            let reason =
                format!("this cluster has another kind of trust: start its servers with `{command}`");
            return Err(StartFailure::Setting(reason));
        }
        match &recovered.repair {
            Repair::Clean => {}
            Repair::TornTailCut { segment, offset, aside } => {
                tracing::warn!(
                    segment,
                    offset,
                    aside,
                    "a crash interrupted the last write to the log; it was never acknowledged and is removed"
                );
            }
            Repair::Damaged(damage) => tracing::error!("{damage}"),
        }
        let identity = recovered.identity.clone();
        let dirs = StateDirs::new(&config.data_dir);
        let current = recovered.base.as_ref().map_or(StateId(0), |base| base.state);
        let OpenedState { engine, machine, found } = open_state(config, &dirs, current, &recovered)?;
        let worker = StateWorker::new(machine)?;
        let reader = worker.machine().reader().with_value_limit(config.limits.value_bytes_max);
        let state = StateSlot::new(StateHandle::new(reader, engine));
        let restored = restore(&mut log, &recovered, found)?;
        let join_state = JoinState::of(&recovered);
        let is_new = join_state.is_new();
        let founds_alone = join_state == JoinState::Alone && identity.restored_from().is_none();
        if is_new {
            tracing::info!(
                "this server is new: it does not vote until its cluster has formed, or a leader accepts it"
            );
            if identity.restored_from().is_some() {
                tracing::info!(
                    "if a listed member will never start, restore again with only those that exist"
                );
            }
        } else if restored.hard_state.damaged {
            tracing::error!(
                "this server may have lost acknowledged entries: it does not vote until a leader has sent them again"
            );
        }
        if restored.applied < restored.base.index {
            tracing::error!(
                "the state machine is missing or outdated: this server answers no reads until it has \
                 installed a snapshot"
            );
        }
        let (size, view) = (LogSize::of(&recovered), worker.view());
        let replica_config = ReplicaConfig {
            join_state,
            applied_before: recovered.applied,
            ..replica_config(config, &identity)?
        };
        let replica = Replica::new(replica_config, restored, size, view);
        let listed = options.members.iter().find(|member| member.node == identity.node());
        let advertised = options.etcd_trust.as_ref().map(|trust| &*trust.advertised);
        let given = advertised.or(listed.map(|own| &*own.peer_address));
        let origin = Origin::of(&config.data_dir, config.log.group, has_etcd_trust, given)
            .map_err(StartFailure::StateDirs)?;
        // A new server has promised nothing, and its cluster may need it to form.
        if !is_new {
            notice_move(&origin, &replica, &identity)?;
        }
        let is_copy = origin.is_copy() == Some(true);
        let served = recovered.applied.unwrap_or_default().max(worker.machine().applied());
        let as_copy = Standing::of_copy(&replica.status().raft, served).filter(|_| is_copy);
        Ok(Self {
            log,
            identity,
            dirs,
            current,
            state,
            worker,
            replica,
            origin,
            is_copy,
            founds_alone,
            as_copy,
        })
    }
}

/// Records the directory as a copy if its server has moved. That comes before the replica runs, so no crash undoes it.
fn notice_move(origin: &Origin, replica: &Replica, identity: &Identity) -> Result<(), StartFailure> {
    let published = replica.status().member_addresses;
    let published = published.iter().find(|member| member.node_id == identity.node());
    let logged = published.map(|own| &*own.peer_address).or(identity.own().map(|own| &*own.peer_address));
    if let Some(last) = origin.notice_move(logged).map_err(StartFailure::StateDirs)? {
        tracing::warn!(
            "this server last ran at {last}: at another address, its data directory counts as a copy"
        );
    }
    Ok(())
}

pub(super) fn cluster_name(config: &NodeConfig, identity: &Identity) -> String {
    let certified = config.tls.as_ref().and_then(|files| Credentials::load(files).ok()?.identity().ok());
    certified.map_or_else(|| format!("{:x}", identity.cluster() >> 64), |own| own.cluster.to_string())
}

fn replica_config(config: &NodeConfig, identity: &Identity) -> Result<ReplicaConfig, StartFailure> {
    let random = || {
        random_u64().map_err(|error| StartFailure::Setting(format!("cannot read random numbers: {error}")))
    };
    let (seed, id) = (random()?, u128::from(random()?) << 64 | u128::from(random()?));
    let (election_ticks, heartbeat_ticks) =
        (config.ticks(config.election_timeout), config.ticks(config.heartbeat));
    let defaults = raftmap_raft::Config::new(identity.node(), seed);
    let raft = raftmap_raft::Config {
        election_ticks,
        heartbeat_ticks,
        disk_stall_ticks: 10 * election_ticks,
        max_command_bytes: config.log.entry_bytes_max,
        max_inflight_bytes: crate::memory::scaled(defaults.max_inflight_bytes),
        ..defaults
    };
    Ok(ReplicaConfig {
        proposed_identity: Some(ClusterIdentity { id, name: cluster_name(config, identity) }),
        requests_max: config.requests_max,
        clock_skew_max_ms: millis(config.clock_skew_max),
        compaction: config.compaction_of(identity.node()),
        log_share_bytes_max: 16 * crate::memory::limit_bytes() as u64,
        retention_ticks: config.ticks(OFFLINE_LOG_RETENTION),
        scan_every_ms: config.scan_every.map(millis),
        ..ReplicaConfig::new(raft, member_of(identity))
    })
}

/// The state machine that the log names.
struct OpenedState {
    engine: DiskEngine,
    machine: StateMachine<DiskEngine>,
    found: FoundState,
}

/// Opens the state machine that the log refers to, and removes all others. If it has fewer entries than the log
/// requires, or if its files are damaged, it is moved aside and replaced with an empty one.
fn open_state(
    config: &NodeConfig,
    dirs: &StateDirs,
    current: StateId,
    recovered: &Recovered,
) -> Result<OpenedState, StartFailure> {
    let disk = StartFailure::StateDirs;
    dirs.keep_only(current).map_err(disk)?;
    let path = dirs.path(current);
    let suspect = dirs.is_suspect().map_err(disk)?;
    // If it is suspect and missing, a crash may have come right after its files were moved aside.
    let exists = suspect || dirs.exists(current).map_err(disk)?;
    let found = |applied| if exists { FoundState::Present(applied) } else { FoundState::Missing };
    if suspect {
        tracing::warn!("the state machine may have caused the last failure: verifying all of its files");
    }
    let alone = is_alone(recovered);
    let problem = match open_twice(config, &path, suspect) {
        Ok((engine, machine)) => {
            let applied = machine.applied();
            // An index of 0 means that an earlier start has already replaced it with an empty one.
            if recovered.is_state_complete(applied.index) || alone || applied.index == LogIndex(0) {
                dirs.clear().map_err(disk)?;
                return Ok(OpenedState { engine, machine, found: found(applied) });
            }
            format!("it ends at index {}, but had later entries on disk before", applied.index)
        }
        Err(StateError::Engine(error)) if error.is_damage() => {
            let reason = with_causes(&error);
            if alone || is_only_voter(recovered) {
                return Err(StartFailure::StateDamaged { reason });
            }
            reason
        }
        Err(error) => return Err(error.into()),
    };
    dirs.suspect().map_err(disk)?;
    let aside = dirs.set_aside(current).map_err(disk)?;
    tracing::error!(reason = problem, aside = %aside.display(), "the state machine is damaged or incomplete: its files are moved aside");
    let (engine, machine) = open_engine(config, &path, false)?;
    dirs.clear().map_err(disk)?;
    let applied = machine.applied();
    Ok(OpenedState { engine, machine, found: found(applied) })
}

/// Whether no other server votes. Learners may not have copied the data yet.
fn is_only_voter(recovered: &Recovered) -> bool {
    let membership = recovered.memberships.last().map(|(_, membership)| membership);
    let membership = membership.or(recovered.base.as_ref().map(|base| &base.membership));
    let own = recovered.identity.node();
    membership.is_some_and(|membership| {
        membership.all().into_iter().all(|id| id == own || !membership.is_voter(id))
    })
}

/// Opens a state machine, and tries again if it seems damaged: a disk that is unreadable for a moment, perhaps on all
/// servers at once, is no reason to discard the state.
fn open_twice(
    config: &NodeConfig,
    path: &Path,
    suspect: bool,
) -> Result<(DiskEngine, StateMachine<DiskEngine>), StateError> {
    match open_engine(config, path, suspect) {
        Err(StateError::Engine(error)) if error.is_damage() => {
            tracing::warn!(error = with_causes(&error), "the state machine looks damaged: checking it again");
            std::thread::sleep(REOPEN_DELAY);
            open_engine(config, path, suspect)
        }
        opened => opened,
    }
}

/// Opens a state machine. If it is suspect, all of its files are verified.
fn open_engine(
    config: &NodeConfig,
    path: &Path,
    suspect: bool,
) -> Result<(DiskEngine, StateMachine<DiskEngine>), StateError> {
    let engine = DiskEngine::open(path, config.engine)?;
    // Damaged values are repaired, or fail alone, while the server runs.
    if suspect
        && let Err(error) = engine.file_check().advance(u64::MAX)
        && !error.is_bad_value()
    {
        return Err(error.into());
    }
    let mut machine = StateMachine::open(engine.clone(), config.log.group)?;
    machine.keep_changes(config.watch_bytes);
    Ok((engine, machine))
}
