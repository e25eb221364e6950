//! An upgrade from a release with an etcd port, under writes. `.ci/run upgrades` provides the released program.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use raftmap_etcd_stubs::etcdserverpb::{DeleteRangeRequest, RangeRequest, WatchCreateRequest};
use raftmap_state::LEVEL;

use super::ARGUMENTS;
use super::client::{Etcd, bytes, prefix, put, watch_prefix};
use crate::support::{World, until};
use crate::upgrades::{LEVEL_RAISED, old_binary, use_new_binary};

/// Writes and deletes until `is_over`, and at least 30 times. Records what a list must show at each revision that it
/// could read.
async fn write(etcd: &Etcd, lists: &mut BTreeMap<i64, Vec<(i64, String)>>, is_over: &AtomicBool) {
    for nth in (0..u64::MAX).take_while(|nth| *nth < 30 || !is_over.load(Ordering::Relaxed)) {
        let (key, value) = (format!("k/{}", nth % 5), format!("{}.", lists.len()).repeat(1 << (nth % 12)));
        let written = if nth % 7 == 6 {
            etcd.kv()
                .delete_range(DeleteRangeRequest { key: bytes(&key), ..Default::default() })
                .await
                .map(drop)
        } else {
            etcd.kv().put(put(&key, &value)).await.map(drop)
        };
        let Ok((revision, listed)) = written.and(list(etcd, 0).await) else { return };
        assert_eq!(listed.iter().any(|(_, found)| *found == format!("{key}={value}")), nth % 7 != 6);
        lists.insert(revision, listed);
    }
}

async fn list(etcd: &Etcd, revision: i64) -> Result<(i64, Vec<(i64, String)>), connectrpc::ConnectError> {
    let listed = etcd.kv().range(RangeRequest { revision, ..prefix("k/") }).await?.into_owned();
    let text = |bytes| str::from_utf8(bytes).unwrap();
    let keys =
        listed.kvs.iter().map(|kv| (kv.mod_revision, format!("{}={}", text(&kv.key), text(&kv.value))));
    Ok((listed.header.revision, keys.collect()))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released program: .ci/run upgrades"]
async fn all_revisions_survive_a_crash_of_all_servers_during_the_raise() {
    let mut world = World::create_for_failover(3, |plan| {
        plan.program = old_binary();
        plan.serve_arguments.extend(ARGUMENTS.map(Into::into));
    })
    .await;
    world.form().await;
    let raises = world.level_of_program().await < LEVEL.into();
    let (ids, mut lists) = (world.ids(), BTreeMap::new());
    for (nth, id) in ids.iter().enumerate() {
        let other = ids[(nth + 1) % 3];
        let (etcd, is_over) = (Etcd::connect(&world, other).await, AtomicBool::new(false));
        until("a write", async || etcd.kv().put(put("ready", "")).await.ok()).await;
        let mark = world.log_mark(other);
        tokio::join!(write(&etcd, &mut lists, &is_over), async {
            world.restart_new(*id).await;
            if nth == 2 {
                if raises {
                    // The raise is applied, but no table has it yet.
                    world.wait_for_log(other, mark, LEVEL_RAISED).await;
                }
                world.kill_all().unwrap();
            }
            is_over.store(true, Ordering::Relaxed);
        });
    }
    world.start_changed(&ids, |_, command| use_new_binary(command)).await;
    world.wait_for_level(&ids, LEVEL.into()).await;
    world.agree(&ids).await;
    write(&Etcd::connect(&world, ids[0]).await, &mut lists, &true.into()).await;
    assert!(lists.len() > 60, "{} revisions", lists.len());

    for id in &ids {
        let etcd = Etcd::connect(&world, *id).await;
        for (revision, listed) in &lists {
            assert!(list(&etcd, *revision).await.unwrap().1 == *listed, "server {id}, revision {revision}");
        }
        let (mut watches, mut revision) = (etcd.watches().await, 1);
        watches.create(WatchCreateRequest { range_end: bytes("z"), ..watch_prefix("k/", 2) }).await;
        while revision < *lists.keys().last().unwrap() {
            for event in watches.next().await.events {
                revision += 1;
                assert_eq!(event.kv.mod_revision, revision);
            }
        }
    }
    world.agree(&ids).await;
}
