//! The output option of every command that has one.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use raftmap_node::free_loopback_addresses;
use rustix::process::{Pid, Signal, kill_process};

use crate::process::Process;
use crate::support::{OneServer, raftmap, run, wait_exit};

/// Runs `command` with `--out LINK`, where `LINK` is a symlink to `/dev/stdout`, and standard output is a non-empty
/// file. Returns what the command appended to that file.
fn through_a_link(folder: &Path, mut command: Command) -> Vec<u8> {
    let (link, log) = (folder.join("link"), folder.join("log"));
    symlink("/dev/stdout", &link).unwrap();
    let mut stdout = File::create(&log).unwrap();
    stdout.write_all(b"before\n").unwrap();
    let child =
        command.arg("--out").arg(&link).stdin(Stdio::null()).stdout(stdout.try_clone().unwrap()).spawn();
    assert!(wait_exit(&mut child.unwrap()).success());
    assert_eq!(fs::read_link(&link).unwrap(), Path::new("/dev/stdout"), "the link was replaced");
    fs::remove_file(link).unwrap();
    stdout.write_all(b"after\n").unwrap();
    let written = fs::read(log).unwrap();
    let written = written.strip_prefix(b"before\n").and_then(|rest| rest.strip_suffix(b"after\n"));
    written.expect("the file of standard output was replaced or overwritten").to_vec()
}

#[test]
fn output_through_a_link_to_standard_output_arrives() {
    let one = OneServer::start();
    one.run("put k v").text();
    let folder = one.folder.path();
    let exported = through_a_link(folder, one.command(["export", "--force", "--format", "jsonl"]));
    assert_eq!(exported, run(&mut one.command(["export"])).out);
    let backup = through_a_link(folder, one.command(["backup", "--as", "operator", "--force"]));
    let file = one.file("b", &backup);
    let new = ["--cluster", "new", "--id", "1", "--member", "1=127.0.0.1:1,127.0.0.1:2", "--data"];
    let printed = run(raftmap().arg("restore").arg(&file).args(new).arg(folder.join("new"))).text();
    assert!(printed.contains("1 key"), "{printed}");
    let mut token = raftmap();
    token.args(["token", "ann"]);
    assert!(through_a_link(folder, token).starts_with(b"raftmap~ann~"));
}

#[test]
fn a_server_reports_readiness_to_a_pipe_and_stops_even_if_it_is_not_read() {
    let folder = tempfile::tempdir().unwrap();
    let (data, pipe) = (folder.path().join("data"), folder.path().join("ready"));
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let [peers, clients] = free_loopback_addresses(2).unwrap().try_into().unwrap();
    let member = format!("1={peers},{clients}");
    run(raftmap().args(["init", "--cluster", "c", "--id", "1", "--member", &member, "--data"]).arg(&data))
        .text();
    for is_read in [true, false] {
        let mut command = raftmap();
        command.args(["serve", "--insecure", "--data"]).arg(&data).arg("--ready-file").arg(&pipe);
        let mut serving = Process::new(command.stderr(Stdio::null()).spawn().unwrap());
        if is_read {
            let printed: serde_json::Value =
                serde_json::from_str(&fs::read_to_string(&pipe).unwrap()).unwrap();
            assert_eq!(printed["pid"], serving.child.id());
        } else {
            let get = ["get", "nothing", "--insecure", "--endpoints", &clients.to_string()];
            assert_eq!(run(raftmap().args(get)).code, Some(4), "the server must respond");
        }
        kill_process(Pid::from_child(&serving.child), Signal::TERM).unwrap();
        assert!(wait_exit(&mut serving.child).success());
    }
}
