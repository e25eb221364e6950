//! `raftmap shell`, with and without a terminal.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};

use crate::screen::Screen;
use crate::support::{OneServer, SERVER, raftmap, run, run_with};

#[test]
fn lines_run_like_the_commands_of_the_program() {
    let one = OneServer::start();
    let lines = "put greeting 'hello world'\n\n# a comment\nraftmap get greeting\nput --hex ff00 61 --json\nscan\n\
        cas greeting hi --expect \"hello world\"\nget greeting --json\ndel greeting nothing\nquit\nget greeting\n";
    let text = run_with(&mut one.command(["shell"]), lines.as_bytes()).text();
    let printed: Vec<&str> = text.lines().collect();
    assert!(printed[0].starts_with("revision "), "{text}");
    assert_eq!(printed[1], "hello world");
    assert!(printed[2].contains("\"previous\":null"), "{text}");
    assert_eq!(printed[3..5], ["greeting\thello world", "\\xff\\u{0}\ta"]);
    assert!(printed[5].starts_with("revision "), "{text}");
    assert!(printed[6].contains("\"value\":\"hi\""), "{text}");
    assert!(printed[7].starts_with("deleted 1 of 2, revision "), "{text}");
    assert_eq!(printed.len(), 8, "nothing may run after quit: {text}");

    let both = run_with(&mut one.command(["shell"]), b"status\nmembers\nmembers --json\n").text();
    assert!(both.contains("server 1 leads in term ") && both.contains("ID  ROLE   PEERS"), "{both}");
    let members: serde_json::Value = serde_json::from_str(both.lines().last().unwrap()).unwrap();
    assert_eq!(members, one.run("member list --json").json());
    assert_eq!(members["cluster_id"].as_str().unwrap().len(), 32);
    let help = run_with(&mut one.command(["shell"]), b"help\nhelp cas\n").text();
    for part in ["members", "quit", "set a key only if it is as expected", "raftmap cas leader me --absent"] {
        assert!(help.contains(part), "{part}: {help}");
    }
}

#[test]
fn the_first_failure_ends_the_shell_by_default() {
    let one = OneServer::start();
    let alone = one.run("get nothing").failure(4);
    let lines = b"put a 1\r\nget nothing\nput b 2\ngut a\n";
    let error = run_with(&mut one.command(["shell"]), lines).failure(4);
    assert!(
        error.starts_with(&alone) && error.contains("failed at line 2; the following lines were not run"),
        "{error}"
    );
    assert_eq!(one.run("scan --keys-only").text(), "a\n");

    let error = run_with(&mut one.command(["shell", "--keep-going"]), lines).failure(4);
    assert!(error.contains("unrecognized subcommand 'gut'") && error.contains("line 4"), "{error}");
    assert_eq!(one.run("scan --keys-only").text(), "a\nb\n");

    for (line, part) in [
        ("put k -", "standard input is in use by the shell"),
        ("put k 'v", "missing closing quote"),
        ("put k v --ttl-ms 0", "0 is not in"),
        ("get k --endpoints h:1", "unexpected argument '--endpoints'"),
    ] {
        let error = run_with(&mut one.command(["shell"]), line.as_bytes()).failure(2);
        assert!(error.contains(part), "{line}: {error}");
    }
}

#[test]
fn a_byte_order_mark_before_the_first_command_is_ignored() {
    let one = OneServer::start();
    let text = run_with(&mut one.command(["shell"]), "\u{feff}put a 1\r\nget a\r\n".as_bytes()).text();
    assert!(text.ends_with("\n1\n"), "{text}");
}

#[test]
fn an_endless_line_is_rejected() {
    let mut shell = raftmap();
    shell.args(["shell", "--keep-going", "--insecure", "--endpoints", "127.0.0.1:1"]);
    let ended = shell.stdin(fs::File::open("/dev/zero").unwrap()).output().unwrap();
    let error = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(2), "{error}");
    assert!(error.contains("line 1 is longer than"), "{error}");
}

#[test]
fn a_command_without_a_response_reports_the_state_of_the_servers() {
    let mut one = OneServer::start();
    one.cluster.kill(SERVER).unwrap();
    let mut shell = one.command(["shell", "--timeout-ms", "500"]);
    let error = run_with(&mut shell, b"put a 1\n").failure(1);
    assert!(error.contains("no server answered") && error.contains("failed at line 1"), "{error}");
}

/// A shell on a terminal, with its history in a folder.
fn on_terminal(one: &OneServer, state: &Path, arguments: &[&str]) -> Screen {
    let environment = [
        ("RAFTMAP_ENDPOINTS", one.cluster.endpoints().join(",")),
        ("RAFTMAP_CERTS", one.cluster.certs_dir().display().to_string()),
        ("XDG_STATE_HOME", state.display().to_string()),
    ];
    // This read waits for a leader, so the shell finds one when it starts.
    run(&mut one.command(["get", "nothing"])).failure(4);
    let shell = Screen::start(&[&["shell"], arguments].concat(), &environment);
    shell.wait_for("local: 1 server, server 1 leads");
    wait_for_prompt(&shell);
    shell
}

fn wait_for_prompt(shell: &Screen) {
    shell.wait("the prompt", |text| text.trim_end().ends_with("local>"));
}

/// While a command runs, the terminal itself takes Ctrl-D, and the shell would never get it.
fn press_ctrl_d(shell: &Screen) {
    wait_for_prompt(shell);
    shell.press("\x04");
}

fn history(state: &Path) -> PathBuf {
    state.join("raftmap/history")
}

#[test]
fn the_shell_completes_keys_commands_and_options_and_keeps_a_history() {
    let one = OneServer::start();
    let state = one.folder.path().join("state");
    one.run("put user:one ann").text();
    let shell = on_terminal(&one, &state, &[]);
    shell.press("ge\tus\t\r");
    shell.wait_for("local> get user:one \nann");
    run(&mut one.command(["put", "user:two words", "ben"])).text();
    shell.press("get user:t\t--js\t\r");
    shell.wait_for("local> get 'user:two words' --json \n{");
    shell.press("del user:\t\t");
    shell.wait_for("user:one        user:two words");
    // An abandoned line is not run.
    shell.press("one");
    shell.wait_for("del user:one");
    shell.press("\x03");
    shell.wait("the next prompt", |text| text.trim_end().ends_with("local>"));
    shell.press("get user:one --json\r");
    shell.wait_for("\"value\":\"ann\"");
    shell.press(" put secret s3cret\r");
    shell.wait_for("local>  put secret s3cret\nrevision ");
    shell.press("get nothing\r");
    shell.wait_for("raftmap: no such key: nothing");
    shell.press("\x1b[A\x1b[A\r");
    shell.wait("the line before the last one runs again", |text| {
        text.matches("\"value\":\"ann\"").count() == 2
    });
    press_ctrl_d(&shell);
    let (code, screen) = shell.end();
    assert_eq!(code, Some(0), "{screen}");

    let path = history(&state);
    let kept = fs::read_to_string(&path).unwrap();
    assert!(kept.contains("get 'user:two words' --json") && !kept.contains("secret"), "{kept}");
    for (path, mode) in [(path.as_path(), 0o600), (path.parent().unwrap(), 0o700)] {
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, mode, "{}", path.display());
    }

    let shell = on_terminal(&one, &state, &[]);
    shell.press("\x1b[A\x1b[A\x1b[A\x1b[A\r");
    shell.wait_for("\"value\":\"ben\"");
    shell.press("quit\r");
    assert_eq!(shell.end().0, Some(0));
}

#[test]
fn no_history_is_kept_if_asked() {
    let one = OneServer::start();
    let state = one.folder.path().join("state");
    let shell = on_terminal(&one, &state, &["--no-history"]);
    shell.press("put a 1\r");
    shell.wait_for("revision ");
    shell.press("exit\r");
    assert_eq!(shell.end().0, Some(0));
    assert!(!state.exists());
}

#[test]
fn ctrl_c_cancels_a_request_and_the_shell_continues() {
    let mut one = OneServer::start();
    let state = one.folder.path().join("state");
    one.run("put a 1").text();
    let shell = on_terminal(&one, &state, &["--timeout-ms", "60000"]);
    shell.press("get a\r");
    shell.wait_for("local> get a\n1");
    one.cluster.pause(SERVER).unwrap();
    for (line, printed) in
        [("put a 2", "the write may have been applied"), ("get a", "raftmap: interrupted\n")]
    {
        shell.press(&format!("{line}\r"));
        shell.wait("the line is entered", |text| text.trim_end().ends_with(&format!("local> {line}")));
        // The key sends a signal only after the terminal has returned to normal mode, while the request is running.
        crate::support::wait_until("the request is canceled", || {
            shell.press("\x03");
            std::thread::sleep(std::time::Duration::from_millis(50));
            shell.text().contains(printed)
        });
    }
    one.cluster.resume(SERVER).unwrap();
    shell.press("scan --keys-only\r");
    shell.wait_for("scan --keys-only\na");
    press_ctrl_d(&shell);
    assert_eq!(shell.end().0, Some(0));
}

#[test]
fn lines_typed_during_a_command_run_after_it() {
    let mut one = OneServer::start();
    let state = one.folder.path().join("state");
    let shell = on_terminal(&one, &state, &["--timeout-ms", "60000"]);
    one.cluster.pause(SERVER).unwrap();
    shell.press("put a 1\r");
    shell.wait("the line is entered", |text| text.trim_end().ends_with("local> put a 1"));
    // Some commands are typed and some pasted. Of the last one, only the beginning is typed.
    shell.press("put b 2\r");
    shell.press("get a\rscan --keys-only\rget ");
    one.cluster.resume(SERVER).unwrap();
    shell.wait_for("local> scan --keys-only\na\nb");
    shell.wait("the incomplete line is at the prompt", |text| text.trim_end().ends_with("local> get"));
    shell.press("b\r");
    shell.wait_for("local> get b\n2");
    press_ctrl_d(&shell);
    assert_eq!(shell.end().0, Some(0));
}

#[test]
fn a_stopped_shell_restores_the_terminal() {
    let one = OneServer::start();
    let shell = on_terminal(&one, &one.folder.path().join("state"), &[]);
    shell.press("get");
    shell.wait_for("local> get");
    kill_process(Pid::from_child(&shell.child), Signal::TERM).unwrap();
    let (code, screen) = shell.end();
    assert_eq!(code, Some(130), "{screen}");
}
