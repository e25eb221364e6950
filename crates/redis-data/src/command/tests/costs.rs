//! What a small change reads and logs, at the sizes around each threshold of a collection, and after removals.

use raftmap_state::{Engine, StageId, Staging};

use super::*;

const LOGGED_BYTES_MAX: usize = 500;
const READ_ROWS_MAX: usize = 300;

/// As long as a UUID, and as unlike the others.
fn name(nth: usize) -> String {
    format!("{:036x}", fastrand::Rng::with_seed(nth as u64).u128(..))
}

impl Database {
    /// A hash, a set, a sorted set and a list, which had `removed` further elements.
    fn with_collections(len: usize, removed: usize) -> Self {
        let mut database = Self::new();
        let all = |each: fn(usize) -> String| words(len + removed, each);
        database.run_all(&[
            format!("HSET hash {}", all(|nth| format!("{} 9", name(nth)))),
            format!("SADD set {}", all(name)),
            format!("ZADD sorted {}", all(|nth| format!("{nth} {}", name(nth)))),
            format!("RPUSH list {}", all(name)),
        ]);
        if removed > 0 {
            let names = words(removed, |nth| name(len + nth));
            database
                .run_all(&["HDEL hash", "SREM set", "ZREM sorted"].map(|start| format!("{start} {names}")));
            database.run(&format!("RPOP list {removed}"));
        }
        database
    }

    /// Runs commands on one draft. Returns the rows that they have read in ranges, and the bytes that they have logged.
    fn cost(&mut self, lines: &str) -> (usize, usize) {
        let (mut draft, source) = self.counting_draft();
        lines.split(", ").for_each(|line| assert!(!run_on(&mut draft, line).starts_with("ERR"), "{line}"));
        let txn = draft.pack().0.unwrap_or_else(|| panic!("{lines} has changed nothing"));
        let bytes = txn.bytes();
        assert!(self.commit_packed(txn));
        (source.rows(), bytes)
    }
}

/// None of them makes a collection longer than it was, so none converts it to rows.
fn small_changes(len: usize) -> Vec<String> {
    let (first, middle, new) = (name(0), name(len / 2), name(1 << 30));
    [
        "HINCRBY hash MIDDLE 1",
        "HSET hash FIRST value",
        "HINCRBY hash MIDDLE 1, HDEL hash FIRST",
        "HSET hash NEW 1",
        "SREM set MIDDLE",
        "SADD set NEW",
        "SPOP set",
        "ZADD sorted 1e9 FIRST",
        "ZINCRBY sorted -1e9 MIDDLE",
        "ZPOPMIN sorted",
        "ZADD sorted 1.5 NEW",
        "LSET list 1 NEW",
        "LPOP list",
        "LMOVE list list LEFT RIGHT",
        "RPUSH list NEW",
    ]
    .map(|lines| lines.replace("FIRST", &first).replace("MIDDLE", &middle).replace("NEW", &new))
    .into()
}

#[test]
fn a_small_change_reads_few_rows_and_logs_few_bytes_at_every_size() {
    let sizes = [3, 5, 6, 7, 12, 13, 60, 120, 127, 128, 129, 140, 3000].map(|len| (len, 0));
    for (len, removed) in sizes.into_iter().chain([(20, 100), (20, 3000)]) {
        let mut database = Database::with_collections(len, removed);
        for lines in small_changes(len) {
            let (rows, bytes) = database.cost(&lines);
            let cost =
                format!("{lines} with {len} elements after {removed} removals: {rows} rows, {bytes} bytes");
            assert!(rows <= READ_ROWS_MAX && bytes <= LOGGED_BYTES_MAX, "{cost}");
        }
    }
}

#[test]
fn splices_store_the_same_as_whole_values() {
    let [mut whole, mut spliced] = [(); 2].map(|()| Database::with_collections(120, 0));
    for database in [&mut whole, &mut spliced] {
        database.run_all(&["PEXPIRE hash 5000", "SETRANGE text 9000 x"]);
    }
    let others = ["APPEND text y", "SETBIT text 70 1, PEXPIRE text 700", "LPOP list, PEXPIREAT list 2000000"];
    for lines in small_changes(120).iter().map(String::as_str).filter(|it| *it != "SPOP set").chain(others) {
        // An unpacked transaction has the whole values.
        let txn = whole.transaction(&Vec::from_iter(lines.split(", "))).unwrap();
        let (logged, saved) = (WriteRequest::Txn(txn.clone()).size_bytes(), spliced.cost(lines).1);
        assert!(whole.commit(txn));
        assert!(logged > 4000 && saved <= LOGGED_BYTES_MAX, "{lines}: {logged} and {saved} bytes");
        for key in ["hash", "set", "sorted", "list", "text"] {
            let state = |database: &mut Database| {
                (database.stored(&key.into()), database.run(&format!("PTTL {key}")))
            };
            assert_eq!(state(&mut spliced), state(&mut whole), "{key} after {lines}");
        }
    }
}

#[test]
fn a_splice_never_applies_to_another_value() {
    let mut database = Database::new();
    database.run_all(&["SETRANGE a 900 a".to_owned(), format!("SADD rows {}", words(200, name))]);
    let packed = |database: &Database, lines: &[&str]| {
        let mut draft = database.draft();
        lines.iter().for_each(|line| drop(run_on(&mut draft, line)));
        draft.pack().0.unwrap()
    };
    let (read, blind) =
        (packed(&database, &["APPEND a 1"]), packed(&database, &["DEL b", "SETRANGE b 900 a"]));
    let unread = packed(&database, &[&format!("SET a {}", "\0".repeat(900))]);
    database.run("SETRANGE a 0 changed");
    assert!(!database.commit_packed(read) && database.commit_packed(blind) && database.commit_packed(unread));
    assert_eq!(database.stored(&"a".into()).unwrap(), [0; 900][..]);

    // The rename comes first in the transaction, and replaces the value that was read.
    let text = format!("SET b {}", "\0".repeat(901));
    assert!(database.commit_packed(packed(&database, &["STRLEN b", "RENAME rows b", &text])));
    database.check("STRLEN b -> 901 \n EXISTS rows -> 0");
}

#[test]
fn a_value_in_a_file_is_spliced_if_a_command_has_read_it() {
    let engine = MemoryEngine::new();
    let mut database = Database(StateMachine::open(engine.clone(), GroupId::DEFAULT).unwrap());
    database.apply(Body::RaiseLevel(LEVEL));
    database.run_all(&["SETRANGE a 5000 x", "SETRANGE b 5000 x"]);
    engine.persist().unwrap();
    assert!(database.source().head(0, &"a".into()).unwrap().unread.is_some());
    assert!(database.cost("DEL b, SETRANGE b 5000 y").1 > 5000);

    let mut draft = database.draft();
    run_on(&mut draft, "APPEND a y");
    let mut commit = draft.pack().0.unwrap().into_commit(MapName::default()).unwrap();
    assert_eq!(commit.spliced_bytes(), 5002);
    for part in (Staging { stage: StageId(1), part_bytes_max: 5, keep_ms: 1000 }).split(&mut commit) {
        database.apply(Body::Part(part.into()));
    }
    assert!(database.apply(Body::Commit(commit.into())).into_txn().succeeded);
    database.check("GETRANGE a 4999 -1 -> \\x00xy");
}
