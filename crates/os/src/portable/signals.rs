//! Blocked signals, received with `sigwait`. That does not show their sender.

use std::fs::File;
use std::io;

use nix::sys::signal::{SigSet, Signal};
use rustix::process::getpgrp;
use rustix::termios::tcgetpgrp;

/// Receives signals that all threads have blocked.
#[derive(Debug)]
pub struct Receiver(SigSet);

impl Receiver {
    /// Receives `signals`.
    ///
    /// # Errors
    /// Never fails.
    pub fn new(signals: SigSet) -> io::Result<Self> {
        Ok(Self(signals))
    }

    /// Waits for a signal. Also returns whether a terminal may have sent it: this process is in the foreground of one.
    ///
    /// # Errors
    /// Fails if the system does.
    pub fn wait(&self) -> io::Result<(Signal, bool)> {
        let signal = self.0.wait()?;
        let is_in_foreground =
            File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()));
        Ok((signal, is_in_foreground))
    }
}
