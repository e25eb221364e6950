//! Keeps a link to each other server.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftmap_node::ReadAndWrite;
use raftmap_node::node::{Node, NodeId};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use super::messages::{Answer, Request, SILENCE_MAX};
use super::outgoing::{ANSWER_TIMEOUT, Outgoing};
use super::servers::{Contact, Mesh};
use crate::host::bridge;
use crate::relay::transport::{self, Inbox, Outbox};
use crate::server::Server;

/// The interval of heartbeats, and of checks for new members.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pauses between attempts to connect. A server without a Redis port never accepts.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Keeps the links, as long as the port is open.
pub(crate) async fn link_servers(mesh: Arc<Mesh>, this: Arc<Server>, node: Node) {
    tokio::join!(follow_members(&mesh, &this, &node), join(&mesh, &node));
}

async fn follow_members(mesh: &Arc<Mesh>, this: &Arc<Server>, node: &Node) {
    let (mut ready, mut contacts) = (node.readiness(), mesh.contacts.subscribe());
    let mut tasks = BTreeMap::<NodeId, AbortOnDropHandle<()>>::new();
    loop {
        let servers = node.other_servers();
        tasks.retain(|server, _| servers.contains(server));
        for server in servers {
            let start = || tokio::spawn(keep_link(Arc::clone(mesh), Arc::clone(this), node.clone(), server));
            tasks.entry(server).or_insert_with(|| AbortOnDropHandle::new(start()));
        }
        tokio::select! {
            Ok(()) = ready.changed() => {}
            Ok(()) = contacts.changed() => {}
            () = sleep(INTERVAL) => {}
        }
    }
}

/// Lets clients count once there are links in both directions. A server that opens its port later waits likewise.
async fn join(mesh: &Mesh, node: &Node) {
    let (mut ready, mut contacts) = (node.readiness(), mesh.contacts.subscribe());
    drop(ready.wait_for(|ready| *ready).await);
    let servers = node.other_servers();
    let is_settled =
        |contact: &Contact| contact.is_reached.is_some_and(|is_reached| !is_reached || contact.has_reported);
    let settled =
        contacts.wait_for(|all| servers.iter().all(|server| all.get(server).is_some_and(is_settled)));
    drop(timeout(ANSWER_TIMEOUT, settled).await);
    mesh.has_joined.send_replace(true);
}

async fn keep_link(mesh: Arc<Mesh>, this: Arc<Server>, node: Node, server: NodeId) {
    let hellos = |all: &BTreeMap<NodeId, Contact>| all.get(&server).map_or(0, |contact| contact.hellos);
    let (mut contacts, mut pause) = (mesh.contacts.subscribe(), PAUSE_MIN);
    loop {
        let hellos_before = hellos(&contacts.borrow());
        match node.open_link(server).await {
            Ok(link) => {
                let (inbox, outbox, write) = transport::open(bridge(link));
                tokio::select! {
                    _ = use_link(&mesh, &this, &node, server, inbox, outbox) => {}
                    () = write => {}
                }
            }
            Err(reason) => debug!(%server, reason, "no link to the Redis port of another server"),
        }
        mesh.update(server, |contact| {
            let was_reached = contact.is_reached.replace(false) == Some(true);
            pause = if was_reached { PAUSE_MIN } else { (pause * 2).min(PAUSE_MAX) };
        });
        sleep(PAUSE_MIN).await;
        // A server that has just started waits for this link.
        drop(timeout(pause, contacts.wait_for(|all| hellos(all) != hellos_before)).await);
    }
}

/// Removes a link on drop, which ends the waits for its answers.
struct Added<'a>(&'a Mesh, NodeId);

impl Drop for Added<'_> {
    fn drop(&mut self) {
        self.0.links().remove(&self.1);
    }
}

/// Returns when the link has failed.
async fn use_link(
    mesh: &Mesh,
    this: &Server,
    node: &Node,
    server: NodeId,
    mut inbox: Inbox,
    outbox: Outbox,
) -> Option<()> {
    outbox.send(Request::Hello(this.cluster.own_id()).encode());
    // Until the other server has read that, it sends what it would send to a follower.
    while Answer::decode(timeout(SILENCE_MAX, inbox.next()).await.ok()??).is_none() {}
    mesh.add(server, Outgoing::new(outbox), &this.broker);
    let _added = Added(mesh, server);
    mesh.update(server, |contact| contact.is_reached = Some(true));
    tokio::select! {
        failed = send_heartbeats(mesh, node, server) => failed,
        failed = mesh.send_all_scripts(this, server) => failed,
        failed = read_answers(mesh, server, inbox) => failed,
    }
}

async fn send_heartbeats(mesh: &Mesh, node: &Node, server: NodeId) -> Option<()> {
    loop {
        let has_same_version = node.has_version_of(server);
        mesh.links().get_mut(&server).map(|link| {
            link.has_same_version = has_same_version;
            link.send(Request::Heartbeat.encode());
        })?;
        sleep(INTERVAL).await;
    }
}

async fn read_answers(mesh: &Mesh, server: NodeId, mut inbox: Inbox) -> Option<()> {
    loop {
        let answer = Answer::decode(timeout(SILENCE_MAX, inbox.next()).await.ok()??)?;
        if !mesh.links().get_mut(&server)?.answered(answer) {
            return None;
        }
    }
}
