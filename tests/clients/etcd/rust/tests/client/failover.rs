//! The crate does not repeat calls or reopen streams, so its users do.

use std::process::Command;
use std::time::Duration;

use etcd_client::{Client, Compare, CompareOp, ConnectOptions, LockOptions, Txn, TxnOp};

use crate::{Outcome, endpoints, in_time, next, until, variable};

#[tokio::test]
async fn writes_a_watch_and_a_lock_continue_when_the_leader_is_killed() -> Outcome {
    let options = ConnectOptions::new().with_timeout(Duration::from_secs(10));
    let mut client = Client::connect(endpoints(), Some(options)).await?;
    let mut follower = Client::connect(&endpoints()[1..2], None).await?;
    let lease = client.lease_grant(600, None).await?.id();
    let held = client.lock("rs/kill", Some(LockOptions::new().with_lease(lease))).await?;
    let (mut keeper, mut responses) = follower.lease_keep_alive(lease).await?;
    let mut stream = follower.watch("rs/count", None).await?;
    assert!(next(&mut stream).await?.created());

    for count in 0..20 {
        if count == 10 {
            let kill = format!("kill -KILL {}", variable("ETCD_LEADER_PID"));
            assert!(Command::new("sh").args(["-c", &kill]).status()?.success());
        }
        let txn = Txn::new()
            .when([Compare::version("rs/count", CompareOp::Equal, count)])
            .and_then([TxnOp::put("rs/count", count.to_string(), None)]);
        until(async || client.txn(txn.clone()).await.ok()).await;
    }

    let mut seen: Vec<i64> = Vec::new();
    while seen.len() < 20 {
        for event in next(&mut stream).await?.events() {
            seen.push(event.kv().unwrap().value_str()?.parse().unwrap());
        }
    }
    assert_eq!(seen, Vec::from_iter(0..20));
    keeper.keep_alive().await?;
    assert_eq!(in_time(responses.message()).await?.unwrap().ttl(), 600);
    assert_eq!(follower.get(held.key(), None).await?.count(), 1);
    Ok(())
}
