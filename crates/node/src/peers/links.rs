//! Links: streams of bytes between two servers, for the ports of other protocols. Each has its own connection, so that
//! it cannot delay Raft's messages.

use raftmap_raft::NodeId;
use raftmap_state::locked;
use tokio::sync::mpsc;

use super::further;
use super::link_ends::{Link, LinkReader, LinkWriter};
use super::net::Net;
use super::session::PeerConnection;
use super::wire::Purpose;

/// How many links may wait for their port.
const BACKLOG: usize = 16;

fn link(net: &Net, PeerConnection { connection, reader, writer, trust, .. }: PeerConnection) -> Link {
    (
        LinkReader {
            frames: reader,
            trust,
            stop: net.stop.clone(),
            _connection: connection,
            _open: net.open_links.subscribe(),
        },
        LinkWriter(writer),
    )
}

/// Passes a link to the port that takes them. Without one, it is closed.
pub(super) fn accept(net: &Net, connected: PeerConnection) {
    if let Some(links) = &*locked(&net.links) {
        let _closed = links.try_send(link(net, connected));
    }
}

pub(super) fn listen(net: &Net) -> mpsc::Receiver<Link> {
    let (sender, links) = mpsc::channel(BACKLOG);
    *locked(&net.links) = Some(sender);
    links
}

pub(super) async fn open(net: &Net, to: NodeId) -> Result<Link, String> {
    let peer = net.peer(to).ok_or("its address is not known yet")?;
    let connected = further::open(net, &peer, Purpose::Link).await;
    Ok(link(net, connected.map_err(|error| error.to_string())?))
}
