//! Embeds a node with ports for Redis and etcd clients. It names every setting and matches every request, so it stops
//! compiling if one is added.

use std::error::Error;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::time::Duration;

use raftmap::front::{Admission, ClientPortConfig, ConnectionAcceptor, Security};
use raftmap::node::{self, EtcdListen, NodeId, ServerAddresses};
use raftmap::observe::traces::Tracer;
use raftmap::state::{Answer, WriteRequest};
use raftmap::{Node, NodeConfig};
use raftmap_etcd::EtcdPort;
use raftmap_redis::RedisPort;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let (redis, etcd) = (TcpListener::bind("127.0.0.1:0").await?, TcpListener::bind("127.0.0.1:0").await?);
    let peer_listen = raftmap::local_cluster::free_loopback_addresses(1)?[0];
    let data_dir = folder.path().join("node");
    let (peer_address, client_address) = (peer_listen.to_string(), peer_listen.to_string());
    let member = ServerAddresses { node: NodeId(1), peer_address, client_address };
    node::init(&data_dir, &"embedded".parse()?, NodeId(1), vec![member])?;
    let defaults = NodeConfig::new(&data_dir, peer_listen, None);
    let config = NodeConfig {
        data_dir,
        peer_listen,
        tls: None,
        redis_listen: Some(redis.local_addr()?),
        etcd_listen: Some(EtcdListen { address: etcd.local_addr()?, has_tls: false }),
        etcd_history: None,
        limits: defaults.limits,
        log: defaults.log,
        engine: defaults.engine,
        tick: Duration::from_millis(10),
        election_timeout: Duration::from_secs(1),
        heartbeat: Duration::from_millis(150),
        space_reserve_bytes: 16 << 20,
        compaction: defaults.compaction,
        snapshot_bytes_per_second: 0,
        scan_every: None,
        scan_bytes_per_second: 16 << 20,
        watch_bytes: 8 << 20,
        requests_max: 1024,
        clock_skew_max: Duration::from_secs(5),
        cores: NonZeroUsize::MIN,
        tracer: Tracer::off(),
    };
    let node = Node::start(config).await?;
    let ports = ClientPortConfig::default();
    let acceptor = ConnectionAcceptor::new(Security::Plaintext, Admission::Everyone, &ports);
    let redis = RedisPort::open(redis, acceptor, &node)?;
    let etcd = EtcdPort::open(etcd, Security::Plaintext, Admission::Everyone, ports, &node)?;

    node.client().map("orders").put("order/1", "paid").await?;
    assert!(
        exchange(redis.address(), "SELECT 1\r\nSET order/1 paid\r\nQUIT\r\n")
            .await?
            .starts_with("+OK\r\n+OK")
    );
    let put = r#"{"key":"b3JkZXIvMQ==","value":"cGFpZA=="}"#;
    let head =
        format!("POST /v3/kv/put HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: {}", put.len());
    assert!(exchange(etcd.address(), &format!("{head}\r\n\r\n{put}")).await?.starts_with("HTTP/1.1 200"));
    for map in node.client().maps().await? {
        let order = node.client().map(&map).get("order/1").await?.ok_or("the key is missing")?;
        println!("map {map} reads {:?}", String::from_utf8_lossy(&order.value));
    }
    assert!(answers(&WriteRequest::DropMap, &Answer::Done).is_none());

    tokio::join!(redis.close(), etcd.close(), node.shut_down(Duration::from_secs(5)));
    Ok(())
}

/// Sends `request`, and reads until the server closes the connection.
async fn exchange(address: SocketAddr, request: &str) -> std::io::Result<String> {
    let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
    stream.write_all(request.as_bytes()).await?;
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

/// Whether `answer` is of the kind of `request`; `None` if it is of no request's kind.
fn answers(request: &WriteRequest, answer: &Answer) -> Option<bool> {
    let asked = match request {
        WriteRequest::Put(_) => "put",
        WriteRequest::Delete(_) => "delete",
        WriteRequest::Txn(_) | WriteRequest::AwaitedTxn(_) => "txn",
        WriteRequest::DropMap => "drop",
        WriteRequest::Versioned(_) => "versioned",
    };
    let answered = match answer {
        Answer::Done | Answer::SessionOpened(_) => return None,
        Answer::Put(_) => "put",
        Answer::Delete(_) => "delete",
        Answer::Txn(_) => "txn",
        Answer::MapDropped(_) => "drop",
        Answer::Versioned(_) => "versioned",
    };
    Some(asked == answered)
}
