//! Builds Go programs, waits for client processes, and measures servers.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::process::Child;
use tokio::time::timeout;

use crate::client::CONNECTED;
use crate::error::{Failure, machine_error};

/// The time in which a client process must connect or exit.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);

/// Builds the Go module in a folder of this crate, and returns `program`.
pub(crate) fn build_go_program(module: &str, program: PathBuf) -> io::Result<PathBuf> {
    let mut build = std::process::Command::new("go");
    build.args(["build", "-C"]).arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(module));
    let output = build.args(["-buildvcs=false", "-o"]).arg(&program).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    Ok(program)
}

/// Waits until a client process is connected.
pub(crate) async fn wait_until_connected(client: &mut Child) -> Result<(), Failure> {
    let Some(out) = &mut client.stdout else { return Ok(()) };
    let mut line = [0; CONNECTED.len()];
    let read = timeout(CLIENT_TIMEOUT, out.read_exact(&mut line)).await;
    match read {
        Ok(Ok(_)) => Ok(()),
        _ => Err(Failure::Client("it cannot connect to a server".to_owned())),
    }
}

pub(crate) async fn wait_for_exit(client: Child) -> Result<(), Failure> {
    let output = timeout(CLIENT_TIMEOUT, client.wait_with_output()).await;
    let output = output.map_err(|_| Failure::Client("it does not exit".to_owned()))?;
    let output = output.map_err(machine_error("wait for a client"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(Failure::Client(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

/// The resident memory of a process, without mapped files.
pub(crate) fn memory_kib(pid: u32) -> io::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let memory = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    Ok(memory.and_then(|text| text.trim().strip_suffix(" kB")?.parse().ok()).unwrap_or(0))
}
