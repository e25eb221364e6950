//! The memory allocator, and its settings for a server.

use std::env;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// Memory is often freed on another thread than the one that allocated it. glibc's allocator takes a lock for that.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// By default, the allocator keeps freed memory for a second. That is faster, but under load it can hold about as much
/// again as the server uses.
fn frugal_settings(limit_bytes: usize) -> &'static [(&'static str, &'static str)] {
    match limit_bytes >> 20 {
        ..768 => &[("MIMALLOC_PURGE_DELAY", "0")],
        768..2048 => &[("MIMALLOC_PURGE_DELAY", "20")],
        _ => &[],
    }
}

/// If this is a server with little memory, replaces the process by one with the frugal settings that the user has not
/// set otherwise. The allocator reads them before `main`, and changing them later would need unsafe code.
///
/// Call it before anything is read from a pipe.
pub(crate) fn adapt_to_memory() {
    let is_server = env::args_os().take(2).any(|word| Path::new(&word).ends_with("etcd") || word == "serve");
    if !is_server {
        return;
    }
    // Under the load of Kubernetes, huge pages take a quarter more memory, and the rates are the same.
    raftmap_os::memory::refuse_huge_pages();
    let settings = frugal_settings(raftmap::memory::limit_bytes());
    let missing: Vec<_> = settings.iter().copied().filter(|(name, _)| env::var_os(name).is_none()).collect();
    if missing.is_empty() {
        return;
    }
    let mut arguments = env::args_os();
    if let (Ok(program), Some(name)) = (env::current_exe(), arguments.next()) {
        // The server also works with the defaults.
        let _failed = Command::new(program).arg0(name).args(arguments).envs(missing).exec();
    }
}
