//! `raftmap lock`: a command runs only while the lock is held.

use std::fs;
use std::process::Stdio;

use raftmap_torture::{Shim, SystemFault};

use crate::support::{OneServer, full_pipe, run, wait_exit, wait_until};

#[test]
fn a_command_runs_under_a_lock_and_its_exit_code_is_returned() {
    let one = OneServer::start();
    let command = |arguments: &[&str]| run(&mut one.command(arguments));
    let program = env!("CARGO_BIN_EXE_raftmap");
    assert!(
        command(&["lock", "l", "--", "sh", "-c", "test $RAFTMAP_LOCK_TOKEN -gt 0 && echo held"]).text()
            == "held\n"
    );
    assert_eq!(command(&["lock", "l", "--", "sh", "-c", "exit 7"]).code, Some(7));
    assert_eq!(command(&["lock", "l", "--", "sh", "-c", "kill -9 $$"]).code, Some(137));
    // The lock is released each time, and no other program acquires it meanwhile.
    let inner = format!("{program} lock l --wait-ms 0 -- echo twice");
    let refused = command(&["lock", "l", "--", "sh", "-c", &inner]).failure(4);
    assert!(refused.contains("l is locked"), "{refused}");
    assert!(command(&["lock", "l", "--", "there-is-no-such-program"]).failure(1).contains("cannot run"));
    one.run("get l").failure(4);
}

#[test]
fn a_command_whose_lock_was_deleted_fails_even_if_it_ends_before_the_next_renewal() {
    let one = OneServer::start();
    let delete = format!("{} del l > /dev/null", env!("CARGO_BIN_EXE_raftmap"));
    let error = run(&mut one.command(["lock", "l", "--ttl", "1h", "--", "sh", "-c", &delete])).failure(1);
    assert!(error.contains("deleted or replaced while the command ran"), "{error}");
}

/// The lock's TTL is ten minutes, and the machine appears to be suspended for an hour.
#[test]
fn a_command_is_stopped_if_its_lock_expired_while_the_machine_was_suspended() {
    let one = OneServer::start();
    let shim = Shim::build(&one.folder.path().join("shim")).expect("`cc` compiles the shim");
    let runs = one.folder.path().join("runs");
    // The command ignores SIGTERM, and the pipe for the messages of `raftmap` is full.
    let script = format!("trap '' TERM; echo yes > {}; while :; do sleep 0.05; done", runs.display());
    let mut command = one.command(["lock", "l", "--ttl-ms", "600000", "--", "sh", "-c", &script]);
    shim.preload("lock", &mut command).unwrap();
    let (unread, full) = full_pipe();
    let mut lock = command.stdin(Stdio::null()).stderr(full).spawn().unwrap();
    wait_until("the command runs", || runs.exists());
    let jobs = || {
        let all = fs::read_dir("/proc").unwrap().flatten();
        all.filter(|process| {
            let line = fs::read(process.path().join("cmdline")).unwrap_or_default();
            line.starts_with(b"sh\0-c\0trap")
                && String::from_utf8_lossy(&line).contains(runs.to_str().unwrap())
        })
        .count()
    };
    // More than one while the shell starts `sleep`.
    assert!(jobs() > 0);
    shim.inject("lock", SystemFault::Suspended(3_600_000)).unwrap();
    wait_until("the command has exited", || jobs() == 0);
    drop(unread);
    assert_eq!(wait_exit(&mut lock).code(), Some(137));
}
