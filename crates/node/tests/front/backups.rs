//! `Backup`: complete files, only for operators, one at a time, and with time limits.

use std::time::Duration;

use connectrpc::Protocol;
use raftmap_node::backup::{BackupReader, BackupSummary};
use raftmap_node::front::ClientPortConfig;
use raftmap_proto::v1;
use raftmap_proto::v1::failure::Code;
use raftmap_state::Discarded;
use raftmap_state::validate::RequestLimits;

use crate::support::{Connection, TestServer, code, put, soon};

const MESSAGE_BYTES_MAX: usize = 1 << 20;

async fn operator(server: &TestServer) -> v1::ClusterClient<Connection> {
    server.clients("operator", Protocol::Grpc).await.cluster
}

/// Receives a complete backup. Also returns the number of messages.
async fn take(
    cluster: &v1::ClusterClient<Connection>,
) -> Result<(BackupSummary, usize), connectrpc::ConnectError> {
    let mut stream = cluster.backup(v1::BackupRequest::default()).await?;
    let (mut reader, mut messages) = (BackupReader::new(Discarded), 0);
    while let Some(message) = stream.message().await? {
        let v1::BackupResponse { part, bytes_expected, .. } = message.to_owned_message();
        assert_eq!(
            bytes_expected,
            if messages == 0 { 7 } else { 0 },
            "only the first message has `bytes_expected`"
        );
        assert!((1..=MESSAGE_BYTES_MAX).contains(&part.len()), "{}", part.len());
        reader.feed(&part).unwrap();
        messages += 1;
    }
    Ok((reader.finish().unwrap().0, messages))
}

#[tokio::test]
async fn only_operators_can_take_backups() {
    let limits = RequestLimits { value_bytes_max: 4 << 20, request_bytes_max: 5 << 20, ..Default::default() };
    let server = TestServer::with(ClientPortConfig::default(), limits).await;
    let map = server.map().await;
    soon(map.put(put("small", "v"))).await.unwrap();
    // A row that is larger than a message.
    soon(map.put(put("large", &"v".repeat(3 << 20)))).await.unwrap();
    let (summary, messages) = soon(take(&operator(&server).await)).await.unwrap();
    assert_eq!((summary.keys, summary.header.position.index.0), (2, 2));
    assert!(messages > 5, "{messages}");

    let client = server.clients("client", Protocol::Grpc).await.cluster;
    assert_eq!(code(&soon(take(&client)).await.unwrap_err()), Code::DENIED);
}

/// The client reads nothing, or needs too long for the whole backup.
#[tokio::test]
async fn a_backup_that_is_read_too_slowly_releases_its_snapshot() {
    let (short, long) = (Duration::from_millis(50), Duration::from_secs(600));
    for (backup_stall_timeout, backup_time_max) in [(short, long), (long, short)] {
        let config = ClientPortConfig { backup_stall_timeout, backup_time_max, ..Default::default() };
        let server = TestServer::with(config, RequestLimits::default()).await;
        let map = server.map().await;
        for number in 0..24 {
            soon(map.put(put(&format!("{number:02}"), &"v".repeat(1 << 19)))).await.unwrap();
        }
        let cluster = operator(&server).await;
        let mut stalled = soon(cluster.backup(v1::BackupRequest::default())).await.unwrap();
        soon(stalled.message()).await.unwrap().unwrap();
        let other = operator(&server).await;
        let begun = soon(async {
            loop {
                match other.backup(v1::BackupRequest::default()).await {
                    Ok(mut stream) => match stream.message().await {
                        Ok(message) => return message.is_some(),
                        Err(error) => assert_eq!(code(&error), Code::OVERLOADED),
                    },
                    Err(error) => assert_eq!(code(&error), Code::OVERLOADED),
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
        assert!(begun.await);
        let cut = soon(async {
            loop {
                match stalled.message().await {
                    Ok(Some(_)) => {}
                    Ok(None) => panic!("the backup ended without an error"),
                    Err(error) => return error,
                }
            }
        });
        assert_eq!(code(&cut.await), Code::DEADLINE);
    }
}
