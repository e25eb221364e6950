//! Blocked signals, read from a signalfd. Unlike a handler, that shows their sender.

use std::io;

use nix::libc::SI_KERNEL;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};

/// Receives signals that all threads have blocked.
#[derive(Debug)]
pub struct Receiver(SignalFd);

impl Receiver {
    /// Receives `signals`.
    ///
    /// # Errors
    /// Fails without a free file descriptor.
    pub fn new(signals: SigSet) -> io::Result<Self> {
        Ok(Self(SignalFd::with_flags(&signals, SfdFlags::SFD_CLOEXEC)?))
    }

    /// Waits for a signal. Also returns whether a terminal may have sent it, rather than a process.
    ///
    /// # Errors
    /// Fails if the system does.
    pub fn wait(&self) -> io::Result<(Signal, bool)> {
        let read = self.0.read_signal()?.ok_or(io::ErrorKind::WouldBlock)?;
        Ok((Signal::try_from(read.ssi_signo.cast_signed())?, read.ssi_code == SI_KERNEL))
    }
}
