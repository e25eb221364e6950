//! The hosts, and the router between them.
//!
//! ```text
//! host N   peers    192.0.2.N     ── peer-N ───┐  this program's namespace: it routes between the hosts, with faults;
//!          clients  198.51.100.N  ── client-N ─┘  its clients and name servers have a sound link to each host
//! ```
//!
//! All addresses are reserved for documentation, and no link leads to the machine's own network.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::conditions::{Conditions, Effect};
use super::host::{HOSTS, Host, client_ip, peer_ip};
use super::names::{self, NameServers};
use crate::namespaces::keep_namespace;
use crate::volumes::run;

/// The round-trip times that a link can have. Each has its own delay line.
pub(super) const PINGS_MS: [u64; 3] = [10, 40, 80];

/// The largest packet that passes a black hole.
const BLACK_HOLE_BYTES: u32 = 1_200;

const ROUTER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 254);

pub(super) struct Network {
    /// For each host, a process that keeps its namespace alive. These and the delay lines exit with this program.
    keepers: Vec<Child>,
    delay_lines: Vec<Child>,
    names: NameServers,
    /// The bandwidth that is set for each host.
    mbit: [Option<u64>; HOSTS.len()],
}

impl Network {
    /// Builds the network. This program must have network and mount namespaces of its own.
    pub(super) async fn create(folder: &Path) -> io::Result<Self> {
        // A new namespace has no route, so this fails before anything could change a real network.
        if fs::read_to_string("/proc/self/net/route")?.lines().count() > 1 {
            return Err(io::Error::other("this network namespace is in use"));
        }
        let [first_name_server, second_name_server] = names::ADDRESSES;
        run(&mut shell(&format!(
            "ip link set lo up
            for address in {ROUTER} {first_name_server} {second_name_server}; do ip address add $address/32 dev lo; done
            echo 1 > /proc/sys/net/ipv4/ip_forward
            for filter in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 > $filter; done"
        )))?;
        let mut network = Self {
            keepers: Vec::new(),
            delay_lines: Vec::new(),
            names: NameServers::start(folder).await?,
            mbit: Default::default(),
        };
        HOSTS.into_iter().try_for_each(|host| network.add_host(host))?;
        network.add_delay_lines(folder)?;
        Ok(network)
    }

    fn add_host(&mut self, host: Host) -> io::Result<()> {
        let keeper = keep_namespace()?;
        let pid = keeper.id();
        self.keepers.push(keeper);
        let (peer, client) = (peer_ip(host), client_ip(host));
        // Without `gso_max_segs`, the router would see dozens of packets as one.
        run(&mut shell(&format!(
            "ip link add peer-{host} type veth peer name peers netns {pid}
            ip link add client-{host} type veth peer name clients netns {pid}
            ip link set peer-{host} gso_max_segs 1 up
            ip link set client-{host} up
            ip route add {peer} dev peer-{host}
            ip route add {client} dev client-{host} src {}",
            names::ADDRESSES[0]
        )))?;
        // Most hosts use CUBIC, which reacts to loss far more than BBR does.
        let script = format!(
            "ip link set lo up
            ip link set peers gso_max_segs 1 up
            ip link set clients up
            ip address add {peer}/32 dev peers
            ip address add {client}/24 dev clients
            ip route add 192.0.2.0/24 via {ROUTER} dev peers onlink congctl cubic"
        );
        run(self.command_on(host).args(["sh", "-ec", &script]))
    }

    /// Packets with the mark N pass the device `line-N`, which holds them for half of N milliseconds.
    fn add_delay_lines(&mut self, folder: &Path) -> io::Result<()> {
        let (source, program) = (folder.join("delay_line.c"), folder.join("delay_line"));
        fs::write(&source, include_str!("delay_line.c"))?;
        run(Command::new("cc").args(["-std=gnu23", "-O1", "-o"]).arg(&program).arg(source))?;
        for ping in PINGS_MS {
            run(&mut shell(&format!(
                "ip tuntap add dev line-{ping} mode tun
                ip link set line-{ping} txqueuelen 10000 up
                ip route add default dev line-{ping} table {ping}
                ip rule add fwmark {ping} table {ping}"
            )))?;
            let mut line = Command::new(&program);
            line.arg(format!("line-{ping}")).arg((ping / 2).to_string()).stdin(Stdio::piped());
            self.delay_lines.push(line.spawn()?);
        }
        Ok(())
    }

    /// A command that runs its arguments on a host, under the same process ID.
    pub(super) fn command_on(&self, host: Host) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", self.keepers[usize::from(host) - 1].id())).arg("--");
        command
    }

    /// Gives the network exactly the faults of these conditions.
    pub(super) fn apply(&mut self, conditions: &Conditions) -> io::Result<()> {
        for line in &mut self.delay_lines {
            if line.try_wait()?.is_some() {
                return Err(io::Error::other("a delay line has exited"));
            }
        }
        run(Command::new("nft").arg(ruleset(conditions)))?;
        self.names.set(conditions.name_fault());
        for (index, host) in HOSTS.into_iter().enumerate() {
            let mbit = conditions.mbit(host);
            if std::mem::replace(&mut self.mbit[index], mbit) == mbit {
                continue;
            }
            let change = |device: &str| match mbit {
                Some(mbit) => {
                    format!("tc qdisc replace dev {device} root tbf rate {mbit}mbit burst 32kb latency 50ms")
                }
                None => format!("tc qdisc delete dev {device} root"),
            };
            run(&mut shell(&change(&format!("peer-{host}"))))?;
            run(self.command_on(host).args(["sh", "-ec", &change("peers")]))?;
        }
        Ok(())
    }
}

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-ec", script]);
    command
}

/// The router's rules, which replace the earlier ones atomically. They see a packet once, before its delay.
fn ruleset(conditions: &Conditions) -> String {
    let mut rules = String::new();
    for (from, to) in HOSTS.into_iter().flat_map(|from| HOSTS.map(|to| (from, to))) {
        let mut add = |rule: String| {
            rules += &format!("iifname \"peer-{from}\" ip daddr {} {rule}\n", peer_ip(to));
        };
        if from == to {
            continue;
        }
        if conditions.drops_all(from, to) {
            add("drop".to_owned());
        }
        if conditions.has(Effect::NoDial { from, to }) {
            add("tcp flags & (syn | ack) == syn drop".to_owned());
        }
        if conditions.has_black_hole(from, to) {
            add(format!("ip length > {BLACK_HOLE_BYTES} drop"));
        }
        if let Some(per_mille) = conditions.loss_per_mille(from, to) {
            add(format!("numgen random mod 1000 < {per_mille} drop"));
        }
        if let Some(ping) = conditions.ping_ms(from, to) {
            add(format!("meta mark set {ping}"));
        }
    }
    format!(
        "flush ruleset\ntable ip torture {{\nchain faults {{\ntype filter hook prerouting priority mangle\n{rules}}}\n}}"
    )
}
