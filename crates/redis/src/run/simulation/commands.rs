//! Random commands on a few keys.

use std::sync::Arc;

use bytes::Bytes;
use fastrand::Rng;
use raftmap::users::Rights;
use raftmap_redis_data::command;

use super::store::START_MS;
use crate::unit::{Task, Unit};

/// Semicolons separate the commands of a transaction.
pub(super) fn unit(line: &str) -> Unit {
    let task = |line: &str| {
        let request: Vec<_> = line.split(' ').map(|word| Bytes::from(word.to_owned())).collect();
        let listing =
            Task::listing(command::find(&request).unwrap(), &request[1..], &Rights::all_keys().into());
        listing.unwrap_or_else(|| Unit::of_request(request).unwrap().tasks.remove(0))
    };
    let mut tasks = line.split("; ").map(task);
    let mut unit = Unit::of(tasks.next().unwrap());
    unit.tasks.extend(tasks);
    unit
}

pub(super) fn any_command(rng: &mut Rng) -> String {
    let (key, other, member, number) = (rng.u8(..2), rng.u8(..2), rng.u8(..200), rng.u8(..50));
    let many = |each: &dyn Fn(u8) -> String| (0..140).map(each).collect::<Vec<_>>().join(" ");
    match rng.u8(..36) {
        0..=2 => format!("LPUSH list{key} {member}"),
        3 => format!("RPUSH list{key} {}", many(&|nth| nth.to_string())),
        4 | 5 => format!("RPOP list{key} {}", 1 + number),
        6 => format!("LMOVE list{key} list{other} LEFT RIGHT"),
        7..=10 => format!("ZADD scores{key} {number} m{member}"),
        11 => format!("ZADD scores{key} {}", many(&|nth| format!("{} m{nth}", nth % (number + 1)))),
        12 => format!("ZPOPMIN scores{key} 3"),
        13 => format!("ZREMRANGEBYRANK scores{key} 130 -1"),
        14 | 15 => format!("ZRANK scores{key} m{member}"),
        16 => format!("ZRANGE scores{key} {member} {} REV WITHSCORES", member + 5),
        17 => format!("HSET hash{key} {}", many(&|nth| format!("f{nth} {number}"))),
        18 | 19 => format!("HINCRBY hash{key} f{member} 1"),
        20 => format!("HDEL hash{key} f{member}"),
        21 => format!("DEL {}{key}", ["list", "scores", "hash", "text"][rng.usize(..4)]),
        22 => format!("SET text{key} {number} NX PX 5000"),
        23 => format!("SET text{key} {number}"),
        24..=26 => format!("INCR text{key}"),
        27 => format!("MGET text{key} text{other}"),
        28 => {
            format!(
                "PEXPIREAT {}{key} {}",
                ["list", "text"][rng.usize(..2)],
                START_MS + 1 + u64::from(number)
            )
        }
        29 => format!("PERSIST {}{key}", ["list", "text"][rng.usize(..2)]),
        30 => format!("PTTL {}{key}", ["list", "text"][rng.usize(..2)]),
        31 => format!("RENAME scores{key} scores{other}"),
        32 | 33 => format!("PEXPIRE {}{key} {}", ["list", "scores"][rng.usize(..2)], 1 + number),
        _ => format!("LLEN list{key}"),
    }
}

/// Like [`any_command`], while time passes. What reads or sets an absolute time would differ between a batch and the
/// model.
pub(super) fn any_timeless_command(rng: &mut Rng) -> String {
    std::iter::repeat_with(|| any_command(rng))
        .find(|line| !line.contains("PTTL") && !line.contains("AT "))
        .unwrap()
}

/// A write that reads nothing, as other ports send them. The flags are often absent.
pub(super) fn any_blind_write(rng: &mut Rng) -> String {
    match rng.u8(..25) {
        // A key expires in each millisecond, for longer than all attempts of a command take.
        0 => (1..100).map(|nth| format!("SET page-{nth} cached PX {nth}")).collect::<Vec<_>>().join("; "),
        1..=6 => format!("SET text{} {}", rng.u8(..2), rng.u8(..50)),
        7..=12 => format!("SET flag{} on PX {}", rng.u8(..2), rng.u8(1..4)),
        _ => format!("SET page{} cached PX {}", rng.u8(..40), rng.u8(1..150)),
    }
}

/// A transaction that lists keys, or one that lets a flag come and go.
pub(super) fn any_transaction(rng: &mut Rng) -> String {
    let (key, page) = (rng.u8(..2), rng.u8(..40));
    match rng.u8(..9) {
        0 => format!("KEYS page*; SET page{page} new"),
        1 => format!("DEL page{page}; KEYS page1*; INCR text{key}"),
        2 => format!("LPUSH list{key} {page}; DBSIZE"),
        3 => format!("SCAN 0 COUNT 4; SET flag{key} on"),
        4 => format!("KEYS *{key}; DEL flag{key}"),
        5 => format!(
            "{}; INCR text{key}",
            (0..40).map(|page| format!("DEL page{page}")).collect::<Vec<_>>().join("; ")
        ),
        6 => format!("SET flag{key} on; DEL flag{key}"),
        7 => format!("SET flag{key} on"),
        _ => format!("DEL flag{key}"),
    }
}

pub(super) fn any_watched_key(rng: &mut Rng) -> Bytes {
    format!("{}{}", ["flag", "flag", "queue", "text", "unused"][rng.usize(..5)], rng.u8(..2)).into()
}

/// A command that blocks, or one that can end its wait. The list `queue` is often empty.
pub(super) fn any_queue_command(rng: &mut Rng) -> String {
    let (key, other, member) = (rng.u8(..2), rng.u8(..2), rng.u8(..200));
    match rng.u8(..10) {
        0..=2 => format!("LPUSH queue{key} {member}"),
        3 => format!("LPUSH queue{key} {member} {other}"),
        4 => format!("RPOP queue{key}"),
        5 | 6 => format!("BRPOP queue{key} queue{other} 0"),
        7 => format!("BLMOVE queue{key} queue{other} LEFT RIGHT 0"),
        8 => format!("BLPOP list{key} 0"),
        _ => format!("BZPOPMIN scores{key} 0"),
    }
}

/// Reads that show all that the commands can change.
pub(super) fn reads_of_all_keys() -> impl Iterator<Item = Arc<Unit>> {
    let reads = [
        "LRANGE list# 0 -1",
        "LRANGE queue# 0 -1",
        "ZRANGE scores# 0 -1 WITHSCORES",
        "HGETALL hash#",
        "GET text#",
        "KEYS *#",
        "PTTL text#",
        "PTTL scores#",
        "PTTL list#",
    ];
    reads.into_iter().flat_map(|read| ["0", "1"].map(|key| Arc::new(unit(&read.replace('#', key)))))
}
