//! Which commands run in place, and that the others stop before they have read much.

use super::members::call;
use super::*;
use crate::memory::meter::{self, Shortage};

const LEN: usize = 3000;

impl Database {
    /// A key of each type with this many elements.
    fn with_elements(len: usize) -> Self {
        let mut database = Self::new();
        database.run_all(&[
            format!("HSET hash {}", words(len, |nth| format!("{nth} x"))),
            format!("SADD set {}", words(len, |nth| nth.to_string())),
            format!("ZADD sorted {}", words(len, |nth| format!("{nth} {nth}"))),
            format!("RPUSH list {}", words(len, |nth| nth.to_string())),
            format!("SETRANGE text {} x", 10 * len),
        ]);
        database.run_all(&(1..=len).map(|nth| format!("XADD stream {nth} a b")).collect::<Vec<_>>());
        database
    }

    /// The reply, unless the command needs a thread, and the rows that it has read in ranges.
    fn in_place(&self, line: &str) -> (Option<String>, usize) {
        let ((mut draft, source), metered) = (self.counting_draft(), meter::begin(true));
        let reply = line.split(", ").map(|line| run_on(&mut draft, line)).collect();
        let has_stopped = matches!(metered.shortage(), Some(Shortage::Thread));
        assert_eq!(draft.check_results().is_err(), has_stopped, "{line}");
        ((!has_stopped).then_some(reply), source.rows())
    }
}

const GROWING: [&str; 21] = [
    "HGETALL hash",
    "HKEYS hash",
    "HSCAN hash 0 MATCH none COUNT 9000",
    "SMEMBERS set",
    "SINTERCARD 2 set set",
    "SUNIONSTORE other set",
    "ZRANGE sorted 0 -1",
    "ZREVRANGEBYSCORE sorted inf -inf",
    "ZREMRANGEBYRANK sorted 0 999",
    "ZRANGESTORE other sorted 0 -1",
    "LRANGE list 0 -1",
    "LPOP list 2000",
    "LPOS list none",
    "LREM list 0 none",
    "COPY list other",
    "DUMP hash",
    "BITCOUNT text",
    "XRANGE stream - +",
    "XREAD STREAMS stream 0",
    "XTRIM stream MAXLEN 1500",
    "XADD stream MINID 1500 9999 a b",
];

#[test]
fn a_command_stops_if_its_work_grows_with_a_large_key() {
    let (small, large) = (Database::with_elements(20), Database::with_elements(LEN));
    for line in GROWING {
        assert_eq!(small.in_place(line).0, Some(run_on(&mut small.draft(), line)), "{line}");
        let (reply, rows) = large.in_place(line);
        assert!(reply.is_none() && rows <= 1100, "{line} has read {rows} rows: {reply:.40?}");
    }
}

#[test]
fn so_does_one_with_large_arguments_or_a_key_that_has_become_large() {
    let (small, large) = (Database::with_elements(20), Database::with_elements(LEN));
    assert_eq!(large.in_place("RENAME list other, LPOS other none").0, None);
    for line in [
        "ZPOPMIN sorted 2000",
        "SRANDMEMBER set -1000000",
        "SETRANGE new 1000000 x, BITCOUNT new",
        &format!("SSCAN set 0 MATCH *[{}]", "b".repeat(1000)),
        &format!("DEL {}", words(1000, |nth| nth.to_string())),
    ] {
        assert_eq!(small.in_place(line).0, None, "{line:.40}");
    }
    let Reply::Bulk(payload) = call(&mut large.draft(), "DUMP sorted", &[]) else {
        panic!("it has no payload")
    };
    let metered = meter::begin(true);
    let restore = find(&vec!["restore".into(), "new".into(), "0".into(), payload.clone()]).unwrap();
    restore.run_on(&mut small.draft(), &["new".into(), "0".into(), payload]).unwrap_err();
    assert!(matches!(metered.shortage(), Some(Shortage::Thread)));
}

#[test]
fn a_few_elements_of_a_large_key_are_read_in_place() {
    let database = Database::with_elements(LEN);
    for line in [
        "LPOP list",
        "LRANGE list 1000 1099",
        "ZPOPMIN sorted",
        "ZRANK sorted 2000",
        "ZRANGEBYSCORE sorted 2990 inf LIMIT 0 1000",
        "XADD stream MAXLEN ~ 2900 9999 a b",
        "XREAD COUNT 10 STREAMS stream 0",
        "GET text",
    ] {
        assert_eq!(database.in_place(line).0, Some(run_on(&mut database.draft(), line)), "{line}");
    }
}
