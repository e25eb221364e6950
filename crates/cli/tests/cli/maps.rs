//! `--map`, `RAFTMAP_MAP` and `raftmap map`.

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
