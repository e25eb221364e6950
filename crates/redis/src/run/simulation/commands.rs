//! Random commands on a few keys.

use std::sync::Arc;

use bytes::Bytes;
use fastrand::Rng;

use super::store::NOW_MS;
use crate::unit::Unit;

pub(super) fn unit(line: &str) -> Arc<Unit> {
    Arc::new(Unit::of_request(line.split(' ').map(|word| Bytes::from(word.to_owned())).collect()).unwrap())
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
            format!("PEXPIREAT {}{key} {}", ["list", "text"][rng.usize(..2)], NOW_MS + 1 + u64::from(number))
        }
        29 => format!("PERSIST {}{key}", ["list", "text"][rng.usize(..2)]),
        30 => format!("PTTL {}{key}", ["list", "text"][rng.usize(..2)]),
        31 => format!("RENAME scores{key} scores{other}"),
        32 | 33 => format!("PEXPIRE {}{key} {}", ["list", "scores"][rng.usize(..2)], 1 + number),
        _ => format!("LLEN list{key}"),
    }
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
        "PTTL text#",
        "PTTL scores#",
        "PTTL list#",
    ];
    reads.into_iter().flat_map(|read| ["0", "1"].map(|key| unit(&read.replace('#', key))))
}
