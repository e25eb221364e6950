//! Network faults in the kernel: each server runs in its own network namespace, a bridge connects them, and firewall
//! rules drop packets. TCP notices lost packets only by timeouts, as with a real cable.
//!
//! Everything belongs to the network namespace of this program, and disappears with it.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use raftmap_local_cluster::{LocalMember, LocalPlan};
use raftmap_raft::NodeId;

use crate::volumes::run;

const PEER_PORT: u16 = 7001;
const CLIENT_PORT: u16 = 7002;
const METRICS_PORT: u16 = 7003;

/// The servers and this program share a /16 network.
const PREFIX_LENGTH: u8 = 16;

/// The namespaces of the servers.
#[derive(Debug)]
pub(crate) struct Namespaces {
    /// The server binary.
    program: PathBuf,
    /// The script that runs `program` in the namespace of its server.
    wrapper: PathBuf,
    /// For each server, a process that keeps its namespace alive.
    keepers: Vec<(NodeId, Child)>,
}

impl Namespaces {
    /// Creates a namespace for each server of the plan, and sets the addresses in the plan.
    ///
    /// # Errors
    /// Returns an error if `ip`, `nsenter` or `nft` is missing, or without root privileges.
    pub(crate) fn between(plan: &mut LocalPlan) -> io::Result<Self> {
        ip(&["link", "set", "lo", "up"])?;
        ip(&["link", "add", "rm-bridge", "type", "bridge"])?;
        ip(&["address", "add", &format!("{}/{PREFIX_LENGTH}", own_address()), "dev", "rm-bridge"])?;
        ip(&["link", "set", "rm-bridge", "up"])?;
        fs::create_dir_all(&plan.folder)?;
        let wrapper = plan.folder.join("in-namespace.sh");
        let program = std::mem::replace(&mut plan.program, wrapper.clone());
        let mut namespaces = Self { program, wrapper, keepers: Vec::new() };
        plan.members.iter_mut().try_for_each(|member| namespaces.add(member))?;
        Ok(namespaces)
    }

    /// Creates a namespace for another server.
    ///
    /// # Errors
    /// See [`Namespaces::between`].
    pub(crate) fn add(&mut self, member: &mut LocalMember) -> io::Result<()> {
        let id = member.id;
        self.keepers.push((id, keep_namespace()?));
        let keeper = self.keeper(id)?;
        let host_end = format!("rm-{id}");
        let namespace_end = ["peer", "name", "eth0", "netns", &keeper];
        ip(&[&["link", "add", &host_end, "type", "veth"][..], &namespace_end[..]].concat())?;
        ip(&["link", "set", &host_end, "master", "rm-bridge", "up"])?;
        let address = address(id)?;
        self.run_in(id, &["ip", "address", "add", &format!("{address}/{PREFIX_LENGTH}"), "dev", "eth0"])?;
        self.run_in(id, &["ip", "link", "set", "eth0", "up"])?;
        self.run_in(id, &["ip", "link", "set", "lo", "up"])?;
        self.run_in(id, &["nft", "add", "table", "ip", "torture"])?;
        for (chain, hook) in [("in", "input"), ("out", "output")] {
            let rule = format!("add chain ip torture {chain} {{ type filter hook {hook} priority 0; }}");
            self.run_in(id, &["nft", &rule])?;
        }
        member.peer_listen = SocketAddr::new(address, PEER_PORT);
        member.client_listen = SocketAddr::new(address, CLIENT_PORT);
        member.metrics_listen = SocketAddr::new(address, METRICS_PORT);
        member.peer_address = member.peer_listen.to_string();
        member.client_address = member.client_listen.to_string();
        self.write_wrapper()
    }

    /// Removes the namespace of a server.
    ///
    /// # Errors
    /// Returns an error if a command fails.
    pub(crate) fn forget(&mut self, id: NodeId) -> io::Result<()> {
        let index = self.keepers.iter().position(|(owner, _)| *owner == id);
        let (_, mut keeper) = self.keepers.swap_remove(index.ok_or(io::ErrorKind::NotFound)?);
        keeper.kill()?;
        keeper.wait()?;
        self.write_wrapper()
    }

    fn keeper(&self, id: NodeId) -> io::Result<String> {
        let found = self.keepers.iter().find(|(owner, _)| *owner == id);
        found.map(|(_, keeper)| keeper.id().to_string()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn run_in(&self, id: NodeId, command: &[&str]) -> io::Result<()> {
        let namespace = format!("--net=/proc/{}/ns/net", self.keeper(id)?);
        run(Command::new("nsenter").arg(namespace).arg("--").args(command))
    }

    /// Writes a script that runs a server in its namespace, which it finds by the data directory in the arguments. The
    /// script uses `exec`, so the server keeps its process ID.
    fn write_wrapper(&self) -> io::Result<()> {
        let mut script = "#!/bin/sh\ncase \"$*\" in\n".to_owned();
        for (id, keeper) in &self.keepers {
            let (keeper, program) = (keeper.id(), self.program.display());
            let enter = format!("exec nsenter --net=/proc/{keeper}/ns/net -- \"{program}\" \"$@\"");
            script += &format!("  */server-{id}/data*) {enter} ;;\n");
        }
        script += "esac\necho \"no server: $*\" >&2\nexit 1\n";
        // Replaces the file atomically, since a shell may be reading it.
        let next = self.wrapper.with_extension("next");
        fs::write(&next, script)?;
        run(Command::new("chmod").arg("755").arg(&next))?;
        fs::rename(next, &self.wrapper)
    }

    /// Drops everything from and to this server, except client traffic.
    pub(crate) fn isolate(&self, id: NodeId) -> io::Result<()> {
        for (other, _) in self.keepers.iter().filter(|(other, _)| *other != id) {
            let other = address(*other)?.to_string();
            self.run_in(id, &["nft", "add", "rule", "ip", "torture", "in", "ip", "saddr", &other, "drop"])?;
            self.run_in(id, &["nft", "add", "rule", "ip", "torture", "out", "ip", "daddr", &other, "drop"])?;
        }
        Ok(())
    }

    /// Drops the messages from one server to another.
    pub(crate) fn mute(&self, from: NodeId, to: NodeId) -> io::Result<()> {
        let from = address(from)?.to_string();
        self.run_in(to, &["nft", "add", "rule", "ip", "torture", "in", "ip", "saddr", &from, "drop"])
    }

    /// Ends all faults.
    pub(crate) fn heal(&self) -> io::Result<()> {
        self.keepers
            .iter()
            .try_for_each(|(id, _)| self.run_in(*id, &["nft", "flush", "table", "ip", "torture"]))
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for (_, keeper) in &mut self.keepers {
            // `kill` fails only if the process has exited already.
            let _gone = keeper.kill().and_then(|()| keeper.wait());
        }
    }
}

/// The address of this program.
fn own_address() -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 255, 254)
}

fn address(id: NodeId) -> io::Result<IpAddr> {
    // The last addresses of the network belong to this program and to broadcasts.
    let number = u16::try_from(id.0).ok().filter(|number| *number < 0xFF00);
    let [high, low] =
        number.ok_or_else(|| io::Error::other(format!("no address for server {id}")))?.to_be_bytes();
    Ok(Ipv4Addr::new(10, 77, high, low).into())
}

fn ip(arguments: &[&str]) -> io::Result<()> {
    run(Command::new("ip").args(arguments))
}

/// Starts a process in a new network namespace, which is removed when the process exits.
pub(crate) fn keep_namespace() -> io::Result<Child> {
    const START_TIMEOUT: Duration = Duration::from_secs(10);
    let mut command = Command::new("unshare");
    let child = command.args(["--net", "cat"]).stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
    let own = fs::read_link("/proc/self/ns/net")?;
    let began = Instant::now();
    while fs::read_link(format!("/proc/{}/ns/net", child.id()))? == own {
        if began.elapsed() > START_TIMEOUT {
            return Err(io::Error::other("unshare: no network namespace"));
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(child)
}
