//! The file of `--ready-file`, which tells other programs that the server accepts requests.

use std::net::SocketAddr;
use std::path::Path;

use raftmap_node::backup::{OutFile, OutFileError};
use serde::Serialize;
use tokio::sync::oneshot;

use crate::exit::Failure;

/// Where a server listens.
#[derive(Default, Serialize)]
pub(super) struct Addresses {
    pub(super) client: Option<SocketAddr>,
    pub(super) peer: Option<SocketAddr>,
    pub(super) metrics: Option<SocketAddr>,
    pub(super) redis: Option<SocketAddr>,
    pub(super) redis_sentinel: Option<SocketAddr>,
    pub(super) etcd: Option<SocketAddr>,
}

/// Removes a file left by an earlier run. Otherwise programs that wait for it would regard this server as ready.
pub(super) fn remove(path: Option<&Path>) -> Result<(), Failure> {
    let Some(path) = path else { return Ok(()) };
    // Pipes and devices are kept.
    if !std::fs::symlink_metadata(path).is_ok_and(|found| found.is_file()) {
        return Ok(());
    }
    std::fs::remove_file(path).map_err(|error| Failure::io("remove", path, &error))
}

/// Starts to write the file. The receiver returns the result.
pub(super) fn write(
    path: Option<&Path>,
    node: u64,
    addresses: &Addresses,
) -> Result<oneshot::Receiver<Result<(), OutFileError>>, Failure> {
    let (sender, written) = oneshot::channel();
    let Some(path) = path.map(Path::to_owned) else { return Ok(written) };
    let mut ready = serde_json::json!(addresses);
    ready["node"] = node.into();
    ready["pid"] = std::process::id().into();
    // A separate thread writes the file, because a pipe without a reader must not block the server.
    let write = move || {
        let mut file = OutFile::create(&path, true)?;
        file.write(format!("{ready}\n").as_bytes())?;
        file.commit()
    };
    let thread = std::thread::Builder::new().name("raftmap-ready".to_owned());
    let spawned = thread.spawn(move || drop(sender.send(write())));
    spawned.map_err(|error| Failure::Failed(format!("cannot start a thread: {error}")))?;
    Ok(written)
}
