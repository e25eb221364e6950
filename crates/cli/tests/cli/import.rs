//! `raftmap import`.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use raftmap_node::node;

use crate::gate::Gate;
use crate::process::Process;
use crate::support::{OneServer, SERVER, TEST_TIMEOUT, raftmap, run, run_with, wait_until, write};

/// The number of keys in the large file. Each occurs three times, with three values, in three different orders.
const KEYS: usize = 12_000;

/// The large file, and its expected content. Each round has other values for the same keys.
fn large_file(round: usize) -> (String, BTreeMap<String, String>) {
    let mut text = String::new();
    let mut expected = BTreeMap::new();
    for (pass, stride) in [1, 7, 11].into_iter().enumerate() {
        for place in 0..KEYS {
            let key = format!("key-{:05}", place * stride % KEYS);
            let value = format!("round {round}, pass {pass}, place {place}");
            text.push_str(&format!("{key}\t{value}\n"));
            expected.insert(key, value);
        }
    }
    (text, expected)
}

fn content(one: &OneServer) -> BTreeMap<String, String> {
    let text = one.run("scan").text();
    text.lines().map(|line| line.split_once('\t').unwrap()).map(|(k, v)| (k.into(), v.into())).collect()
}

#[test]
fn the_last_line_of_a_key_wins() {
    let one = OneServer::start();
    let file = one.file("prices.tsv", "apple\t3\npear\t4\n\napple\t5\r\n");
    let text = run(one.command(["import"]).arg(&file)).text();
    assert!(text.starts_with("imported 2 keys from 3 lines in "), "{text}");
    let expected = BTreeMap::from([("apple".into(), "5".into()), ("pear".into(), "4".into())]);
    assert_eq!(content(&one), expected);
    // A repeated key is not written twice in one request, since the earlier value could be applied last.
    let revision = |key: &str| one.run(&format!("get {key} --json")).json()["revision"].clone();
    assert_eq!(revision("apple"), revision("pear"));

    let file = one.file("lines", r#"{"key":"apple","value":"6"}"#);
    let counts = run(one.command(["import", "--format", "jsonl", "--json"]).arg(&file)).json();
    assert_eq!((&counts["lines"], &counts["keys"]), (&1.into(), &1.into()));
    assert_eq!(one.run("get apple").text(), "6");
}

#[test]
fn a_malformed_line_is_reported_before_anything_is_written() {
    let one = OneServer::start();
    let file = one.file("prices.tsv", "apple\t3\npear 4\n");
    let error = run(one.command(["import"]).arg(&file)).failure(2);
    assert!(error.contains("prices.tsv, line 2: no tab"), "{error}");
    assert!(error.contains("Nothing was written"), "{error}");
    assert!(content(&one).is_empty());
}

#[test]
fn formats_encodings_and_compression_are_detected() {
    let one = OneServer::start();
    let gzip = |text: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap()
    };
    let utf16: Vec<u8> = "\u{feff}utf-16\t12\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (name, content) in [
        ("a.txt", utf16),
        ("a.csv", b"Value;Key\r\n12;csv\r\n;\r\n".to_vec()),
        ("a.gz", gzip(b"gzip\t12\n")),
        ("b.gz", gzip(br#"{"key":"json in gzip","value":"12"}"#)),
        ("a.json", br#"[{"key":"consul","flags":0,"value":"MTI="}]"#.to_vec()),
        ("a.etcd", br#"{"header":{},"kvs":[{"key":"ZXRjZA==","value":"MTI="}]}"#.to_vec()),
    ] {
        let text = run(one.command(["import"]).arg(one.file(name, content))).text();
        assert!(text.starts_with("imported 1 key from 1 line"), "{name}: {text}");
    }
    run_with(&mut one.command(["import", "-"]), b"stdin\t12\n").text();
    let keys = ["consul", "csv", "etcd", "gzip", "json in gzip", "stdin", "utf-16"];
    assert_eq!(content(&one), keys.map(|key| (key.to_owned(), "12".to_owned())).into());

    let file = one.file("b.csv", "key,price\ntea,12\n");
    let error = run(one.command(["import"]).arg(&file)).failure(2);
    assert!(error.contains("b.csv, line 1: ") && error.contains("it has \"price\""), "{error}");
    assert!(error.contains("Nothing was written"), "{error}");
}

#[test]
fn an_import_reports_once_that_etcd_leases_are_not_imported() {
    let one = OneServer::start();
    let import = |kvs: &str| {
        let file = one.file("etcd.json", format!("{{\"header\":{{}},\"kvs\":[{kvs}]}}"));
        run(one.command(["import"]).arg(file))
    };
    let leased = |key: &str| format!("{{\"key\":\"{key}\",\"value\":\"MQ==\",\"lease\":7587}}");
    let stderr = import(&format!("{},{}", leased("YQ=="), leased("Yg=="))).failure(7);
    assert_eq!(stderr.matches("some keys have a lease in etcd").count(), 1, "{stderr}");
    import("{\"key\":\"Yw==\",\"value\":\"MQ==\"}").text();
}

#[test]
fn a_rejected_line_is_reported_with_its_number() {
    let one = OneServer::start_with(&["--value-bytes-max", "10"]);
    let file = one.file("prices.tsv", "apple\t3\npear\t12345678901\nplum\t4\n");
    let error = run(one.command(["import"]).arg(&file)).failure(2);
    assert!(
        error.contains("line 2: the value has 11 bytes") && error.contains("Nothing was written"),
        "{error}"
    );
}

/// "Not applied" refers to the rejected line, not to those before it.
#[test]
fn a_failed_import_reports_whether_anything_was_applied() {
    let folder = tempfile::tempdir().unwrap();
    let users = "[roles.a]\nread = [\"\"]\nwrite = [\"a/\"]\n[users.client]\nroles = [\"a\"]\n";
    let users = write(folder.path(), "users.toml", users);
    let one = OneServer::start_with(&["--users", users.to_str().unwrap()]);
    // These lines need several requests.
    let allowed: String = (0..200).map(|place| format!("a/{place}\tv\n")).collect();
    let mut import = one.command(["import", "--in-flight", "1"]);
    let error = run(import.arg(one.file("both.tsv", format!("{allowed}b/1\tv\n")))).failure(3);
    assert!(error.contains("DENIED"), "{error}");
    assert!(!content(&one).is_empty());
    run(one.command(["import"]).arg(one.file("refused.tsv", "b/1\tv\n"))).failure(1);
}

#[test]
fn an_unreadable_file_is_reported_by_name() {
    let error = run(raftmap().args(["import", "no-such-file"])).failure(1);
    assert!(error.contains("cannot read no-such-file"), "{error}");
}

/// An import that is killed at any moment and repeated results in exactly the content of the file.
#[test]
#[ignore = "needs time: many rounds"]
fn a_killed_and_repeated_import_results_in_exactly_the_file() {
    const ROUNDS: usize = 10;
    let (gate, one) = Gate::with_server();
    for round in 0..ROUNDS {
        let (text, expected) = large_file(round);
        let file = one.file("large.tsv", &text);
        let all_bytes: usize = expected.iter().map(|(key, value)| key.len() + value.len()).sum();
        gate.kill_when(one.command(["import"]).arg(&file), |sent_bytes| {
            sent_bytes > all_bytes * round / (ROUNDS - 1)
        });
        run(one.command(["import"]).arg(&file)).text();
        assert!(content(&one) == expected, "round {round}");
    }
}

fn progress_of(file: &Path) -> PathBuf {
    file.with_extension("tsv.progress")
}

/// Starts an import, and kills it once it has recorded its progress.
fn interrupt_import(gate: &Gate, one: &OneServer, file: &Path) {
    gate.kill_when(one.command(["import", "--in-flight", "1"]).arg(file), |_| {
        // An import records its progress every 200 ms. With this delay, it has then sent at most 20 of 188 requests.
        std::thread::sleep(Duration::from_millis(10));
        fs::read_to_string(progress_of(file)).is_ok_and(|text| text.lines().count() > 1)
    });
}

/// Repeated imports continue from the recorded progress, and do not write earlier lines again.
#[test]
fn a_killed_import_continues_where_it_stopped() {
    let (gate, one) = Gate::with_server();
    let (text, expected) = large_file(0);
    let file = one.file("large.tsv", &text);
    interrupt_import(&gate, &one, &file);
    assert_eq!(fs::metadata(progress_of(&file)).unwrap().permissions().mode() & 0o777, 0o600);
    let before: BTreeMap<String, u64> = revisions(&one);

    let ended = run(one.command(["import", "--json"]).arg(&file));
    assert!(ended.err.contains("where an earlier import stopped; skipping "), "{}", ended.err);
    let counts = ended.json();
    let (skipped, written) = (counts["skipped"].as_u64().unwrap(), counts["written"].as_u64().unwrap());
    assert!(skipped > 0 && written > 0 && skipped + written == KEYS as u64, "{counts}");
    assert!(content(&one) == expected, "the map differs from the file");
    let after = revisions(&one);
    let kept = before.iter().filter(|(key, revision)| after[*key] == **revision).count() as u64;
    // Lines that were acknowledged after the last record are written again.
    assert!(kept >= skipped, "{kept} keys kept their revision, {skipped} were skipped");
    assert!(!progress_of(&file).exists());

    let text = run(one.command(["import"]).arg(&file)).text();
    assert!(text.starts_with("imported 12000 keys") && !text.contains("skipped"), "{text}");
}

fn revisions(one: &OneServer) -> BTreeMap<String, u64> {
    let text = one.run("scan --json --keys-only").text();
    let entries = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    entries
        .map(|entry| (entry["key"].as_str().unwrap().to_owned(), entry["revision"].as_u64().unwrap()))
        .collect()
}

#[test]
fn an_import_does_not_continue_with_a_changed_file_or_other_options() {
    let (gate, one) = Gate::with_server();
    let (text, _) = large_file(0);
    let file = one.file("large.tsv", &text);
    interrupt_import(&gate, &one, &file);
    let (changed, expected) = large_file(1);
    one.file("large.tsv", &changed);
    let error = run(one.command(["import"]).arg(&file)).failure(2);
    for part in ["large.tsv.progress", "the file has changed since", "--restart", "Nothing was written"] {
        assert!(error.contains(part), "{part}: {error}");
    }
    // The last request of the killed import may still arrive, so the contents can change.
    assert!(content(&one).values().all(|value| value.starts_with("round 0,")));

    one.file("large.tsv", &text);
    let error = run(one.command(["import"]).arg(&file).args(["--progress"]).arg(&file)).failure(2);
    assert!(error.contains("is not a progress file"), "{error}");
    assert!(fs::read_to_string(&file).unwrap() == text, "the file itself was written to");

    one.file("large.tsv", &changed);
    let text = run(one.command(["import", "--restart"]).arg(&file)).text();
    assert!(text.starts_with("imported 12000 keys"), "{text}");
    assert!(content(&one) == expected, "the map differs from the file");
}

#[test]
fn an_import_does_not_continue_at_another_cluster_or_after_data_loss() {
    let (gate, mut one) = Gate::with_server();
    let (text, expected) = large_file(0);
    let file = one.file("large.tsv", &text);
    interrupt_import(&gate, &one, &file);

    let other = OneServer::start();
    let error = run(other.command(["import"]).arg(&file)).failure(2);
    assert!(error.contains("into another cluster was interrupted") && error.contains("--restart"), "{error}");
    assert!(content(&other).is_empty());

    // A new cluster with the same name and members.
    one.cluster.kill(SERVER).unwrap();
    let data = one.cluster.data_dir(SERVER);
    fs::remove_dir_all(&data).unwrap();
    let plan = one.cluster.plan();
    node::init(&data, &plan.cluster, SERVER, plan.founding_members()).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(one.cluster.start_all()).unwrap();
    let error = run(one.command(["import"]).arg(&file)).failure(2);
    assert!(
        error.contains("has changed since, or the map was lost") && error.contains("--restart"),
        "{error}"
    );
    assert!(content(&one).is_empty());
    run(one.command(["import", "--restart"]).arg(&file)).text();
    assert!(content(&one) == expected, "the map differs from the file");
}

#[test]
fn two_imports_of_one_file_do_not_run_at_once() {
    let one = OneServer::start();
    let file = one.file("prices.tsv", "apple\t3\n");
    let progress = fs::File::create(progress_of(&file)).unwrap();
    progress.lock().unwrap();
    let error = run(one.command(["import"]).arg(&file)).failure(1);
    assert!(error.contains("another import of the file is running"), "{error}");
    // Closing is not enough while another test starts a process, which has a copy of the descriptor.
    progress.unlock().unwrap();
    run(one.command(["import"]).arg(&file)).text();
    assert!(!progress_of(&file).exists());
}

#[test]
fn an_import_starts_again_with_a_corrected_file() {
    let one = OneServer::start_with(&["--value-bytes-max", "10"]);
    let short: String = (0..200).map(|n| format!("key-{n:03}\t{n}\n")).collect();
    let file = one.file("prices.tsv", format!("{short}pear\t12345678901\n"));
    run(one.command(["import", "--in-flight", "1"]).arg(&file)).failure(2);
    assert!(!progress_of(&file).exists());
    one.file("prices.tsv", format!("{short}pear\t1234567890\n"));
    run(one.command(["import"]).arg(&file)).text();
    assert_eq!(content(&one).len(), 201);
}

/// A Redis server on a socket, which is stopped on drop.
pub(crate) struct RealRedis(#[expect(dead_code, reason = "kept for its drop")] Process, pub(crate) PathBuf);

impl RealRedis {
    pub(crate) fn start(folder: &Path) -> Self {
        // The Debian package with the tools contains the server under another name. The program selects its role by the
        // name it is called by.
        Self::start_one_of(&["redis-server", "redis-check-rdb"], folder)
    }

    /// Starts the first of these programs that is installed.
    pub(crate) fn start_one_of(names: &[&str], folder: &Path) -> Self {
        let socket = folder.join("redis");
        let program = names.iter().find_map(|name| {
            let mut command = Command::new(name);
            command.arg0("redis-server").args(["--port", "0", "--save", "", "--dir"]).arg(folder);
            command.args(["--sanitize-dump-payload", "yes"]);
            command.arg("--unixsocket").arg(&socket).stdout(Stdio::null()).spawn().ok()
        });
        let program = Process::new(program.unwrap_or_else(|| panic!("{} must be on the PATH", names[0])));
        wait_until("Redis listens", || UnixStream::connect(&socket).is_ok());
        Self(program, socket)
    }

    pub(crate) fn run(&self, commands: &str) {
        let mut command = Command::new("redis-cli");
        let replies = run_with(command.arg("-s").arg(&self.1), commands.as_bytes()).text();
        assert!(!replies.contains("ERR"), "{replies}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn data_of_a_running_redis_is_imported_and_omissions_are_reported() {
    let one = OneServer::start_with(&["--redis-listen", "127.0.0.1:0", "--value-bytes-max", "1000000"]);
    let redis = RealRedis::start(one.folder.path());
    redis.run(
        "SET greeting hello\nSET code 1 PX 3600000\nSET \"\\xff\" \"\\x00\"\nHSET ann age 30 town Rome\nSETRANGE big 1000000 x\n\
         RPUSH tasks 1\nRPUSH more-tasks 1\nZADD ranking 1 ann\nEVAL \"for n = 1, 1000 do redis.call('SET', 'many:' .. n, n) end\" 0\n",
    );
    let address = format!("unix://{}", redis.1.display());
    let import = || run(&mut one.command(["import", "--merge", "--from-redis", &address]));
    let printed = import();
    assert!(printed.err.contains("left out 1 key whose value is too large, such as big"), "{}", printed.err);
    assert_eq!(printed.code, Some(7));
    let text = String::from_utf8(printed.out).unwrap();
    assert!(text.starts_with("imported 1007 keys from 1007 lines"), "{text}");
    assert!(text.ends_with("; 1 key left out: 1 whose value is too large\n"), "{text}");
    let end = one.run("get code --json").json()["expires_at_ms"].as_u64().unwrap();
    let left = Duration::from_millis(end).saturating_sub(UNIX_EPOCH.elapsed().unwrap());
    assert!((Duration::from_secs(3000)..=Duration::from_secs(3600)).contains(&left), "{left:?}");
    assert_eq!(one.run("get --hex ff").text(), "00");
    assert_eq!(redis_reply(&one, "hgetall ann"), "age\n30\ntown\nRome\n");

    // Imports again, after some keys have changed.
    redis.run("SET greeting bye\nDEL big\n");
    import().text();
    assert_eq!(one.run("get greeting").text(), "bye");
    drop(redis);
    let error = import().failure(1);
    assert!(error.contains("cannot read Redis at ") && error.contains("Nothing was written"), "{error}");
}

#[test]
#[ignore = "needs Redis"]
fn lists_and_streams_arrive_whole_from_redis_its_dump_and_an_export() {
    let start = || OneServer::start_with(&["--redis-listen", "127.0.0.1:0"]);
    let first = start();
    let redis = RealRedis::start(first.folder.path());
    redis.run(
        "EVAL \"for n = 1, 3000 do redis.call('RPUSH', 'long', n) redis.call('XADD', 'events', n .. '-1', 'n', n) end\" 0\n\
         RPUSH short a b\nXGROUP CREATE events mail 0\nXREADGROUP GROUP mail ann COUNT 2 STREAMS events >\n\
         XGROUP CREATE empty mail $ MKSTREAM\nSAVE\n",
    );
    let check = |one: &OneServer| {
        for (line, expected) in [
            ("lrange short 0 -1", "a b"),
            ("lrange long 2998 5000", "2999 3000"),
            ("xrevrange events + - count 1", "3000-1 n 3000"),
            ("xpending events mail", "2 1-1 2-1 ann 2"),
            ("xpending empty mail", "0"),
        ] {
            assert_eq!(redis_reply(one, line).replace('\n', " ").trim(), expected, "{line}");
        }
    };
    run(&mut first.command(["import", "--from-redis", &format!("unix://{}", redis.1.display())])).text();
    check(&first);
    let exported = first.folder.path().join("export.jsonl");
    run(first.command(["export", "--out"]).arg(&exported)).text();
    for file in [first.folder.path().join("dump.rdb"), exported] {
        let other = start();
        run(other.command(["import"]).arg(file)).text();
        check(&other);
    }
}

/// What the Redis port of a server replies to a command, with each value in a line.
pub(crate) fn redis_reply(one: &OneServer, line: &str) -> String {
    redis_reply_in(one, 0, line)
}

fn redis_reply_in(one: &OneServer, database: u8, line: &str) -> String {
    let mut client = redis_client(one, database);
    lines_of(redis::Cmd::new().arg(line.split(' ').collect::<Vec<_>>()).query(&mut client).unwrap())
}

pub(crate) fn redis_address(one: &OneServer) -> String {
    let ready = fs::read(one.cluster.data_dir(SERVER).with_file_name("ready")).unwrap();
    let ready: serde_json::Value = serde_json::from_slice(&ready).unwrap();
    ready["redis"].as_str().unwrap().to_owned()
}

pub(crate) fn redis_client(one: &OneServer, database: u8) -> redis::Connection {
    let url = format!("redis://{}/{database}", redis_address(one));
    let client = redis::Client::open(url).unwrap().get_connection_with_timeout(TEST_TIMEOUT).unwrap();
    client.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    client
}

fn lines_of(reply: redis::Value) -> String {
    match reply {
        redis::Value::Array(replies) => replies.into_iter().map(lines_of).collect(),
        reply => redis::from_redis_value::<Option<String>>(reply).unwrap().unwrap_or_default() + "\n",
    }
}

#[test]
fn a_hash_with_elements_is_exported_as_one_entry_in_every_format() {
    let one = OneServer::start_with(&["--redis-listen", "127.0.0.1:0"]);
    let fields: String = (0..129).map(|nth| format!(" f{nth} v")).collect();
    assert_eq!(redis_reply(&one, &format!("hset h{fields}")), "129\n");
    for format in ["tsv", "csv", "jsonl"] {
        let file = one.folder.path().join(format!("map.{format}"));
        run(one.command(["export", "--format", format, "--out"]).arg(&file)).text();
        assert!(!fs::read_to_string(&file).unwrap().contains("elements"), "{format}");
        redis_reply(&one, "del h");
        run(one.command(["import", "--format", format]).arg(&file)).text();
        // The change converts the hash to elements again.
        assert_eq!(redis_reply(&one, "hset h f7 w"), "0\n", "{format}");
        assert_eq!(redis_reply(&one, "hvals h").lines().count(), 129, "{format}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn all_databases_and_large_collections_of_redis_are_imported_and_can_be_exported() {
    let one = OneServer::start_with(&["--redis-listen", "127.0.0.1:0"]);
    let redis = RealRedis::start(one.folder.path());
    let fill =
        "for n = 1, 3000 do redis.call('ZADD', 'z', -n, n) redis.call('HSET', 'h', n, ('x'):rep(500)) end";
    redis.run(&format!("SET a 0\nSELECT 3\nSET a 3\nSADD s 2 1\nEVAL \"{fill}\" 0\nEXPIRE z 3600\n"));
    let address = format!("unix://{}", redis.1.display());
    let only_one = run(&mut one.command(["import", "--from-redis", &address, "--map", "one"]));
    assert!(only_one.err.contains("left out 4 keys of database 3"), "{only_one:?}");
    assert_eq!(only_one.code, Some(7));
    assert_eq!(one.run("map list").text(), "one\n");
    let text = run(&mut one.command(["import", "--from-redis", &address])).text();
    assert!(text.starts_with("imported 5 keys"), "{text}");
    assert_eq!(redis_reply(&one, "get a"), "0\n");

    let exported = one.folder.path().join("3.jsonl");
    run(one.command(["export", "--map", "redis-3", "--out"]).arg(&exported)).text();
    let text = run(one.command(["import", "--map", "redis-4"]).arg(&exported)).text();
    assert!(text.starts_with("imported 4 keys"), "{text}");
    for database in [3, 4] {
        let commands = [
            "get a",
            "smembers s",
            "hlen h",
            "hstrlen h 3000",
            "ttl h",
            "zrank z 1000",
            "zrange z 9 9",
            "dbsize",
        ];
        let replies = commands.map(|line| redis_reply_in(&one, database, line)).concat();
        assert_eq!(replies, "3\n1\n2\n3000\n500\n-1\n2000\n2991\n4\n", "{database}");
        assert_ne!(redis_reply_in(&one, database, "ttl z"), "-1\n");
    }
    redis_reply_in(&one, 3, "del z");
    let refused = one.run("export --map redis-3 --format csv --base64");
    assert!(refused.err.contains("large Redis collection"), "{refused:?}");
}

#[test]
#[ignore = "needs Redis"]
fn imported_hyperloglogs_keep_counting() {
    let one = OneServer::start_with(&["--redis-listen", "127.0.0.1:0"]);
    let redis = RealRedis::start(one.folder.path());
    redis.run("EVAL \"for n = 0, 4999 do redis.call('PFADD', 'dense', n) end\" 0\n");
    redis.run("PFADD sparse a b c\nPFCOUNT sparse\n");
    run(&mut one.command(["import", "--from-redis", &format!("unix://{}", redis.1.display())])).text();
    let commands = ["pfcount dense", "pfadd dense 7", "pfadd sparse c d", "pfcount sparse"];
    assert_eq!(commands.map(|command| redis_reply(&one, command)), ["4985\n", "0\n", "1\n", "4\n"]);
}

#[test]
#[ignore = "needs Redis"]
fn an_import_names_what_keeps_it_from_reading_all_of_redis() {
    let one = OneServer::start();
    let redis = RealRedis::start(one.folder.path());
    redis.run("SET a 1\nSELECT 1\nSET b 1\nSELECT 2\nSET c 1\nACL SETUSER app on >secret ~* +@all -select\n");
    let import = |query: &str| {
        one.command(["import", "--from-redis", &format!("unix://{}{query}", redis.1.display())])
    };
    let note = run(import("").args(["--map", "one"])).err;
    assert!(note.contains("1 key of database 1") && note.contains("1 key of database 2"), "{note}");
    redis.run(
        "FUNCTION LOAD \"#!lua name=tools\\nredis.register_function('one', function() return 1 end)\"\n",
    );
    let partial = run(import("?user=app").env("REDISCLI_AUTH", "secret")).failure(7);
    for part in ["from 1 on: this user of Redis may not use SELECT", "functions: 1", "define app with"] {
        assert!(partial.contains(part), "{partial}");
    }
    redis.run("ACL SETUSER app -@dangerous\n");
    let unknown = run(import("?user=app").arg("--merge").env("REDISCLI_AUTH", "secret")).failure(7);
    for part in ["cannot read the settings", "cannot list the users", "cannot tell whether Redis at"] {
        assert!(unknown.contains(part), "{unknown}");
    }
    let error = run(import("?user=app").env("REDISCLI_AUTH", "secret\n")).failure(1);
    assert!(error.contains("ends in a line break"), "{error}");
}
