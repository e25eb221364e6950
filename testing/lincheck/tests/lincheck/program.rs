//! The output and exit codes of `raftmap-lincheck`.
#![expect(clippy::unwrap_used, reason = "a module of tests")]

use std::io::Write as _;
use std::process::{Command, Output, Stdio};

const PUT: &str = r#"{"client": 1, "call": 0, "end": 10, "request": {"put": {"entries": [["k", "a"]]}}, "outcome": {"done": {"put": {"revision": 1}}}}"#;
const READ: &str = r#"{"client": 2, "call": 20, "end": 30, "request": {"get": {"keys": ["k"]}}, "outcome": {"done": {"got": {"revision": 1, "records": [{"value": "a", "revision": 1}]}}}}"#;
const STALE: &str = r#"{"client": 3, "call": 40, "end": 50, "request": {"get": {"keys": ["k"]}}, "outcome": {"done": {"got": {"revision": 1, "records": [null]}}}}"#;

struct Checked {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl From<Output> for Checked {
    fn from(output: Output) -> Self {
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Self { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) }
    }
}

fn program() -> Command {
    Command::new(env!("CARGO_BIN_EXE_raftmap-lincheck"))
}

/// Runs the program on a file for each of these contents.
fn check(options: &[&str], contents: &[&[u8]]) -> Checked {
    let folder = tempfile::tempdir().unwrap();
    let mut program = program();
    program.current_dir(&folder).args(options);
    for (nth, content) in contents.iter().enumerate() {
        let name = format!("{nth}.jsonl");
        std::fs::write(folder.path().join(&name), content).unwrap();
        program.arg(name);
    }
    program.output().unwrap().into()
}

fn linearizable_history() -> String {
    format!("{PUT}\n{READ}\n")
}

fn stale_read_history() -> String {
    format!("{PUT}\n{READ}\n{STALE}\n")
}

#[test]
fn a_linearizable_history_exits_with_0() {
    let checked = check(&[], &[linearizable_history().as_bytes()]);
    assert_eq!(checked.code, Some(0), "{}", checked.stderr);
    assert!(checked.stdout.starts_with("0.jsonl: linearizable: 2 operations"), "{}", checked.stdout);
}

#[test]
fn a_non_linearizable_history_exits_with_1_and_is_drawn() {
    let checked = check(&[], &[stale_read_history().as_bytes()]);
    assert_eq!(checked.code, Some(1), "{}", checked.stderr);
    assert!(checked.stdout.starts_with("0.jsonl: not linearizable"), "{}", checked.stdout);
    assert!(checked.stdout.contains("#2  client 3  get \"k\" → nothing"), "{}", checked.stdout);
}

#[test]
fn standard_input_is_checked() {
    let mut child = program()
        .arg("-")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(stale_read_history().as_bytes()).unwrap();
    let checked = Checked::from(child.wait_with_output().unwrap());
    assert_eq!(checked.code, Some(1), "{}", checked.stderr);
}

#[test]
fn an_invalid_file_exits_with_2_and_the_reason() {
    let no_end = PUT.replace("\"end\": 10, ", "");
    let cases: [(&[u8], &str); 6] = [
        (b"", "no operations"),
        (b"\n{\"client\": 1}\n", "line 2, column 13: missing field `call`\n"),
        (b"\x1f\x8b\x08\xff", "line 1 is not UTF-8"),
        (b"\xff\xfe{\0", "UTF-16"),
        (b"\xfe\xff\0{", "UTF-16"),
        (no_end.as_bytes(), "line 1: operation 0 is done but has no end"),
    ];
    for (content, reason) in cases {
        let checked = check(&[], &[content]);
        assert_eq!(checked.code, Some(2), "{reason}");
        assert!(
            checked.stderr.starts_with("0.jsonl: ") && checked.stderr.contains(reason),
            "{}",
            checked.stderr
        );
    }
    let checked = Checked::from(program().arg("no-such-file").output().unwrap());
    assert_eq!(checked.code, Some(2));
    assert!(checked.stderr.contains("No such file"), "{}", checked.stderr);
}

#[test]
fn a_byte_order_mark_and_other_line_ends_are_accepted() {
    let text = format!("\u{feff}\r\n{}", stale_read_history().replace('\n', "\r\n\r\n"));
    assert_eq!(check(&[], &[text.as_bytes()]).code, Some(1));
    let text = format!("\u{feff}{}", linearizable_history());
    let checked = check(&[], &[text.as_bytes()]);
    assert_eq!(checked.code, Some(0), "{}", checked.stderr);
}

#[test]
fn an_undecided_history_exits_with_2() {
    let checked = check(&["--steps", "1"], &[linearizable_history().as_bytes()]);
    assert_eq!(checked.code, Some(2));
    assert!(checked.stdout.contains("undecided") && checked.stdout.contains("--steps"), "{}", checked.stdout);
}

#[test]
fn the_obsolete_configurations_option_is_accepted_with_a_warning() {
    let checked = check(&["--configurations", "1000"], &[linearizable_history().as_bytes()]);
    assert_eq!(checked.code, Some(0), "{}", checked.stderr);
    assert!(checked.stderr.contains("--configurations has no effect"), "{}", checked.stderr);
}

#[test]
fn one_non_linearizable_history_among_others_exits_with_1() {
    let checked = check(
        &[],
        &[
            linearizable_history().as_bytes(),
            stale_read_history().as_bytes(),
            b"?",
            linearizable_history().as_bytes(),
        ],
    );
    assert_eq!(checked.code, Some(1));
    assert_eq!(checked.stdout.matches(": linearizable").count(), 2, "{}", checked.stdout);
    assert!(checked.stderr.starts_with("2.jsonl: line 1, column 1"), "{}", checked.stderr);
}

#[test]
fn no_file_is_an_error() {
    assert_eq!(program().output().unwrap().status.code(), Some(2));
}
