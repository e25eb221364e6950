//! Opens a link to each new leader.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use raftmap_node::node::NodeId;
use raftmap_redis_data::memory::Share;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::Relay;
use super::link::Link;
use super::messages::ToFollower;
use super::transport::{self, Inbox, MEMORY_TIMEOUT};
use crate::host::{Node, Server, sleep, spawn, timeout};
use crate::memory::Claim;

/// The pauses between attempts to connect. A leader without a Redis port never accepts.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long a former leader may take to answer what it has been sent.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps a link to the leader, as long as the port is open.
pub(crate) async fn follow_leader(relay: Arc<Relay>, server: Arc<Server>, node: Node) {
    let mut leaders = node.leader();
    let mut pause = PAUSE_MIN;
    loop {
        let leader = leaders.borrow_and_update().filter(|leader| *leader != node.identity().node());
        let ended = CancellationToken::new();
        let _ends = ended.drop_guard_ref();
        let linked = async {
            let Some(leader) = leader else { return std::future::pending().await };
            if connect(&relay, &server, &node, leader, &ended).await {
                ended.cancelled().await;
                relay.link.send_replace(None);
                pause = PAUSE_MIN;
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        };
        tokio::select! {
            biased;
            () = linked => {}
            changed = leaders.wait_for(|now| now.filter(|now| *now != node.identity().node()) != leader) => {
                if changed.is_err() {
                    return;
                }
                pause = PAUSE_MIN;
            }
        }
        relay.link.send_if_modified(|link| link.take().is_some());
    }
}

/// Opens a link, which lasts until shortly after `ended`, or cancels that if it fails. Returns whether it has.
async fn connect(
    relay: &Arc<Relay>,
    server: &Server,
    node: &Node,
    leader: NodeId,
    ended: &CancellationToken,
) -> bool {
    let opened = node.open_link(leader).await.inspect_err(|reason| debug!(reason, "no link to the leader"));
    let Ok((mut inbox, outbox, write)) = opened.map(transport::open) else { return false };
    if inbox.next().await.is_none() {
        return false;
    }
    let link = Arc::new(Link::new(outbox));
    relay.link.send_replace(Some(Arc::clone(&link)));
    let (relay, claim, ended) = (Arc::clone(relay), server.claim(None), ended.clone());
    spawn(async move {
        let mut running = pin!(async {
            tokio::select! {
                biased;
                () = write => {}
                () = read(&link, &relay, &claim, inbox) => {}
            }
        });
        if ended.run_until_cancelled(&mut running).await.is_none() {
            link.drain();
            if !link.is_drained() {
                let _late = timeout(DRAIN_TIMEOUT, running).await;
            }
        }
        link.close();
        ended.cancel();
    });
    true
}

async fn read(link: &Link, relay: &Relay, claim: &Claim, mut inbox: Inbox) {
    while !link.is_drained()
        && let Some(bytes) = inbox.next_bytes().await
    {
        if !claim.raise(bytes) {
            // A reply can contain a job, so it is read in any case.
            let _timed_out = timeout(MEMORY_TIMEOUT, claim.wait_for(bytes)).await;
        }
        let Some(message) = inbox.next().await.and_then(ToFollower::decode) else { return };
        claim.release();
        match message {
            ToFollower::Done(number, results) => link.answer(number, results),
            ToFollower::ForwardAll(all) => link.set_takes_all(all),
            ToFollower::Busy(keys) => relay.note_busy(keys.into_iter()),
        }
    }
}
