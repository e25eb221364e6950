//! The advice of the Redis port about sizes and a full disk. Only `raftmap serve` has that port.

use redis::{RedisResult, Value};

use super::server::{Kind, Server};
use crate::support::{TEST_TIMEOUT, wait_until};

fn ask(server: &Server, line: &str) -> RedisResult<Value> {
    let ready: serde_json::Value =
        serde_json::from_slice(&std::fs::read(server.path("ready")).unwrap()).unwrap();
    let mut client =
        redis::Client::open(format!("redis://{}", ready["redis"].as_str().unwrap()))?.get_connection()?;
    client.set_read_timeout(Some(TEST_TIMEOUT))?;
    redis::Cmd::new().arg(Vec::from_iter(line.split(' '))).query(&mut client)
}

#[test]
fn each_limit_is_raised() {
    let limits = "--redis-value-bytes-max=1 --redis-write-bytes-max=1 --redis-write-keys-max=1";
    let [mut server] = Server::cluster(Kind::Serve, limits);
    let error = server.start_error(2);
    server.follow("--redis-listen=127.0.0.1:0", &error);
    let mut follow = |flag: &str, line: &str| {
        let error = ask(&server, line).unwrap_err().to_string();
        server.follow(flag, &error);
        ask(&server, line).unwrap();
    };
    follow("--redis-write-keys-max=2", "MSET a 1 b 2");
    follow("--redis-write-bytes-max=200000", &format!("RPUSH l{}", format!(" {:01000}", 0).repeat(200)));
    follow("--key-bytes-max=5000", &format!("SET {:05000} v", 0));
    follow("--redis-value-bytes-max=200000", "SETRANGE a 199999 x");
}

#[test]
fn elements_are_removed_on_a_full_disk() {
    let mut server = Server::start(Kind::Serve, "--redis-listen=127.0.0.1:0 --redis-receipts");
    for line in ["HSET h a 1 b 2", "RPUSH l a b c", "ZADD z 1 a 2 b"] {
        ask(&server, line).unwrap();
    }
    server.set("--space-reserve-mib=1000000000000");
    server.restart();
    wait_until("the disk is full", || {
        ask(&server, "RPUSH l d").is_err_and(|error| error.code() == Some("OOM"))
    });
    for line in ["HDEL h a", "LPOP l", "LTRIM l 0 0", "EVAL return(redis.call('zrem','z','a')) 0"] {
        ask(&server, line).unwrap();
    }
}
