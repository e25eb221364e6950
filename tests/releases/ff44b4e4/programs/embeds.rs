//! Embeds a node whose Redis port has receipts, and passes jobs through a list, a stream and an expiring field.

use std::error::Error;
use std::time::Duration;

use raftmap::front::{Admission, ClientPortConfig, ConnectionAcceptor, Security};
use raftmap::node::{self, NodeId, ServerAddresses};
use raftmap::{Node, NodeConfig};
use raftmap_redis::RedisPort;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let peer_listen = raftmap::local_cluster::free_loopback_addresses(1)?[0];
    let data_dir = folder.path().join("node");
    let (peer_address, client_address) = (peer_listen.to_string(), peer_listen.to_string());
    let member = ServerAddresses { node: NodeId(1), peer_address, client_address };
    node::init(&data_dir, &"embedded".parse()?, NodeId(1), vec![member])?;
    let mut config = NodeConfig::new(&data_dir, peer_listen, None);
    config.redis_listen = Some(listener.local_addr()?);
    let node = Node::start(config).await?;
    // A named map waits for a leader, and for the feature level.
    node.client().map("orders").put("order/1", "open").await?;
    let acceptor =
        ConnectionAcceptor::new(Security::Plaintext, Admission::Everyone, &ClientPortConfig::default());
    let redis = RedisPort::open_with_receipts(listener, acceptor, &node)?;

    for commands in [
        "LPUSH jobs paid\r\nBRPOP jobs 60",
        "XADD events * state paid\r\nXGROUP CREATE events all 0\r\nXREADGROUP GROUP all one STREAMS events >",
        "HSETEX order EX 600 FIELDS 1 state paid\r\nHGETDEL order FIELDS 1 state",
    ] {
        let (mut stream, mut replies) = (TcpStream::connect(redis.address()).await?, String::new());
        stream.write_all(format!("{commands}\r\nQUIT\r\n").as_bytes()).await?;
        stream.read_to_string(&mut replies).await?;
        println!("the worker reads {:?}", replies.lines().nth_back(1).ok_or("a reply is missing")?);
    }

    tokio::join!(redis.close(), node.shut_down(Duration::from_secs(5)));
    Ok(())
}
