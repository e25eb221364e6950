//! `SORT` in a cluster. The replies and events are those of Redis.

use std::fs;

use raftmap_node::users::Token;
use tokio::task::block_in_place;

use crate::redis::{ARGUMENTS, Redis};
use crate::redis_databases::connect;
use crate::redis_pipelines::{send, with_addresses};
use crate::redis_queues::{block, reply, wait_for};
use crate::support::World;

#[tokio::test(flavor = "multi_thread")]
async fn an_object_mapper_orders_pages_and_stores_its_results() {
    let world = World::start_with(&ARGUMENTS).await;
    with_addresses(&world, |servers| {
        let (mut client, mut listener) = (connect(&servers[1], 0), connect(&servers[1], 0));
        send(
            &mut client,
            "SADD users 1 2 3, HSET user:1 name cy, HSET user:2 name ann, HSET user:3 name bob",
        );
        assert_eq!(
            send(&mut client, "SORT users BY user:*->name ALPHA LIMIT 0 2 GET user:*->name"),
            ["[ann bob]"]
        );

        send(&mut client, "CONFIG SET notify-keyspace-events Klg");
        listener.send_packed_command(b"SUBSCRIBE __keyspace@0__:page\r\n").unwrap();
        reply(&mut listener);
        let mut waiter = block(&servers[0], "BLPOP page 0");
        assert_eq!(send(&mut client, "SORT users DESC STORE page"), ["3"]);
        assert_eq!(reply(&mut waiter), "[page 3]");
        assert_eq!(send(&mut client, "LRANGE page 0 -1, SORT none STORE page"), ["[2 1]", "0"]);
        for event in ["sortstore", "lpop", "del"] {
            assert_eq!(reply(&mut listener), format!("[message __keyspace@0__:page {event}]"));
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_key_that_it_reads_needs_the_right_also_at_the_leader() {
    let (mut world, shop) = (World::create_with(3, |_| {}).await, Token::generate("shop").unwrap());
    let role = "roles.r = { read = ['shop/', 'price/'], write = ['shop/'] }";
    let user = format!("users.shop = {{ roles = ['r'], tokens = ['{}'] }}", shop.hash());
    fs::write(world.path("users"), format!("{role}\n{user}")).unwrap();
    let (ids, users) = (world.ids(), world.path("users"));
    world.start_changed(&ids, |_, command| _ = command.args(ARGUMENTS).arg("--users").arg(&users)).await;
    let address = |id| format!("shop:{}@{}", shop.secret_text(), Redis::address_of(&world, id).unwrap());
    block_in_place(|| {
        wait_for(&address(ids[0]), "SADD shop/started yes", "0");
        send(&mut connect(&address(ids[0]), 0), "RPUSH shop/keys shop/a secret, SET shop/a 1");
        // At least one of them is a follower.
        ids[..2].iter().for_each(|id| sort_as_shop(&address(*id)));
    });
}

fn sort_as_shop(server: &str) {
    wait_for(server, "LLEN shop/keys", "2");
    // So many keys make a write large, and a follower forwards that.
    let (mut client, large) = (connect(server, 0), format!("DEL{}", " shop/none".repeat(10_001)));
    for (line, expected) in [
        ("SORT price/none", "[]"),
        ("SORT price/none STORE shop/out", "0"),
        ("SORT shop/keys BY nosort LIMIT 0 1 GET *", "[1]"),
        ("SORT shop/keys BY nosort GET * STORE shop/out", "NOPERM"),
        ("SORT_RO shop/keys BY *", "NOPERM"),
    ] {
        assert_eq!(send(&mut client, line), [expected], "{line}");
        let replies = send(&mut client, &format!("MULTI, {large}, {line}, EXEC"));
        assert_eq!(replies[3], format!("[0 {expected}]"), "{line}");
        let script = format!("EVAL return(redis.pcall(unpack(ARGV))) 0 {line}");
        assert_eq!(send(&mut client, &script), [expected], "{line}");
    }
    assert_eq!(send(&mut client, "SORT secret, SORT shop/keys ALPHA STORE price/out"), ["NOPERM"; 2]);
}
