//! The commands agree with each other: in their options, their limits and their tables.

use std::fs;

use crate::support::{OneServer, run, run_with};

#[test]
fn negative_numbers_prefixes_and_times_to_live_work_in_every_command() {
    let one = OneServer::start();
    one.run("put -5 -1 --ttl 1h").text();
    one.run("cas -5 -2.5 --expect -1 --ttl 2h").text();
    let expiry = || one.run("get -5 --json").json()["expires_at_ms"].as_u64().unwrap();
    let in_two_hours = expiry();
    one.run("extend -5 --ttl 3h").text();
    assert!((3_600_000..3_660_000).contains(&(expiry() - in_two_hours)));
    assert!(run_with(&mut one.command(["shell"]), b"put other -7\nget other\n").text().ends_with("-7\n"));
    for command in ["scan", "count", "export", "watch --limit 1", "watch --exact --limit 1"] {
        let text = one.run(&format!("{command} --prefix -5")).text();
        assert!(
            text == one.run(&format!("{command} -5")).text() && !text.contains("other"),
            "{command}: {text}"
        );
        assert!(one.run(&format!("{command} --prefix a b")).failure(2).contains("cannot be used with"));
    }
    run(one.command(["lock", "door", "--ttl", "1m"]).args(["--", "true"])).text();
    for (line, part) in [
        ("put k v --ttl 60", "a number with a unit"),
        ("put k v --ttl 1h --ttl-ms 5", "cannot be used with"),
        ("lock k --ttl 5ms -- true", "at least 1s"),
        ("SET k v", "use `put KEY VALUE`"),
        ("ls", "use `scan [PREFIX]`"),
        ("keys", "use `scan --keys-only [PREFIX]`"),
    ] {
        let error = one.run(line).failure(2);
        assert!(error.contains(part), "{line}: {error}");
    }
}

#[test]
fn the_limit_of_a_value_has_one_message() {
    let one = OneServer::start();
    for bytes in [2 << 20, 9 << 20] {
        let file = one.file("value", vec![b'v'; bytes]);
        for command in [&["put", "k"][..], &["cas", "k", "--absent"]] {
            let error = run(one.command(command).arg("--file").arg(&file)).failure(2);
            let expected =
                format!("the value has {bytes} bytes, but the limit is 1048576 (--value-bytes-max)");
            assert!(error.contains(&expected), "{error}");
        }
    }
}

#[test]
fn an_import_writes_nothing_if_a_line_exceeds_a_limit() {
    let one = OneServer::start_with(&["--value-bytes-max", "1000"]);
    let lines: String = (0..500).map(|number| format!("k{number}\tv\n")).collect();
    for (key, value, setting) in [(1, 1001, "value"), (1, 2 << 20, "value"), (5000, 1, "key")] {
        let file = one.file("keys.tsv", format!("{lines}{}\t{}\n", "k".repeat(key), "v".repeat(value)));
        let error = run(one.command(["import"]).arg(file)).failure(2);
        assert!(error.contains("line 501") && error.contains(&format!("--{setting}-bytes-max")), "{error}");
        assert_eq!(one.run("count").text(), "0\n");
    }
    let long = "v".repeat(1001);
    let replaced = format!("key,value,expires_at_ms\nk,{long},\nexpired,{long},1\nk,v,\n");
    run(one.command(["import"]).arg(one.file("replaced.csv", replaced))).text();
    assert_eq!(one.run("scan").text(), "k\tv\n");
    let error = one.run(&format!("scan {}", "k".repeat(5000))).failure(2);
    assert!(error.contains("the key has 5000 bytes, but the limit is 4096 (--key-bytes-max)"), "{error}");
}

#[test]
fn no_cell_of_an_export_is_a_formula_and_imports_return_the_same_text() {
    let one = OneServer::start();
    let entries =
        [("=a", "'=1"), ("b", "@SUM(1;2)"), ("c", " +1"), ("d", "-5"), ("-e", "-1+2"), ("f", "\t1")];
    for (key, value) in entries {
        run(&mut one.command(["put", "--", key, value])).text();
    }
    let marked = "key,value,marked\n'-e,'-1+2,key value\n'=a,'=1,key\nb,\"'@SUM(1;2)\",value\nc,' +1,value\nd,-5,\nf,\"'\t1\",value\n";
    let unmarked = "key,value\n-e,-1+2\n=a,'=1\nb,\"@SUM(1;2)\"\nc,\" +1\"\nd,-5\nf,\"\t1\"\n";
    let out = one.folder.path().join("map.csv");
    run(one.command(["export", "--out"]).arg(&out)).text();
    assert_eq!(fs::read_to_string(&out).unwrap(), marked);
    assert_eq!(one.run("export --format csv").text(), marked);
    assert_eq!(one.run("export --format csv --unmarked").text(), unmarked, "as earlier versions wrote it");
    assert_eq!(one.run("export d --format csv").text(), "key,value\nd,-5\n");
    assert!(one.run("export --unmarked").failure(2).contains("requires --format csv"));
    let saved_again = marked.replace("'-", "-").replace(',', ";").replace('\n', "\r\n");
    for (map, table) in [("marked", marked), ("unmarked", unmarked), ("saved", &saved_again)] {
        run(one.command(["import", "--map", map]).arg(one.file(&format!("{map}.csv"), table))).text();
        assert_eq!(one.run(&format!("scan --map {map}")).text(), one.run("scan").text(), "{map}");
    }
}
