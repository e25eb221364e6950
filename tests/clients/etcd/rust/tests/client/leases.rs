//! Leases, and the locks and elections that the server builds on them.

use etcd_client::{
    Client, GetOptions, LeaseTimeToLiveOptions, LockOptions, ProclaimOptions, PutOptions, ResignOptions,
};

use crate::{Outcome, connect, in_time, refusal, until};

async fn grant(client: &mut Client, ttl_seconds: i64) -> Outcome<i64> {
    Ok(client.lease_grant(ttl_seconds, None).await?.id())
}

/// Waits until a second client has queued for the lock or election `name`.
async fn until_queued(client: &mut Client, name: &str) {
    let prefix = || Some(GetOptions::new().with_prefix());
    until(async || (client.get(format!("{name}/"), prefix()).await.unwrap().count() == 2).then_some(()))
        .await;
}

#[tokio::test]
async fn a_lease_is_kept_alive_listed_and_revoked() -> Outcome {
    let mut client = connect().await?;
    let lease = grant(&mut client, 600).await?;
    let attached = || Some(PutOptions::new().with_lease(lease));
    client.put("rs/leased", "here", attached()).await?;
    let (mut keeper, mut responses) = client.lease_keep_alive(lease).await?;
    keeper.keep_alive().await?;
    assert_eq!(in_time(responses.message()).await?.unwrap().ttl(), 600);
    let life = client.lease_time_to_live(lease, Some(LeaseTimeToLiveOptions::new().with_keys())).await?;
    assert_eq!((life.granted_ttl(), life.keys()), (600, &[b"rs/leased".to_vec()][..]));
    assert!(client.leases().await?.leases().iter().any(|listed| listed.id() == lease));

    client.lease_revoke(lease).await?;
    assert_eq!(client.get("rs/leased", None).await?.count(), 0);
    keeper.keep_alive().await?;
    assert_eq!(in_time(responses.message()).await?.unwrap().ttl(), 0);
    assert_eq!(
        refusal(client.put("rs/leased", "", attached()).await),
        "etcdserver: requested lease not found"
    );
    Ok(())
}

#[tokio::test]
async fn a_lock_passes_on_when_it_is_released() -> Outcome {
    let mut client = connect().await?;
    let (first, second) = (grant(&mut client, 600).await?, grant(&mut client, 600).await?);
    let held = client.lock("rs/lock", Some(LockOptions::new().with_lease(first))).await?;
    let mut other = connect().await?;
    let options = LockOptions::new().with_lease(second);
    let waiting = tokio::spawn(async move { other.lock("rs/lock", Some(options)).await });
    until_queued(&mut client, "rs/lock").await;
    assert!(!waiting.is_finished());
    client.unlock(held.key()).await?;
    assert_eq!(in_time(waiting).await.unwrap()?.key(), format!("rs/lock/{second:x}").as_bytes());
    Ok(())
}

#[tokio::test]
async fn a_lock_passes_on_when_its_lease_expires() -> Outcome {
    let mut client = connect().await?;
    let (long, short) = (grant(&mut client, 600).await?, grant(&mut client, 2).await?);
    let held = client.lock("rs/expires", Some(LockOptions::new().with_lease(short))).await?;
    in_time(client.lock("rs/expires", Some(LockOptions::new().with_lease(long)))).await?;
    assert_eq!(client.get(held.key(), None).await?.count(), 0);
    assert_eq!(client.lease_time_to_live(short, None).await?.ttl(), -1);
    Ok(())
}

#[tokio::test]
async fn the_next_candidate_is_elected_when_the_first_resigns() -> Outcome {
    let mut client = connect().await?;
    assert_eq!(refusal(client.leader("rs/election").await), "election: no leader");
    let (first, second) = (grant(&mut client, 600).await?, grant(&mut client, 600).await?);
    let leader = client.campaign("rs/election", "first", first).await?.take_leader().unwrap();
    let mut leaders = client.observe("rs/election").await?;
    let mut observed = async || in_time(leaders.message()).await.unwrap().unwrap().take_kv().unwrap();
    assert_eq!(observed().await.value(), b"first");

    let mut other = connect().await?;
    let waiting = tokio::spawn(async move { other.campaign("rs/election", "second", second).await });
    until_queued(&mut client, "rs/election").await;
    let as_first = || Some(ProclaimOptions::new().with_leader(leader.clone()));
    client.proclaim("still first", as_first()).await?;
    assert_eq!(observed().await.value(), b"still first");
    assert!(!waiting.is_finished());

    client.resign(Some(ResignOptions::new().with_leader(leader.clone()))).await?;
    assert_eq!(in_time(waiting).await.unwrap()?.leader().unwrap().lease(), second);
    assert_eq!(observed().await.value(), b"second");
    assert_eq!(client.leader("rs/election").await?.kv().unwrap().value(), b"second");
    assert_eq!(refusal(client.proclaim("too late", as_first()).await), "election: not leader");
    Ok(())
}
