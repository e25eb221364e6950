//! What a comparison with Redis cannot show of lists, streams and expiring fields: their cost, and the passing of time.

use super::*;
use crate::limits::Limits;
use crate::timers::key_timer;

impl Database {
    pub(super) fn draft_at(&self, now_ms: u64) -> Draft {
        Draft::new(self.source(), 0, RequestLimits::default(), now_ms)
    }

    /// The number of rows of a key, with those that wait for their removal.
    pub(super) fn rows(&self, key: &'static str) -> usize {
        let source = self.source();
        let id = source.head(0, &key.into()).and_then(|head| head.elements);
        id.map_or(0, |id| source.elements(id, (&[], &[u8::MAX]), false).count())
    }

    /// When the timer of a key is due. That must be as its value says.
    pub(super) fn timer_ms(&self, key: &'static str) -> Option<u64> {
        let due_ms = crate::collection::due_ms(&self.stored(&key.into())?)?;
        assert!(self.stored(&key_timer(&key.into(), due_ms).0).is_some(), "{key} has no timer");
        Some(due_ms)
    }

    /// Does the work that is due for a key. Returns the number of steps.
    pub(super) fn tend(&mut self, key: &'static str, now_ms: u64) -> usize {
        let mut steps = 0;
        while self.timer_ms(key).is_some_and(|due_ms| due_ms <= now_ms) {
            let mut draft = self.draft_at(now_ms);
            draft.tend(&key.into());
            assert!(self.commit(draft.take_transaction().unwrap()));
            steps += 1;
        }
        steps
    }

    pub(super) fn with_long_keys() -> Self {
        let mut database = Self::new();
        database.run(&format!("RPUSH l {}", words(10_000, |nth| nth.to_string())));
        database.run(&format!("ZADD z {}", words(10_000, |nth| format!("{nth} {nth}"))));
        database.run_all(&Vec::from_iter((1..=10_000).map(|nth| format!("XADD s {nth} f v"))));
        database
    }
}

fn written_bytes(txn: &Txn) -> usize {
    let bytes = |operation: &Operation| match operation {
        Operation::Elements(entry) => entry.value.len() + entry.changes.bytes().len(),
        _ => 0,
    };
    txn.then.iter().map(bytes).sum()
}

#[test]
fn a_command_reads_and_writes_few_rows_of_a_long_list_or_stream() {
    let mut database = Database::with_long_keys();
    database.check("XGROUP CREATE s g 5000 -> OK");
    for line in [
        "LPUSH l x",
        "RPOP l",
        "LINDEX l 5000",
        "LSET l 5000 x",
        "LMOVE l l LEFT RIGHT",
        "LTRIM l 3000 7000",
        "XADD s MAXLEN 10000 * f v",
        "XRANGE s 5000 + COUNT 2",
        "XREADGROUP GROUP g c COUNT 2 STREAMS s >",
    ] {
        let (mut draft, source) = database.counting_draft();
        assert!(!run_on(&mut draft, line).starts_with("ERR"), "{line}");
        let written = draft.take_transaction().as_ref().map_or(0, written_bytes);
        assert!(source.rows() < 20 && written < 1000, "{line}: {} rows, {written}", source.rows());
    }
    // It has to search, but moves no row.
    assert!(written_bytes(&database.transaction(&["LREM l 1 5000"]).unwrap()) < 1000);
}

#[test]
fn a_large_removal_takes_effect_at_once_and_frees_its_rows_in_steps() {
    let mut database = Database::with_long_keys();
    database.check(
        "LTRIM l 9000 9001 -> OK
         LRANGE l 0 -1 -> 9000 9001
         LPUSH l x -> 3
         XTRIM s MAXLEN 1 -> 9999
         XRANGE s - + -> 10000-0 f v
         ZREMRANGEBYSCORE z 1 9998 -> 9998
         ZADD z 5000 5000 -> 1",
    );
    for (key, rows_max) in [("l", 3), ("s", 1), ("z", 12)] {
        assert!(database.rows(key) > 5000 && database.tend(key, NOW_MS) > 3, "{key}");
        assert!(database.rows(key) <= rows_max, "{key}: {} rows", database.rows(key));
    }
    database.check("LRANGE l 0 -1 -> x 9000 9001 \n XLEN s -> 1 \n ZRANGE z 0 -1 -> 0 5000 9999");
}

#[test]
fn an_expired_field_is_removed_by_its_first_reader_and_never_comes_back() {
    let mut database = Database::new();
    database
        .check("HSET h a 1 b 2 c 3 -> 3 \n HPEXPIRE h 500 FIELDS 1 a -> 1 \n HPEXPIRE h 900 FIELDS 1 b -> 1");
    assert_eq!(database.timer_ms("h"), Some(NOW_MS + 500));
    let mut later = database.draft_at(NOW_MS + 500);
    assert_eq!(run_on(&mut later, "HMGET h a b"), "nil 2");
    assert!(database.commit(later.take_transaction().unwrap()));
    // This is at the earlier time again.
    database.check("HMGET h a b -> nil 2 \n HLEN h -> 2 \n RENAME h other -> OK");
    assert_eq!(database.tend("other", NOW_MS + 900), 1);
    database.check("HGETALL other -> c 3");
}

#[test]
fn one_step_frees_many_parts_of_a_removed_range() {
    let mut database = Database::with_long_keys();
    database.check("ZREMRANGEBYSCORE z 1 9999 -> 9999");
    database.run(&format!("ZADD z {}", words(1000, |nth| format!("{nth}5.5 new{nth}"))));
    assert!(database.tend("z", NOW_MS) < 10 && database.rows("z") < 2200);
    database.check("ZCARD z -> 1001 \n ZRANK z new999 -> 1000 \n ZRANGE z 500 500 -> new499");
}

#[test]
fn a_key_that_cannot_be_tended_gets_no_new_timer() {
    let mut database = Database::with_long_keys();
    database.check("LTRIM l 0 0 -> OK");
    let value = database.stored(&"l".into()).unwrap();
    let copy = Operation::Put(PutEntry { key: "copy".into(), value, ttl_ms: None });
    database.commit(Txn { then: vec![copy], ..Txn::default() });
    let mut draft = database.draft();
    draft.tend(&"copy".into());
    assert_eq!(draft.take_transaction(), None);
}

#[test]
fn reads_and_claims_return_a_long_backlog_whole() {
    let (mut database, consumer) = (Database::new(), "c".repeat(1000));
    for key in ["a", "b"] {
        database.run(&format!("XGROUP CREATE {key} g 0 MKSTREAM"));
        database.run_all(&vec![format!("XADD {key} * field value"); 1100]);
    }
    for (line, expected) in [
        (format!("XREADGROUP GROUP g {consumer} STREAMS a b > >"), 2200),
        (format!("XREADGROUP GROUP g {consumer} STREAMS a b 0 0"), 2200),
        (format!("XAUTOCLAIM a g {consumer} 0 0 COUNT 5000"), 1100),
    ] {
        assert_eq!(database.run(&line).matches("field").count(), expected, "{line:.10}");
    }
}

/// The smallest limit of replies is 64 MiB.
#[test]
fn a_pop_read_or_claim_beyond_the_limit_of_replies_fails_and_changes_nothing() {
    let (mut database, mib) = (Database::new(), "v".repeat(1 << 20));
    let limits = Limits::for_memory(512 << 20);
    database.run_all(&["XGROUP CREATE s g 0 MKSTREAM", "XGROUP CREATE t g 0 MKSTREAM", "XADD t 1 f v"]);
    for nth in 1..=65 {
        let starts = ["RPUSH l", "SADD set", "ZADD z 1", &format!("XADD s {nth} f")];
        database.run_all(&starts.map(|start| format!("{start} {nth}{mib}")));
    }
    let claim = |count| format!("XCLAIM s g c 0 {} FORCE", words(count, |nth| (nth + 1).to_string()));
    let run = |line: &str| {
        let mut draft = database.draft().with_limits(limits);
        let request: Vec<Bytes> = line.split(' ').map(|word| Bytes::from(word.to_owned())).collect();
        let outcome = find(&request).unwrap().run_on(&mut draft, &request[1..]);
        (outcome.map(|reply| reply.bytes() >> 20), draft.pack().0.is_some())
    };
    let lines = |count| {
        let counted = ["LPOP l #", "LMPOP 1 l RIGHT COUNT #", "SPOP set #", "ZPOPMIN z #"].into_iter();
        let counted =
            counted.chain(["XREAD COUNT # STREAMS s 0", "XREADGROUP GROUP g c COUNT # STREAMS t s > >"]);
        counted.map(move |line| line.replace('#', &format!("{count}"))).chain([claim(count)])
    };
    for (fitting, beyond) in lines(63).zip(lines(65)) {
        assert_eq!(run(&fitting).0, Ok(63), "{fitting}");
        assert_eq!(run(&beyond), (Err(limits.reply().check(usize::MAX).unwrap_err()), false), "{beyond}");
    }
}
