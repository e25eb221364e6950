//! `raftmap export`, and the import of its files.

use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::screen::Screen;
use crate::support::{OneServer, run, wait_until};

fn export(one: &OneServer, arguments: &[&str], out: &Path) -> serde_json::Value {
    run(one.command(["export", "--json", "--out"]).arg(out).args(arguments)).json()
}

fn export_file_names(folder: &Path) -> Vec<String> {
    let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.contains("map")).collect()
}

#[test]
#[ignore = "needs time: large sizes"]
fn an_imported_export_is_exported_again_unchanged() {
    let one = OneServer::start();
    let lines: String = (0..500).map(|n| format!("key-{n:03}\tvalue {n} \\ \"ö\"\n")).collect();
    let file = one.file("lines.tsv", lines);
    run(one.command(["import"]).arg(&file)).text();
    run(&mut one.command(["put", "empty", ""])).text();
    one.run("put --hex ff00 0a0d00ff").text();
    let large: Vec<u8> = std::iter::repeat_with(|| fastrand::u8(..)).take(1 << 20).collect();
    for name in ["large-1", "large-2", "large-3"] {
        let file = one.file(name, &large);
        run(one.command(["put", name, "--file"]).arg(&file)).text();
    }

    let first = one.folder.path().join("map.jsonl");
    let printed = export(&one, &[], &first);
    let content = fs::read(&first).unwrap();
    assert_eq!((&printed["keys"], &printed["bytes"]), (&505.into(), &content.len().into()));
    assert_eq!(printed["revision"], one.run("get large-3 --json").json()["revision"], "the last write");
    assert_eq!(fs::metadata(&first).unwrap().permissions().mode() & 0o777, 0o600);

    let other = OneServer::start();
    other.run("put key-000 other").text();
    run(other.command(["import"]).arg(&first)).text();
    let second = other.folder.path().join("map.jsonl");
    export(&other, &[], &second);
    assert!(fs::read(&second).unwrap() == content, "the second export differs");
    let got = run(&mut other.command(["get", "large-2"]));
    assert!(got.out == large);

    let ended = other.run("export");
    assert!(ended.out == content, "standard output differs from the file");
    assert!(ended.err.starts_with("revision ") && ended.err.contains(", 505 keys, "), "{}", ended.err);
}

#[test]
fn the_format_of_an_export_follows_the_file_name_or_the_option() {
    let one = OneServer::start();
    for line in ["put a 1", "put user:1 ann", "put user:2 ben", "put z 9"] {
        one.run(line).text();
    }
    let users = "{\"key\":\"user:1\",\"value\":\"ann\"}\n{\"key\":\"user:2\",\"value\":\"ben\"}\n";
    assert_eq!(one.run("export user:").text(), users);
    assert_eq!(one.run("export --start a --end user:2 --format tsv").text(), "a\t1\nuser:1\tann\n");
    assert_eq!(one.run("export --hex 7a").text(), "{\"key_hex\":\"7a\",\"value_hex\":\"39\"}\n");
    assert_eq!(one.run("export nothing").text(), "");

    let file = one.folder.path().join("map.tsv");
    export(&one, &["z"], &file);
    assert_eq!(fs::read_to_string(&file).unwrap(), "z\t9\n");
    let error = run(one.command(["export", "--out"]).arg(&file)).failure(1);
    assert!(error.contains("exists already; --force replaces it"), "{error}");
    assert_eq!(fs::read_to_string(&file).unwrap(), "z\t9\n");
    export(&one, &["--force", "user:"], &file);
    assert_eq!(fs::read_to_string(&file).unwrap(), "user:1\tann\nuser:2\tben\n");
}

#[test]
fn an_unsupported_entry_switches_to_json_lines_unless_the_format_is_set() {
    let one = OneServer::start();
    one.run("put before 1").text();
    run(&mut one.command(["put", "poem", "two\nlines"])).text();
    let out = one.folder.path().join("map.tsv");
    let ended = run(one.command(["export", "--out"]).arg(&out));
    assert!(
        ended.err.contains("key poem: its value has a line break") && ended.err.contains("JSON"),
        "{ended:?}"
    );
    ended.text();
    let lines = "{\"key\":\"before\",\"value\":\"1\"}\n{\"key\":\"poem\",\"value\":\"two\\nlines\"}\n";
    assert_eq!(fs::read_to_string(&out).unwrap(), lines);
    let other = OneServer::start();
    run(other.command(["import"]).arg(&out)).text();
    assert_eq!(other.run("get poem").text(), "two\nlines");

    fs::remove_file(&out).unwrap();
    let error = run(one.command(["export", "--format", "tsv", "--out"]).arg(&out)).failure(2);
    assert!(error.contains("key poem: its value has a line break") && error.contains("jsonl"), "{error}");
    assert_eq!(export_file_names(one.folder.path()), [""; 0]);
}

#[test]
fn expiries_survive_an_import_and_expired_keys_are_omitted() {
    let one = OneServer::start();
    one.run("put lock me --ttl-ms 3600000").text();
    one.run("put stays here").text();
    let expiry = |one: &OneServer| one.run("get lock --json").json()["expires_at_ms"].as_u64().unwrap();
    let first = expiry(&one);
    let file = one.folder.path().join("map.jsonl");
    export(&one, &[], &file);
    let expired_line = "{\"key\":\"gone\",\"value\":\"1\",\"expires_at_ms\":1000}\n";
    fs::write(&file, fs::read_to_string(&file).unwrap() + expired_line).unwrap();

    let other = OneServer::start();
    let counts = run(other.command(["import", "--json"]).arg(&file)).json();
    assert_eq!((&counts["written"], &counts["expired"]), (&2.into(), &1.into()));
    // The remaining time starts when the cluster receives the write, by its own clock.
    assert!(expiry(&other).abs_diff(first) < 60_000, "{} instead of {first}", expiry(&other));
    other.run("get gone").failure(4);
    assert_eq!(other.run("get stays --json").json()["expires_at_ms"], serde_json::Value::Null);

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let line = format!("{{\"key\":\"soon\",\"value\":\"1\",\"expires_at_ms\":{}}}\n", now + 1500);
    let file = other.file("soon.jsonl", line);
    run(other.command(["import"]).arg(&file)).text();
    wait_until("the key has expired", || other.run("get soon").code == Some(4));
}

/// An export that is killed leaves no file with the final name. The next one is complete.
#[test]
#[ignore = "needs time: large sizes"]
fn a_killed_export_leaves_no_incomplete_output_file() {
    let one = OneServer::start();
    let large = one.file("large", vec![b'x'; 1 << 20]);
    for n in 0..24 {
        run(one.command(["put", &format!("large-{n:02}"), "--file"]).arg(&large)).text();
    }
    let (out, partial) = (one.folder.path().join("map.jsonl"), one.folder.path().join("map.jsonl.partial"));
    let mut export = one.command(["export", "--out"]);
    let mut export = export.arg(&out).stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap();
    wait_until("the export has started", || {
        fs::metadata(&partial).is_ok_and(|file| file.len() > 0) || out.exists()
    });
    export.kill().unwrap();
    if !export.wait().unwrap().success() {
        assert!(!out.exists(), "an incomplete export has the final file name");
        run(one.command(["export", "--out"]).arg(&out)).text();
    }
    assert!(!partial.exists());
    let lines = fs::read_to_string(&out).unwrap();
    assert_eq!(lines.lines().count(), 24);
    assert!(lines.lines().all(|line| line.len() > 1 << 20), "a line is truncated");
}

/// `raftmap export | gzip > map.gz` shows its progress on the terminal, and writes only data into the pipe.
#[test]
fn progress_is_shown_on_the_terminal_while_the_output_goes_into_a_pipe() {
    let one = OneServer::start();
    let lines: String = (0..5000).map(|n| format!("k{n:04}\tv\n")).collect();
    run(one.command(["import"]).arg(one.file("lines.tsv", &lines))).text();
    let environment = [
        ("RAFTMAP_ENDPOINTS", one.cluster.endpoints().join(",")),
        ("RAFTMAP_CERTS", one.cluster.certs_dir().display().to_string()),
    ];
    let arguments = ["export", "--format", "tsv"];
    let mut export = Screen::start_with(&arguments, &environment, |command| command.stdout(Stdio::piped()));
    let mut piped = String::new();
    export.child.stdout.take().unwrap().read_to_string(&mut piped).unwrap();
    assert!(piped == lines, "the pipe has more than the exported lines: {}", &piped[..piped.len().min(200)]);
    wait_until("the progress was shown", || export.written().contains(" keys, "));
    assert_eq!(export.end().0, Some(0));
}
