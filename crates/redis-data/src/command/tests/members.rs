//! What large members and fields cost.

use raftmap_state::ElementsEntry;
use raftmap_state::redis::kind::is_unlimited;

use super::*;
use crate::limits::Limits;

/// In bytes.
#[derive(Debug)]
pub(super) struct Cost {
    pub(super) read: usize,
    pub(super) written: usize,
}

/// Runs a command whose last arguments are too large or too many for a line.
pub(super) fn call(draft: &mut Draft, line: &str, more: &[Bytes]) -> Reply {
    let words = line.split(' ').map(|word| Bytes::from(word.to_owned()));
    let request: Vec<Bytes> = words.chain(more.iter().cloned()).collect();
    find(&request).and_then(|command| command.run_on(draft, &request[1..])).unwrap()
}

/// Jobs differ only at their ends, and sort by their numbers.
pub(super) fn job(bytes: usize, nth: usize) -> Bytes {
    format!("{}{nth:08}", "j".repeat(bytes - 8)).into()
}

impl Database {
    /// Runs `work` on a draft, and commits that.
    pub(super) fn measure<T>(&mut self, work: impl FnOnce(&mut Draft) -> T) -> (T, Cost) {
        let (mut draft, source) = self.counting_draft();
        let (result, txn) = (work(&mut draft), draft.take_transaction());
        let written = txn.clone().map_or(0, |txn| WriteRequest::Txn(txn).size_bytes());
        let cost = Cost { read: source.bytes(), written };
        drop((draft, source));
        assert!(txn.is_none_or(|txn| self.commit(txn)));
        (result, cost)
    }

    pub(super) fn call(&mut self, line: &str, more: &[Bytes]) -> (Reply, Cost) {
        self.measure(|draft| call(draft, line, more))
    }

    pub(super) fn has_new_form(&self, key: &'static str) -> bool {
        self.stored(&key.into()).is_some_and(|value| is_unlimited(&value))
    }
}

#[test]
fn a_long_member_is_written_once() {
    let (mut database, member) = (Database::new(), [job(400_000, 0)]);
    database.check("ZADD z 0 short -> 1");
    assert!(database.call("ZADD z 1", &member).1.written < 402_000);
    for line in ["ZINCRBY z 1", "ZRANK z", "ZSCORE z", "ZREM z"] {
        let (reply, cost) = database.call(line, &member);
        assert!(
            ["1", "2"].contains(&&text(&reply)[..]) && cost.read + cost.written < 3000,
            "{line}: {cost:?}"
        );
    }
}

#[test]
fn similar_members_cost_little_in_any_order() {
    similar_members(300);
}

#[test]
#[ignore = "needs time: thousands of members"]
fn thousands_of_similar_members_cost_little_in_any_order() {
    similar_members(2500);
}

fn similar_members(len: usize) {
    const BYTES: usize = 1000;
    let ascending: Vec<usize> = (0..len).collect();
    let mut shuffled = ascending.clone();
    fastrand::Rng::with_seed(1).shuffle(&mut shuffled);
    // This order uses up the labels again and again.
    let converging = (0..len / 2).flat_map(|nth| [nth, len - 1 - nth]).collect();
    for (order, written_max) in
        [(ascending, 1500), ((0..len).rev().collect(), 1500), (shuffled, 1500), (converging, 5000)]
    {
        let (mut database, mut read, mut written) = (Database::new(), 0, 0);
        for some in order.chunks(50) {
            let pairs: Vec<_> = some.iter().flat_map(|nth| ["0".into(), job(BYTES, *nth)]).collect();
            let (_, cost) = database.call("ZADD z", &pairs);
            (read, written) = (read + cost.read, written + cost.written);
        }
        assert!(
            read / len < 30 * BYTES && written / len < written_max,
            "{:?}: {read}, {written}",
            &order[..3]
        );
        let sorted = Reply::Array((0..len).map(|nth| Reply::Bulk(job(BYTES, nth))).collect());
        assert!(database.call("ZRANGE z 0 -1", &[]).0 == sorted, "{:?}", &order[..3]);
    }
}

#[test]
fn new_labels_do_not_bring_removed_members_back() {
    let mut database = Database::new();
    let converging = |some: std::ops::Range<usize>| {
        Vec::from_iter(some.flat_map(|nth| ["1".into(), job(200, nth), "1".into(), job(200, 199 - nth)]))
    };
    database.run(&format!("ZADD z {}", words(1000, |nth| format!("0 {nth}"))));
    database.call("ZADD z", &converging(0..55));
    database.check("ZREMRANGEBYRANK z 0 1049 -> 1050");
    database.call("ZADD z", &converging(55..100));
    let sorted = Reply::Array((50..200).map(|nth| Reply::Bulk(job(200, nth))).collect());
    for steps in [1, 0] {
        assert!(database.call("ZRANGE z 0 -1", &[]).0 == sorted);
        assert_eq!(database.call("ZRANK z", &[job(200, 199)]).0, Reply::Integer(149));
        assert_eq!(database.tend("z", NOW_MS), steps);
    }
}

#[test]
fn entries_and_stored_results_have_the_limits_of_the_port() {
    let (mut database, word) = (Database::new(), "w".repeat(100_000));
    let limits = Limits { value_bytes_max: 100_000, write_bytes_max: 100_000, ..Limits::default() };
    database.run(&format!("ZADD z 1 a{word} 1 b{word} 1 c{word}"));
    for (line, setting) in [
        (&format!("XADD x * a {word} b {word} c {word}")[..], "--redis-value-bytes-max"),
        ("ZUNIONSTORE x 1 z", "--redis-write-bytes-max"),
        ("ZDIFFSTORE x 1 z", "--redis-write-bytes-max"),
        ("ZRANGESTORE x z 0 -1", "--redis-write-bytes-max"),
    ] {
        let mut draft = database.draft().with_limits(limits);
        assert!(
            run_on(&mut draft, line).contains(setting) && draft.take_transaction().is_none(),
            "{line:.20}"
        );
    }
}

#[test]
fn a_changed_field_of_a_job_costs_that_field() {
    let mut database = Database::new();
    for bytes in [600, 1000, 5000] {
        database.run("DEL job");
        database.call("HSET job name mail delay 5000 data", &[job(bytes, 0)]);
        for line in ["HSET job delay 0", "HINCRBY job attempts 1", "HDEL job name"] {
            let (_, cost) = database.call(line, &[]);
            assert!(cost.read < 100 && cost.written < 400, "{line} of {bytes} bytes: {cost:?}");
        }
    }
    database.call("HSET tiny name mail data", &[job(300, 0)]);
    database.run(&format!("HSET ordered {}", words(100, |nth| format!("{nth} {nth:064}"))));
    assert_eq!(database.rows("tiny"), 0);
    assert_eq!(database.run("HKEYS ordered"), words(100, |nth| nth.to_string()));
}

#[test]
fn an_import_stores_long_members_and_fields_in_rows() {
    let mut database = Database::new();
    let set = Value::SortedSet([2, 0, 1].map(|nth| (job(20_000, nth), 1.0)).into());
    let hash = Value::Hash(vec![("data".into(), job(1000, 0), None)]);
    for (key, value) in [("z", set), ("h", hash)] {
        let (value, changes) = value.encode().unwrap();
        let entry = ElementsEntry { key: key.into(), value, changes: changes.unwrap() };
        database.commit(Txn { then: vec![Operation::Elements(entry)], ..Txn::default() });
    }
    assert_eq!(database.call("ZRANK z", &[job(20_000, 2)]).0, Reply::Integer(2));
    database.check("HSTRLEN h data -> 1000");
}
