//! `DUMP` and `RESTORE` at the port.

use std::thread;

use super::{ask, command, run_all, start};
use crate::import::redis_client;
use crate::support::{OneServer, wait_until};

#[test]
fn transactions_and_scripts_dump_and_restore_their_own_changes() {
    let one = start();
    let client = &mut redis_client(&one, 1);
    let script = "for n = 1, 300 do redis.call('ZADD', KEYS[1], n, n) end
        redis.call('RESTORE', KEYS[2], 0, redis.call('DUMP', KEYS[1]))
        return redis.call('ZRANK', KEYS[2], 300)";
    assert_eq!(command("EVAL").arg((script, 2, "a", "b")).query(client), Ok(299));
    let payload: Vec<u8> = ask(client, "DUMP b");
    let mut transaction = redis::pipe();
    transaction.atomic().cmd("RESTORE").arg(("c", 900_000, &payload)).ignore();
    transaction.cmd("DUMP").arg("c").cmd("ZREM").arg(("c", 1));
    assert_eq!(transaction.query(client), Ok((payload, 1)));
    assert_eq!(ask::<usize>(client, "ZCARD c"), 299);
    assert!(ask::<i64>(client, "TTL c") > 0);
}

#[test]
fn a_restored_list_serves_a_blocked_pop_and_restored_fields_expire() {
    let one = start();
    let (client, mut worker) = (&mut redis_client(&one, 0), redis_client(&one, 0));
    run_all(client, "RPUSH list job, HSET hash f v, HPEXPIRE hash 2000 FIELDS 1 f");
    let [list, hash]: [Vec<u8>; 2] = ["DUMP list", "DUMP hash"].map(|line| ask(client, line));
    command("RESTORE expiring 0").arg(hash).exec(client).unwrap();
    let worker = thread::spawn(move || ask::<[String; 2]>(&mut worker, "BLPOP jobs 0"));
    wait_until("the pop waits", || ask::<String>(client, "INFO clients").contains("blocked_clients:1"));
    command("RESTORE jobs 0").arg(list).exec(client).unwrap();
    assert_eq!(worker.join().unwrap(), ["jobs", "job"]);
    // Only a timer removes the field: a scan of the map is no command of the port.
    wait_until("the field expires", || one.run("scan expiring").text().is_empty());
}

#[test]
fn a_payload_may_exceed_the_limit_for_values() {
    let one = OneServer::start_with(&["--redis-listen", "127.0.0.1:0", "--redis-value-bytes-max", "20000"]);
    let client = &mut redis_client(&one, 0);
    command("RPUSH a").arg(vec![vec![b'x'; 16 << 10]; 64]).exec(client).unwrap();
    let payload: Vec<u8> = ask(client, "DUMP a");
    command("RESTORE b 0").arg(&payload).exec(client).unwrap();
    assert!(ask::<Vec<u8>>(client, "DUMP b") == payload);
}

#[test]
fn commands_for_copies_name_the_export() {
    let one = start();
    for line in ["SYNC", "psync ? -1", "SAVE", "BGSAVE", "MIGRATE 127.0.0.1 1 k 0 1"] {
        let error = command(line).exec(&mut redis_client(&one, 0)).unwrap_err().to_string();
        assert!(error.contains("unknown command") && error.contains("raftmap export --for-redis"), "{error}");
    }
}
