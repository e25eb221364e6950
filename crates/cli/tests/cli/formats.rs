//! Files from other programs: `raftmap import` reads them, or names their format in its error.

use std::fs;

use crate::import::RealRedis;
use crate::support::{OneServer, run, run_with};

#[test]
fn files_of_other_programs_are_recognized() {
    let one = OneServer::start();
    for (name, content) in [
        (
            "consul.json",
            "[{\"LockIndex\":0,\"Key\":\"k\",\"Flags\":0,\"Value\":\"Ymx1ZQ==\",\"CreateIndex\":12}]",
        ),
        ("object.json", "{\n  \"k\": \"blue\"\n}\n"),
        ("app.env", "# colors\nk=\"blue\"\n"),
        ("app.properties", "# it's #1\nk=blue\n"),
        (
            "dump.json",
            "{\"db\":0,\"key\":\"k\",\"ttl\":-1,\"type\":\"string\",\"value\":\"blue\",\"size\":4}\n",
        ),
        ("jq.json", "{\n  \"key\": \"k\",\n  \"value\": \"blue\"\n}\n"),
        ("excel.txt", "k\t\"blue\"\t\r\n\t\t\r\n\"\"\"k\"\"\"\t1\t\r\n"),
        ("title.csv", "Colors,\nkey,value\nk,blue\n"),
    ] {
        one.run("map drop --default").text();
        run(one.command(["import"]).arg(one.file(name, content))).text();
        assert_eq!(one.run("get k").text(), "blue", "{name}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn dumps_of_redis_are_imported() {
    let one = OneServer::start();
    let redis = RealRedis::start(one.folder.path());
    let text = "blue ".repeat(100);
    redis.run(&format!(
        "SET color \"{text}\"\nSET 17 18\nSET soon 1 PX 3600000\nHSET ann age 30\nRPUSH tasks 1\nSAVE\n"
    ));
    let imported = run(one.command(["import"]).arg(one.folder.path().join("dump.rdb")));
    let summary = imported.text();
    assert!(summary.starts_with("imported 5 keys") && !summary.contains("left out"), "{summary}");
    assert_eq!((one.run("get color").text(), one.run("get 17").text()), (text, "18".to_owned()));
    assert!(one.run("get soon --json").json()["expires_at_ms"].is_u64());
}

#[test]
fn files_that_cannot_be_imported_are_rejected_with_the_reason() {
    let one = OneServer::start();
    one.run("put k 1").text();
    let backup = one.folder.path().join("map.backup");
    run(one.command(["backup", "--as", "operator", "--out"]).arg(&backup)).text();
    let error = run(one.command(["import"]).arg(&backup)).failure(2);
    assert!(error.contains("a backup of raftmap") && error.contains("raftmap restore"), "{error}");
    for (name, content, reason) in [
        ("a.xlsx", &b"PK\x03\x04\x14\0\t"[..], "Excel workbook"),
        ("a.bin", b"\0\x01\t\x02\n", "is it a binary file?"),
        ("a.json", b"[\"a\", \"b\"]", "keys without values"),
        ("a.properties", b"k=x #fff\n", "--format env"),
        ("a.tsv", b"tea\t12\tEUR\n", "line 1: a third column"),
    ] {
        let error = run(one.command(["import"]).arg(one.file(name, content))).failure(2);
        assert!(error.contains(reason) && error.contains("Nothing was written"), "{name}: {error}");
    }
    let empty = run(one.command(["import"]).arg(one.file("empty.tsv", "")));
    assert!(empty.err.contains("empty.tsv has no entries"), "{empty:?}");
    assert_eq!(one.run("scan").text(), "k\t1\n");
}

/// TSV and CSV files preserve any key and value.
#[test]
fn exports_are_imported_unchanged() {
    let one = OneServer::start();
    let values = ["\"12,5\"", "a\tb", "ends with a tab\t", "\"say \"\"hi\"\"\"", "", " x ", "=1+1"];
    for (number, value) in values.iter().enumerate() {
        run(&mut one.command(["put", &format!("\"k\" {number}"), "--", value])).text();
    }
    let scan =
        |one: &OneServer| one.run("scan --json").text().lines().map(without_revision).collect::<Vec<_>>();
    let expected = scan(&one);
    for (file, arguments) in [("map.tsv", &["--format", "tsv"][..]), ("map.csv", &[])] {
        let path = one.folder.path().join(file);
        run(one.command(["export", "--out"]).arg(&path)).text();
        let other = OneServer::start();
        run(other.command(["import"]).arg(&path).args(arguments)).text();
        assert_eq!(scan(&other), expected, "{file}");
    }
}

fn without_revision(line: &str) -> serde_json::Value {
    let mut entry: serde_json::Value = serde_json::from_str(line).unwrap();
    entry["revision"].take();
    entry
}

#[test]
fn a_csv_file_has_a_column_for_expiry_times_if_a_key_expires() {
    let one = OneServer::start();
    one.run("put price/tea 12").text();
    let out = one.folder.path().join("prices.csv");
    let export = |more: &[&str]| run(one.command(["export", "price/", "--out"]).arg(&out).args(more)).text();
    export(&[]);
    assert_eq!(fs::read_to_string(&out).unwrap(), "key,value\nprice/tea,12\n");
    one.run("put price/today 11 --ttl-ms 3600000").text();
    export(&["--force"]);
    let table = fs::read_to_string(&out).unwrap();
    assert!(table.starts_with("key,value,expires_at_ms\nprice/tea,12,\nprice/today,11,1"), "{table}");
    let other = OneServer::start();
    run_with(&mut other.command(["import", "-"]), table.as_bytes()).text();
    assert!(other.run("get price/today --json").json()["expires_at_ms"].is_u64());
    assert!(one.run("export --format csv").failure(2).contains("--out"));
    assert_eq!(
        one.run("export cHJpY2UvdGVh --format csv --base64").text(),
        "key_base64,value_base64\ncHJpY2UvdGVh,MTI=\n"
    );
}

#[test]
fn comments_of_env_files_are_no_values_whatever_the_line_ends() {
    let one = OneServer::start();
    let lines = ["#\tsettings", "PORT=80\t# public", "PASSWORD= # set in production", "export\tCOLOR=#fff"];
    for (nth, end) in ["\n", "\r\n", "\r"].into_iter().enumerate() {
        for (name, skipped) in [("app.env", 0), ("app.env", 1), ("settings", 0), ("settings", 1)] {
            let map = format!("--map={name}-{nth}-{skipped}");
            run(one.command(["import", &map]).arg(one.file(name, lines[skipped..].join(end) + end))).text();
            assert_eq!(
                one.run(&format!("scan {map}")).text(),
                "COLOR\t#fff\nPASSWORD\t\nPORT\t80\n",
                "{map}"
            );
        }
    }
    let error = run(one.command(["import"]).arg(one.file("mixed.env", "A=1\n# next\rB=2\n"))).failure(2);
    assert!(error.contains("line 2: a carriage return"), "{error}");
}

#[test]
fn what_an_import_does_not_keep_is_reported() {
    let one = OneServer::start();
    let dumped = |db| format!(r#"{{"db":{db},"key":"k","ttl":-1,"type":"string","value":"{db}"}}"#) + "\n";
    for (name, content, note) in [
        ("consul.json", r#"[{"key":"k","flags":42,"value":"Yg=="}]"#.to_owned(), "have flags in Consul"),
        (
            "consul.json",
            r#"[{"Key":"k","Flags":0,"Session":"a","Value":"Yg=="}]"#.to_owned(),
            "held by a session",
        ),
        (
            "etcd.json",
            r#"{"header":{},"kvs":[{"key":"aw==","value":"Yg=="}],"more":true}"#.to_owned(),
            "more keys",
        ),
        ("dump.json", dumped(0) + &dumped(1) + &dumped(16), "left out 1 key of database 16"),
    ] {
        let error = run(one.command(["import", "--merge"]).arg(one.file(name, content))).failure(7);
        assert!(error.contains(note), "{note}: {error}");
    }
    assert_eq!(one.run("get k").text(), "0", "database 1 did not replace the key");
    assert_eq!(one.run("get k --map redis-1").text(), "1");
    let lines = run_with(&mut one.command(["import", "-", "--format", "etcd"]), b"k\nblue\n");
    assert!(lines.failure(7).contains("does not show leases"));
    let whole = br#"{"header":{},"kvs":[{"key":"aw==","value":"MQ=="}],"more":false}"#;
    run_with(&mut one.command(["import", "-"]), whole).text();
    let twice = run(one.command(["import"]).arg(one.file("a.csv", "key,value,value\nk,1,2\n"))).failure(2);
    assert!(twice.contains("\"value\" twice"), "{twice}");
    let null = run_with(&mut one.command(["import", "-", "--format", "redis"]), b"\"k\",NULL\n").failure(2);
    assert!(null.contains("NULL"), "{null}");
}
