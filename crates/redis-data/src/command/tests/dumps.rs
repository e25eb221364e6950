//! `DUMP` and `RESTORE`, and the records of an export. Tests with real servers check that Redis loads them.

use std::io::Cursor;

use raftmap_state::Scan;

use super::*;
use crate::draft::Invalid;
use crate::dump::{CopiedRows, Item, Reader, Records, Target, Value, Written, frame, payload, seal};
use crate::limits::Limits;
use crate::timers::is_timer;

/// Runs a command in which `?` stands for the payload.
fn run_with(draft: &mut Draft, line: &str, payload: &Bytes) -> Reply {
    let word = |word: &str| if word == "?" { payload.clone() } else { Bytes::from(word.to_owned()) };
    let request: Vec<Bytes> = line.split(' ').map(word).collect();
    find(&request)
        .unwrap()
        .run_as_part(draft, &request[1..])
        .unwrap_or_else(|refusal| Reply::Error(refusal.0))
}

fn version_of(payload: &[u8]) -> u8 {
    payload[payload.len() - 10]
}

impl Database {
    fn dump(&self, key: &str) -> Bytes {
        match run_with(&mut self.draft(), &format!("DUMP {key}"), &Bytes::new()) {
            Reply::Bulk(payload) => payload,
            other => panic!("{key}: {other:?}"),
        }
    }

    fn restore(&mut self, line: &str, payload: &Bytes) -> String {
        let mut draft = self.draft();
        let reply = text(&run_with(&mut draft, line, payload));
        let txn = draft.take_transaction();
        assert!(reply == "OK" || txn.is_none(), "{reply}, but it has changed something");
        assert!(txn.is_none_or(|txn| self.commit(txn)));
        reply
    }

    /// The values in an export of all keys.
    fn export(&self, target: Target, now_ms: u64) -> (BTreeMap<Bytes, Value>, Written) {
        let mut cursor = self.0.reader().scan_with_elements(&MapName::default(), &Scan::default()).unwrap();
        let all = cursor.next_page(u64::MAX).unwrap().records;
        let mut records = Records::new(Vec::new(), target, now_ms);
        for key in all.chunk_by(|_, next| next.revision.0 == 0).filter(|key| !is_timer(&key[0].key)) {
            let mut rows = CopiedRows::new(Cursor::new(Vec::new()));
            key[1..].iter().for_each(|page| rows.push(&page.value).unwrap());
            records.add((0, &key[0].key), (&key[0].value, (key.len() > 1).then_some(rows)), None).unwrap();
        }
        let (written, mut file) = (records.written(), Vec::new());
        frame(written.version, &records.into_inner()[..], |bytes| {
            std::io::Write::write_all(&mut file, bytes)
        })
        .unwrap();
        let values = Reader::new(&file[..]).unwrap().map(|item| match item.unwrap() {
            Item::Key { key, value, .. } => (key, value.unwrap()),
            Item::Functions => unreachable!(),
        });
        (values.collect(), written)
    }
}

#[test]
fn each_stored_form_is_dumped_restored_and_exported_without_what_was_removed() {
    let (mut database, long) = (Database::new(), "x".repeat(200));
    let entries =
        (1..=5000).map(|nth| format!("XADD stream {}-{} f{} {nth}", nth / 3, nth % 3 * 70_000, nth % 7 / 6));
    database.run_all(&entries.collect::<Vec<_>>());
    for line in [
        format!("SET string {}", long.repeat(100)),
        "RPUSH short a b a".to_owned(),
        "ZADD few -inf a 0.1 b".to_owned(),
        format!(
            "RPUSH holes {}",
            words(9000, |nth| if nth % 3 == 1 { "gone".into() } else { nth.to_string() })
        ),
        format!("SADD set {}", words(5000, |nth| nth.to_string())),
        format!("ZADD long {}", words(900, |nth| format!("{} {long}{nth}", nth % 5))),
        format!("ZADD hidden {}", words(5000, |nth| format!("{nth} {}{nth}", &long[..nth % 200]))),
        format!("HSET hash {}", words(5000, |nth| format!("f{nth} {nth}"))),
        format!("HPEXPIRE hash 9000 FIELDS 3000 {}", words(3000, |nth| format!("f{nth}"))),
    ] {
        assert!(!database.run(&line).contains("ERR"), "{line:.20}");
    }
    database.check(
        "LREM holes 0 gone -> 3000 \n ZREMRANGEBYSCORE hidden 100 2099 -> 2000 \n HPEXPIRE hash 50 FIELDS 1 f7 -> 1
        XGROUP CREATE stream g 0 -> OK \n XGROUP CREATE stream idle $ -> OK \n XGROUP CREATECONSUMER stream g new -> 1",
    );
    database.run("XREADGROUP GROUP g gone COUNT 3000 STREAMS stream >");
    database.run("XREADGROUP GROUP g c COUNT 1500 STREAMS stream >");
    database.check("XGROUP DELCONSUMER stream g gone -> 3000 \n XTRIM stream MAXLEN 1900 -> 3100 \n XDEL stream 1500-0 -> 1");
    let (exported, written) = database.export(Target::default(), NOW_MS);
    assert_eq!((written.keys, written.version, written.expiring_fields), (9, 12, 3000));
    for (key, reads) in [
        ("string", "GET #"),
        ("short", "LRANGE # 0 -1"),
        ("holes", "LRANGE # 0 -1"),
        ("set", "SMEMBERS #"),
        ("few", "ZRANGE # 0 -1 WITHSCORES"),
        ("long", "ZRANGE # 0 -1 WITHSCORES"),
        ("hidden", "ZRANGE # 0 -1 WITHSCORES"),
        ("hash", "HGETALL #, HPEXPIRETIME # FIELDS 3 f7 f8 f4000"),
        ("stream", "XINFO STREAM # FULL COUNT 0"),
    ] {
        let payload = database.dump(key);
        assert!(exported[key.as_bytes()] == payload::read(&payload, usize::MAX).unwrap(), "{key}");
        assert_eq!(database.restore("RESTORE copy 0 ? REPLACE", &payload), "OK");
        for read in reads.split(", ") {
            assert!(
                database.run(&read.replace('#', key)) == database.run(&read.replace('#', "copy")),
                "{key}"
            );
        }
    }
}

#[test]
fn a_payload_has_the_lowest_version_that_holds_its_value() {
    let mut database = Database::new();
    for (line, version) in [
        ("HSET k a 1 b 2", 9),
        ("HEXPIRE k 9 FIELDS 1 a", 12),
        ("HPERSIST k FIELDS 1 a", 9),
        ("SET k 1", 9),
        ("XADD x 1 f v", 9),
        ("XGROUP CREATE x g 0", 10),
        ("XREADGROUP GROUP g c STREAMS x >", 10),
        ("XGROUP CREATECONSUMER x g idle", 11),
    ] {
        database.run(line);
        assert_eq!(
            version_of(&database.dump(if line.starts_with('X') { "x" } else { "k" })),
            version,
            "{line}"
        );
    }
    database.check("DUMP none -> nil");
}

#[test]
fn an_export_leaves_out_expired_fields_and_counts_what_its_target_cannot_store() {
    let mut database = Database::new();
    database.check(
        "HSET h a 1 -> 1 \n HSETEX h PX 5 FIELDS 1 soon 2 -> 1 \n HSETEX h PX 50 FIELDS 1 late 3 -> 1
        HSETEX gone PX 5 FIELDS 1 soon 2 -> 1
        XGROUP CREATE x g 0 MKSTREAM -> OK \n XGROUP CREATECONSUMER x g c -> 1",
    );
    for (target, version, keeps_time, simplified_streams) in [
        (Target::Redis6, 9, false, 1),
        (Target::Redis7_0, 10, false, 1),
        (Target::Redis7_2, 11, false, 0),
        (Target::Redis7_4, 12, true, 0),
        (Target::Valkey9_0, 80, true, 0),
    ] {
        let (mut values, written) = database.export(target, NOW_MS + 5);
        let (expiring_fields, permanent_fields) = (keeps_time.into(), (!keeps_time).into());
        let has_disputed_size = false;
        assert_eq!(
            written,
            Written {
                keys: 2,
                version,
                expiring_fields,
                permanent_fields,
                simplified_streams,
                has_disputed_size
            }
        );
        let Some(Value::Hash(mut fields)) = values.remove(&b"h"[..]) else { panic!("{target:?}") };
        fields.sort();
        let late = ("late".into(), "3".into(), keeps_time.then_some(NOW_MS + 50));
        assert_eq!(fields, [("a".into(), "1".into(), None), late], "{target:?}");
    }
}

#[test]
fn restore_has_the_options_and_errors_of_redis() {
    let mut database = Database::new();
    database.check("RPUSH list a -> 1 \n SET k 1 PX 70 -> OK");
    let payload = database.dump("list");
    for (line, reply, then) in [
        ("RESTORE k 0 ?", "BUSYKEY Target key name already exists.", "GET k -> 1"),
        ("RESTORE k -1 ? REPLACE", "ERR Invalid TTL value, must be >= 0", ""),
        ("RESTORE k x ? REPLACE", "ERR value is not an integer or out of range", ""),
        ("RESTORE k 0 ? IDLETIME -1", "ERR Invalid IDLETIME value, must be >= 0", ""),
        ("RESTORE k 0 ? FREQ 256", "ERR Invalid FREQ value, must be >= 0 and <= 255", ""),
        ("RESTORE k 0 ? FREQ 1 IDLETIME 1", "ERR syntax error", ""),
        ("RESTORE k 0 ? FREQ", "ERR syntax error", ""),
        ("RESTORE k 0 ? replace FREQ 255", "OK", "LLEN k -> 1 \n PTTL k -> -1"),
        ("RESTORE k 500 ? REPLACE IDLETIME 9", "OK", "PTTL k -> 500"),
        ("RESTORE k 1000300 ? ABSTTL REPLACE", "OK", "PTTL k -> 300"),
        ("RESTORE k 5 ? ABSTTL REPLACE", "OK", "EXISTS k -> 0"),
        ("RESTORE-ASKING k 0 ? ABSTTL", "OK", "PTTL k -> -1"),
    ] {
        assert_eq!(database.restore(line, &payload), reply, "{line}");
        database.check(then);
    }
    // A hash of Valkey 9, whose only field has expired.
    let expired = seal(b"\x16\x01\x01f\x01v\x05\0\0\0\0\0\0\0".to_vec(), 80);
    assert_eq!(database.restore("RESTORE k 0 ? REPLACE", &expired), "OK");
    database.check("EXISTS k -> 0");
}

#[test]
fn a_bad_payload_gets_a_clear_error_and_changes_nothing() {
    let mut database = Database::new();
    database.run_all(&["XADD k 1-1 f v", "XGROUP CREATE k g 0", "XREADGROUP GROUP g c STREAMS k >"]);
    let good = database.dump("k");
    let mut refusal = |payload: Bytes| database.restore("RESTORE k 0 ? REPLACE", &payload);
    let body = &good[..good.len() - 10];
    for at in 0..good.len() {
        let mut flipped = good.to_vec();
        flipped[at] ^= 4;
        for payload in [flipped.into(), good.slice(..at), seal(body.to_vec(), 15), seal(body.to_vec(), 81)] {
            assert_eq!(refusal(payload), "ERR DUMP payload version or checksum are wrong");
        }
        let cut = body[..at.min(body.len() - 1)].to_vec();
        assert_eq!(refusal(seal(cut, 10)), "ERR Bad data format: the value is incomplete");
    }

    let (id, time, huge) =
        (&[0, 0, 0, 0, 0, 0, 0, 1].repeat(2)[..], &[0; 8][..], &b"\x81\x7f\xff\xff\xff\xff\xff\xff\xff"[..]);
    // A stream without entries, up to its groups; and a group, up to its consumers.
    let (stream, group) = (&b"\x0f\0\0\x01\x01"[..], &[b"\x01g\0\0\x01", id, time, b"\x01"].concat()[..]);
    let consumer = |name: &[u8]| [b"\x01", name, time, b"\x01", id].concat();
    let header = Value::Set(vec!["m".into()]).encode().unwrap().0;
    for (parts, reason) in [
        (&[&b"\0\x01ab"[..]][..], "bytes follow the value"),
        (&[b"\x63"], "values of type 99 are not supported"),
        (&[b"\x01\0"], "the collection is empty"),
        (&[b"\0", huge], "the value is incomplete"),
        (&[b"\x01", huge, b"\x01a"], "the value is incomplete"),
        (&[b"\0\xc3\x02", huge, b"\0a"], "invalid compressed string"),
        (&[b"\x02\x02\x01a\x01a"], "a field or member occurs twice"),
        (&[b"\x04\x02\x01a\x011\x01a\x012"], "a field or member occurs twice"),
        (&[b"\x05\x02\x01a", time, b"\x01a", time], "a field or member occurs twice"),
        (&[b"\x05\x01\x01a", &f64::NAN.to_le_bytes()], "a score is not a number"),
        (
            &[b"\x18", &i64::MAX.to_le_bytes(), b"\x01\x01\x01f\x01v"],
            "the expiry time of a field is out of range",
        ),
        (&[b"\x13\0\0\x01\x01\0\0\x02\x02\0\0"], "a stream has deleted an ID above its last one"),
        (&[stream, b"\x02\x01g\0\0\0\0\x01g\0\0\0\0"], "a group occurs twice"),
        (&[stream, b"\x01", group, b"\0"], "a pending entry has no consumer"),
        (&[stream, b"\x01", group, b"\x02", &consumer(b"a"), &consumer(b"b")], "an entry is pending twice"),
        (
            &[stream, b"\x01", group, b"\x02", &consumer(b"a"), b"\x01a", time, b"\0"],
            "a consumer occurs twice",
        ),
        (&[stream, b"\x01\x01g\0\0\0\x01", &consumer(b"a")], "a consumer has an entry that is not pending"),
    ] {
        assert_eq!(refusal(seal(parts.concat(), 12)), format!("ERR Bad data format: {reason}"));
    }
    let forged = [&[0, u8::try_from(header.len()).unwrap()][..], &header].concat();
    assert_eq!(refusal(seal(forged, 9)), "ERR a string must not begin as the collections of this server do");
    assert_eq!(database.dump("k"), good);
}

#[test]
fn the_limits_count_the_elements_of_a_payload_and_fail_a_script_as_a_whole() {
    let limits = Limits {
        value_bytes_max: 1000,
        write_bytes_max: 500_000,
        write_keys_max: 10,
        ..Limits::for_memory(1 << 30)
    };
    let (mut database, item) = (Database::new(), "x".repeat(1000));
    database.run(&format!("RPUSH fits {}", words(500, |_| item.clone())));
    database.run(&format!("RPUSH long {}", words(700, |_| item.clone())));
    database.run(&format!("RPUSH many {}", words(50_000, |_| "x".to_owned())));
    database.run(&format!("RPUSH large {}", item.repeat(200)));
    // A string of 26 MB, in 300 KB.
    let (repeats, size) = (b"\xe0\xff\0".repeat(100_000), 26_400_001_u32.to_be_bytes());
    let compressed =
        [b"\0\xc3\x80", &300_002_u32.to_be_bytes()[..], b"\x80", &size, b"\0a", &repeats].concat();
    for (payload, limit) in [
        (database.dump("fits"), None),
        (database.dump("long"), Some("can write up to 500000 bytes (--redis-write-bytes-max)")),
        (database.dump("large"), Some("--redis-value-bytes-max")),
        (database.dump("many"), Some("bytes of arguments (--redis-write-bytes-max")),
        (seal(compressed, 9), Some("bytes of arguments (--redis-write-bytes-max")),
    ] {
        let mut draft = database.draft().with_limits(limits);
        let reply = text(&run_with(&mut draft, "RESTORE k 0 ?", &payload));
        assert!(reply.contains(limit.unwrap_or("OK")), "{limit:?}: {reply}");
        assert_eq!(matches!(draft.check(), Err(Invalid::Refused(_))), limit.is_some(), "{reply}");
    }
}

#[test]
fn a_stream_whose_stored_length_is_wrong_keeps_its_entries() {
    let mut database = Database::new();
    database.run_all(&["XADD s 1-1 a b", "XADD s 2-1 a c"]);
    let good = database.dump("s");
    // The end of the node, the length, and the last ID.
    let at = 1 + good.windows(4).position(|bytes| bytes == b"\xff\x02\x02\x01").unwrap();
    for length in [0, 1, 3] {
        let mut body = good[..good.len() - 10].to_vec();
        body[at] = length;
        assert_eq!(database.restore("RESTORE t 0 ? REPLACE", &seal(body, version_of(&good).into())), "OK");
        database.check("XLEN t -> 2 \n XRANGE t - + -> 1-1 a b 2-1 a c");
    }
}
