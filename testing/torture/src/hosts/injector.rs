//! Starts and ends the faults of a round, and tells the judge.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::task::JoinSet;

use super::cluster::Cluster;
use super::conditions::{Conditions, DiskCopy, Effect, others};
use super::host::{COPY, Host, SERVERS};
use super::monitors::{Load, SharedJudge, observe};
use super::names::NameFault;
use super::network::PINGS_MS;
use super::plan::{Fault, Plan, Target};
use super::ports::PORTS;
use super::rule::Rule;
use crate::neighbors::Port;
use crate::nemesis::{Class, pick};
use crate::shim::SystemFault;

/// The default of `--value-bytes-max`.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// A fault that is in effect.
#[derive(Default)]
struct Active {
    effects: Vec<Effect>,
    system_faults: Vec<(Host, SystemFault)>,
    killed: Vec<Host>,
    paused: Vec<Host>,
    load: JoinSet<()>,
    /// The parameters, for the report.
    details: String,
}

pub(super) struct Injector<'a> {
    pub(super) cluster: Cluster<'a>,
    pub(super) judge: SharedJudge,
    pub(super) monitors: JoinSet<()>,
    /// By their index in the plan.
    active: BTreeMap<usize, Active>,
    conditions: Conditions,
    /// Servers that have exited by themselves. They stay down.
    exited: Vec<Host>,
    /// The servers whose disks were rolled back, and when.
    pub(super) rollbacks: Vec<(Host, Instant)>,
    /// What was done, and when.
    pub(super) events: Vec<String>,
}

impl<'a> Injector<'a> {
    pub(super) fn new(cluster: Cluster<'a>, judge: SharedJudge, monitors: JoinSet<()>) -> Self {
        let conditions = judge.lock().conditions.clone();
        Self {
            cluster,
            judge,
            monitors,
            active: BTreeMap::new(),
            conditions,
            exited: Vec::new(),
            rollbacks: Vec::new(),
            events: Vec::new(),
        }
    }

    fn note(&mut self, event: &str) {
        let time = self.judge.lock().time(Instant::now());
        self.events.push(format!("{time} {event}"));
    }

    /// Makes the network and the judge follow the active faults.
    fn publish(&mut self) -> io::Result<()> {
        let effects = self.active.values().flat_map(|active| active.effects.iter().copied());
        self.conditions.effects = effects.chain(self.exited.iter().map(|host| Effect::Down(*host))).collect();
        self.conditions.settle();
        self.judge.lock().faults_changed(Instant::now(), self.conditions.clone());
        self.cluster.site.network.apply(&self.conditions)
    }

    pub(super) fn begin(&mut self, plan: &Plan, index: usize) -> io::Result<()> {
        let fault = &plan.faults[index];
        let leader = self.leader();
        let hosts = match fault.target {
            Target::Leader => vec![leader],
            Target::FirstFollower => vec![others(leader)[0]],
            Target::SecondFollower => vec![others(leader)[1]],
            Target::Followers => others(leader).to_vec(),
            Target::All => SERVERS.to_vec(),
        };
        let mut active = Active::default();
        match fault.class {
            Class::LargeValues | Class::BulkLoad => self.add_load(&mut active, plan, fault),
            _ => hosts.iter().for_each(|host| add_effects(&mut active, fault, *host, leader)),
        }
        let names: Vec<String> = hosts.iter().map(Host::to_string).collect();
        let role = if fault.target == Target::Leader { " (leader)" } else { "" };
        self.note(&format!("{} {}{role}{}", fault.class, names.join("+"), active.details));
        self.active.insert(index, active);
        self.conditions.has_rollback |= fault.class == Class::Rollback;
        // The judge must know of a fault before it can see the consequences.
        self.publish()?;
        let active = &self.active[&index];
        active
            .system_faults
            .iter()
            .try_for_each(|(host, fault)| self.cluster.site.shim.inject(&host.to_string(), *fault))?;
        active.paused.iter().try_for_each(|host| self.cluster.signal(*host, Signal::STOP))?;
        active.killed.iter().try_for_each(|host| self.cluster.kill(*host))?;
        match fault.class {
            Class::Power => hosts.iter().try_for_each(|host| self.cluster.cut_power(*host)),
            Class::Rollback => self.roll_back(hosts[0]),
            Class::DiskCopy if self.conditions.copy.is_none() => self.start_copy(hosts[0], fault.random),
            _ => Ok(()),
        }
    }

    /// The server that leads, or whose copy does.
    fn leader(&self) -> Host {
        let leader = self.judge.lock().leader();
        self.conditions.copy.filter(|_| leader == COPY).map_or(leader, |copy| copy.original)
    }

    fn add_load(&self, active: &mut Active, plan: &Plan, fault: &Fault) {
        let mut load = Load {
            port: Port::Client,
            clients: 4,
            keys_per_request: 200,
            value_bytes: 100,
            pause: Duration::ZERO,
        };
        if fault.class == Class::LargeValues {
            let port = pick(fault.random, &PORTS);
            // A request can have 4 MiB, but would take a slow link longer than a stage lasts.
            let is_full = port == Port::Client && !plan.has(&[Class::Loss, Class::Bandwidth]);
            let pause = Duration::from_millis(if is_full { 600 } else { 200 });
            let (keys_per_request, value_bytes) =
                if is_full { (4, VALUE_BYTES_MAX - 100) } else { (1, VALUE_BYTES_MAX) };
            load = Load { port, clients: 1, keys_per_request, value_bytes, pause };
            active.details = format!(" {keys_per_request} MiB on the {port:?} port");
        }
        active.effects.push(Effect::Load { bytes: load.clients as u64 * load.request_bytes() });
        active.load = load.start(&self.cluster.site.ports, &self.judge);
    }

    fn roll_back(&mut self, host: Host) -> io::Result<()> {
        self.cluster.kill(host)?;
        self.rollbacks.push((host, Instant::now()));
        self.cluster.roll_back(host)?;
        self.start_unless_down(host)
    }

    fn start_copy(&mut self, original: Host, random: u64) -> io::Result<()> {
        let isolated = others(original).into_iter().find(|host| self.conditions.has(Effect::Isolated(*host)));
        let neighbor = isolated.unwrap_or(pick(random, &others(original)));
        self.conditions.copy = Some(DiskCopy { original, neighbor, may_be_member: false });
        self.publish()?;
        self.cluster.copy_disk(original)?;
        observe(&mut self.monitors, &self.cluster.ports(COPY), &self.judge);
        self.cluster.start(COPY)
    }

    /// Ends these faults together, if they are active.
    pub(super) fn end(&mut self, plan: &Plan, indexes: &[usize]) -> io::Result<()> {
        let mut ended = Vec::new();
        for index in indexes {
            let class = plan.faults[*index].class;
            ended.extend(self.active.remove(index).map(|active| (class, active)));
        }
        // What happens to a disk has no end.
        ended.retain(|(class, _)| !matches!(class, Class::DiskCopy | Class::Rollback));
        if ended.is_empty() {
            return Ok(());
        }
        let names: Vec<String> = ended.iter().map(|(class, _)| class.to_string()).collect();
        self.note(&format!("end of {}", names.join(" and ")));
        self.publish()?;
        for (_, active) in ended {
            for (host, fault) in active.system_faults {
                self.cluster.site.shim.end(&host.to_string(), fault)?;
            }
            active.paused.iter().try_for_each(|host| self.cluster.signal(*host, Signal::CONT))?;
            active.killed.iter().try_for_each(|host| self.start_unless_down(*host))?;
        }
        Ok(())
    }

    fn start_unless_down(&mut self, host: Host) -> io::Result<()> {
        let is_killed = self.active.values().any(|active| active.killed.contains(&host));
        if is_killed || self.exited.contains(&host) || self.cluster.running().contains(&host) {
            return Ok(());
        }
        self.conditions.without_addresses.insert(host);
        self.publish()?;
        self.cluster.start(host)
    }

    /// Looks for servers that have exited. Only a copy may, or the original that it has replaced.
    pub(super) fn check_exits(&mut self) -> io::Result<()> {
        for host in self.cluster.take_exits() {
            self.note(&format!("server {host} exits"));
            self.exited.push(host);
            let is_replaced =
                self.conditions.copy.is_some_and(|copy| copy.original == host && copy.may_be_member);
            if host != COPY && !is_replaced {
                let log = self.cluster.log_text(host);
                let text = format!("server {host} exited: {}", log.lines().next_back().unwrap_or_default());
                self.judge.lock().violated(Rule::NoCrash, Some(host), text);
            }
            self.publish()?;
        }
        Ok(())
    }

    /// The member that a host runs.
    pub(super) fn member_on(&self, host: Host) -> Host {
        self.conditions.copy.filter(|_| host == COPY).map_or(host, |copy| copy.original)
    }
}

/// Adds what a fault does to one host.
fn add_effects(active: &mut Active, fault: &Fault, host: Host, leader: Host) {
    let random = fault.random;
    // A follower's link to the leader matters most.
    let partner = if host == leader { pick(random, &others(host)) } else { leader };
    let mut with_shim = |effect: Option<Effect>, fault: SystemFault| {
        active.system_faults.push((host, fault));
        (effect.into_iter().collect(), format!(" {fault:?}"))
    };
    let impaired = Some(Effect::Impaired(host));
    let (effects, details): (Vec<Effect>, String) = match fault.class {
        Class::Kill | Class::Power => {
            active.killed.push(host);
            (vec![Effect::Down(host)], String::new())
        }
        Class::Pause => {
            active.paused.push(host);
            (vec![Effect::Down(host)], String::new())
        }
        Class::Partition => (vec![Effect::Isolated(host)], String::new()),
        Class::BlackHole => (vec![Effect::BlackHole(host)], String::new()),
        Class::OneWay => (vec![Effect::Muted { from: host, to: partner }], format!(" to {partner}")),
        Class::Firewall => match random % 4 {
            0 => (others(host).map(|from| Effect::NoDial { from, to: host }).to_vec(), " inbound".to_owned()),
            1 => (others(host).map(|to| Effect::NoDial { from: host, to }).to_vec(), " outbound".to_owned()),
            _ => (vec![Effect::NoDial { from: host, to: partner }], format!(" to {partner}")),
        },
        Class::Loss => {
            let per_mille = pick(random, &[2, 5, 5, 10]);
            (vec![Effect::Loss { host, per_mille }], format!(" {} %", f64::from(per_mille) / 10.0))
        }
        Class::Delay => {
            let ping_ms = pick(random, &PINGS_MS);
            (vec![Effect::Delay { host, ping_ms }], format!(" ping {ping_ms} ms"))
        }
        Class::Bandwidth => {
            let mbit = pick(random, &[8, 8, 20, 50]);
            (vec![Effect::Bandwidth { host, mbit }], format!(" {mbit} Mbit/s"))
        }
        Class::NameServers => {
            let fault = pick(
                random,
                &[NameFault::BothGone, NameFault::BothGone, NameFault::FirstGone, NameFault::Slow],
            );
            (vec![Effect::Names(fault)], format!(" {fault:?}"))
        }
        Class::SlowDisk => with_shim(impaired, SystemFault::Slow(pick(random, &[30, 300, 1_500]))),
        Class::BadReads => {
            with_shim(impaired, pick(random, &[SystemFault::HangingReads, SystemFault::SlowReads(20)]))
        }
        Class::SlowApplying => with_shim(impaired, SystemFault::SlowApplying(pick(random, &[1_000, 60_000]))),
        Class::SlowFollowers => {
            // A leader needs 0.3 s to notice. The followers must be able to apply the writes of that time within a stage.
            with_shim(Some(Effect::Throttled(host)), SystemFault::Throttled(pick(random, &[50, 80])))
        }
        Class::Clock => {
            with_shim(None, SystemFault::Clock(pick(random, &[2_000, -2_000, 3_600_000, -3_600_000])))
        }
        Class::DiskCopy | Class::Rollback => (Vec::new(), String::new()),
        class => unreachable!("{class} is no fault of a host"),
    };
    active.effects.extend(effects);
    active.details = details;
}
