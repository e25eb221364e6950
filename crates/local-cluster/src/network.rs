//! Simulates network faults with TCP proxies between servers, and between clients and servers. It needs no privileges.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raftmap_os::{processes, sockets};
use raftmap_raft::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, spawn_blocking};

use super::{LocalMember, LocalPlan};

const CHUNK_BYTES: usize = 64 << 10;

/// The state of one direction of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    Open,
    /// Data is held back and connections stay open, as if a cable was cut: both ends wait.
    Held,
    /// Data arrives with this delay.
    Slow(Duration),
}

/// The link between two programs, for all of their connections.
#[derive(Debug)]
pub struct Link {
    /// The direction from the dialing to the accepting side.
    forward: watch::Sender<Flow>,
    /// The opposite direction.
    backward: watch::Sender<Flow>,
    /// A counter of cuts. Connections from before its last change are closed.
    cuts: watch::Sender<u64>,
}

impl Link {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            forward: watch::Sender::new(Flow::Open),
            backward: watch::Sender::new(Flow::Open),
            cuts: watch::Sender::new(0),
        })
    }

    fn set(&self, flow: Flow) {
        self.forward.send_replace(flow);
        self.backward.send_replace(flow);
    }

    /// Holds back data to the dialing side.
    pub fn hold_responses(&self) {
        self.backward.send_replace(Flow::Held);
    }

    /// Restores the link in both directions.
    pub fn open(&self) {
        self.set(Flow::Open);
    }

    /// Closes all connections of the link, and drops data in flight.
    pub fn cut(&self) {
        self.cuts.send_modify(|cuts| *cuts += 1);
    }

    /// Forwards data in both directions until either end closes, or the link is cut.
    async fn relay(self: Arc<Self>, dialed_by: TcpStream, to: SocketAddr) {
        let cuts = self.cuts.subscribe();
        let mut cut = cuts.clone();
        let relayed = async {
            let target = TcpStream::connect(to).await?;
            dialed_by.set_nodelay(true)?;
            target.set_nodelay(true)?;
            let (near_read, near_write) = dialed_by.into_split();
            let (far_read, far_write) = target.into_split();
            tokio::try_join!(
                pump(near_read, far_write, self.forward.subscribe(), cuts.clone()),
                pump(far_read, near_write, self.backward.subscribe(), cuts.clone()),
            )
        };
        // Both sockets are closed in each case.
        tokio::select! {
            _ended = relayed => {}
            _cut = cut.changed() => {}
        }
    }
}

async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut flow: watch::Receiver<Flow>,
    cuts: watch::Receiver<u64>,
) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let count = from.read(&mut chunk).await?;
        let open = flow.wait_for(|flow| *flow != Flow::Held).await;
        let now = *open.map_err(|_| io::ErrorKind::ConnectionAborted)?;
        // Data that was held back when the link was cut never arrives, even if the link is restored soon after.
        if cuts.has_changed().unwrap_or(true) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        if let Flow::Slow(delay) = now {
            tokio::time::sleep(delay).await;
        }
        if count == 0 {
            return to.shutdown().await;
        }
        to.write_all(&chunk[..count]).await?;
    }
}

/// Listens on a free port.
fn listen() -> io::Result<(SocketAddr, TcpListener)> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    listener.set_nonblocking(true)?;
    Ok((listener.local_addr()?, TcpListener::from_std(listener)?))
}

/// A proxy in front of a server.
#[derive(Debug)]
pub struct Proxy {
    /// The address that it listens on.
    pub address: SocketAddr,
    /// The link, which controls its behavior.
    pub link: Arc<Link>,
    task: AbortHandle,
}

impl Proxy {
    /// Starts a proxy for `target`. Call it within a tokio runtime.
    ///
    /// # Errors
    /// Fails if there is no free port.
    pub fn before(target: SocketAddr) -> io::Result<Self> {
        let (address, listener) = listen()?;
        let link = Link::new();
        let task = tokio::spawn({
            let link = Arc::clone(&link);
            async move {
                while let Ok((socket, _)) = listener.accept().await {
                    tokio::spawn(Arc::clone(&link).relay(socket, target));
                }
            }
        });
        Ok(Self { address, link, task: task.abort_handle() })
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
        self.link.cut();
    }
}

/// The links between all servers of a cluster, by the dialing and the accepting server.
type Links = Mutex<BTreeMap<(NodeId, NodeId), Arc<Link>>>;

fn locked(links: &Links) -> MutexGuard<'_, BTreeMap<(NodeId, NodeId), Arc<Link>>> {
    links.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The network between the servers of a cluster.
#[derive(Debug)]
pub struct Network {
    /// The folder of the cluster.
    folder: PathBuf,
    links: Arc<Links>,
    tasks: BTreeMap<NodeId, AbortHandle>,
}

impl Network {
    /// Puts a proxy in front of the peer port of each server, and changes the plan accordingly. Call it within a tokio
    /// runtime.
    ///
    /// # Errors
    /// Fails if there is no free port, or if the system does not tell which process has a connection.
    pub fn between(plan: &mut LocalPlan) -> io::Result<Self> {
        sockets::check_owners_are_known()?;
        let mut network = Self { folder: plan.folder.clone(), links: Arc::default(), tasks: BTreeMap::new() };
        plan.members.iter_mut().try_for_each(|member| network.add(member))?;
        Ok(network)
    }

    /// Puts a proxy in front of the peer port of a new server. Call it within a tokio runtime.
    ///
    /// # Errors
    /// Fails if there is no free port.
    pub fn add(&mut self, member: &mut LocalMember) -> io::Result<()> {
        let (address, listener) = listen()?;
        member.peer_address = address.to_string();
        let mut links = locked(&self.links);
        for other in self.tasks.keys() {
            links.insert((*other, member.id), Link::new());
            links.insert((member.id, *other), Link::new());
        }
        drop(links);
        let (links, target) = (Arc::clone(&self.links), (member.id, member.peer_listen));
        let folder = self.folder.clone();
        let task = tokio::spawn(async move { accept(&links, &listener, target, &folder).await });
        self.tasks.insert(member.id, task.abort_handle());
        Ok(())
    }

    /// Removes the links of a server that has left the cluster.
    pub fn forget(&mut self, id: NodeId) {
        self.cut(id);
        self.tasks.remove(&id).iter().for_each(AbortHandle::abort);
        locked(&self.links).retain(|(dialer, dialed), _| *dialer != id && *dialed != id);
    }

    fn links_of(&self, id: NodeId) -> Vec<Arc<Link>> {
        let links = locked(&self.links);
        let of_server = links.iter().filter(|((dialer, dialed), _)| *dialer == id || *dialed == id);
        of_server.map(|(_, link)| Arc::clone(link)).collect()
    }

    /// Isolates a server: holds back all data from and to it. Connections stay open.
    pub fn isolate(&self, id: NodeId) {
        self.links_of(id).iter().for_each(|link| link.set(Flow::Held));
    }

    /// Restores the links between this server and all others, except those still in `isolated`.
    pub fn rejoin(&self, id: NodeId, isolated: &[NodeId]) {
        let links = locked(&self.links);
        let of_server = links.iter().filter(|((dialer, dialed), _)| *dialer == id || *dialed == id);
        let open = of_server
            .filter(|((dialer, dialed), _)| ![dialer, dialed].iter().any(|end| isolated.contains(end)));
        open.for_each(|(_, link)| link.open());
    }

    /// Holds back data from `from` to `to`. The opposite direction is unaffected.
    pub fn mute(&self, from: NodeId, to: NodeId) {
        let links = locked(&self.links);
        links[&(from, to)].forward.send_replace(Flow::Held);
        links[&(to, from)].backward.send_replace(Flow::Held);
    }

    /// Delays all data from and to this server.
    pub fn slow(&self, id: NodeId, delay: Duration) {
        self.links_of(id).iter().for_each(|link| link.set(Flow::Slow(delay)));
    }

    /// Closes all connections of this server, and drops data in flight.
    pub fn cut(&self, id: NodeId) {
        self.links_of(id).iter().for_each(|link| link.cut());
    }

    /// Restores all links. Data that was held back is delivered.
    pub fn heal(&self) {
        locked(&self.links).values().for_each(|link| link.open());
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.tasks.values().for_each(AbortHandle::abort);
        locked(&self.links).values().for_each(|link| link.cut());
    }
}

async fn accept(links: &Links, listener: &TcpListener, (id, target): (NodeId, SocketAddr), folder: &Path) {
    while let Ok((socket, from)) = listener.accept().await {
        // The dialing side may have disconnected already.
        let (Ok(own), folder) = (socket.local_addr(), folder.to_owned()) else { continue };
        let dialer = spawn_blocking(move || socket_owner(from, own, &folder)).await.ok().flatten();
        let link = dialer.and_then(|dialer| locked(links).get(&(dialer, id)).cloned());
        if let Some(link) = link {
            tokio::spawn(link.relay(socket, target));
        }
    }
}

/// Determines which server of the cluster in `folder` has the socket that is bound to `local` and connected to
/// `remote`. All servers dial from the same address, so only the kernel knows.
fn socket_owner(local: SocketAddr, remote: SocketAddr, folder: &Path) -> Option<NodeId> {
    let (SocketAddr::V4(local), SocketAddr::V4(remote)) = (local, remote) else { return None };
    let all = processes::command_lines().into_iter();
    let servers: Vec<_> =
        all.filter_map(|(pid, command)| Some((pid, server_of(&command, folder)?))).collect();
    let owner = sockets::owner(local, remote, &servers.iter().map(|(pid, _)| *pid).collect::<Vec<_>>())?;
    servers.into_iter().find_map(|(pid, id)| (pid == owner).then_some(id))
}

/// Determines which server of the cluster in `folder` has this command line.
fn server_of(command: &str, folder: &Path) -> Option<NodeId> {
    let (_, rest) = command.split_once(&format!("{}/server-", folder.display()))?;
    let (id, _) = rest.split_once('/')?;
    id.parse().ok().map(NodeId)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn links_are_created_with_a_new_server_and_removed_with_it() {
        let folder = tempfile::tempdir().unwrap();
        let mut plan = LocalPlan::new("raftmap", folder.path(), 3).unwrap();
        let mut third = plan.members.pop().unwrap();
        let mut network = Network::between(&mut plan).unwrap();
        network.add(&mut third).unwrap();
        network.isolate(third.id);
        let held = |network: &Network| {
            let links = locked(&network.links);
            let held = links.iter().filter(|(_, link)| *link.forward.borrow() == Flow::Held);
            held.map(|((from, to), _)| (from.0, to.0)).collect::<Vec<_>>()
        };
        assert_eq!(held(&network), [(1, 3), (2, 3), (3, 1), (3, 2)]);
        network.isolate(NodeId(1));
        network.rejoin(third.id, &[NodeId(1)]);
        assert_eq!(held(&network), [(1, 2), (1, 3), (2, 1), (3, 1)]);
        network.heal();
        network.isolate(third.id);
        TcpStream::connect(&third.peer_address).await.unwrap();
        network.forget(third.id);
        assert_eq!(held(&network), []);
        assert_eq!(locked(&network.links).len(), 2);
        let deadline = std::time::Instant::now() + Duration::from_secs(60);
        while TcpStream::connect(&third.peer_address).await.is_ok() {
            assert!(
                std::time::Instant::now() < deadline,
                "the proxy of the removed server still accepts connections"
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}
