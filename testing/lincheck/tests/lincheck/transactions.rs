//! The histories in `tests/transactions`, which also test the checker in `testing/torture/porcupine`.
#![expect(clippy::unwrap_used, reason = "a module of tests")]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Checks that the program exits with `code` for each history of a folder. Returns its verdicts by their names.
fn verdicts(folder: &str, code: i32) -> BTreeMap<String, String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/transactions").join(folder);
    let mut verdicts = BTreeMap::new();
    for entry in fs::read_dir(&folder).unwrap() {
        let mut program = Command::new(env!("CARGO_BIN_EXE_raftmap-lincheck"));
        program.current_dir(&folder).arg("--transactions").arg(entry.unwrap().file_name());
        let output = program.output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        let (name, verdict) = text.split_once(".jsonl: ").unwrap();
        verdicts.insert(name.to_owned(), verdict.to_owned());
    }
    assert!(!verdicts.is_empty());
    verdicts
}

#[test]
fn strictly_serializable_histories_are_accepted() {
    assert_eq!(verdicts("accepted", 0)["concurrent"], "strictly serializable: 4 transactions\n");
}

#[test]
fn anomalies_are_refused_with_their_reasons() {
    let verdicts = verdicts("refused", 1);
    for (name, reason) in [
        ("write-skew", r#"line 1 read "a" without the append of line 2"#),
        ("write-skew", r#"line 2 read "b" without the append of line 1"#),
        ("stale-read", "line 1 ended before line 2 began"),
        ("fractured-read", r#"line 1 appended to "a" what line 2 read"#),
        ("interleaved-appends", r#"line 2 appended to "b" before line 1"#),
        ("lost-update", r#"line 1: its append of 1 to "a" is lost"#),
        ("diverging-reads", r#"line 4: it read 2 in "a" where line 3 read 1"#),
        ("not-applied-is-read", r#"line 2: it read 1 in "a", but line 1 was not applied"#),
        ("unknown-applied-twice", r#"line 2: it read 1 in "a" twice"#),
        ("phantom", r#"line 1 read "c" without the append of line 2"#),
        ("phantom-in-a-count", r#"line 2 read "b" without the append of line 1"#),
        ("phantom-before-the-limit", r#"line 2 read "c" without the append of line 1"#),
        // What torture has recorded in one range, from servers whose leader did not confirm ranges.
        ("recorded-phantom", r#"line 9 read "slots-0-007-343" without the append of line 10"#),
        ("count-is-too-high", "but the count was then 1"),
        ("lost-addition", r#"line 3 read "n" without the addition of line 1"#),
        ("addition-applied-twice", "but the sum was then 4"),
        ("addition-without-its-append", r#"line 1 added to "n" what line 2 read"#),
        ("wrong-length", "but the list was then [1, 2]"),
    ] {
        assert!(verdicts[name].contains(reason), "{name}: {}", verdicts[name]);
    }
}

#[test]
fn malformed_histories_are_undecided() {
    assert!(
        verdicts("malformed", 2)["no-last-read"].contains(r#"nothing reads "a" after the append in line 2"#)
    );
}
