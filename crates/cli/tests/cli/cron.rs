//! `raftmap lock` in cron and under supervisors.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use crate::screen::Screen;
use crate::support::{OneServer, run, wait_exit, wait_until};

/// Starts a shell under a lock. The shell runs `first`, writes its PID to `file`, and runs `script`. Returns the
/// `raftmap lock` process and the shell's PID.
fn start(one: &OneServer, ttl_ms: &str, file: &Path, first: &str, script: &str) -> (Child, Pid) {
    let script = format!("{first}; echo $$ > {0}.new && mv {0}.new {0}; {script}", file.display());
    let mut lock = one.command(["lock", "l", "--ttl-ms", ttl_ms, "--"]);
    // A shell cannot catch signals that are ignored when it starts, as they are in the background of some shells.
    lock.args(["env", "--default-signal", "sh", "-c", &script]);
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
