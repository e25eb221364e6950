//! The commands that read and write the map, with a cluster of one server.

use std::fs::OpenOptions;
use std::time::Instant;

use serde_json::json;

use crate::support::{OneServer, SERVER, raftmap, run, run_with, write};

#[test]
fn values_are_stored_and_returned_unchanged() {
    let one = OneServer::start();
    assert!(one.run("put greeting hello").text().starts_with("revision "));
    assert_eq!(one.run("get greeting").text(), "hello");

    let bytes: Vec<u8> = (0..=255).collect();
    let file = one.file("bytes", &bytes);
    assert_eq!(run(one.command(["put", "all", "--file"]).arg(&file)).code, Some(0));
    assert_eq!(run(&mut one.command(["get", "all"])).out, bytes);
    assert_eq!(run_with(&mut one.command(["put", "all", "-"]), &bytes[100..]).code, Some(0));
    assert_eq!(run(&mut one.command(["get", "all"])).out, &bytes[100..]);

    one.run("put --hex ff00 c0fe").text();
    assert_eq!(one.run("get --hex ff00").text(), "c0fe");
    assert_eq!(one.run("get --base64 /wA=").text(), "wP4=");
    let got = one.run("get --base64 /wA= --json").json();
    assert_eq!((&got["key_base64"], &got["value_base64"]), (&json!("/wA="), &json!("wP4=")));

    run(&mut one.command(["put", "", "value"])).failure(2);
    assert!(run(&mut one.command(["put", "empty", ""])).text().starts_with("revision"));
    assert_eq!(one.run("get empty").text(), "");
}

#[test]
fn the_json_output_is_stable() {
    let one = OneServer::start();
    let first = one.run("put k one --json").json();
    assert_eq!(first["previous"], json!(null));
    let second = one.run("put k two --json --ttl-ms 3600000").json();
    assert_eq!(second["previous"]["value"], "one");
    assert_eq!(second["previous"]["revision"], first["revision"]);

    let got = one.run("get k --json").json();
    assert_eq!(
        (&got["key"], &got["value"], &got["revision"]),
        (&json!("k"), &json!("two"), &second["revision"])
    );
    assert!(got["expires_at_ms"].as_u64().unwrap() > 3_600_000);

    let revision = second["revision"].as_u64().unwrap();
    let stale = one.run(&format!("get k --stale --min-revision {revision}")).text();
    assert_eq!(stale, "two");
    assert_eq!(one.run("del k nothing --json").json()["deleted"], 1);
}

#[test]
fn a_missing_key_or_a_failed_condition_exits_with_4() {
    let one = OneServer::start();
    assert!(one.run("get lock").failure(4).contains("no such key: lock"));
    assert!(one.run("cas lock me --absent").text().starts_with("revision "));
    assert!(one.run("cas lock you --absent").failure(4).contains("not applied"));
    assert_eq!(one.run("get lock").text(), "me");

    let refused = one.run("cas lock you --expect them --json");
    assert_eq!(refused.code, Some(4));
    let refused: serde_json::Value = serde_json::from_slice(&refused.out).unwrap();
    assert_eq!((&refused["swapped"], &refused["current"]["value"]), (&json!(false), &json!("me")));
    let revision = refused["current"]["revision"].as_u64().unwrap();
    one.run(&format!("cas lock you --revision {}", revision + 1)).failure(4);
    assert_eq!(one.run(&format!("cas lock you --revision {revision} --json")).json()["swapped"], true);
    one.run("cas lock them --expect you").text();
    one.run("cas lock all --present").text();
    assert_eq!(one.run("get lock").text(), "all");

    assert!(one.run("del lock nothing").text().starts_with("deleted 1 of 2, revision "));
    one.run("cas lock me --present").failure(4);
}

#[test]
fn scans_list_ranges_in_order_and_can_be_imported() {
    let one = OneServer::start();
    for line in ["put user:1 ann", "put user:2 ben", "put zoo z", "put --hex 6100 ff0a"] {
        one.run(line).text();
    }
    assert_eq!(one.run("scan").text(), "a\\u{0}\t\\xff\\n\nuser:1\tann\nuser:2\tben\nzoo\tz\n");
    assert_eq!(one.run("scan user:").text(), "user:1\tann\nuser:2\tben\n");
    assert_eq!(one.run("scan user: --reverse --limit 1 --keys-only").text(), "user:2\n");
    assert_eq!(one.run("scan --start user:2 --end zoo").text(), "user:2\tben\n");
    assert_eq!(one.run("scan nothing").text(), "");
    assert_eq!(one.run("scan --hex 757365723a31").text(), "757365723a31\t616e6e\n");

    let copy = one.run("scan --json").text();
    let file = one.file("copy.jsonl", &copy);
    one.run("put user:2 changed").text();
    run(one.command(["import"]).arg(&file)).text();
    let without_revisions = |lines: String| -> Vec<serde_json::Value> {
        let entry = |line: &str| {
            let mut entry: serde_json::Value = serde_json::from_str(line).unwrap();
            entry.as_object_mut().unwrap().remove("revision");
            entry
        };
        lines.lines().map(entry).collect()
    };
    assert_eq!(without_revisions(one.run("scan --json").text()), without_revisions(copy));
}

/// `raftmap scan | head` succeeds, even if `head` exits early.
#[test]
fn a_closed_pipe_ends_a_scan_without_an_error() {
    let one = OneServer::start();
    let lines: String = (0..20_000).map(|n| format!("key-{n}\t{}\n", "x".repeat(100))).collect();
    let file = one.file("many.tsv", lines);
    run(one.command(["import"]).arg(&file)).text();

    let mut scan = one.command(["scan"]);
    let mut scan =
        scan.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::piped()).spawn().unwrap();
    drop(scan.stdout.take());
    let ended = scan.wait_with_output().unwrap();
    assert_eq!((ended.status.code(), String::from_utf8(ended.stderr).unwrap().as_str()), (Some(0), ""));
}

#[test]
fn errors_state_whether_anything_was_applied_and_what_to_do() {
    let mut one = OneServer::start();
    let error = one.run("put key value --as unknown").failure(1);
    assert!(error.contains("unknown.pem") && error.contains("client, operator"), "{error}");
    let large = one.file("large", vec![0; (1 << 20) + 1]);
    let error = run(one.command(["put", "key", "--file"]).arg(&large)).failure(2);
    for part in ["not applied", "TOO_LARGE", "1048576"] {
        assert!(error.contains(part), "{error}");
    }

    one.cluster.kill(SERVER).unwrap();
    let began = Instant::now();
    let error = one.run("put key value --timeout-ms 500").failure(1);
    assert!(
        error.contains("no server answered") && error.contains("Check that the servers are running"),
        "{error}"
    );
    assert!(began.elapsed().as_millis() >= 500, "the command must retry until the timeout");
    one.run("status --timeout-ms 500").failure(1);
}

#[test]
fn endpoints_are_accepted_in_common_notations() {
    let one = OneServer::start();
    one.run("put k v").text();
    let endpoint = &one.cluster.endpoints()[0];
    for list in [format!(" {endpoint} , "), format!(",{endpoint},,"), format!("HTTPS://{endpoint}/")] {
        let mut get = one.command(["get", "k"]);
        assert_eq!(run(get.env("RAFTMAP_ENDPOINTS", &list)).text(), "v", "{list}");
    }
    let error = run(one.command(["get", "k"]).env("RAFTMAP_ENDPOINTS", " , ")).failure(2);
    assert!(error.contains("no servers given"), "{error}");
}

#[test]
fn plaintext_clients_of_tls_servers_get_a_clear_error() {
    let one = OneServer::start();
    let endpoint = &one.cluster.endpoints()[0];
    let mut get = raftmap();
    let get = get.args(["get", "k", "--insecure", "--timeout-ms", "2000", "--endpoints", endpoint]);
    let error = run(get).failure(1);
    assert!(error.contains("they require TLS"), "{error}");
}

/// The write succeeds, but its result cannot be printed.
#[test]
fn a_write_whose_output_fails_is_not_reported_as_not_applied() {
    let one = OneServer::start();
    for line in ["put k 1", "cas k 2 --present", "del k --json", "map drop carts"] {
        let full = OpenOptions::new().write(true).open("/dev/full").unwrap();
        let ended = one.command(line.split(' ')).stdout(full).output().unwrap();
        assert_eq!(ended.status.code(), Some(3), "{line}: {ended:?}");
    }
    one.run("get k").failure(4);
}

#[test]
fn status_shows_the_members_as_a_table_and_as_json() {
    let one = OneServer::start();
    one.run("put key value").text();
    let text = one.run("status").text();
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].starts_with("server 1 leads in term "), "{text}");
    assert!(lines[1].starts_with("ID  ADDRESS"), "{text}");
    assert!(lines[2].contains("leader"), "{text}");

    let status = one.run("status --json").json();
    let member = &status["members"][0];
    assert_eq!(
        (&status["leader"], &member["role"], &member["lag"]),
        (&json!(1), &json!("leader"), &json!(0))
    );
    assert_eq!(member["last_log_index"], member["commit_index"]);
    assert_eq!((&member["answers"], &member["damaged"]), (&json!(true), &json!(false)));
}

#[test]
fn all_keys_with_a_prefix_are_counted_and_deleted() {
    let one = OneServer::start();
    let lines: String = (0..2500).map(|n| format!("cart:{n}\tv\n")).collect();
    run(one.command(["import"]).arg(one.file("carts.tsv", lines + "other\tv\n"))).text();
    assert_eq!(one.run("count").text(), "2501\n");
    assert_eq!(one.run("count cart: --json").json()["keys"], 2500);
    run(&mut one.command(["del", "other", "--prefix", "cart:"])).failure(2);
    let error = run(&mut one.command(["del", "--prefix", ""])).failure(2);
    assert!(error.contains("every key"), "{error}");
    let printed = one.run("del --prefix cart:").text();
    assert!(printed.starts_with("deleted 2500 keys, revision "), "{printed}");
    assert_eq!(one.run("del --prefix cart: --json").json()["deleted"], 0);
    assert_eq!(one.run("scan --keys-only").text(), "other\n");
}

#[test]
fn a_prefix_that_does_not_fit_in_a_request_is_deleted_only_in_steps() {
    let one = OneServer::start_with(&["--operations-max", "100"]);
    let lines: String = (0..250).map(|n| format!("log:{n:03}\tv\n")).collect();
    run(one.command(["import"]).arg(one.file("log.tsv", lines + "other\tv\n"))).text();
    assert!(one.run("del --prefix log:").failure(2).contains("again with --in-steps"));
    let too_long = one.run(&format!("del --prefix {}", "k".repeat(5000))).failure(2);
    assert!(!too_long.contains("--in-steps"), "{too_long}");
    one.run("del other --in-steps").failure(2);
    assert_eq!(one.run("count").text(), "251\n");
    let fitting = one.run("del --prefix log:0 --json").json();
    assert_eq!(fitting["deleted"], 100);
    assert!(fitting["revision"].as_u64() > one.run("get other --json").json()["revision"].as_u64());
    assert_eq!(one.run("del --prefix log: --in-steps --json").json()["deleted"], 150);
    assert_eq!(one.run("scan --keys-only").text(), "other\n");
}

#[test]
fn a_repair_can_keep_the_expiry_time() {
    let one = OneServer::start();
    let stored = |key: &str| {
        let entry = one.run(&format!("get {key} --json")).json();
        (entry["value"].clone(), entry["expires_at_ms"].clone())
    };
    one.run("put session a --ttl 1h").text();
    let (_, expiry) = stored("session");
    assert_eq!(one.run("put session b --keep-ttl --json").json()["previous"]["value"], "a");
    one.run("cas session c --expect b --keep-ttl").text();
    assert_eq!(stored("session"), (json!("c"), expiry));
    assert!(one.run("cas session d --expect b --keep-ttl").failure(4).contains("not as expected"));
    one.run("put lasting a").text();
    one.run("put lasting b --keep-ttl").text();
    assert_eq!(stored("lasting"), (json!("b"), json!(null)));
    assert!(one.run("put expired a --keep-ttl").failure(4).contains("leave out --keep-ttl"));
    one.run("get expired").failure(4);
    one.run("put session e --keep-ttl --ttl 1h").failure(2);
    one.run("cas session e --keep-ttl --absent").failure(2);
}

#[test]
fn add_changes_a_number_and_extend_changes_an_expiry() {
    let one = OneServer::start();
    assert_eq!(one.run("add visits").text(), "1\n");
    assert_eq!(one.run("add visits -43").text(), "-42\n");
    assert_eq!(one.run("add visits 50 --json").json()["sum"], "8");
    one.run("put name ann").text();
    let error = one.run("add name").failure(2);
    assert!(error.contains("not a whole number"), "{error}");

    let lock = one.run("put lock ann --ttl-ms 3600000 --json").json()["revision"].clone();
    let before = one.run("get lock --json").json()["expires_at_ms"].as_u64().unwrap();
    let extended = one.run(&format!("extend lock --ttl-ms 7200000 --revision {lock} --json")).json();
    assert_eq!(extended["revision"], lock);
    assert!(extended["expires_at_ms"].as_u64().unwrap() > before);
    assert_eq!(one.run("extend lock").text(), format!("revision {lock}\n"));
    assert_eq!(one.run("get lock --json").json()["expires_at_ms"], json!(null));
    assert!(one.run("extend lock --revision 1").failure(4).contains("another revision"));
    assert!(one.run("extend nothing").failure(4).contains("does not exist"));
}

#[test]
fn a_refused_deletion_deletes_nothing_or_reports_how_many_steps_it_has_made() {
    let folder = tempfile::tempdir().unwrap();
    let users = "[roles.all]\nread = [\"\"]\nwrite = [\"\"]\n[roles.some]\nread = [\"\"]\nwrite = [\"k/a\"]\n\
                 [users.operator]\nroles = [\"all\"]\n[users.client]\nroles = [\"some\"]\n";
    let users = write(folder.path(), "users.toml", users);
    let one = OneServer::start_with(&["--users", users.to_str().unwrap()]);
    // One step deletes 1,000 keys. The second one contains a key that this client must not delete.
    let lines: String = (0..1050).map(|n| format!("k/a{n:04}\tv\n")).collect();
    let file = one.file("lines.tsv", lines + "k/b\tv\n");
    run(one.command(["import", "--as", "operator"]).arg(file)).text();
    assert!(one.run("del --prefix k/").failure(1).contains("DENIED"));
    assert_eq!(one.run("count").text(), "1051\n");
    let error = one.run("del --prefix k/ --in-steps").failure(3);
    assert!(error.contains("DENIED") && error.contains("Deleted before that: 1000 keys"), "{error}");
    assert_eq!(one.run("count").text(), "51\n");
}

#[test]
fn a_watch_prints_entries_and_changes() {
    let one = OneServer::start();
    one.run("put w/a 1").text();
    one.run("put other 1").text();
    assert_eq!(one.run("watch w/ --limit 1").text(), "put\tw/a\t1\n");
    let last = one.run("put w/b 2 --json").json()["revision"].as_u64().unwrap();
    one.run("del w/a").text();
    let after = format!("watch w/ --after {} --limit 2 --json", last - 1);
    let lines = one.run(&after).text();
    let changes: Vec<serde_json::Value> =
        lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(
        (&changes[0]["change"], &changes[0]["key"], &changes[0]["at"]),
        (&json!("put"), &json!("w/b"), &json!(last))
    );
    assert_eq!((&changes[1]["change"], &changes[1]["value"]), (&json!("deleted"), &json!(null)));
    assert_eq!(
        one.run(&format!("{after} --keys-only").replace(" --json", "")).text(),
        "put\tw/b\ndeleted\tw/a\n"
    );
}
