//! A cluster, with the tools that inject faults.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use fastrand::Rng;
use raftmap_local_cluster::{CLIENT, LocalCluster};
use raftmap_node::survey;
use raftmap_raft::NodeId;

use crate::error::{Failure, machine_error};
use crate::etcd_clients::EtcdPorts;
use crate::links::Links;
use crate::nemesis::{Class, Fault, Target, pick};
use crate::shim::{Shim, SystemFault};
use crate::volumes::Volumes;

/// How long to look for a leader.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(300);

/// The maximum time until a server notices a failed disk: it checks the state machine once a second.
const DETECTION_TIME: Duration = Duration::from_millis(1_500);

/// The last log line of a removed server contains this text.
const REMOVED: &str = "was removed from the cluster";

/// The exit code of a server that cannot continue.
const EXIT_CODE_STOPPED: i32 = 5;

pub(crate) struct Rig {
    pub(crate) cluster: LocalCluster,
    pub(crate) links: Links,
    pub(crate) shim: Option<Shim>,
    pub(crate) volumes: Option<Volumes>,
    /// Set if the servers open their etcd ports.
    pub(crate) etcd_ports: Option<EtcdPorts>,
    /// Servers that were killed and must be started again.
    pub(crate) killed: BTreeSet<NodeId>,
    /// Servers that may exit, since their disk fails or is full.
    pub(crate) may_exit: BTreeSet<NodeId>,
    /// How many times a server exited for that reason.
    pub(crate) exits: u64,
    /// Servers that are being removed. They may exit, and must log the reason.
    pub(crate) leaving: BTreeSet<NodeId>,
    /// A server whose data directory is being created.
    pub(crate) joining: Option<NodeId>,
}

impl Rig {
    /// Creates a rig whose servers have not been started yet. They count as killed, so that [`Self::recover`] starts
    /// them.
    pub(crate) fn new(
        cluster: LocalCluster,
        links: Links,
        shim: Option<Shim>,
        volumes: Option<Volumes>,
    ) -> Self {
        Self {
            killed: cluster.ids().into_iter().collect(),
            cluster,
            links,
            shim,
            volumes,
            etcd_ports: None,
            may_exit: BTreeSet::new(),
            exits: 0,
            leaving: BTreeSet::new(),
            joining: None,
        }
    }

    /// Injects a fault. Returns the affected servers.
    pub(crate) async fn inject(&mut self, fault: &Fault) -> Result<Vec<NodeId>, Failure> {
        let ids = self.targets(fault).await?;
        self.inject_at(fault, &ids).await?;
        Ok(ids)
    }

    /// The servers that a fault would affect.
    pub(crate) async fn targets(&mut self, fault: &Fault) -> Result<Vec<NodeId>, Failure> {
        let present = self.present();
        let ids = match fault.target {
            Target::Leader => vec![self.leader().await?.or(present.first().copied()).unwrap_or_default()],
            Target::Some(count) => {
                Rng::with_seed(fault.random).choose_multiple(present.iter().copied(), count)
            }
            Target::All => present.clone(),
        };
        Ok(ids.into_iter().filter(|id| present.contains(id)).collect())
    }

    pub(crate) async fn inject_at(&mut self, fault: &Fault, ids: &[NodeId]) -> Result<(), Failure> {
        if fault.class == Class::Power {
            self.block_syncs(fault, ids).await?;
        }
        for id in ids {
            self.inject_one(fault, *id)?;
        }
        if fault.class == Class::Power {
            let cut = |volumes: &Volumes| volumes.cut_power(ids);
            self.volumes.as_ref().map_or(Ok(()), cut).map_err(machine_error("cut the power of a server"))?;
        }
        Ok(())
    }

    /// Servers that are running, or that will be started again.
    fn present(&mut self) -> Vec<NodeId> {
        let ids = self.cluster.ids().into_iter();
        ids.filter(|id| self.killed.contains(id) || self.cluster.is_running(*id)).collect()
    }

    /// Blocks the syncs of these servers for a moment, so that a power failure has unsynced writes to lose.
    async fn block_syncs(&self, fault: &Fault, ids: &[NodeId]) -> Result<(), Failure> {
        const BLOCKED_MS: u64 = 60_000;
        for id in ids {
            self.set_fault(*id, SystemFault::Slow(BLOCKED_MS))?;
        }
        tokio::time::sleep(Duration::from_millis(fault.random % 150)).await;
        Ok(())
    }

    /// Injects a network fault again, because ending any network fault heals all links.
    pub(crate) fn reapply(&mut self, fault: &Fault, ids: &[NodeId]) -> Result<(), Failure> {
        if matches!(fault.class, Class::Partition | Class::OneWay | Class::SlowLinks) {
            self.remaining(ids).into_iter().try_for_each(|id| self.inject_one(fault, id))?;
        }
        Ok(())
    }

    fn inject_one(&mut self, fault: &Fault, id: NodeId) -> Result<(), Failure> {
        let Fault { class, random, .. } = *fault;
        match class {
            Class::Kill | Class::Power => {
                if self.cluster.is_running(id) {
                    self.cluster.kill(id)?;
                    self.killed.insert(id);
                }
            }
            Class::Pause => {
                if self.cluster.is_running(id) {
                    self.cluster.pause(id)?;
                }
            }
            Class::Partition => self.links.isolate(id)?,
            Class::OneWay => {
                if let Some(receiver) = self.receiver(fault, id) {
                    self.links.mute(id, receiver)?;
                }
            }
            Class::SlowLinks => {
                let delay = Duration::from_millis(20 + random % 300);
                self.links.with_proxies(|network| network.slow(id, delay));
            }
            Class::Disconnect => self.links.with_proxies(|network| network.cut(id)),
            Class::SlowDisk => self.set_fault(id, SystemFault::Slow(pick(random, &[30, 300, 1_500])))?,
            Class::BadReads => {
                self.set_fault(id, pick(random, &[SystemFault::HangingReads, SystemFault::SlowReads(20)]))?
            }
            Class::DiskError => {
                self.may_exit.insert(id);
                self.set_fault(
                    id,
                    pick(
                        random,
                        &[SystemFault::Sync, SystemFault::Write, SystemFault::Full, SystemFault::Short],
                    ),
                )?;
            }
            Class::SlowApplying => {
                self.set_fault(id, SystemFault::SlowApplying(pick(random, &[1_000, 60_000])))?
            }
            // Below the reserve; in the first case also below the half at which a follower stops.
            Class::SmallDisk => self.fill_disk(id, pick(random, &[30 << 20, 60 << 20]))?,
            Class::FullDisk => {
                self.may_exit.insert(id);
                self.fill_disk(id, 1 << 20)?;
            }
            Class::Clock => {
                let by_ms = pick(random, &[2_000, -2_000, 3_600_000, -3_600_000]);
                self.set_fault(id, SystemFault::Clock(by_ms))?;
            }
            Class::Members | Class::Twins => {}
            _ => unreachable!("{class} requires --hosts"),
        }
        Ok(())
    }

    /// The server that does not get the messages of `sender`, if the fault is one-way.
    pub(crate) fn receiver(&self, fault: &Fault, sender: NodeId) -> Option<NodeId> {
        let others: Vec<NodeId> = self.cluster.ids().into_iter().filter(|id| *id != sender).collect();
        (fault.class == Class::OneWay && !others.is_empty()).then(|| pick(fault.random, &others))
    }

    /// The affected servers that are still members, since some may have been removed.
    fn remaining(&self, ids: &[NodeId]) -> Vec<NodeId> {
        self.cluster.ids().into_iter().filter(|id| ids.contains(id)).collect()
    }

    /// Ends a fault.
    pub(crate) fn end_fault(&mut self, fault: &Fault, ids: &[NodeId]) -> Result<(), Failure> {
        for id in self.remaining(ids) {
            match fault.class {
                Class::Kill => self.start_again(id)?,
                Class::Power => {
                    self.clear_faults(id)?;
                    self.start_again(id)?;
                }
                Class::Pause => self.resume(id)?,
                Class::Partition | Class::OneWay | Class::SlowLinks => self.links.heal()?,
                Class::Disconnect | Class::Members | Class::Twins => {}
                Class::SlowDisk | Class::BadReads | Class::SlowApplying | Class::Clock => {
                    self.clear_faults(id)?
                }
                Class::SmallDisk => self.free_disk(id)?,
                Class::DiskError | Class::FullDisk => {
                    self.clear_faults(id)?;
                    self.free_disk(id)?;
                    self.start_again(id)?;
                }
                class => unreachable!("{class} requires --hosts"),
            }
        }
        Ok(())
    }

    /// Ends all faults.
    pub(crate) fn end_faults(&mut self) -> Result<(), Failure> {
        self.links.heal()?;
        let ids: Vec<NodeId> =
            self.cluster.ids().into_iter().filter(|id| self.joining != Some(*id)).collect();
        for id in ids {
            self.clear_faults(id)?;
            self.free_disk(id)?;
            self.resume(id)?;
            self.start_again(id)?;
        }
        Ok(())
    }

    /// Ends all faults, and waits until every remaining server accepts requests.
    pub(crate) async fn recover(&mut self) -> Result<(), Failure> {
        self.end_faults()?;
        if !self.may_exit.is_empty() {
            tokio::time::sleep(DETECTION_TIME).await;
        }
        for id in self.cluster.ids() {
            // A server whose disk failed may have exited meanwhile.
            self.start_again(id)?;
            if !self.leaving.contains(&id) {
                self.cluster.wait_ready(id).await?;
            }
        }
        self.killed.clear();
        self.may_exit.clear();
        Ok(())
    }

    /// Kills all servers, and discards their unsynced writes if possible.
    pub(crate) fn power_off(&mut self) -> Result<(), Failure> {
        self.cluster.kill_all()?;
        let ids = self.cluster.ids();
        self.killed.extend(&ids);
        let cut = |volumes: &Volumes| volumes.cut_power(&ids);
        self.volumes.as_ref().map_or(Ok(()), cut).map_err(machine_error("cut the power of a server"))
    }

    /// Starts a server, unless it is running or has exited after its removal. Fails if it exited unexpectedly, or logged
    /// an internal error.
    pub(crate) fn start_again(&mut self, id: NodeId) -> Result<(), Failure> {
        if self.cluster.is_running(id) {
            return Ok(());
        }
        if !self.killed.remove(&id) {
            let last_line = self.last_log_line(id);
            if self.leaving.contains(&id) && last_line.contains(REMOVED) {
                return Ok(());
            }
            self.exits += 1;
            if !self.may_exit.contains(&id) || last_line.contains("please report it") {
                return Err(Failure::Unexpected { id, last_line });
            }
        }
        let shim = self.shim.clone();
        let mut preloaded = Ok(());
        let etcd_address = self.etcd_ports.as_mut().map(|ports| ports.address(id)).transpose()?;
        self.cluster.spawn(id, |command| {
            command.args(etcd_address.map(|address| format!("--etcd-listen={address}")));
            preloaded = shim.map_or(Ok(()), |shim| shim.preload(&id.to_string(), command));
        })?;
        preloaded.map_err(machine_error("preload a server"))
    }

    fn resume(&mut self, id: NodeId) -> Result<(), Failure> {
        if self.cluster.is_running(id) {
            self.cluster.resume(id)?;
        }
        Ok(())
    }

    fn set_fault(&self, id: NodeId, fault: SystemFault) -> Result<(), Failure> {
        let inject = |shim: &Shim| shim.inject(&id.to_string(), fault);
        self.shim.as_ref().map_or(Ok(()), inject).map_err(machine_error("inject a fault"))
    }

    fn clear_faults(&self, id: NodeId) -> Result<(), Failure> {
        let clear = |shim: &Shim| shim.clear(&id.to_string());
        self.shim.as_ref().map_or(Ok(()), clear).map_err(machine_error("end a fault"))
    }

    fn fill_disk(&self, id: NodeId, free_bytes: u64) -> Result<(), Failure> {
        let fill = |volumes: &Volumes| volumes.fill(id, free_bytes);
        self.volumes.as_ref().map_or(Ok(()), fill).map_err(machine_error("fill the disk of a server"))
    }

    fn free_disk(&self, id: NodeId) -> Result<(), Failure> {
        let empty = |volumes: &Volumes| volumes.empty(id);
        self.volumes.as_ref().map_or(Ok(()), empty).map_err(machine_error("free the disk of a server"))
    }

    /// The last line of a server's log.
    fn last_log_line(&self, id: NodeId) -> String {
        self.cluster.log_text(id).lines().next_back().unwrap_or_default().to_owned()
    }

    /// The leader, if a server reports one.
    pub(crate) async fn leader(&self) -> Result<Option<NodeId>, Failure> {
        let tls = self.cluster.tls(CLIENT)?;
        Ok(survey::ask(&self.cluster.endpoints(), &tls.into(), SURVEY_TIMEOUT).await.leader)
    }

    /// Prepares another server, and returns the command that creates its data directory: `raftmap init --join`.
    pub(crate) fn prepare_join(&mut self) -> Result<Command, Failure> {
        let Self { cluster, links, volumes, .. } = self;
        let (id, init) = cluster.prepare_join(|member| links.add(member))?;
        let dir = cluster.data_dir(id);
        let add = |volumes: &mut Volumes| volumes.add(id, &dir);
        volumes.as_mut().map_or(Ok(()), add).map_err(machine_error("create a disk image"))?;
        self.joining = Some(id);
        Ok(init)
    }

    /// Starts a new server.
    pub(crate) fn start_new(&mut self, id: NodeId) -> Result<(), Failure> {
        self.joining = None;
        self.killed.insert(id);
        self.start_again(id)
    }

    /// Removes a server that never became a member.
    pub(crate) fn discard(&mut self, id: NodeId) -> Result<(), Failure> {
        if self.joining == Some(id) {
            self.joining = None;
        } else {
            // `start_again` fails if the server has exited unexpectedly.
            self.start_again(id)?;
            self.cluster.kill(id)?;
        }
        self.forget(id)
    }

    /// Waits until a removed server exits, and checks that it logs the reason.
    pub(crate) async fn wait_removed(&mut self, id: NodeId) -> Result<(), Failure> {
        let status = self.cluster.wait_exit(id).await?;
        let last_line = self.last_log_line(id);
        if status.code() != Some(EXIT_CODE_STOPPED) || !last_line.contains(REMOVED) {
            return Err(Failure::WrongExit { id, status, last_line });
        }
        self.leaving.remove(&id);
        self.forget(id)
    }

    fn forget(&mut self, id: NodeId) -> Result<(), Failure> {
        self.cluster.leave(id)?;
        self.killed.remove(&id);
        self.may_exit.remove(&id);
        self.links.forget(id)?;
        if let Some(ports) = &mut self.etcd_ports {
            ports.forget(id);
        }
        let forget = |volumes: &mut Volumes| volumes.forget(id);
        self.volumes.as_mut().map_or(Ok(()), forget).map_err(machine_error("remove a disk image"))
    }
}
