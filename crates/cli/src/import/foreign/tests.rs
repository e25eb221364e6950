use raftmap_redis::dump::Value;

use super::redis::redis_fields;
use super::*;
use crate::client::limits::Limits;
use crate::import::input::source::Source;
use crate::import::lines::{Format, Line, Lines};
use crate::import::redis::redis_copy::{Databases, RedisCopy};

fn conversion(format: InputFormat, head: &[u8]) -> Conversion<'_> {
    Conversion { format, head, allows_empty_values: false, keeps_types: false }
}

/// Returns the entries of a file with their line numbers.
fn read(format: InputFormat, text: &str) -> Result<Vec<(u64, String, String)>, String> {
    let mut lines = Vec::new();
    let converted = conversion(format, text.as_bytes()).run(text.as_bytes(), &mut lines);
    converted.map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    Lines::new(&lines[..], Format::Jsonl)
        .map(|line| line.map(|line| (line.number, text(&line.key), text(&line.value))))
        .collect::<Result<_, _>>()
        .map_err(|error| error.to_string())
}

fn entries(all: &[(u64, &str, &str)]) -> Result<Vec<(u64, String, String)>, String> {
    Ok(all.iter().map(|(number, key, value)| (*number, (*key).to_owned(), (*value).to_owned())).collect())
}

#[test]
#[ignore = "needs time: large sizes"]
fn an_unclosed_quote_does_not_take_the_rest_of_an_endless_file() {
    for (format, start) in [
        (InputFormat::Csv, "key,value\ntea,12\nmilk,\""),
        (InputFormat::Env, "TEA=12\nMILK=\""),
        (InputFormat::Jsonl, r#"[{"key": "tea", "value": "12"}, {"key": "milk", "value": ""#),
    ] {
        let endless = BufReader::new(std::io::Read::chain(start.as_bytes(), std::io::repeat(b'a')));
        let error = conversion(format, start.as_bytes()).run(endless, &mut Vec::new()).err().unwrap();
        assert!(error.has_line() && error.to_string().ends_with("is a quote not closed?"), "{error}");
    }
}

#[test]
fn csv_files_of_spreadsheets_are_read() {
    let expected = entries(&[(2, "tea", "12,5"), (3, "say \"hi\"", "two\nlines"), (7, "last", "")]);
    for (text, separator) in [
        ("key,value\ntea,\"12,5\"\n\"say \"\"hi\"\"\",\"two\nlines\"\n\n,\nlast,", ','),
        (
            "\u{feff}Key ; VALUE\r\ntea;12,5\r\n\"say \"\"hi\"\"\";\"two\nlines\"\r\n\r\n;\r\nlast;\r\n;\r\n",
            ';',
        ),
    ] {
        assert_eq!(read(InputFormat::Csv, text), expected, "{separator}");
    }
    for text in
        ["sep=;\r\nkey;value;\r\ntea;12;\r\n  \r\nmilk;15;\r\n", "SEP=,\nkey,,value\ntea,,12\n \nmilk,,15"]
    {
        assert_eq!(read(InputFormat::Csv, text), entries(&[(3, "tea", "12"), (5, "milk", "15")]), "{text}");
    }
    let text = "value,expires_at_ms,key\n1,1900000000000,a\n2,,b\n";
    assert_eq!(read(InputFormat::Csv, text), entries(&[(2, "a", "1"), (3, "b", "2")]));
}

#[test]
fn spaces_around_separators_are_skipped_if_the_header_has_them() {
    for (text, key, value) in [
        ("key, value\ndb/port, 5432\n", "db/port", "5432"),
        ("value; key\r\n 1,5;   a b\r\n", "a b", "1,5"),
        ("\"key\", \"value\"\na, \" x, \"\" , y \"", "a", " x, \" , y "),
        ("key, value, expires_at_ms\na, 5\" disk , \n", "a", "5\" disk "),
        ("key     , value\n\"a \"    , b  c  \n", "a ", "b  c"),
        ("key , value\na , b  ", "a", "b"),
        ("key,value \na , b \n", "a ", " b "),
    ] {
        assert_eq!(read(InputFormat::Csv, text), entries(&[(2, key, value)]), "{text}");
    }
    let lines = "key, value\na, \"1,\n 2\"\nb, 3\n";
    assert_eq!(read(InputFormat::Csv, lines), entries(&[(2, "a", "1,\n 2"), (4, "b", "3")]));
    assert!(read(InputFormat::Csv, "key, value\na, \"1\n").unwrap_err().contains("a quote is not closed"));
}

#[test]
fn invalid_csv_files_are_rejected_with_a_reason() {
    for (text, reason) in [
        ("tea,12\n", "line 1: the first row must name"),
        ("Prices,\ntea,12\n", "line 2: the first row must name"),
        ("key,price\ntea,12\n", "it has \"price\""),
        ("key\ntea\n", "one of them is missing"),
        ("key,value\ntea,12,5\n", "line 2: more fields"),
        ("key,value\ntea,1\n,2\n", "line 3: the key is empty"),
        ("key,value,expires_at_ms\ntea,1,soon\n", "line 2: expires_at_ms must be a time"),
        ("key,value\ntea,1\nmilk,\"2\nwater,3\n", "line 3: a quote is not closed"),
        ("key,value,\ntea,1,2\n", "line 2: a field in a column without a name"),
    ] {
        let error = read(InputFormat::Csv, text).unwrap_err();
        assert!(error.contains(reason), "{text}: {error}");
    }
    let latin = b"key,value\ntea,1\ncaf\xe9,2\n";
    let error = conversion(InputFormat::Csv, latin).run(&latin[..], &mut Vec::new()).err().unwrap();
    assert_eq!(error.to_string(), "line 3: invalid text: save the file as UTF-8");
}

#[test]
fn exports_of_other_stores_are_converted() {
    let two = [(1, "a/b", "1"), (2, "c", "\n")];
    let consul = r#"[
	{"key": "a/b", "flags": 0, "value": "MQ=="},
	{"key": "c", "flags": 42, "value": "Cg=="}
]"#;
    assert_eq!(read(InputFormat::Consul, consul), entries(&two));
    let etcd = r#"{"header":{"revision":7},"kvs":[{"key":"YS9i","mod_revision":2,"value":"MQ=="},{"key":"Yw==","value":"Cg=="}],"count":2}"#;
    assert_eq!(read(InputFormat::Etcd, etcd), entries(&two));
    assert_eq!(read(InputFormat::Etcd, r#"{"header":{}}"#), entries(&[]));
    assert_eq!(read(InputFormat::Etcd, "a/b\n1\nc\n2\n"), entries(&[(1, "a/b", "1"), (3, "c", "2")]));
    assert!(read(InputFormat::Etcd, "a\n1\nc\n").unwrap_err().contains("line 3: a key without a value"));
    assert_eq!(read(InputFormat::Redis, "\"a/b\",\"1\",\"c\",\"\\n\"\n"), entries(&two));
    assert_eq!(redis_fields(br#""\x00\"\\",7"#), Some(vec![b"\0\"\\".to_vec(), b"7".to_vec()]));
    assert!(read(InputFormat::Redis, "\"a\",\"1\",\"c\"").unwrap_err().contains("a value after each key"));
    for text in ["\"a", "\"a\"b", "\"a\\x0", "ERROR,\"WRONGTYPE\""] {
        assert!(read(InputFormat::Redis, text).is_err(), "{text}");
    }
}

#[test]
fn an_array_of_entries_is_read_like_lines() {
    let text = "\u{feff}[{\"key\":\"a\",\"value\":\"1\"},\n {\"key\":\"b\",\"value\":\"2\"}]\n";
    assert_eq!(read(InputFormat::Jsonl, text), entries(&[(1, "a", "1"), (2, "b", "2")]));
    assert!(read(InputFormat::Jsonl, "[{\"key\":\"a\"").unwrap_err().contains("not the expected JSON"));
}

#[test]
fn a_title_above_the_column_names_is_skipped() {
    let expected = entries(&[(4, "tea", "12"), (5, "milk", "15")]);
    for text in [
        "\"Prices, 2026\",\n,\nkey,value\ntea,12\nmilk,15\n",
        "Prices 2026\r\n\r\nKey;Value\r\ntea;12\r\nmilk;15\r\n",
    ] {
        assert_eq!(read(InputFormat::Csv, text), expected, "{text}");
    }
}

#[test]
fn tables_with_tabs_are_read_without_the_quotes_of_their_cells() {
    let expected = entries(&[(1, "tea, green", "say \"hi\""), (3, "two\nlines", "a\tb")]);
    for text in [
        "\"tea, green\"\t\"say \"\"hi\"\"\"\t\n\t\t\n\"two\nlines\"\t\"a\tb\"\t\n",
        "\"tea, green\"\t\"say \"\"hi\"\"\"\r\n\t\r\n\"two\nlines\"\t\"a\tb\"\r\n",
    ] {
        assert_eq!(read(InputFormat::Sheet, text), expected, "{text:?}");
    }
    let with_names = "Prices\t\nValue\tKey\n12\ttea\n";
    assert_eq!(read(InputFormat::Sheet, with_names), entries(&[(3, "tea", "12")]));
    assert!(read(InputFormat::Sheet, "a\t1\nb\t2\tx\n").unwrap_err().contains("line 2: a third column"));
}

#[test]
fn a_consul_http_response_is_read_like_a_consul_export() {
    let text = r#"[{"LockIndex":0,"Key":"color","Flags":0,"Value":"Ymx1ZQ==","CreateIndex":12,"ModifyIndex":12},
{"LockIndex":0,"Key":"folder/","Flags":0,"Value":null,"CreateIndex":12,"ModifyIndex":12}]"#;
    assert_eq!(read(InputFormat::Consul, text), entries(&[(1, "color", "blue"), (2, "folder/", "")]));
}

#[test]
fn keys_without_values_require_the_empty_values_option() {
    for (format, text) in [
        (InputFormat::Etcd, r#"{"header":{},"kvs":[{"key":"YQ=="},{"key":"Yg=="}]}"#),
        (InputFormat::Etcd, "a\n\nb\n\n"),
        (InputFormat::Csv, "key,value\na,\nb,\n"),
        (InputFormat::Consul, r#"[{"Key":"a","Flags":0,"Value":null}]"#),
        (InputFormat::Env, "API_KEY=\nPASSWORD=\n"),
    ] {
        assert!(read(format, text).unwrap_err().contains("--empty-values"), "{text}");
        let allowed = Conversion { allows_empty_values: true, ..conversion(format, text.as_bytes()) };
        assert!(allowed.run(text.as_bytes(), &mut Vec::new()).is_ok(), "{text}");
    }
    assert_eq!(read(InputFormat::Jsonl, r#"[{"key":"a","value":""}]"#), entries(&[(1, "a", "")]));
}

#[test]
fn each_field_of_an_object_becomes_an_entry_with_its_literal_value() {
    let text = "\u{feff}{\n  \"color\": \"light \\\"blue\\\"\",\n  \"price\": 1.10, \"id\": 12345678901234567890123,\n  \"on\": true,\n \"sizes\": [1, 2.50]\n}\n";
    let expected = [
        (2, "color", "light \"blue\""),
        (3, "price", "1.10"),
        (4, "id", "12345678901234567890123"),
        (5, "on", "true"),
        (6, "sizes", "[1, 2.50]"),
    ];
    assert_eq!(read(InputFormat::Json, text), entries(&expected));
    assert_eq!(read(InputFormat::Json, "{}"), entries(&[]));
    for (text, reason) in [
        ("{\n\"a\": null}", "line 2: \"a\" is null"),
        ("{\"a\": 1", "not the expected JSON"),
        ("{\"a\": 1} {\"b\": 2}", "not the expected JSON"),
        ("[1]", "not the expected JSON"),
    ] {
        let error = read(InputFormat::Json, text).unwrap_err();
        assert!(error.contains(reason), "{text}: {error}");
    }
}

#[test]
fn entries_on_several_lines_are_read_like_lines() {
    let text = "{\n \"key\": \"a\",\n \"value\": \"1\"\n}\n{\n \"key\": \"b\",\n \"value\": \"2\"\n}\n";
    assert_eq!(read(InputFormat::Jsonl, text), entries(&[(1, "a", "1"), (2, "b", "2")]));
}

#[test]
fn env_files_are_parsed_like_in_shells_and_dotenv_libraries() {
    let text = "# colors\n\nCOLOR=light blue # comment\nexport SIZE = \"a\\tb\\\"\\$1\"\nKEY='-----\n$A#\\n-----' # end\napp.url=http://a/#b?c=d\nPRICE=5$\nEMPTY=\n";
    let expected = [
        (3, "COLOR", "light blue"),
        (4, "SIZE", "a\tb\"$1"),
        (5, "KEY", "-----\n$A#\\n-----"),
        (7, "app.url", "http://a/#b?c=d"),
        (8, "PRICE", "5$"),
        (9, "EMPTY", ""),
    ];
    assert_eq!(read(InputFormat::Env, text), entries(&expected));
    let text = "A= # none\nB=a#b\t#c\nC= \"x  \nz\"\nexport =1\n";
    let expected = [(1, "A", ""), (2, "B", "a#b"), (3, "C", "x  \nz"), (5, "export", "1")];
    assert_eq!(read(InputFormat::Env, text), entries(&expected));
    for (text, reason) in [
        ("A=1\nB\n", "line 2: not an assignment"),
        ("A=\"1\n2\n", "line 1: a quote is not closed"),
        ("A='1' 2\n", "line 1: text after the closing quote"),
        ("A=${HOME}/a\n", "line 1: ${HOME} may stand for a variable"),
        ("A=\"1 $HOME 2\"\n", "line 1: $HOME may stand for a variable"),
    ] {
        let error = read(InputFormat::Env, text).unwrap_err();
        assert!(error.contains(reason), "{text}: {error}");
    }
}

/// The lines of each database that `convert` copies, and the summary of what it leaves out.
fn copied(
    databases: Databases,
    convert: impl FnOnce(&mut RedisCopy) -> Result<(), ForeignError>,
) -> (Vec<(usize, Vec<Line>)>, String) {
    let limits = Limits { key_bytes_max: 4, value_bytes_max: 100 };
    let mut copy = RedisCopy::new(limits, databases);
    convert(&mut copy).unwrap();
    let (sources, left_out) = Source::of_databases(copy).unwrap();
    let lines = |source: Source| {
        (
            source.database,
            Lines::new(BufReader::new(source.file), Format::Jsonl).map(Result::unwrap).collect(),
        )
    };
    (sources.into_iter().map(lines).collect(), left_out.summary())
}

#[test]
fn keys_of_redis_dump_expire_when_redis_would_have_deleted_them() {
    let text = r#"{"db":0,"key":"a","ttl":-1,"type":"string","value":"blue","size":4}

{"db":0,"key":"b","ttl":60,"type":"string","value":"red","size":3}
{"db":0,"key":"c","ttl":-1,"type":"graph","value":["1"],"size":1}
{"db":0,"key":"d","ttl":-1,"type":"hash","value":{"f":"1"},"size":1}
"#;
    let (databases, left_out) =
        copied(Databases::All, |copy| redis::convert_dump(text.as_bytes(), 1_000, copy));
    assert_eq!(left_out, "; 1 key left out: 1 of type graph");
    let lines = &databases[0].1;
    let found: Vec<_> = lines.iter().map(|line| (line.number, &line.value[..], line.expires_at_ms)).collect();
    let (hash, _) = Value::Hash(vec![("f".into(), "1".into(), None)]).encode().unwrap();
    assert_eq!(found, [(1, &b"blue"[..], None), (3, b"red", Some(61_000)), (5, &hash, None)]);
}

/// A dump of version 11, with its checksum.
fn dump(content: &[u8]) -> Vec<u8> {
    let mut dump = [b"REDIS0011", content, b"\xff"].concat();
    let checksum = ::crc::Crc::<u64>::new(&::crc::CRC_64_REDIS).checksum(&dump);
    dump.extend_from_slice(&checksum.to_le_bytes());
    dump
}

#[test]
fn the_databases_of_a_dump_go_to_their_maps_or_the_first_to_the_chosen_one() {
    // A string that expires, a string, a set, and a string of another database.
    let dump = dump(
        b"\xfe\x03\xfc\x88\x13\0\0\0\0\0\0\0\x01a\x011\0\x01b\xc0\x0c\x02\x01s\x01\x01m\xfe\x04\0\x01c\x013",
    );
    rdb::check(&dump[..]).unwrap();
    let (databases, left_out) = copied(Databases::All, |copy| rdb::convert(&dump[..], copy));
    assert_eq!((databases[0].0, databases[1].0, &left_out[..]), (3, 4, ""));
    let (databases, left_out) = copied(Databases::First, |copy| rdb::convert(&dump[..], copy));
    assert!(left_out.starts_with("; 1 key left out: 1 of database 4"), "{left_out}");
    let [(0, lines)] = &databases[..] else { panic!("{databases:?}") };
    let found: Vec<_> =
        lines.iter().map(|line| (&line.key[..], &line.value[..], line.expires_at_ms)).collect();
    let (set, _) = Value::Set(vec!["m".into()]).encode().unwrap();
    assert_eq!(found, [(&b"a"[..], &b"1"[..], Some(5000)), (b"b", b"12", None), (b"s", &set, None)]);
}

#[test]
fn damaged_dumps_are_rejected() {
    let mut dump = dump(b"\xfe\0\0\x01a\x011");
    let error = |dump: &[u8]| rdb::check(dump).err().unwrap().to_string();
    assert!(error(&dump[..dump.len() - 1]).contains("damaged or incomplete"));
    dump[15] ^= 1;
    assert!(error(&dump).contains("damaged or incomplete"));
    assert!(error(&[&dump[..], &[0; 8]].concat()).contains("damaged or incomplete"));
    assert!(error(b"REDIS0009\xfa\x0caof-preamble\xc0\x00\xfe\0\0\x01a").contains("incomplete or damaged"));
}

#[test]
fn what_follows_a_dump_is_ignored_unless_it_has_keys() {
    let mark = b"0123456789abcdef0123456789abcdef01234567";
    let without_checksum = b"REDIS0011\0\x01a\x011\xff\0\0\0\0\0\0\0\0";
    for dump in [&dump(b"\0\x01a\x011")[..], without_checksum, b"REDIS0004\0\x01a\x011\xff"] {
        let check = |tail: &[u8]| rdb::check(&[dump, tail].concat()[..]).map_err(|error| error.to_string());
        for tail in [&b""[..], mark, b"\n", &[0; 512], b"Transfer finished with success after 23 bytes\n"] {
            assert_eq!(check(tail), Ok(()));
        }
        assert!(check(b"#TS:1\r\n*1\r\n$4\r\nPING\r\n").unwrap_err().contains("append-only file"));
        assert!(check(&[&mark[..], dump].concat()).unwrap_err().contains("several dumps"));
    }
}
