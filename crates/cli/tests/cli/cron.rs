//! `raftmap lock` in cron and under supervisors.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use crate::screen::Screen;
use crate::support::{OneServer, program, run, wait_exit, wait_until};

/// Starts a shell under a lock. The shell runs `first`, writes its PID to `file`, and runs `script`. Returns the
/// `raftmap lock` process and the shell's PID.
fn start(one: &OneServer, ttl_ms: &str, file: &Path, first: &str, script: &str) -> (Child, Pid) {
    let script = format!("{first}; echo $$ > {0}.new && mv {0}.new {0}; {script}", file.display());
    let mut lock = one.command(["lock", "l", "--ttl-ms", ttl_ms, "--"]);
    // A shell cannot catch signals that are ignored when it starts, as they are in the background of some shells.
    // Unlike dash, bash keeps the signal mask that it gets.
    lock.args(["env", "--default-signal", "bash", "-c", &script]);
    let lock = lock.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    wait_until("the command runs", || file.exists());
    let pid = fs::read_to_string(file).unwrap().trim().parse().unwrap();
    (lock, Pid::from_raw(pid).unwrap())
}

fn is_running(pid: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    test_kill_process(pid).is_ok() && !stat.contains(") Z ")
}

#[test]
fn signals_reach_the_command() {
    let one = OneServer::start();
    for signal in ["USR1", "USR2", "ALRM", "HUP", "INT", "QUIT"] {
        let file = one.folder.path().join(signal);
        let trap = format!("trap 'exit 7' {signal}");
        let (mut lock, _) = start(&one, "600000", &file, &trap, "while :; do sleep 0.05; done");
        let kill = format!("kill -{signal} {}", lock.id());
        run(Command::new("sh").args(["-c", &kill])).text();
        assert_eq!(wait_exit(&mut lock).code(), Some(7), "{signal}");
    }
}

/// `raftmap lock`, with the signals and variables that `env` sets for `options`.
fn lock_with(one: &OneServer, options: &[&str], arguments: &[&str]) -> Command {
    let (lock, mut env) = (one.command(["lock", "l"]), program("env"));
    env.envs(lock.get_envs().filter_map(|(name, value)| Some((name, value?))));
    env.arg("--default-signal").args(options).arg(lock.get_program()).args(lock.get_args()).args(arguments);
    env
}

#[test]
fn the_command_inherits_blocked_and_ignored_signals_and_no_others() {
    let one = OneServer::start();
    let masks = |options: &[&str]| {
        let job = ["--", "grep", "-E", "^Sig(Blk|Ign)", "/proc/self/status"];
        // The C library has its own use for the signals from 32 on.
        let mask = |line: &str| u64::from_str_radix(&line[8..], 16).unwrap() & 0x7fff_ffff;
        run(&mut lock_with(&one, options, &job)).text().lines().map(mask).collect::<Vec<_>>()
    };
    assert_eq!(masks(&[]), [0, 0]);
    let expected = [Signal::USR1, Signal::HUP].map(|signal| 1 << (signal.as_raw() - 1));
    assert_eq!(masks(&["--block-signal=USR1", "--ignore-signal=HUP"]), expected);
}

#[test]
fn a_script_without_an_interpreter_line_runs_and_its_exit_code_is_kept_however_sigchld_is_set() {
    let one = OneServer::start();
    let (text, script) = (one.file("text", "sleep 0.1; exit $1"), one.folder.path().join("script"));
    fs::set_permissions(&text, fs::Permissions::from_mode(0o700)).unwrap();
    // A file that this process has written may still be open in the child of another test, and then cannot run.
    run(program("cp").args([&text, &script])).text();
    for option in ["--ignore-signal=CHLD", "--block-signal=CHLD"] {
        let mut lock = lock_with(&one, &[option], &["--", script.to_str().unwrap(), "7"]).spawn().unwrap();
        assert_eq!(wait_exit(&mut lock).code(), Some(7), "{option}");
    }
}

/// Starts `command` as the leader of a terminal's session, types a line, and waits until it prints `text`.
fn at_terminal(command: &Command, text: &str) -> (Child, pty_process::blocking::Pty) {
    let (pty, pts) = pty_process::blocking::open().unwrap();
    let variables = command.get_envs().filter_map(|(name, value)| Some((name, value?)));
    let leader = pty_process::blocking::Command::new(command.get_program()).args(command.get_args());
    let child = leader.envs(variables).spawn(pts).unwrap();
    (&pty).write_all(b"typed\n").unwrap();
    assert!(BufReader::new(&pty).lines().any(|line| line.unwrap().contains(text)));
    (child, pty)
}

#[test]
fn the_command_has_the_terminal_and_ends_with_ctrl_c_a_hangup_or_sigterm() {
    let one = OneServer::start();
    // The end of its input does not end it. The last program prints, because bash can lose a signal during `exec`.
    let job = ["--", "bash", "-c", "read line; exec env -v line=\"got $line\" sleep 600"];
    let start = || at_terminal(&lock_with(&one, &[], &job), "got typed");
    let (mut lock, pty) = start();
    (&pty).write_all(b"\x03").unwrap();
    assert_eq!(wait_exit(&mut lock).signal(), Some(2), "otherwise, a script would go on");
    one.run("get l").failure(4);
    let (mut lock, pty) = start();
    drop(pty);
    assert_eq!(wait_exit(&mut lock).code(), Some(129));
    let (mut lock, _pty) = start();
    kill_process(Pid::from_child(&lock), Signal::TERM).unwrap();
    assert_eq!(wait_exit(&mut lock).code(), Some(143));
}

#[test]
fn an_ignored_signal_does_not_end_the_wait_for_the_lock() {
    let one = OneServer::start();
    one.run("put l ann").text();
    let (mut lock, _pty) =
        at_terminal(&lock_with(&one, &["--ignore-signal=HUP"], &["--", "true"]), "waiting");
    kill_process(Pid::from_child(&lock), Signal::HUP).unwrap();
    one.run("del l").text();
    assert_eq!(wait_exit(&mut lock).code(), Some(0));
}

/// The job has more processes than `raftmap lock` can open files. They ignore SIGTERM, which ends only their parent.
#[test]
fn a_lost_lock_ends_all_processes_of_a_large_job() {
    let one = OneServer::start();
    let script = "(for _ in {1..40}; do (trap '' TERM; echo $BASHPID; exec sleep 100) & done; wait) & \
                  trap '' TERM; echo $$; exec sleep 100";
    let limit = ["bash", "-c", "ulimit -Sn 32; exec \"$@\"", "-"];
    let mut lock = lock_with(&one, &limit, &["--ttl", "4s", "--", "bash", "-c", script]);
    let mut lock = lock.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let lines = BufReader::new(lock.stdout.take().unwrap()).lines().take(41);
    let pids: Vec<_> = lines.filter_map(|line| Pid::from_raw(line.unwrap().parse().unwrap())).collect();
    one.run("del l").text();
    assert_eq!(wait_exit(&mut lock).code(), Some(137));
    assert_eq!(pids.into_iter().filter(|pid| !is_running(*pid)).count(), 41);
}

#[test]
fn the_lock_is_held_until_the_children_of_a_killed_script_have_cleaned_up() {
    let one = OneServer::start();
    let [file, ready, held] = ["pid", "ready", "held"].map(|name| one.folder.path().join(name));
    let raftmap = one.command(["get"]).get_program().to_owned();
    let script = format!(
        "(trap '{} get l > {}; exit' TERM; touch {}; for _ in {{1..1200}}; do sleep 0.05; done) & wait",
        raftmap.display(),
        held.display(),
        ready.display()
    );
    let (mut lock, script) = start(&one, "600000", &file, ":", &script);
    wait_until("its child runs", || ready.exists());
    kill_process(script, Signal::TERM).unwrap();
    assert_eq!(wait_exit(&mut lock).code(), Some(143));
    assert!(fs::read_to_string(held).unwrap().contains(&format!("PID {}", lock.id())));
}

#[test]
fn a_lost_lock_is_a_failure_even_if_the_command_exits_cleanly() {
    let one = OneServer::start();
    let file = one.folder.path().join("pid");
    let (mut lock, _) = start(&one, "12000", &file, "trap 'exit 0' TERM", "while :; do sleep 0.05; done");
    one.run("del l").text();
    assert_eq!(wait_exit(&mut lock).code(), Some(1));
}

#[test]
#[ignore = "needs strace"]
fn a_lost_lock_ends_the_command_on_a_kernel_without_pidfds() {
    let one = OneServer::start();
    let old_kernel = ["strace", "-f", "-o/dev/null", "--inject=pidfd_open,pidfd_send_signal:error=ENOSYS"];
    // Under strace, SIGTERM can take a second to arrive.
    let mut lock = lock_with(&one, &old_kernel, &["--ttl", "30s", "--", "sleep", "100"]).spawn().unwrap();
    wait_until("the lock is taken", || one.run("get l").code == Some(0));
    one.run("del l").text();
    assert_eq!(wait_exit(&mut lock).code(), Some(143));
}

/// If `raftmap lock` is killed or stopped, the command and its children exit before another client gets the lock.
#[test]
fn no_command_keeps_running_without_its_lock() {
    let one = OneServer::start();
    for (name, signal) in [("kill", Signal::KILL), ("stop", Signal::STOP)] {
        let file = one.folder.path().join(name);
        let child = one.folder.path().join(format!("{name}-child"));
        let script = format!(
            "sh -c 'echo $$ > {0}.new && mv {0}.new {0}; while :; do sleep 0.05; done'; true",
            child.display()
        );
        let (mut lock, command) = start(&one, "2000", &file, ":", &script);
        wait_until("its child runs", || child.exists());
        let child: i32 = fs::read_to_string(&child).unwrap().trim().parse().unwrap();
        kill_process(Pid::from_child(&lock), signal).unwrap();
        run(&mut one.command(["lock", "l", "--", "true"])).text();
        assert!(!is_running(command) && !is_running(Pid::from_raw(child).unwrap()), "{signal:?}");
        lock.kill().unwrap();
        lock.wait().unwrap();
    }
}

#[test]
fn a_short_job_runs_on_one_machine() {
    let one = OneServer::start();
    let ran = one.folder.path().join("ran");
    let script = format!("echo once >> {}", ran.display());
    let job = |hold: &str| {
        run(&mut one.command([
            "lock",
            "l",
            "--wait-ms",
            "0",
            "--hold-ms",
            hold,
            "-E",
            "0",
            "--",
            "sh",
            "-c",
            &script,
        ]))
    };
    let began = Instant::now();
    for _machine in 0..3 {
        let ended = job("600000");
        assert_eq!((ended.code, ended.err.as_str()), (Some(0), ""));
    }
    assert!(began.elapsed() < Duration::from_secs(60), "the jobs must not wait for the lock");
    assert_eq!(fs::read_to_string(&ran).unwrap(), "once\n");
    let expires_at_ms = one.run("get l --json").json()["expires_at_ms"].as_u64().unwrap();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap();
    let left = Duration::from_millis(expires_at_ms).saturating_sub(now);
    assert!((Duration::from_secs(500)..=Duration::from_secs(600)).contains(&left), "{left:?}");
}

#[test]
fn exit_codes_of_the_lock_and_of_the_command_can_be_told_apart() {
    let one = OneServer::start();
    let lock = |arguments: &[&str]| {
        let own = ["lock", "l", "--wait-ms", "0", "-E", "99", "--error-exit-code", "98"];
        run(&mut one.command(own.iter().chain(arguments)))
    };
    assert_eq!(lock(&["--", "sh", "-c", "exit 4"]).code, Some(4));
    assert_eq!(lock(&["--", "there-is-no-such-program"]).code, Some(98));
    assert_eq!(lock(&["--as", "nobody", "--", "true"]).code, Some(98));
    one.run("put l ann").text();
    assert!(lock(&["--", "true"]).failure(99).contains("l is locked by ann"));
}

#[test]
fn on_a_terminal_the_lock_holder_is_shown() {
    let one = OneServer::start();
    one.run("put l ann").text();
    let environment = [
        ("RAFTMAP_ENDPOINTS", one.cluster.endpoints().join(",")),
        ("RAFTMAP_CERTS", one.cluster.certs_dir().display().to_string()),
    ];
    let lock = Screen::start_with(&["lock", "l", "--", "true"], &environment, |command| command);
    wait_until("the lock holder is shown", || lock.written().contains("waiting: l is locked by ann"));
    one.run("del l").text();
    assert_eq!(lock.end().0, Some(0));
}
