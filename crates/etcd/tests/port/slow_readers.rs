//! A client may read at its own pace. It only loses its response if others need what that holds.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::{SinkExt, StreamExt};
use h2::{RecvStream, SendStream};
use raftmap_etcd::EtcdPort;
use raftmap_etcd_stubs::etcdserverpb::watch_request::RequestUnion;
use raftmap_etcd_stubs::etcdserverpb::{SnapshotRequest, WatchRequest};
use raftmap_node::front::ClientPortConfig;
use raftmap_node::users::Token;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::client::{Etcd, prefix, stream, watch_prefix};
use crate::cluster::{Cluster, one_server_with, open_port_for_admin, port_config};
use crate::stalls::{stall, stall_as};
use crate::support::soon;

const STALL_TIMEOUT: Duration = Duration::from_millis(100);
/// Long enough for the server to check several times whether anyone needs what a response holds.
const PAUSE: Duration = Duration::from_millis(1500);

/// Together more than a connection buffers.
const KEYS: usize = 12;
const VALUE_BYTES: usize = 1 << 20;

fn config() -> ClientPortConfig {
    ClientPortConfig { scan_stall_timeout: STALL_TIMEOUT, ..port_config() }
}

async fn server_with_large_values(config: ClientPortConfig) -> (Cluster, Etcd) {
    let (cluster, etcd) = one_server_with(|_| {}, config).await;
    for nth in 0..KEYS {
        etcd.put(&format!("k/{nth}"), &"v".repeat(VALUE_BYTES)).await;
    }
    (cluster, etcd)
}

async fn stall_snapshot((port, token): &(EtcdPort, Token)) -> (SendStream<Bytes>, RecvStream) {
    stall_as(token.secret_text(), &port.address().to_string(), "Maintenance/Snapshot", &[SnapshotRequest {}])
        .await
}

/// Reads on until all values have arrived. Returns the message of the error if the response ends before.
async fn resume((_requests, mut responses): (SendStream<Bytes>, RecvStream)) -> Result<(), String> {
    let mut bytes = responses.flow_control().used_capacity();
    responses.flow_control().release_capacity(bytes).unwrap();
    while bytes < KEYS * VALUE_BYTES {
        let Some(piece) = soon("a piece", responses.data()).await.transpose().unwrap() else {
            let trailers = responses.trailers().await.unwrap().unwrap();
            assert_eq!(trailers["grpc-status"], "14", "clients try again after UNAVAILABLE");
            return Err(trailers["grpc-message"].to_str().unwrap().to_owned());
        };
        bytes += piece.len();
        responses.flow_control().release_capacity(piece.len()).unwrap();
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_long_response_waits_for_its_reader() {
    let (cluster, etcd) = server_with_large_values(config()).await;
    let for_admin = open_port_for_admin(&cluster.nodes[0], config()).await;
    let watch = WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch_prefix("k/", 1))) };
    let paused = [
        stall(&etcd, "KV/RangeStream", &[prefix("k/")]).await,
        stall(&etcd, "KV/Range", &[prefix("k/")]).await,
        stall(&etcd, "Watch/Watch", &[watch]).await,
        stall_snapshot(&for_admin).await,
    ];
    // Bystanders that need nothing of theirs.
    etcd.put("other", "1").await;
    stream(&etcd, prefix("k/")).await.unwrap();
    tokio::time::sleep(PAUSE).await;
    assert_eq!(join_all(paused.map(resume)).await, [Ok(()), Ok(()), Ok(()), Ok(())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_on_a_websocket_waits_for_its_reader() {
    let (_cluster, etcd) = server_with_large_values(config()).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    let mut socket = socket.connect(etcd.address.parse().unwrap()).await.unwrap();
    let head = "GET /v3/watch HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                sec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    socket.write_all(head.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        response.push(soon("the response", socket.read_u8()).await.unwrap());
    }
    let mut socket = WebSocketStream::from_raw_socket(socket, Role::Client, None).await;
    let request = json!({ "create_request": { "key": "ay8=", "range_end": "azA=", "start_revision": 1 } });
    socket.send(request.to_string().into()).await.unwrap();
    tokio::time::sleep(PAUSE).await;
    let mut events = 0;
    while events < KEYS {
        let message = soon("an event", socket.next()).await.unwrap().unwrap();
        events += message.to_text().unwrap().matches("mod_revision").count();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_list_gives_its_place_to_the_next() {
    let (_cluster, etcd) = server_with_large_values(ClientPortConfig { scans_max: 1, ..config() }).await;
    let stalled = stall(&etcd, "KV/RangeStream", &[prefix("k/")]).await;
    assert_eq!(stream(&etcd, prefix("k/")).await.unwrap().last().unwrap().count, KEYS as i64);
    resume(stalled).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_is_stalled_or_cancelled_gives_its_turn_to_the_next() {
    let (cluster, _etcd) = server_with_large_values(config()).await;
    let for_admin = open_port_for_admin(&cluster.nodes[0], config()).await;
    let save = || stall_snapshot(&for_admin);
    drop(save().await);
    let stalled = save().await;
    assert_eq!(resume(save().await).await, Ok(()));
    let error = resume(stalled).await.unwrap_err();
    assert!(error.contains("another client waits for a snapshot"), "{error}");
}
