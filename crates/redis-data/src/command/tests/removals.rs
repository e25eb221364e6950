//! No amount of stored data makes a removal fail: what it reads, writes and returns is bounded.

use super::members::{call, job};
use super::*;
use crate::collection::STORES_OLD_MEMBERS;
use crate::limits::Limits;

impl Database {
    /// Adds jobs to one of the keys `l`, `s`, `z`, `h` and `x`.
    fn fill(&mut self, key: &str, count: usize, bytes: usize) {
        self.measure(|draft| {
            for nth in 1..=count {
                let line = match key {
                    "l" => "RPUSH l".to_owned(),
                    "s" => "SADD s".to_owned(),
                    "z" => format!("ZADD z {nth}"),
                    "h" => format!("HSET h {nth}"),
                    _ => format!("XADD {key} {nth} job"),
                };
                call(draft, &line, &[job(bytes, nth)]);
            }
        });
    }
}

/// The number of large strings in a reply.
fn jobs_in(reply: &Reply) -> usize {
    match reply {
        Reply::Bulk(bytes) => usize::from(bytes.len() > 1000),
        Reply::Array(all) | Reply::Set(all) => all.iter().map(jobs_in).sum(),
        Reply::Pairs(all) | Reply::Keyed(all) => {
            all.iter().map(|(one, other)| jobs_in(one) + jobs_in(other)).sum()
        }
        _ => 0,
    }
}

#[test]
fn a_removal_reads_only_the_values_that_it_returns_and_writes_none() {
    const BYTES: usize = 300_000;
    let mut database = Database::new();
    ["l", "s", "z", "h", "x"].into_iter().for_each(|key| database.fill(key, 24, BYTES));
    database.check("XGROUP CREATE x g 0 -> OK \n SADD one a -> 1");
    database.call("XREADGROUP GROUP g c STREAMS x >", &[]);
    // With the number of values that it may read. Checks for existence stop reading them after 1 MiB.
    for (line, values, left) in [
        ("LTRIM l 5 -6", 0, "LLEN l -> 14"),
        ("RPOP l 2", 2, "LLEN l -> 12"),
        ("SPOP s", 5, "SCARD s -> 23"),
        ("SPOP s 8", 12, "SCARD s -> 15"),
        ("ZREMRANGEBYSCORE z 1 5", 0, "ZCARD z -> 19"),
        ("ZREMRANGEBYRANK z 2 6", 0, "ZCARD z -> 14"),
        ("ZPOPMAX z 2", 2, "ZCARD z -> 12"),
        ("ZRANGESTORE l z 99 99", 0, "EXISTS l -> 0"),
        ("ZREMRANGEBYLEX z - +", 0, "EXISTS z -> 0"),
        ("HDEL h 1 2 3 4 5 6 7 8", 4, "HLEN h -> 16"),
        ("HPEXPIREAT h 1 FIELDS 6 9 10 11 12 13 14", 4, "HLEN h -> 10"),
        ("XTRIM x MAXLEN 20", 0, "XLEN x -> 20"),
        ("XTRIM x MINID 9", 0, "XLEN x -> 16"),
        ("XADD x MAXLEN 14 * f v", 0, "XLEN x -> 14"),
        ("XDEL x 12 13 14 15 16 17", 4, "XLEN x -> 8"),
        ("XAUTOCLAIM x g d 0 0 JUSTID", 4, "XPENDING x g -> 7 18-0 24-0 d 7"),
        ("XACK x g 18 19", 0, "XPENDING x g -> 5 20-0 24-0 d 5"),
        ("XGROUP DELCONSUMER x g d", 0, "XPENDING x g -> 0 nil nil nil"),
        ("XGROUP DESTROY x g", 0, "XINFO GROUPS x ->"),
        ("SUNIONSTORE s one", 0, "SMEMBERS s -> a"),
        ("ZINTERSTORE h 1 one", 0, "ZCARD h -> 1"),
        ("DEL x", 0, "EXISTS x -> 0"),
    ] {
        let (_, cost) = database.call(line, &[]);
        assert!(cost.read / BYTES <= values && cost.written < 5000, "{line}: {cost:?}");
        database.check(left);
    }
}

#[test]
fn the_steps_after_a_large_removal_read_no_values() {
    let mut database = Database::new();
    for (key, line) in [("l", "LTRIM l 0 0"), ("x", "XTRIM x MAXLEN 1"), ("z", "ZPOPMIN z 1099")] {
        database.fill(key, 1100, 2000);
        assert!(database.call(line, &[]).1.written < 2000, "{line}");
        let ((), cost) = database.measure(|draft| draft.tend(&key.into()));
        assert!(cost.read.max(cost.written) < 300_000 && database.rows(key) < 10, "{line}: {cost:?}");
    }
}

#[test]
fn long_members_of_an_earlier_version_are_removed_in_bounded_steps() {
    for line in ["ZREMRANGEBYRANK z 0 98", "ZPOPMAX z 99"] {
        let mut database = Database::new();
        STORES_OLD_MEMBERS.set(true);
        database.fill("z", 100, 16_000);
        STORES_OLD_MEMBERS.set(false);
        assert!(!database.has_new_form("z"));
        assert!(database.call(line, &[]).1.written < 40_000, "{line}");
        assert!(database.tend("z", NOW_MS) >= 3 && database.rows("z") < 10, "{line}");
    }
}

#[test]
fn a_removal_with_many_gaps_writes_a_bit_for_each_item() {
    let mut database = Database::new();
    database.run(&format!("RPUSH l {}", words(5000, |nth| format!("gone {nth}"))));
    let (removed, cost) = database.call("LREM l 0 gone", &[]);
    assert!(removed == Reply::Integer(5000) && cost.written < 3000, "{cost:?}");
    database.check("LINDEX l 2500 -> 2500 \n LPOP l -> 0 \n RPOP l -> 4999");
    assert!(database.tend("l", NOW_MS) >= 3 && database.rows("l") < 5005);
}

#[test]
fn short_runs_with_holes_are_joined() {
    let mut database = Database::new();
    let items = words(140, |nth| format!("a{nth} gone b{nth} gone cut{nth}"));
    database.run_all(&[format!("RPUSH l {items} {}last", "gone ".repeat(4100)), "LREM l 0 gone".to_owned()]);
    database.run_all(&Vec::from_iter((0..140).map(|nth| format!("LREM l 1 cut{nth}"))));
    database.tend("l", NOW_MS);
    assert_eq!(database.run("LRANGE l 0 -1"), words(140, |nth| format!("a{nth} b{nth}")) + " last");
    assert_eq!((database.rows("l"), database.has_new_form("l")), (281, false));
}

#[test]
fn pops_in_one_draft_do_not_read_past_the_earlier_ones() {
    let mut database = Database::new();
    database.fill("z", 1500, 10);
    for line in ["ZPOPMIN z", "ZPOPMAX z"] {
        let ((), cost) = database.measure(|draft| (0..600).for_each(|_| drop(call(draft, line, &[]))));
        assert!(cost.read < 600 * 200, "{line}: {cost:?}");
    }
    database.check("ZRANGE z 0 0 -> jj00000601 \n ZREVRANGE z 0 0 -> jj00000900");
}

#[test]
#[ignore = "needs time: values of 16 MiB"]
fn what_exceeds_a_reply_comes_in_several_and_nothing_is_dropped() {
    let check = |database: &mut Database, line: &str, expected: &[usize]| {
        for expected in expected {
            let (reply, _) = database.call(line, &[]);
            assert!(Limits::default().reply().check(reply.bytes()).is_ok(), "{line}");
            assert_eq!(jobs_in(&reply), *expected, "{line}");
        }
    };
    let filled = |key| {
        let mut database = Database::new();
        database.fill(key, 5, 16 << 20);
        database
    };
    check(&mut filled("l"), "LPOP l 9", &[3, 2, 0]);
    for (key, scan, pop) in [("s", "SSCAN s 0", "SPOP s 9"), ("z", "ZSCAN z 0", "ZMPOP 1 z MIN COUNT 9")] {
        let mut database = filled(key);
        check(&mut database, scan, &[1]);
        check(&mut database, pop, &[3, 2, 0]);
    }
    let mut database = filled("x");
    database.fill("y", 1, 2000);
    database.check("XGROUP CREATE x g 0 -> OK \n XGROUP CREATE y g 0 -> OK");
    check(&mut database, "XREAD STREAMS x x 0 0", &[3]);
    check(&mut database, "XREADGROUP GROUP g c STREAMS y x > >", &[2, 1, 1, 1, 1, 0]);
    check(&mut database, "XREADGROUP GROUP g c STREAMS x 0", &[1]);
    check(&mut database, "XCLAIM x g d 0 5 4 3 2 1", &[1]);
    let Reply::Array(claimed) = database.call("XAUTOCLAIM x g e 0 0", &[]).0 else { panic!("not an array") };
    assert_eq!(text(&claimed[0]), "2-0");
    database.check("XPENDING x g -> 5 1-0 5-0 c 3 d 1 e 1");
}
