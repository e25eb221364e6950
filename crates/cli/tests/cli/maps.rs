//! `--map`, `RAFTMAP_MAP` and `raftmap map`.

use crate::etcd_client::server_with_etcd_port;
use crate::support::{OneServer, run, run_with};

#[test]
fn commands_use_the_map_that_is_named() {
    let one = OneServer::start();
    one.run("put ann apples --map carts").text();
    assert_eq!(one.run("get ann --map carts").text(), "apples");
    one.run("get ann").failure(4);
    assert_eq!(one.run("count --map carts").text(), "1\n");
    let variable = |map: &str, line: &str| run(one.command(line.split(' ')).env("RAFTMAP_MAP", map));
    assert_eq!(variable("carts", "get ann").text(), "apples");
    assert_eq!(variable("carts", "count --map other").text(), "0\n", "the option overrides the variable");
    run_with(
        &mut one.command(["import", "-", "--map", "copy"]),
        one.run("export --map carts").text().as_bytes(),
    )
    .text();
    one.run("put default 1").text();
    assert_eq!(one.run("map list").text(), "(default)\ncarts\ncopy\n");
    assert_eq!(one.run("map list --json").json()["maps"], serde_json::json!(["", "carts", "copy"]));
}

#[test]
fn a_map_is_dropped_only_if_it_is_named_explicitly() {
    let one = OneServer::start();
    one.run("put a 1").text();
    one.run("put a 1 --map carts").text();
    assert!(one.run("map drop carts").text().starts_with("revision "));
    assert_eq!(one.run("map drop carts").text(), "the map has no keys\n");
    // A script with an unset variable would pass an empty name.
    let refused = run(&mut one.command(["map", "drop", ""])).failure(2);
    assert!(refused.contains("--default"), "{refused}");
    assert_eq!(one.run("get a").text(), "1");
    assert!(one.run("map drop --default").text().starts_with("revision "));
    one.run("get a").failure(4);
    assert_eq!(one.run("map list").text(), "");
}

/// An option that has no effect is rejected, not ignored.
#[test]
fn commands_for_the_whole_cluster_refuse_a_map() {
    let one = OneServer::start();
    for line in [
        "status --map carts",
        "member list --map carts",
        "map list --map carts",
        "top --map carts",
        "console --map carts",
    ] {
        let refused = one.run(line).failure(2);
        assert!(refused.contains("--map has no effect here"), "{line}: {refused}");
    }
    // A write waits for the election, which `status` does not.
    one.run("put a 1").text();
    run_with(&mut one.command(["shell", "--map", "carts"]), b"status\nmembers\n").text();
    let refused = one.run("put a 1 --map=\u{1}").failure(2);
    assert!(refused.contains("map"), "{refused}");
}

#[test]
fn an_export_names_the_maps_and_leases_that_it_leaves_out() {
    let (one, etcd) = server_with_etcd_port(&[]);
    one.run("put greeting hello").text();
    assert!(!one.run("export").err.contains("raftmap:"), "nothing is left out");
    one.run("put session:7 ann --map redis-1").text();
    etcd.grant(7, 600);
    etcd.put("/service/leader", "db1", 7);

    let note = one.run("export").err;
    assert!(
        note.contains("only the default map was exported. Other maps have keys, too: etcd, redis-1"),
        "{note}"
    );
    let note = run(one.command(["export"]).env("RAFTMAP_MAP", "redis-1")).err;
    assert!(note.contains("only the map redis-1") && note.contains("1 key of the map redis-1"), "{note}");
    assert!(!one.run("export --map redis-1").err.contains("raftmap:"), "the map was chosen");
    let file = one.folder.path().join("etcd.jsonl");
    let exported = run(one.command(["export", "--map", "etcd", "--json", "--out"]).arg(&file));
    assert!(exported.err.contains("has no leases") && exported.err.contains("--for-etcd"), "{exported:?}");
    assert_eq!(exported.incomplete_json()["other_maps"], serde_json::json!(["", "redis-1"]));
    etcd.put("/plain", "without a lease", 0);
    one.run("export --map etcd /plain").text();

    let refused = run(one.command(["import", "--map", "etcd"]).arg(&file)).failure(2);
    assert!(refused.contains("--from-etcd") && refused.contains("Nothing was written"), "{refused}");
    let summary = run(one.command(["import"]).arg(&file).env("RAFTMAP_MAP", "copy")).text();
    assert!(summary.contains("into the map copy"), "{summary}");
}

#[test]
fn an_empty_result_from_a_misspelt_map_names_the_maps_with_keys() {
    let one = OneServer::start();
    one.run("put ann apples --map carts").text();
    for line in [
        "get bob",
        "scan b",
        "count b",
        "export b",
        "del bob",
        "del --prefix b",
        "cas bob 1 --present",
        "extend bob --ttl-ms 9",
    ] {
        let (misspelt, right) =
            (one.run(&format!("{line} --map cart")), one.run(&format!("{line} --map carts")));
        assert!(
            misspelt.err.contains("the map cart has no keys; there are keys in carts"),
            "{line}: {misspelt:?}"
        );
        assert!(!right.err.contains("has no keys"), "{line}: {right:?}");
        assert_eq!(misspelt.code, right.code, "{line}");
    }
    assert!(one.run("map drop cart").err.contains("there are keys in carts"));
    assert!(one.run("count").err.contains("the default map has no keys; there are keys in carts"));
}
