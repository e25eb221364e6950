//! Reads samples that real servers saved (see `samples/make.sh`), and records that are written out here.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read};

use bytes::Bytes;

use super::*;

/// The number is the Redis release that has the same features: 74 is 7.4.
const SAMPLES: [(&str, u32, &[u8]); 7] = [
    ("redis-6.2", 62, include_bytes!("samples/redis-6.2.rdb")),
    ("redis-7.0", 70, include_bytes!("samples/redis-7.0.rdb")),
    ("redis-8.0", 80, include_bytes!("samples/redis-8.0.rdb")),
    ("redis-8.6", 86, include_bytes!("samples/redis-8.6.rdb")),
    ("redis-8.8", 88, include_bytes!("samples/redis-8.8.rdb")),
    ("valkey-8.1", 72, include_bytes!("samples/valkey-8.1.rdb")),
    ("valkey-9.1", 74, include_bytes!("samples/valkey-9.1.rdb")),
];

const CHECKSUM_BYTES: usize = 8;

/// Stands for the time at which a sample was made.
const NOW_MS: u64 = 1;

fn read(file: &[u8]) -> Result<Vec<Item>, DumpError> {
    Reader::new(file)?.collect()
}

fn records(header: &str, records: &[u8]) -> Result<Vec<Item>, DumpError> {
    read(&[header.as_bytes(), records, b"\xff"].concat())
}

fn key(name: &str, expires_at_ms: Option<u64>, value: Result<Value, String>) -> Item {
    Item::Key { database: 0, key: text(name), expires_at_ms, value }
}

fn text(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn words(words: &str) -> Vec<Bytes> {
    words.split(' ').map(text).collect()
}

fn hash(fields: &str, expiry_times: &[Option<u64>]) -> Value {
    let time = |at: usize| expiry_times.get(at).copied().flatten();
    let words = words(fields);
    Value::Hash(words.chunks(2).enumerate().map(|(at, w)| (w[0].clone(), w[1].clone(), time(at))).collect())
}

fn sorted_set(scores: &[f64]) -> Value {
    Value::SortedSet(words("a b c d").into_iter().zip(scores.iter().copied()).collect())
}

fn id(time_ms: u64, sequence: u64) -> StreamId {
    u128::from(time_ms) << 64 | u128::from(sequence)
}

/// Removes what differs between runs of a server: the order of hash tables, and the clock.
fn normalize(value: &mut Value) {
    let clock =
        |time_ms| if (1_700_000_000_000..4_000_000_000_000).contains(&time_ms) { NOW_MS } else { time_ms };
    match value {
        Value::String(_) | Value::List(_) => {}
        Value::Hash(fields) => fields.sort(),
        Value::Set(members) => members.sort(),
        Value::SortedSet(members) => members.sort_by(|a, b| a.0.cmp(&b.0)),
        Value::Stream(stream) => {
            for stream_id in stream.entries.iter_mut().map(|entry| &mut entry.0).chain([&mut stream.last_id])
            {
                *stream_id = id(clock((*stream_id >> 64) as u64), 0) | *stream_id & u128::from(u64::MAX);
            }
            for consumer in stream.groups.iter_mut().flat_map(|group| &mut group.consumers) {
                consumer.seen_ms = clock(consumer.seen_ms);
                consumer.active_ms = consumer.active_ms.map(clock);
            }
        }
    }
}

fn expected_stream(release: u32) -> Value {
    let last_id = id(u64::MAX, 1);
    let consumer = |name, active_ms| ConsumerValue { name: text(name), seen_ms: NOW_MS, active_ms };
    let pending =
        |id, name, delivered_ms, deliveries| Pending { id, consumer: text(name), delivered_ms, deliveries };
    let group = |name, last_id, read| GroupValue { name: text(name), last_id, read, ..GroupValue::default() };
    let busy = GroupValue {
        consumers: vec![
            consumer("ann", Some(NOW_MS)),
            consumer("bob", Some(NOW_MS)),
            consumer("cy", (release < 72).then_some(NOW_MS)),
        ],
        pending: vec![
            if release < 88 { pending(id(1, 5), "ann", 1000, 2) } else { pending(id(1, 5), "", 0, 2) },
            pending(id(3, 0), "bob", 2000, 7),
        ],
        ..group("busy", id(3, 0), (release >= 70).then_some(3))
    };
    let is_old = release < 70;
    Value::Stream(StreamValue {
        entries: vec![
            (id(1, 5), words("a 1 b 2")),
            (id(3, 0), words("c 5")),
            (id(4, 0), words("a 6")),
            (last_id, words("a 7")),
        ],
        last_id,
        max_deleted_id: if is_old { 0 } else { id(2, 0) },
        added: if is_old { 4 } else { 5 },
        groups: vec![busy, group("done", last_id, is_old.then_some(4)), group("new", 0, is_old.then_some(0))],
    })
}

fn expected(release: u32) -> Vec<Item> {
    let x = |count| "x".repeat(count);
    let numbers = "0 12 127 -1 -4096 4095 -32768 -8388608 2147483647 -9223372036854775808";
    let expiry = |time_ms| (release >= 74).then_some(time_ms);
    let empty = StreamValue { last_id: id(7, 7), added: (release >= 70).into(), ..StreamValue::default() };
    let values = [
        ("string", Value::String(Bytes::from_static(b"a\x00\xff"))),
        ("empty", Value::String(text(""))),
        ("int8", Value::String(text("-128"))),
        ("int16", Value::String(text("-32768"))),
        ("int32", Value::String(text("2147483647"))),
        ("compressed", Value::String(text(&x(300)))),
        ("list-small", Value::List(words("a 1"))),
        ("list-large", Value::List(words(&format!("{numbers}  {} {} a", x(70), x(300))))),
        // In a listpack, this item takes 16383 bytes, which old and new servers encode differently.
        ("list-long", Value::List(words(&format!("{} a", x(16378))))),
        ("set-16", Value::Set(words("-1 2"))),
        ("set-32", Value::Set(words("-1 70000"))),
        ("set-64", Value::Set(words("-1 5000000000"))),
        ("set-small", Value::Set(words("1 a"))),
        ("set-large", Value::Set(words("1 a b c"))),
        ("zset-small", sorted_set(&[f64::NEG_INFINITY, 1.5, 2.0])),
        ("zset-large", sorted_set(&[f64::NEG_INFINITY, 1.5, 2.0, f64::INFINITY])),
        ("hash-small", hash("a 1 b x", &[])),
        ("hash-large", hash("a 1 b x c y d z", &[])),
        ("fields-small", hash("a 1 b x", &[expiry(4_102_444_800_001)])),
        (
            "fields-large",
            hash("a 1 b x c y d z", &[expiry(4_102_444_800_001), None, expiry(4_102_444_900_000)]),
        ),
        ("stream", expected_stream(release)),
        ("stream-empty", Value::Stream(empty)),
    ];
    let mut items = Vec::from(values.map(|(name, value)| key(name, None, Ok(value))));
    let value = Ok(Value::String(text("v")));
    items.push(key("expiring", Some(4_102_444_800_123), value.clone()));
    // The sample of 8.6 is from a cluster, which has one database.
    let database = if release == 86 { 0 } else { 3 };
    items.push(Item::Key { database, key: text("other"), expires_at_ms: None, value });
    let (last_id, fields) = (id(NOW_MS, 0), words("a 1"));
    let producers =
        StreamValue { entries: vec![(last_id, fields)], last_id, added: 1, ..StreamValue::default() };
    let later = [
        (70, Item::Functions),
        (80, key("vectors", None, Err("vectorset".into()))),
        (86, key("producers", None, Ok(Value::Stream(producers)))),
        (88, key("array", None, Err("array".into()))),
    ];
    items.extend(later.into_iter().filter(|(since, _)| release >= *since).map(|(_, item)| item));
    items
}

#[test]
fn samples_have_the_values_that_were_written() {
    let name = |item: &Item| match item {
        Item::Key { key, .. } => Some(key.clone()),
        Item::Functions => None,
    };
    for (sample, release, file) in SAMPLES {
        let mut expected: BTreeMap<_, _> =
            expected(release).into_iter().map(|item| (name(&item), item)).collect();
        // The smallest buffer splits every read.
        for item in Reader::new(BufReader::with_capacity(1, file)).unwrap() {
            let mut item = item.unwrap();
            if let Item::Key { value: Ok(value), .. } = &mut item {
                normalize(value);
            }
            assert_eq!(expected.remove(&name(&item)), Some(item), "{sample}");
        }
        assert!(expected.is_empty(), "{sample} lacks {expected:?}");
    }
}

#[test]
fn every_truncation_is_an_error() {
    for (sample, _, file) in SAMPLES {
        let end = file.len() - CHECKSUM_BYTES;
        assert!(read(&file[..end]).is_ok());
        for size in 0..end {
            let result = read(&file[..size]);
            assert!(matches!(result, Err(DumpError::Truncated | DumpError::NotADump)), "{sample} at {size}");
        }
    }
}

#[test]
#[ignore = "needs time: many rounds"]
fn no_changed_byte_causes_a_panic() {
    for (_, _, file) in SAMPLES {
        let mut changed = file.to_vec();
        for (at, &byte) in file.iter().enumerate() {
            // 0x81 announces a length of 64 bits.
            for other in [byte ^ 1, !byte, 0x81] {
                changed[at] = other;
                let _ = read(&changed);
            }
            changed[at] = byte;
        }
    }
}

#[test]
fn reads_encodings_that_no_sample_has() {
    let cases: [(&str, &[u8], Value); 8] = [
        ("REDIS0001", b"\x01\x01k\x02\x01a\xc0\x07", Value::List(words("a 7"))),
        (
            "REDIS0001",
            b"\x03\x01k\x03\x01a\xff\x01b\x031.5\x01c\xfe",
            sorted_set(&[f64::NEG_INFINITY, 1.5, f64::INFINITY]),
        ),
        ("REDIS0002", b"\x09\x01k\x0d\x02\x01a\x01\x021..\x01b\x00\x00\xff", hash("a 1 b ", &[])),
        (
            "REDIS0002",
            b"\x0a\x01k\x12\x12\0\0\0\x0a\0\0\0\x01\0\x00\x80\0\0\0\x01a\xff",
            Value::List(words("a")),
        ),
        ("REDIS0010", b"\x12\x01k\x01\x01\x01a", Value::List(words("a"))),
        // A listpack without a count.
        ("REDIS0011", b"\x14\x01k\x09\x09\0\0\0\xff\xff\x07\x01\xff", Value::Set(words("7"))),
        ("REDIS0012", b"\x16\x01k\x02\x09\x01a\x011\x00\x01b\x012", hash("a 1 b 2", &[Some(9)])),
        ("REDIS0012", b"\x17\x01k\x0e\x0e\0\0\0\x03\0\x81a\x02\x01\x01\x09\x01\xff", hash("a 1", &[Some(9)])),
    ];
    for (header, bytes, value) in cases {
        assert_eq!(records(header, bytes).unwrap(), [key("k", None, Ok(value))], "{}", bytes.escape_ascii());
    }
}

#[test]
fn continues_after_what_it_skips() {
    let cases: [(&str, &[u8], Option<Item>); 3] = [
        ("REDIS0009", b"\xf7\x00\x02\x02\x01\x07\x03....\x04........\x05\x01a\x00", None),
        ("REDIS0013", b"\xf3\x01meta\x02\x07\x00", None),
        // An empty set, whose expiry time must not pass to the next key.
        ("REDIS9999", b"\xfd\x01\0\0\0\x02\x01k\x00", None),
    ];
    for (header, bytes, item) in cases {
        let expected: Vec<_> =
            item.into_iter().chain([key("z", None, Ok(Value::String(text("v"))))]).collect();
        assert_eq!(records(header, &[bytes, b"\x00\x01z\x01v"].concat()).unwrap(), expected);
    }
}

#[test]
fn an_expiry_time_applies_to_the_next_key_only() {
    let items = records("REDIS0002", b"\xfd\x02\0\0\0\xf8\x00\x00\x01a\x00\x00\x01b\x00").unwrap();
    let empty = Ok(Value::String(Bytes::new()));
    assert_eq!(items, [key("a", Some(2000), empty.clone()), key("b", None, empty)]);
}

#[test]
fn errors_name_their_cause() {
    let cases: [(&str, &[u8], &str); 13] = [
        ("REDIS00x1", b"", "not a dump file"),
        ("REDIS0099", b"\x63", "opcode 99 in a dump file of version REDIS0099"),
        ("VALKEY080", b"\x18", "opcode 24 in a dump file of version VALKEY080"),
        ("VALKEY080", b"\xf3", "slot migration"),
        ("REDIS0008", b"\x06", "release candidate"),
        // A string, a list and a compressed string that claim to be huge.
        ("REDIS0012", b"\x00\x01k\x81\x7f\xff\xff\xff\xff\xff\xff\xff", "no end marker"),
        ("REDIS0012", b"\x01\x01k\x81\x7f\xff\xff\xff\xff\xff\xff\xff\x01", "no end marker"),
        ("REDIS0012", b"\x00\x01k\xc3\x02\x81\x7f\xff\xff\xff\xff\xff\xff\xff\x00a", "compressed string"),
        // A reference to before the start of the output.
        ("REDIS0012", b"\x00\x01k\xc3\x02\x03\x20\x00", "compressed string"),
        ("REDIS0012", b"\x0b\x01k\x08\0\0\0\0\xff\xff\xff\xff", "intset"),
        ("REDIS0012", b"\x03\x01k\x01\x01a\xfd", "not a number"),
        ("REDIS0012", b"\x10\x01k\x09\x09\0\0\0\x01\0\x07\x01\xff", "lacks an element"),
        ("REDIS0012", b"\x14\x01k\x09\x09\0\0\0\x02\0\x07\x01\xff", "wrong count"),
    ];
    for (header, bytes, message) in cases {
        let error = records(header, bytes).unwrap_err().to_string();
        assert!(error.contains(message), "{}: {error}", bytes.escape_ascii());
    }
}

#[test]
fn ends_at_the_end_marker_or_the_first_error() {
    let mut rest = &b"REDIS0012\xffchecksum"[..];
    let mut reader = Reader::new(&mut rest).unwrap();
    assert!(reader.next().is_none() && reader.next().is_none());
    assert_eq!(rest, b"checksum");

    struct Failing;
    impl Read for Failing {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("disk failure"))
        }
    }
    let mut reader = Reader::new(BufReader::new(b"REDIS0012".chain(Failing))).unwrap();
    assert!(matches!(reader.next(), Some(Err(DumpError::Io(_)))));
    assert!(reader.next().is_none());
}

#[test]
fn recognizes_headers() {
    assert!(SAMPLES.iter().all(|(_, _, file)| is_dump(file)));
    for head in ["", "REDIS001", "REDIS+012", "VALKEY08x", "redis0012"] {
        assert!(!is_dump(head.as_bytes()), "{head}");
    }
}

#[test]
fn reads_the_templates_of_redis_8_10() {
    let template = b"\xf2\x07\x02\x01a\x01b";
    let read = |hash: &[u8]| records("REDIS0015", &[template, hash].concat());
    let expected = [key("k", None, Ok(hash("a 1 b x", &[])))];
    assert_eq!(read(b"\x20\x01k\x07\x011\x01x").unwrap(), expected);
    assert_eq!(read(b"\xf1\x1e\x01k\x0e\x0e\0\0\0\x03\0\x07\x01\x01\x01\x81x\x02\xff").unwrap(), expected);
    for (hash, reason) in [
        (&b"\x20\x01k\x08"[..], "unknown template"),
        (b"\x1e\x01k\x0b\x0b\0\0\0\x02\0\x07\x01\x01\x01\xff", "does not fit"),
        (template, "twice"),
    ] {
        assert!(read(hash).unwrap_err().to_string().contains(reason), "{reason}");
    }
}

#[test]
fn names_all_that_it_skips() {
    let set = || Some(Ok(Value::Set(words("b"))));
    let of_type = |name: &str| Some(Err(name.to_owned()));
    for (header, bytes, value, skipped) in [
        ("REDIS0017", &b"\x23\x01k\x09\0\0\0\0\0\0\0\x02\x01\x01a\x00\x01b"[..], set(), "set members"),
        (
            "REDIS0017",
            b"\x22\x01k\x09\0\0\0\0\0\0\0\x11\x11\0\0\0\x04\0\x81a\x02\x09\x01\x81b\x02\x00\x01\xff",
            set(),
            "set members",
        ),
        ("REDIS0017", b"\x23\x01k\x09\0\0\0\0\0\0\0\x01\x01\x01a", None, "set members"),
        ("REDIS0017", b"\x21\x01k\x01\x03...", of_type("bitmap"), ""),
        ("REDIS0017", b"\x24\x01k\x09", of_type("gcra"), ""),
        ("VALKEY081", b"\x17\x01k\x01\x01p\x01\x01f\x01v", of_type("pathhash"), ""),
        ("REDIS0009", b"\xf7\x00\x00", None, "search indexes"),
        ("REDIS0013", b"\xf3\x01meta\x00", None, "attached to keys"),
    ] {
        let file = [header.as_bytes(), bytes, b"\xff"].concat();
        let mut reader = Reader::new(&file[..]).unwrap();
        let items: Vec<_> = reader.by_ref().map(Result::unwrap).collect();
        assert_eq!(
            items,
            Vec::from_iter(value.map(|value| key("k", None, value))),
            "{}",
            bytes.escape_ascii()
        );
        let found: String = reader.skipped().map(|(what, count)| format!("{count} {what}")).collect();
        assert!(found.contains(skipped) && found.starts_with("1 ") != skipped.is_empty(), "{found}");
    }
}

#[test]
fn refuses_files_that_need_commands_to_be_complete() {
    assert!(matches!(records("REDIS0012", b"\xfa\x08aof-base\xc0\x01"), Err(DumpError::AppendOnlyBase)));
    assert_eq!(records("REDIS0012", b"\xfa\x08aof-base\xc0\x00").unwrap(), []);
    assert!(matches!(records("VALKEY081", b"\xf2*1\r\n"), Err(DumpError::Commands)));
}
