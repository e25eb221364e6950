//! Leases, locks and elections.

use std::time::{Duration, Instant};

use raftmap_etcd_stubs::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest,
};
use raftmap_etcd_stubs::v3electionpb::{CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest};
use raftmap_etcd_stubs::v3lockpb::{LockRequest, UnlockRequest};

use crate::client::{Etcd, bytes, error_of, prefix, put, watch_prefix};
use crate::cluster::one_server;
use crate::support::{soon, until};

async fn until_queued(etcd: &Etcd, name: &str, count: i64) {
    until("the queue", async || (etcd.range(prefix(name)).await.count == count).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_a_lease_end_together_after_its_last_renewal() {
    let (_cluster, etcd) = one_server().await;
    let id = etcd.grant(5).await;
    let puts = ["k/a", "k/b"].map(|key| PutRequest { lease: id, ..put(key, "1") });
    for request in puts {
        etcd.kv().put(request).await.unwrap();
    }
    let left = async || {
        etcd.leases()
            .lease_time_to_live(LeaseTimeToLiveRequest { id, keys: true })
            .await
            .unwrap()
            .into_owned()
    };
    let later = until("time to pass", async || Some(left().await).filter(|lease| lease.ttl < 4)).await;
    assert_eq!((later.granted_ttl, later.keys), (5, vec![bytes("k/a"), bytes("k/b")]));

    let (mut renewals, renewed) = (etcd.leases().lease_keep_alive().await.unwrap(), Instant::now());
    renewals.send(LeaseKeepAliveRequest { id }).await.unwrap();
    assert_eq!(soon("a renewal", renewals.message()).await.unwrap().unwrap().to_owned_message().ttl, 5);
    let mut watches = etcd.watches().await;
    watches.create(watch_prefix("k/", 4)).await;
    let revisions: Vec<_> = watches.next().await.events.iter().map(|event| event.kv.mod_revision).collect();
    assert_eq!(revisions, [4, 4]);
    assert!(renewed.elapsed() > Duration::from_millis(4900), "it ended after {:?}", renewed.elapsed());
    assert_eq!(left().await.ttl, -1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_passes_over_clients_that_have_left_or_lost_their_lease() {
    let (_cluster, etcd) = one_server().await;
    let lock = |lease| {
        let locks = etcd.locks();
        tokio::spawn(
            async move { Ok(locks.lock(LockRequest { name: bytes("l"), lease }).await?.into_owned()) },
        )
    };
    let held = soon("the lock", lock(etcd.grant(600).await)).await.unwrap().unwrap();
    let leaves = lock(etcd.grant(600).await);
    until_queued(&etcd, "l/", 2).await;
    let id = etcd.grant(600).await;
    let expires = lock(id);
    until_queued(&etcd, "l/", 3).await;
    let stays = lock(0);
    until_queued(&etcd, "l/", 4).await;

    leaves.abort();
    etcd.leases().lease_revoke(LeaseRevokeRequest { id }).await.unwrap();
    assert_eq!(error_of(soon("the error", expires).await.unwrap()), "mutex: session is expired");
    until_queued(&etcd, "l/", 2).await;
    let unlocked = etcd.locks().unlock(UnlockRequest { key: held.key }).await.unwrap().into_owned();
    let next = soon("the lock", stays).await.unwrap().unwrap();
    assert!(next.header.revision >= unlocked.header.revision);
    assert_eq!(etcd.range(prefix("l/")).await.kvs[0].key, next.key);
}

#[tokio::test(flavor = "multi_thread")]
async fn observers_see_each_leader_and_each_of_its_values() {
    let (_cluster, etcd) = one_server().await;
    let name = LeaderRequest { name: bytes("e") };
    assert_eq!(error_of(etcd.elections().leader(name.clone()).await), "election: no leader");
    let campaign = |lease, value| {
        let (elections, request) =
            (etcd.elections(), CampaignRequest { name: bytes("e"), lease, value: bytes(value) });
        tokio::spawn(async move { elections.campaign(request).await.unwrap().into_owned().leader })
    };
    let first = soon("a leader", campaign(etcd.grant(600).await, "ann")).await.unwrap();
    let mut observed = etcd.elections().observe(name.clone()).await.unwrap();
    let mut next_value = async || {
        soon("a value", observed.message()).await.unwrap().unwrap().to_owned_message().kv.value.clone()
    };
    assert_eq!(next_value().await, "ann");
    let second = campaign(etcd.grant(600).await, "bob");
    until_queued(&etcd, "e/", 2).await;

    let proclaim = ProclaimRequest { leader: first.clone(), value: bytes("ann again") };
    etcd.elections().proclaim(proclaim.clone()).await.unwrap();
    etcd.elections().resign(ResignRequest { leader: first }).await.unwrap();
    let second = soon("the next leader", second).await.unwrap();
    assert_eq!([next_value().await, next_value().await], ["ann again", "bob"]);
    assert_eq!(etcd.elections().leader(name).await.unwrap().into_owned().kv.key, second.key);
    assert_eq!(error_of(etcd.elections().proclaim(proclaim).await), "election: not leader");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_campaign_does_not_end_the_leadership_of_its_lease() {
    let (_cluster, etcd) = one_server().await;
    let campaign = CampaignRequest { name: bytes("e"), lease: etcd.grant(600).await, value: bytes("ann") };
    etcd.elections().campaign(campaign.clone()).await.unwrap();
    let too_large = CampaignRequest { value: vec![0; (4 << 20) - 1].into(), ..campaign };
    assert_eq!(error_of(etcd.elections().campaign(too_large).await), "etcdserver: request is too large");
    // A deletion would start in the background, before these writes.
    for _ in 0..3 {
        etcd.put("other", "1").await;
    }
    assert_eq!(etcd.range(prefix("e/")).await.count, 1);
}
