//! Random commands on a few keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use fastrand::Rng;
use raftmap_node::users::Rights;
use raftmap_redis_data::command::{self, ConnectionCommand};
use raftmap_redis_lua::{Script, call_of};

use super::chance::{chance, settings};
use super::time::START_MS;
use crate::unit::{Task, Unit};

/// A unit with more keys is of medium size, and one with ten times as many is large.
pub(super) const SMALL_KEYS_MAX: usize = 45;
/// A value of this size needs a claim on memory.
const BLOB_BYTES: usize = 300_000;

/// Most of them use keys that they do not name.
const SCRIPTS: [(&str, &str); 5] = [
    (
        "dispatch",
        "local n = redis.call('INCR', KEYS[1]) return {n, redis.call('LPUSH', 'queue' .. n % 2, ARGV[1])}",
    ),
    (
        "move",
        "local it = redis.call('RPOP', 'queue' .. ARGV[1]) return it and redis.call('LPUSH', 'list0', it)",
    ),
    ("sum", "return (redis.call('GET', 'text0') or 0) + (redis.call('GET', 'text1') or 0) + ARGV[1]"),
    ("sweep", "local keys = redis.call('KEYS', ARGV[1]) return keys[1] and redis.call('DEL', keys[1])"),
    (
        "count",
        "local sum = 0 for nth = 1, ARGV[1] do sum = sum + redis.call('EXISTS', 'page' .. nth) end \
         return redis.call('INCRBY', 'text' .. ARGV[2], sum + 1)",
    ),
];

thread_local! {
    /// A long comment keeps them from running in place.
    static PARSED: BTreeMap<&'static str, Arc<Script>> = SCRIPTS
        .map(|(name, code)| (name, Script::parse(format!("{code} --{}", " ".repeat(64 << 10)).as_bytes())))
        .map(|(name, script)| (name, Arc::new(script.unwrap())))
        .into();
    static RIGHTS: Arc<Rights> = Rights::all_keys().into();
}

/// Semicolons separate the commands of a transaction. `EVAL` takes the name of a script, and `BLOB` is a large value.
pub(super) fn unit(line: &str) -> Unit {
    let rights = RIGHTS.with(Arc::clone);
    let word =
        |word: &str| Bytes::from(if word == "BLOB" { "b".repeat(BLOB_BYTES) } else { word.to_owned() });
    let task = |line: &str| {
        let request: Vec<_> = line.split(' ').map(word).collect();
        if request[0] == "EVAL" {
            let script = PARSED.with(|parsed| Arc::clone(&parsed[str::from_utf8(&request[1]).unwrap()]));
            let call = call_of(script, ConnectionCommand::Eval, &request[1..]).unwrap();
            return Task::Script(Arc::new(call), Arc::clone(&rights));
        }
        let listing = Task::listing(command::find(&request).unwrap(), &request[1..], &rights);
        listing.unwrap_or_else(|| Unit::of_request(request).unwrap().tasks.remove(0))
    };
    let mut tasks = line.split("; ").map(task);
    let mut unit = Unit::of(tasks.next().unwrap());
    unit.tasks.extend(tasks);
    unit
}

/// The call of a client.
pub(super) fn any_line() -> String {
    let settings = settings();
    let any = match settings.hot_key {
        Some(_) => any_command,
        None if chance(settings.large_share) => any_large_unit,
        None if chance(settings.memory_share) => any_blob_command,
        None if chance(settings.script_share) => any_script,
        None if chance(settings.transaction_share) => any_transaction,
        None if chance(settings.queue_share) => any_queue_command,
        None => any_command,
    };
    let has_any = |line: &str, words: &[&str]| words.iter().any(|word| line.contains(word));
    // While time passes, what reads or sets an absolute time would differ between a draft and the model.
    let is_checkable = |line: &String| !(settings.has_time && has_any(line, &["PTTL", "AT "]));
    // A hot collection is rarely removed, so that it grows into rows.
    let is_hot = |line: &String| {
        settings.hot_key.is_none_or(|key| {
            line.contains(key) && (!has_any(line, &["DEL ", "EXPIRE", "RENAME"]) || chance(5))
        })
    };
    std::iter::repeat_with(|| any(&mut Rng::new())).filter(is_hot).find(is_checkable).unwrap()
}

fn any_script(rng: &mut Rng) -> String {
    let (key, number) = (rng.u8(..2), rng.u8(..200));
    match rng.u8(..8) {
        0..=2 => format!("EVAL dispatch 1 text{key} {number}"),
        3 | 4 => format!("EVAL move 0 {key} {number}"),
        5 => format!("EVAL sum 0 {number}"),
        6 => format!("EVAL sweep 0 page{}*", number % 4),
        _ => format!("INCR text{key}; EVAL count 0 {} {key}", number % 20),
    }
}

/// A unit that is not small. A script shows that only while it runs.
fn any_large_unit(rng: &mut Rng) -> String {
    let (key, number) = (rng.u8(..2), rng.u8(..50));
    let keys = rng.usize(1..20) + SMALL_KEYS_MAX * if rng.u8(..4) == 0 { 10 } else { 1 };
    let many = |each: &dyn Fn(usize) -> String| (0..keys).map(each).collect::<Vec<_>>().join(" ");
    match rng.u8(..7) {
        0 => format!("MSET {}", many(&|nth| format!("page{} {number}", nth % 40))),
        1 => format!("DEL text{key} {}", many(&|nth| format!("page{nth}"))),
        2 => format!("MGET text{key} {}", many(&|nth| format!("page{nth}"))),
        3 => {
            format!("LPUSH queue{key} {number}; EXISTS {}; INCR text{key}", many(&|nth| format!("page{nth}")))
        }
        _ => format!("EVAL count 0 {keys} {key}"),
    }
}

/// A command that needs a part of a server's memory, or more than it has.
fn any_blob_command(rng: &mut Rng) -> String {
    let (key, number) = (rng.u8(..2), rng.usize(..50));
    match rng.u8(..8) {
        0 | 1 => format!("SETRANGE blob{key} {} x", BLOB_BYTES + number),
        2 => format!("INCR text{key}; SETRANGE blob{key} {} x", 10 * BLOB_BYTES + number),
        3 => format!("SET blob{key} BLOB; INCR text{key}"),
        4 => format!("LPUSH queue{key} {number}; GET blob{key}"),
        5 => format!("EXISTS {}; SET blob{key} BLOB", vec![format!("text{key}"); 50 + number].join(" ")),
        6 => format!("MGET blob0 blob1 page{number}"),
        _ => format!("DEL blob{key}"),
    }
}

fn any_command(rng: &mut Rng) -> String {
    let (key, other, member, number) = (rng.u8(..2), rng.u8(..2), rng.u8(..200), rng.u8(..50));
    let many = |each: &dyn Fn(u8) -> String| (0..140).map(each).collect::<Vec<_>>().join(" ");
    match rng.u8(..41) {
        0..=2 => format!("LPUSH list{key} {member}"),
        3 => format!("RPUSH list{key} {}", many(&|nth| nth.to_string())),
        4 | 5 => format!("RPOP list{key} {}", 1 + number),
        6 => format!("LMOVE list{key} list{other} LEFT RIGHT"),
        7..=10 => format!("ZADD scores{key} {number} m{member}"),
        11 => format!("ZADD scores{key} {}", many(&|nth| format!("{} m{nth}", nth % (number + 1)))),
        12 | 13 => format!("ZPOPMIN scores{key} {}", 1 + number % 8),
        14 => format!("ZREMRANGEBYRANK scores{key} 130 -1"),
        15 | 16 => format!("ZRANK scores{key} m{member}"),
        17 => format!("ZRANGE scores{key} {member} {} REV WITHSCORES", member + 5),
        18 => format!("HSET hash{key} {}", many(&|nth| format!("f{nth} {number}"))),
        19 | 20 => format!("HINCRBY hash{key} f{member} 1"),
        21 => format!("HDEL hash{key} f{member}"),
        22 => format!("DEL {}{key}", ["list", "scores", "hash", "text"][rng.usize(..4)]),
        23 => format!("SET text{key} {number} NX PX 5000"),
        24 => format!("SET text{key} {number}"),
        25..=27 => format!("INCRBY text{key} {number}"),
        28 | 29 => format!("ZRANGE scores{key} {number} -1"),
        30 => format!("HGETALL hash{key}"),
        31 => format!("INCR page{}", number % 40),
        32 => format!("MGET text{key} text{other}"),
        33 => {
            format!(
                "PEXPIREAT {}{key} {}",
                ["list", "text"][rng.usize(..2)],
                START_MS + 1 + u64::from(number)
            )
        }
        34 => format!("PERSIST {}{key}", ["list", "text"][rng.usize(..2)]),
        35 => format!("PTTL {}{key}", ["list", "text"][rng.usize(..2)]),
        36 => format!("RENAME scores{key} scores{other}"),
        37 | 38 => format!("PEXPIRE {}{key} {}", ["list", "scores"][rng.usize(..2)], 1 + number),
        _ => format!("LLEN list{key}"),
    }
}

/// A write that reads nothing, as other ports send them. The flags are often absent.
pub(super) fn any_blind_write() -> String {
    let mut rng = Rng::new();
    match rng.u8(..25) {
        // A key expires in each millisecond, for longer than all attempts of a command take.
        0 => (1..100).map(|nth| format!("SET page-{nth} cached PX {nth}")).collect::<Vec<_>>().join("; "),
        1..=6 => format!("SET text{} {}", rng.u8(..2), rng.u8(..50)),
        7..=12 => format!("SET flag{} on PX {}", rng.u8(..2), rng.u8(1..4)),
        _ => format!("SET page{} cached PX {}", rng.u8(..40), rng.u8(1..150)),
    }
}

/// A transaction that lists keys, or one that lets a flag come and go.
fn any_transaction(rng: &mut Rng) -> String {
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

pub(super) fn any_watched_key() -> Bytes {
    let mut rng = Rng::new();
    format!("{}{}", ["flag", "flag", "queue", "text", "unused"][rng.usize(..5)], rng.u8(..2)).into()
}

/// A command that blocks, or one that can end its wait. The list `queue` is often empty. The timeouts are never
/// reached: they only tell the calls apart. No client's command equals one that puts a popped item back.
fn any_queue_command(rng: &mut Rng) -> String {
    let (key, other, member) = (rng.u8(..2), rng.u8(..2), rng.u8(..200));
    let seconds = rng.u16(1000..);
    match rng.u8(..10) {
        0..=2 => format!("LPUSH queue{key} {member}"),
        3 => format!("LPUSH queue{key} {member} {other}"),
        4 => format!("RPOP queue{key}"),
        5 | 6 => format!("BRPOP queue{key} queue{other} {seconds}"),
        7 => format!("BLMOVE queue{key} queue{other} LEFT RIGHT {seconds}"),
        8 => format!("BRPOP list{key} {seconds}"),
        _ => format!("BZPOPMIN scores{key} {seconds}"),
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
        "STRLEN blob#",
        "KEYS *#",
        "PTTL text#",
        "PTTL scores#",
        "PTTL list#",
    ];
    reads.into_iter().flat_map(|read| ["0", "1"].map(|key| Arc::new(unit(&read.replace('#', key)))))
}
