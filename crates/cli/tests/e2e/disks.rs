//! Disks that lose or corrupt data.

use std::fs;
use std::path::Path;
use std::time::Duration;

use raftmap_client::{Code, Error};
use raftmap_local_cluster::Network;
use raftmap_proto::v1::member_status::State;
use raftmap_raft::NodeId;
use tokio_util::task::AbortOnDropHandle;

use crate::support::load::{must_get, must_put};
use crate::support::segments::{BLOCK_BYTES, Block, blocks, last_batch};
use crate::support::{Load, TEST_TIMEOUT, World, until};

/// Larger than [`SMALL_BATCH_BLOCKS_MAX`] blocks.
const LARGE_VALUE_BYTES: usize = 40_000;

/// More blocks than any other batch in these tests.
const SMALL_BATCH_BLOCKS_MAX: usize = 5;

/// The timeout of a request to a server that may never respond.
const SHORT: Duration = Duration::from_secs(1);

/// Scenario 50. A crash during a write leaves some blocks of the last batch, in any order. No client has
/// received a response to this batch, since its leader was isolated.
#[tokio::test(flavor = "multi_thread")]
async fn a_torn_tail_is_truncated_and_the_server_starts() {
    let (mut world, network) = World::start_with_network().await;
    let client = world.client().await.unwrap();
    must_put(&client, "k", "acknowledged").await;
    // The blocks that reached the disk.
    let torn: [fn(usize) -> bool; 4] = [|part| part == 0, |part| part < 5, |part| part != 3, |part| part > 0];
    for reached in torn {
        let (old, key) = write_alone(&world, &network).await;
        world.kill(old).unwrap();
        tear(&world, old, reached);
        network.cut(old);
        network.heal();

        let mark = world.log_mark(old);
        world.start(old).await.unwrap();
        world.wait_for_log(old, mark, "a crash interrupted the last write to the log").await;
        let aside = fs::read_dir(world.group_dir(old).join("aside")).unwrap();
        let aside: Vec<_> = aside.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        assert!(aside.iter().any(|name| name.starts_with("torn-")), "no copy was kept: {aside:?}");
        must_put(&client, "k", "after a crash").await;
        world.agree(&world.ids()).await;
        assert_eq!(must_get(&client, &key).await, None, "a torn batch is visible");
    }
}

/// Isolates the leader, and lets it write a large batch that no other server receives. Returns the leader and the key
/// of the batch.
async fn write_alone(world: &World, network: &Network) -> (NodeId, String) {
    loop {
        let old = world.leader().await.unwrap();
        // An earlier write that was waiting may have been applied.
        let (at_old, key) = (world.warm_client_among(&[old]).await, format!("torn/{}", fastrand::u64(..)));
        world.agree(&world.ids()).await;
        network.isolate(old);
        let put = tokio::spawn({
            let key = key.clone();
            async move { at_old.put(key, vec![b'x'; LARGE_VALUE_BYTES]).timeout(TEST_TIMEOUT).await }
        });
        let put = AbortOnDropHandle::new(put);
        let written = until("the batch to be in the log's file, or the leader to step down", async || {
            if last_batch(&blocks(&world.group_dir(old))).0.len() > SMALL_BATCH_BLOCKS_MAX {
                return Some(true);
            }
            (world.status(old).await?.state != State::LEADER).then_some(false)
        })
        .await;
        if written {
            return (old, key);
        }
        // The leader was still waiting for earlier commands when it was isolated, and never wrote the batch.
        drop(put);
        network.heal();
    }
}

/// Erases blocks of the last batch in a server's log, as if only those selected by `reached` had reached the disk.
fn tear(world: &World, id: NodeId, reached: impl Fn(usize) -> bool) {
    let (batch, mark) = last_batch(&blocks(&world.group_dir(id)));
    assert!(batch.len() > SMALL_BATCH_BLOCKS_MAX, "the last batch is a small one: {batch:?}");
    // The mark is written after the sync of the batch.
    mark.iter().for_each(Block::erase);
    for (part, block) in batch.iter().enumerate() {
        if !reached(part) {
            block.erase();
        }
    }
}

/// Scenario 49. The next start finds corruption anywhere in the log and reports its position, and the
/// leader repairs it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time: many rounds"]
async fn a_flipped_bit_anywhere_in_the_log_is_reported_and_repaired() {
    let mut world = World::start_for_failover(&[]).await;
    let seed = fastrand::u64(..);
    eprintln!("seed {seed}");
    let mut rng = fastrand::Rng::with_seed(seed);
    let load = Load::start(&world, 4).await;
    for _ in 0..8 {
        load.more(100).await;
        let id = *rng.choice(&world.ids()).unwrap();
        world.kill(id).unwrap();
        let written = blocks(&world.group_dir(id));
        // After a kill under load, the last batch may not have been acknowledged.
        let (last, _) = last_batch(&written);
        let acknowledged: Vec<_> = written.iter().filter(|block| block.sequence < last[0].sequence).collect();
        let block = *rng.choice(&acknowledged).unwrap();
        block.flip(rng.usize(..BLOCK_BYTES));

        let mark = world.log_mark(id);
        world.start(id).await.unwrap();
        let location = format!("segment {} is damaged at offset {}:", block.segment, block.offset);
        world.wait_for_log(id, mark, &location).await;
        world.wait_for_log(id, mark, "the log is repaired").await;
        world.status_when(id, "repaired", |status| !status.damaged).await;
        load.more(50).await;
    }
    world.verify(&load.stop().await).await;
}

/// A server that may have lost acknowledged entries does not vote until a leader has sent them again.
#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_server_does_not_vote_until_it_has_recovered() {
    let mut world = World::start_for_failover(&[]).await;
    let load = Load::start(&world, 4).await;
    load.more(200).await;
    let ledger = load.stop().await;
    world.agree(&world.ids()).await;
    let [damaged, intact, absent] = world.ids().try_into().unwrap();
    world.stop_all().await.unwrap();
    let written = blocks(&world.group_dir(damaged));
    written[written.len() / 2].flip(100);

    let (damaged_mark, intact_mark) = (world.log_mark(damaged), world.log_mark(intact));
    world.start(damaged).await.unwrap();
    world.start(intact).await.unwrap();
    world.status_when(damaged, "damaged", |status| status.damaged).await;
    world.wait_for_log(intact, intact_mark, "starting a pre-vote").await;
    let client = world.client_among(&[damaged, intact]).await;
    for _ in 0..3 {
        // Meanwhile, the other server repeatedly starts elections without success.
        let error = client.put("k", "").timeout(SHORT).await.expect_err("there is no leader");
        assert!(matches!(error, Error::NotApplied(_)), "{error}");
        let status = world.status_when(intact, "reachable", |_| true).await;
        assert_eq!(status.state, State::PRE_CANDIDATE, "{status:?}");
    }
    assert!(!world.log_since(intact, intact_mark).contains("elected"), "a damaged server voted");
    let log = world.log_since(damaged, damaged_mark);
    assert!(!log.contains("starting a pre-vote") && !log.contains("elected"), "a damaged server campaigned");
    let status = world.status_when(damaged, "reachable", |_| true).await;
    assert!(status.damaged && status.state == State::FOLLOWER, "{status:?}");

    world.start(absent).await.unwrap();
    world.wait_for_log(damaged, damaged_mark, "the log is repaired").await;
    world.verify(&ledger).await;
    // Now the server votes: the other two are not enough without it.
    world.kill(absent).unwrap();
    must_put(&client, "k", "two are enough").await;
    // It reports the repair to every peer that connects later.
    let absent_mark = world.log_mark(absent);
    world.start(absent).await.unwrap();
    let line = world.wait_for_log(absent, absent_mark, &format!("connected peer={damaged} ")).await;
    assert!(line.contains("may_vote=true"), "{line}");
}

/// An older copy of a data directory lacks acknowledged entries, and the server does not know. The leader detects it
/// without any writes, and the server receives the entries.
#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_of_a_directory_is_updated_without_any_writes() {
    let mut world = World::start().await;
    let client = world.client().await.unwrap();
    must_put(&client, "k", "old").await;
    let leader = world.agree(&world.ids()).await;
    let id = world.others(&[leader])[0];
    world.stop(id).await.unwrap();
    let (data, copy) = (world.data_dir(id), world.path("copy"));
    copy_dir(&data, &copy);
    world.start(id).await.unwrap();
    must_put(&client, "k", "new").await;
    world.agree(&world.ids()).await;
    world.stop(id).await.unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&copy, &data).unwrap();
    // As after the rollback of a volume, nothing shows that it is a copy.
    let _not_recorded_yet = fs::remove_file(data.join("origin"));

    // Any leader may report it.
    let others = world.others(&[id]);
    let marks: Vec<_> = others.into_iter().map(|other| (other, world.log_mark(other))).collect();
    world.start(id).await.unwrap();
    let message = "a server lost acknowledged entries, sending them again";
    until(message, async || {
        marks.iter().any(|(other, mark)| world.log_since(*other, *mark).contains(message)).then_some(())
    })
    .await;
    assert_eq!(must_get(&world.client_among(&[id]).await, "k").await.as_deref(), Some("new"));
}

pub(crate) fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (entry, to) = entry.map(|entry| (entry.path(), to.join(entry.file_name()))).unwrap();
        if entry.is_dir() {
            copy_dir(&entry, &to);
        } else {
            fs::copy(&entry, &to).unwrap();
        }
    }
}

/// An entry that only the leader and a damaged server have is not acknowledged, and the damaged server's
/// responses confirm no reads.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_and_a_damaged_server_are_not_a_majority() {
    let mut world = World::create(|plan| {
        // Long enough for the damaged server to restart while the leader still leads.
        plan.serve_arguments = ["--election-timeout-ms", "4000"].map(Into::into).to_vec();
    })
    .await;
    world.start_all().await.unwrap();
    let leader = world.leader().await.unwrap();
    let at_leader = world.warm_client_among(&[leader]).await;
    must_put(&at_leader, "k", "by a majority").await;
    world.agree(&world.ids()).await;
    let [damaged, absent] = world.others(&[leader]).try_into().unwrap();
    world.pause(absent).unwrap();
    world.kill(damaged).unwrap();
    blocks(&world.group_dir(damaged))[0].flip(100);
    world.start(damaged).await.unwrap();
    until("the leader to have no majority", async || {
        let put = at_leader.put("k", "by a leader and a damaged server").timeout(SHORT).await;
        let read = at_leader.get("k").timeout(SHORT).await;
        read.expect_err("a damaged server confirmed a leader");
        let error = put.expect_err("a damaged server counted toward the majority");
        matches!(error.cause().code, Some(Code::NO_QUORUM | Code::NO_LEADER)).then_some(())
    })
    .await;
    assert!(world.status_when(damaged, "reachable", |_| true).await.damaged);
    world.resume(absent).unwrap();
    world.status_when(damaged, "repaired", |status| !status.damaged).await;
    world.agree(&world.ids()).await;
}

/// A server with a wiped disk has lost acknowledged entries, so the others reject it as long as it uses
/// the same ID.
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_server_is_rejected_under_its_old_id_and_both_sides_know_why() {
    let mut world = World::start_for_failover(&[]).await;
    // One entry for each term with a leader, and one for each server that the leader has connected to.
    until("all members to be recorded", async || {
        let status = world.status(world.leader().await.unwrap()).await?;
        (status.applied_index >= status.term + 3).then_some(())
    })
    .await;
    let client = world.client().await.unwrap();
    must_put(&client, "k", "v").await;
    let leader = world.agree(&world.ids()).await;
    let at_leader = world.warm_client_among(&[leader]).await;
    let [wiped, other] = world.others(&[leader]).try_into().unwrap();
    world.stop(wiped).await.unwrap();
    world.wipe(wiped);

    let marks = [leader, other].map(|id| (id, world.log_mark(id)));
    let mark = world.log_mark(wiped);
    world.spawn(wiped, |_| {}).unwrap();
    assert_eq!(world.wait_exit(wiped).await.unwrap().code(), Some(5));
    let reason = format!("server {wiped} has another data directory than before");
    let line = world.wait_for_log(wiped, mark, &reason).await;
    assert!(line.contains("lost the entries that it had acknowledged"), "{line}");
    // The server exits as soon as another one rejects it.
    until("another server to log the reason", async || {
        marks.iter().any(|(id, mark)| world.log_since(*id, *mark).contains(&reason)).then_some(())
    })
    .await;
    // Without the other server, the leader has no majority.
    world.kill(other).unwrap();
    until("the leader to have no majority", async || {
        let put = at_leader.put("k", "by one of three").timeout(SHORT).await;
        let error = put.expect_err("a wiped server counted toward the majority");
        (error.cause().code == Some(Code::NO_QUORUM)).then_some(())
    })
    .await;
    world.start(other).await.unwrap();
    let got = client.get("k").timeout(TEST_TIMEOUT).await.unwrap().expect("it was put");
    assert!(got.value == "v" || got.value == "by one of three", "{got:?}");
}

/// Without its hard state, a server does not know its last vote. It does not start, and explains what to do.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_an_unreadable_hard_state_does_not_start_and_explains_what_to_do() {
    let mut world = World::start_for_failover(&[]).await;
    let client = world.client().await.unwrap();
    let id = world.ids()[0];
    world.kill(id).unwrap();
    let path = world.group_dir(id).join("hard-state");
    let slots = fs::read(&path).unwrap();
    let corrupt = |offsets: &[usize]| {
        let mut slots = slots.clone();
        offsets.iter().for_each(|offset| slots[*offset] ^= 1);
        fs::write(&path, slots).unwrap();
    };
    // One of the two slots is enough.
    corrupt(&[20]);
    world.start(id).await.unwrap();
    must_put(&client, "k", "v").await;
    world.kill(id).unwrap();
    corrupt(&[20, BLOCK_BYTES + 20]);
    let mark = world.log_mark(id);
    world.spawn(id, |_| {}).unwrap();
    assert!(!world.wait_exit(id).await.unwrap().success());
    let log = world.log_since(id, mark);
    assert!(log.contains("hard-state") && log.contains("a new ID"), "{log}");
    must_put(&client, "k", "the others continue").await;
}
