//! Threads, on a system that treats all those of a process alike.

use std::io;

/// Does nothing: `nice` would lower the priority of the whole server.
pub fn give_way() {}

/// Returns `None`: the system counts only for the whole process.
pub fn blocks_read() -> Option<i64> {
    None
}

/// A stopped thread of a child process. There is none.
#[derive(Debug)]
pub enum Stall {}

impl Stall {
    /// Refuses.
    ///
    /// # Errors
    /// Always fails.
    pub fn begin(_child: u32, _thread: &str) -> io::Result<Self> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux can stop a single thread"))
    }
}
