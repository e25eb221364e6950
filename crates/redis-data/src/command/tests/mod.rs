//! Runs commands on a real state machine in memory, without a cluster.

mod bits;
mod costs;
mod counting;
mod dumps;
mod in_place;
mod kept_ranks;
mod members;
mod models;
mod names;
mod queues;
mod removals;
mod sizes;
mod sort;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use raftmap_raft::{Entry, GroupId, LogIndex, Payload, Term};
use raftmap_state::validate::RequestLimits;
use raftmap_state::{
    Body, Command, ElementsId, KeyHead, LEVEL, MapName, MemoryEngine, Operation, PackedTxn, PutEntry,
    StateMachine, Txn, UnreadValue, Write, WriteId, WriteRequest,
};

use super::find;
use crate::codec::put_bytes;
use crate::draft::{Caller, Draft};
use crate::dump::Value;
use crate::number::format_double;
use crate::reply::Reply;
use crate::source::{Pairs, Source, ViewSource};

const NOW_MS: u64 = 1_000_000;

struct Database(StateMachine<MemoryEngine>);

/// Formats a reply as words separated by spaces.
fn text(reply: &Reply) -> String {
    let join = |replies: &mut dyn Iterator<Item = &Reply>| replies.map(text).collect::<Vec<_>>().join(" ");
    match reply {
        Reply::Status(text) | Reply::Error(text) => text.to_string(),
        Reply::Integer(number) => number.to_string(),
        Reply::Boolean(is_true) => is_true.to_string(),
        Reply::Double(number) => format_double(*number),
        Reply::Bulk(bytes) => bytes.escape_ascii().to_string(),
        Reply::Null | Reply::NullArray => "nil".to_owned(),
        Reply::Array(all) | Reply::Set(all) | Reply::Push(all) | Reply::Multiple(all) => {
            join(&mut all.iter())
        }
        Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Keyed(pairs) => {
            join(&mut pairs.iter().flat_map(|(one, other)| [one, other]))
        }
    }
}

fn run_on(draft: &mut Draft, line: &str) -> String {
    let request: Vec<Bytes> = line.split(' ').map(|word| Bytes::from(word.to_owned())).collect();
    let reply = find(&request).and_then(|command| command.run_on(draft, &request[1..]));
    text(&reply.unwrap_or_else(|refusal| Reply::Error(refusal.0)))
}

/// Joins the results of `each` for `0..count` with spaces.
fn words(count: usize, each: impl Fn(usize) -> String) -> String {
    (0..count).map(each).collect::<Vec<_>>().join(" ")
}

impl Draft {
    fn take_transaction(&mut self) -> Option<Txn> {
        self.pack().0.map(|txn| txn.unpack())
    }
}

impl Database {
    fn new() -> Self {
        let mut database = Self(StateMachine::open(MemoryEngine::new(), GroupId::DEFAULT).unwrap());
        database.apply(Body::RaiseLevel(LEVEL));
        database
    }

    fn apply(&mut self, body: Body) -> raftmap_state::Answer {
        let payload = Payload::Command(Command { stamped_time_ms: Some(NOW_MS), trace: None, body }.encode());
        let entry = Entry { term: Term(1), index: self.0.applied().index.next(), payload };
        self.0.apply(&[entry]).unwrap().remove(0).result.unwrap()
    }

    /// Returns whether the conditions held.
    fn commit(&mut self, txn: Txn) -> bool {
        let request = WriteRequest::Txn(txn);
        let write = Write { map: MapName::default(), request, session: None, answer_bytes_max: u32::MAX };
        self.apply(Body::Write(write)).into_txn().succeeded
    }

    /// Like [`Self::commit`], in the form that the port uses.
    fn commit_packed(&mut self, txn: PackedTxn) -> bool {
        self.apply(Body::Commit(Box::new(txn.into_commit(MapName::default()).unwrap()))).into_txn().succeeded
    }

    fn source(&self) -> Arc<dyn Source> {
        Arc::new(ViewSource::new(Box::new(self.0.reader().open_element_view().unwrap())))
    }

    /// The stored value of a key.
    fn stored(&self, key: &Bytes) -> Option<Bytes> {
        let source = self.source();
        let head = source.head(0, key)?;
        Some(head.unread.map_or(head.record.value, |unread| source.read(&unread)))
    }

    fn draft(&self) -> Draft {
        let mut draft = Draft::new(self.source(), 0, RequestLimits::default(), NOW_MS);
        draft.set_caller(Some(Caller { may_read: Arc::new(|_, _| true), is_script: false }));
        draft
    }

    /// The transaction of some commands, which is not committed.
    fn transaction(&self, lines: &[&str]) -> Option<Txn> {
        let mut draft = self.draft();
        lines.iter().for_each(|line| drop(run_on(&mut draft, line)));
        draft.take_transaction()
    }

    /// Runs commands on one draft, and commits it.
    fn run_all<S: AsRef<str>>(&mut self, lines: &[S]) -> Vec<String> {
        let mut draft = self.draft();
        let replies = lines.iter().map(|line| run_on(&mut draft, line.as_ref())).collect();
        assert!(draft.pack().0.is_none_or(|txn| self.commit_packed(txn)));
        replies
    }

    fn run(&mut self, line: &str) -> String {
        self.run_all(&[line]).remove(0)
    }

    /// Checks lines of the form `command -> reply`.
    #[track_caller]
    fn check(&mut self, script: &str) {
        for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (command, expected) = line.split_once(" ->").unwrap();
            let reply = self.run(command);
            let is_same_error =
                expected.ends_with("...") && reply.starts_with(expected.trim_matches(['.', ' ']));
            assert!(is_same_error || reply == expected.trim(), "{line}: {reply}");
        }
    }
}

#[test]
fn a_transaction_depends_on_what_was_read_and_on_nothing_else() {
    let mut database = Database::new();
    database.check("SET a 1 PX 5000 -> OK");
    assert_eq!(database.transaction(&["GET a", "DEL b", "HDEL c f", "SADD a x"]), None);
    let blind = database.transaction(&["SET a 2", "APPEND a 3", "GET a"]).unwrap();
    assert_eq!((blind.conditions.len(), blind.then.len()), (0, 1));

    for interference in ["SET a 1 PX 5000", "PEXPIRE a 6000", "SET b x", "DEL a"] {
        let txn = database.transaction(&["APPEND a 2", "EXISTS b"]).unwrap();
        database.run(interference);
        assert!(!database.commit(txn), "{interference}");
        database.run_all(&["SET a 1 PX 5000", "DEL b"]);
    }
    database.check("APPEND a 2 -> 2 \n PTTL a -> 5000");
    assert_eq!(database.run_all(&["SET a 1 PXAT 5", "GET a"]), ["OK", "nil"]);
}

#[test]
fn commands_for_another_type_are_rejected() {
    let mut database = Database::new();
    database.check(
        "HSET h f 1 -> 1 \n SADD s m -> 1 \n ZADD z 1 m -> 1 \n SET t 1 -> OK
        TYPE h -> hash \n TYPE s -> set \n TYPE z -> zset \n TYPE t -> string
        GET h -> WRONGTYPE... \n INCR s -> WRONGTYPE... \n HGET z m -> WRONGTYPE... \n SADD h m -> WRONGTYPE...
        ZADD s 1 m -> WRONGTYPE... \n SINTER none z -> WRONGTYPE... \n ZUNION 2 z h -> WRONGTYPE...
        SMOVE s t m -> WRONGTYPE... \n SCARD s -> 1
        SET h 1 -> OK \n TYPE h -> string",
    );
    assert!(database.run("SET a \0raftmap").starts_with("OK"));
    let mut draft = database.draft();
    let (forged, _) = Value::Set(vec!["m".into()]).encode().unwrap();
    assert!(find(&vec!["SET".into(); 3]).unwrap().run_on(&mut draft, &["a".into(), forged]).is_err());
}

/// Checks a script twice: with small collections, and with collections that were converted to rows.
fn in_both_layouts(script: &str) {
    Database::new().check(script);
    let mut database = Database::new();
    let (members, scored) = (words(200, |nth| format!("x{nth}")), words(200, |nth| format!("0 x{nth}")));
    let mut lines = script.lines().map(str::trim).filter(|line| !line.is_empty()).peekable();
    while let Some(line) = lines.next_if(|line| line.starts_with("SADD") || line.starts_with("ZADD")) {
        let (kind, key) = (&line[..1], line.split(' ').nth(1).unwrap());
        database.run(&format!("{kind}ADD {key} {}", if kind == "S" { &members } else { &scored }));
        database.check(line);
        assert_eq!(database.run(&format!("{kind}REM {key} {members}")), "200");
    }
    lines.for_each(|line| database.check(line));
}

#[test]
fn sets() {
    in_both_layouts(
        "SADD a 3 1 2 1 -> 3
        SADD b 2 3 4 -> 3
        SMEMBERS a -> 1 2 3
        SMISMEMBER a 1 4 -> 1 0
        SINTER a b -> 2 3
        SUNION a b none -> 1 2 3 4
        SDIFF a none b -> 1
        SINTERCARD 2 a b LIMIT 1 -> 1
        SINTERCARD 3 a b -> ERR Number of keys...
        SMOVE a b 1 -> 1
        SMOVE a b 1 -> 0
        SDIFFSTORE b b a -> 2
        SMEMBERS b -> 1 4
        SINTERSTORE b a none -> 0
        EXISTS b -> 0
        SREM a 2 9 -> 1
        SRANDMEMBER a -3 -> 3 3 3
        SRANDMEMBER a 3 -> 3
        SPOP a -1 -> ERR value is out of range...
        SPOP a -> 3
        SPOP a -> nil
        EXISTS a -> 0",
    );
}

#[test]
fn sorted_sets() {
    in_both_layouts(
        "ZADD z 1 a 2 c 2 b inf d -> 4
        ZADD l 0 a 0 ab 0 b 0 c -> 4
        SADD s a d e -> 3
        ZRANGE z 0 -1 WITHSCORES -> a 1 b 2 c 2 d inf
        ZREVRANGE z -2 9 -> b a
        ZRANGE z 2 1 ->
        ZRANGE z +inf (1 BYSCORE REV LIMIT 1 -1 -> c b
        ZRANGEBYSCORE z (1 (inf -> b c
        ZRANGEBYSCORE z 1 x -> ERR min or max is not a float
        ZRANGE z 0 1 LIMIT 0 1 -> ERR syntax error, LIMIT...
        ZCOUNT z -inf 2 -> 3
        ZCOUNT z 3 1 -> 0
        ZRANGEBYLEX l (a [b -> ab b
        ZREVRANGEBYLEX l (c - LIMIT 0 2 -> b ab
        ZLEXCOUNT l [ab + -> 3
        ZRANGE z [b (d BYLEX -> b c
        ZRANK z c WITHSCORE -> 2 2
        ZREVRANK z c -> 1
        ZMSCORE z a none -> 1 nil
        ZADD z GT CH 0 a 3 b 5 e -> 2
        ZADD z XX INCR 1 none -> nil
        ZADD z NX GT 1 a -> ERR GT, LT...
        ZADD z 1 f nan g -> ERR value is not a valid float
        ZINCRBY z -inf d -> ERR resulting score is not a number (NaN)
        ZINCRBY z 0.5 a -> 1.5
        ZINTER 2 z s WEIGHTS 2 3 WITHSCORES -> a 6 e 13 d inf
        ZUNION 2 z s AGGREGATE MIN WITHSCORES -> a 1 d 1 e 1 c 2 b 3
        ZDIFFSTORE out 2 z s -> 2
        ZRANGESTORE out z 1 2 -> 2
        ZMPOP 2 none out MAX COUNT 9 -> out b 3 c 2
        ZUNIONSTORE out 0 z -> ERR at least 1 input key...
        ZPOPMIN z -> a 1.5
        ZREMRANGEBYSCORE z 5 inf -> 2
        ZREMRANGEBYRANK z 0 -1 -> 2
        ZREMRANGEBYLEX l - (b -> 2
        EXISTS z out l -> 1",
    );
}

#[test]
fn a_large_sorted_set_agrees_with_a_sorted_list() {
    let (mut database, mut rng) = (Database::new(), fastrand::Rng::with_seed(7));
    let mut model: BTreeMap<String, i32> = BTreeMap::new();
    for round in 0..120 {
        // The reads run in the same draft as the changes, or in the next one.
        let (mut lines, mut expected) = (Vec::new(), Vec::new());
        for _ in 0..rng.usize(..200) {
            let (member, score) = (format!("m{}", rng.u32(..4000)), rng.i32(-500..500));
            let (line, is_counted) = match rng.usize(..120) >= round {
                true => (format!("ZADD z {score} {member}"), model.insert(member, score).is_none()),
                false => (format!("ZREM z {member}"), model.remove(&member).is_some()),
            };
            lines.push(line);
            expected.push(u8::from(is_counted).to_string());
        }
        if rng.bool() {
            assert_eq!(database.run_all(&std::mem::take(&mut lines)), std::mem::take(&mut expected));
        }
        let sorted: Vec<(i32, &str)> = model
            .iter()
            .map(|(member, score)| (*score, &member[..]))
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect();
        let three = |members: &mut dyn Iterator<Item = &(i32, &str)>| {
            members.take(3).map(|member| member.1).collect::<Vec<_>>().join(" ")
        };
        for _ in 0..sorted.len().min(10) {
            let (rank, score) = (rng.usize(..sorted.len()), rng.i32(-500..500));
            let reads = [
                (format!("ZRANK z {}", sorted[rank].1), rank.to_string()),
                (format!("ZRANGE z {rank} {}", rank + 2), three(&mut sorted.iter().skip(rank))),
                (format!("ZREVRANGE z {rank} {}", rank + 2), three(&mut sorted.iter().rev().skip(rank))),
                (
                    format!("ZCOUNT z ({score} +inf"),
                    sorted.iter().filter(|member| member.0 > score).count().to_string(),
                ),
                (
                    format!("ZRANGEBYSCORE z {score} +inf LIMIT 70 3"),
                    three(&mut sorted.iter().filter(|member| member.0 >= score).skip(70)),
                ),
                ("ZCARD z".to_owned(), sorted.len().to_string()),
            ];
            reads.into_iter().for_each(|(line, reply)| (lines.push(line), expected.push(reply)).0);
        }
        assert_eq!(database.run_all(&lines), expected, "round {round}");
    }
}

#[test]
fn a_change_to_a_large_collection_writes_only_what_it_changes() {
    let mut database = Database::new();
    for (fill, change) in [("HSET", "HSET k 7 x"), ("SADD", "SREM k 7"), ("ZADD", "ZINCRBY k 0.5 7")] {
        database.run(&format!("{fill} k {}", words(30_000, |nth| format!("{nth} {nth}"))));
        for line in [change, "RENAME k other", "DEL k", "EXPIRE k 9"] {
            let bytes = WriteRequest::Txn(database.transaction(&[line]).unwrap()).size_bytes();
            assert!(bytes < 600, "{line}: {bytes} bytes");
        }
        database.run("DEL k");
    }
}

#[test]
fn a_scan_misses_no_element_during_changes_and_random_elements_vary() {
    let mut database = Database::new();
    database.run(&format!("SADD s {}", words(2000, |nth| nth.to_string())));
    let (mut seen, mut cursor, mut pages) = (Vec::new(), "0".to_owned(), 0);
    while pages == 0 || cursor != "0" {
        let page = database.run(&format!("SSCAN s {cursor} COUNT 100"));
        assert_eq!(database.run(&format!("SSCAN s {cursor} COUNT 100")), page, "a request can be repeated");
        let mut page = page.split(' ').map(str::to_owned);
        cursor = page.next().unwrap();
        assert!(cursor.parse::<u64>().unwrap() < 1 << 53);
        seen.extend(page.filter_map(|member| member.parse::<usize>().ok()));
        database.run(&format!("SADD s new{pages}"));
        pages += 1;
    }
    seen.sort_unstable();
    assert_eq!((seen, pages > 15), ((0..2000).collect(), true));
    for (count, distinct_min) in [(50, 50), (1000, 1000), (-50, 35), (-1000, 600)] {
        let chosen = database.run(&format!("SRANDMEMBER s {count}"));
        assert_eq!(chosen.split(' ').count(), i32::unsigned_abs(count) as usize);
        assert!(chosen.split(' ').collect::<BTreeSet<_>>().len() >= distinct_min, "{count}");
    }
}

#[test]
fn large_collections_are_renamed_copied_and_replaced_within_one_transaction() {
    let mut database = Database::new();
    let fields = words(200, |nth| format!("f{nth} {nth}"));
    database.run_all(&[
        format!("HSET a {fields}"),
        format!("HSET b {fields} b 1"),
        "PEXPIRE a 7000".to_owned(),
    ]);
    // Swaps the keys, with changes in between.
    let swap = [
        "HSET a x 1",
        "RENAME a t",
        "HDEL t f0",
        "RENAME b a",
        "COPY t c",
        "RENAME t b",
        "HSET b y 1",
        "HSET t z 1",
    ];
    database.run_all(&swap);
    database.check(
        "HMGET b x y f0 f1 b -> 1 1 nil 1 nil \n HLEN b -> 201 \n PTTL b -> 7000
        HMGET a x b f0 -> nil 1 0 \n PTTL a -> -1
        HMGET c x y f0 -> 1 nil nil \n HLEN c -> 200 \n PTTL c -> 7000
        HGETALL t -> z 1",
    );
    database.run_all(&["DEL b".to_owned(), format!("HSET b {}", words(200, |nth| format!("g{nth} 1")))]);
    database.check("HMGET b f1 g1 -> nil 1 \n PTTL b -> -1");
    assert_eq!(database.run("HKEYS b").split(' ').count(), 200);
}

#[test]
fn a_large_hash_of_an_earlier_version_is_read_and_gets_rows_when_it_changes() {
    let mut database = Database::new();
    let put = |key: &'static str, value| Operation::Put(PutEntry { key: key.into(), value, ttl_ms: None });
    // Earlier versions stored a hash of any size as one value.
    let mut whole = b"\0raftmap hash 1\0".to_vec();
    for nth in 0..1000 {
        put_bytes(&mut whole, format!("f{nth}").as_bytes());
        put_bytes(&mut whole, nth.to_string().as_bytes());
    }
    database.commit(Txn { then: vec![put("h", Bytes::from(whole))], ..Txn::default() });
    database.check("PEXPIRE h 7000 -> 1 \n HGET h f7 -> 7 \n HLEN h -> 1000");
    let has_rows = |txn: Txn| txn.then.iter().any(|operation| matches!(operation, Operation::Elements(_)));
    assert_eq!(database.transaction(&["HGET h f7", "HDEL h none"]), None);
    assert!(has_rows(database.transaction(&["HSET h a 1"]).unwrap()));
    database.check("HINCRBY h f7 1 -> 8 \n HLEN h -> 1000 \n HGET h f999 -> 999 \n PTTL h -> 7000");

    let value = Bytes::from_static(b"\0raftmap hash 1\0\x01\0\0\0f\x02\0\0\0xy");
    let (without_elements, _) =
        Value::Hash(vec![("f".into(), vec![0; 1 << 20].into(), None)]).encode().unwrap();
    database.commit(Txn { then: vec![put("old", value), put("broken", without_elements)], ..Txn::default() });
    database
        .check("HGETALL old -> f xy \n HLEN broken -> ERR the key has the value of a large collection...");
}

#[test]
fn a_large_collection_whose_new_expiry_time_passes_is_not_lost_during_a_rename() {
    let mut database = Database::new();
    database.run_all(&[format!("SADD a {}", words(200, |nth| nth.to_string())), "SET b old".to_owned()]);
    // The draft's clock is behind, as if the commit took long.
    let mut draft = Draft::new(database.source(), 0, RequestLimits::default(), NOW_MS - 1000);
    for line in [&format!("PEXPIREAT a {}", NOW_MS - 500), "RENAME a b", "SADD b new"] {
        run_on(&mut draft, line);
    }
    assert!(database.commit(draft.take_transaction().unwrap()));
    database.check("EXISTS a b -> 0");
}

#[test]
fn commands_about_keys_read_no_large_value_and_renames_keep_it() {
    let (mut database, value) = (Database::new(), "v".repeat(5_000));
    database.run_all(&["a", "b", "c"].map(|key| format!("SET {key} {value}")));
    database.0.persist().unwrap();
    let mut draft = database.draft();
    let lines =
        ["EXISTS a b x", "TYPE a", "STRLEN a", "PEXPIRE a 900", "PTTL a", "RENAME a d", "DEL b", "SET c 1"];
    assert_eq!(
        lines.map(|line| run_on(&mut draft, line)),
        ["2", "string", "5000", "1", "900", "OK", "1", "OK"]
    );
    assert!(draft.handled_bytes() < 200, "{} bytes", draft.handled_bytes());
    assert_eq!(run_on(&mut draft, "GET d"), value);
    let txn = draft.take_transaction().unwrap();
    assert!(
        txn.then.iter().all(|operation| !matches!(operation, Operation::Put(put) if put.value.len() > 10))
    );
    assert!(database.commit(txn));
    database.check(&format!("GET d -> {value}\n PTTL d -> 900\n EXISTS a b -> 0\n APPEND d w -> 5001"));
}

#[test]
fn removing_many_members_reads_few_rows_for_each() {
    let mut database = Database::new();
    database.run(&format!("ZADD z {}", words(4000, |nth| format!("{nth} {nth}"))));
    for line in
        ["ZREMRANGEBYRANK z 0 2999".to_owned(), format!("ZREM z {}", words(3000, |nth| nth.to_string()))]
    {
        let (mut draft, source) = database.counting_draft();
        assert_eq!(run_on(&mut draft, &line), "3000");
        assert!(source.rows() < 10 * 3000, "{line:.20}: {} rows", source.rows());
    }
}
