//! Embeds three nodes, and uses them as this release's documentation says: each node has a client without a network.
#![expect(deprecated, reason = "old names go on working")]

use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

use raftmap::node::{self, FoundingMember, NodeId};
use raftmap::{Node, NodeConfig};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let ports = free_ports::<3>()?;
    let member = |at: usize| FoundingMember {
        node: NodeId(at as u64 + 1),
        peer_address: ports[at].to_string(),
        client_address: ports[at].to_string(),
    };
    let members: Vec<_> = (0..3).map(member).collect();
    let mut nodes = Vec::new();
    for (member, port) in members.iter().zip(ports) {
        let data_dir = folder.path().join(format!("node-{}", member.node));
        node::init(&data_dir, &"embedded".parse()?, member.node, members.clone())?;
        let mut config = NodeConfig::new(data_dir, port, None);
        config.election_timeout = Duration::from_secs(1);
        config.limits.value_bytes_max = 1 << 20;
        config.compaction.max_bytes = 512 << 20;
        config.snapshot_bytes_per_second = 32 << 20;
        config.space_reserve_bytes = 16 << 20;
        nodes.push(Node::start(config).await?);
    }

    tokio::select! {
        reason = nodes[0].failed() => return Err(reason.into()),
        result = work(&nodes) => result?,
    }
    for node in nodes {
        node.shut_down(Duration::from_secs(5)).await;
    }
    Ok(())
}

async fn work(nodes: &[Node]) -> Result<(), Box<dyn Error>> {
    let mut watching = nodes[2].client().watch().prefix("order/").await?;
    nodes[0].client().put("order/1", "paid").await?;
    let seen = async {
        while let Some(changes) = watching.next_changes().await? {
            if !changes.changes.is_empty() {
                break;
            }
        }
        Ok::<(), raftmap_client::Error>(())
    };
    tokio::time::timeout(Duration::from_secs(60), seen).await??;
    let lock = nodes[1].client().lock("lock/orders").acquire().await?;
    lock.release().await?;
    for node in nodes {
        let order = node.client().get("order/1").await?.ok_or("the key is missing")?;
        println!("node {} reads {:?}", node.identity().node(), String::from_utf8_lossy(&order.value));
    }
    Ok(())
}

fn free_ports<const N: usize>() -> std::io::Result<[SocketAddr; N]> {
    let mut ports = [SocketAddr::from((Ipv4Addr::LOCALHOST, 0)); N];
    let listeners: Vec<_> = ports.iter().map(TcpListener::bind).collect::<Result<_, _>>()?;
    for (port, listener) in ports.iter_mut().zip(&listeners) {
        *port = listener.local_addr()?;
    }
    Ok(ports)
}
