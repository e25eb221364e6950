//! A preloaded library that makes system calls of a real server fail or block, or changes its time.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

const SOURCE: &str = include_str!("shim.c");

/// A fault of a preloaded server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SystemFault {
    /// `fdatasync` fails with EIO.
    Sync,
    /// `pwrite` fails with EIO.
    Write,
    /// `pwrite` fails with ENOSPC.
    Full,
    /// `pwrite` writes only half of the data.
    Short,
    /// `fdatasync` takes this many milliseconds longer.
    Slow(u64),
    /// `pread` waits until the fault ends.
    HangingReads,
    /// `pread` takes this many milliseconds longer, and so does applying entries that read.
    SlowReads(u64),
    /// The thread that applies entries sleeps this many milliseconds whenever it reads the clock.
    SlowApplying(u64),
    /// The thread that applies entries sleeps this many times as long as it has worked.
    Throttled(u64),
    /// The wall clock is wrong by this many milliseconds.
    Clock(i64),
    /// The machine was suspended for this many milliseconds.
    Suspended(u64),
}

impl SystemFault {
    /// The name and content of the file that enables this fault; see `shim.c`.
    fn file(self) -> (&'static str, String) {
        match self {
            Self::Sync => ("fdatasync", String::new()),
            Self::Write => ("pwrite", String::new()),
            Self::Full => ("full", String::new()),
            Self::Short => ("short", String::new()),
            Self::Slow(ms) => ("slow", ms.to_string()),
            Self::HangingReads => ("pread", String::new()),
            Self::SlowReads(ms) => ("slow-pread", ms.to_string()),
            Self::SlowApplying(ms) => ("slow-applying", ms.to_string()),
            Self::Throttled(factor) => ("throttled", factor.to_string()),
            Self::Clock(ms) => ("clock", ms.to_string()),
            Self::Suspended(ms) => ("suspended", ms.to_string()),
        }
    }
}

/// The compiled library, and a folder for each server that uses it.
#[derive(Clone, Debug)]
pub struct Shim {
    folder: PathBuf,
}

impl Shim {
    /// Compiles the library into `folder`, which is created. Requires the C compiler `cc`.
    ///
    /// # Errors
    /// Returns [`io::ErrorKind::NotFound`] if there is no compiler, or the compiler's output if it fails.
    pub fn build(folder: &Path) -> io::Result<Self> {
        fs::create_dir_all(folder)?;
        let shim = Self { folder: folder.to_owned() };
        let source = folder.join("shim.c");
        fs::write(&source, SOURCE)?;
        let mut compile = Command::new("cc");
        compile
            .args(["-std=gnu23", "-shared", "-fPIC", "-O1", "-o"])
            .arg(shim.library())
            .arg(&source)
            .arg("-ldl");
        let output = compile.output()?;
        if output.status.success() {
            Ok(shim)
        } else {
            Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()))
        }
    }

    fn library(&self) -> PathBuf {
        self.folder.join("shim.so")
    }

    fn fault_folder(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Preloads the library into a process that is about to start. `name` identifies the process.
    ///
    /// # Errors
    /// Returns an error if the folder for the process cannot be created.
    pub fn preload(&self, name: &str, command: &mut Command) -> io::Result<()> {
        fs::create_dir_all(self.fault_folder(name))?;
        command.env("LD_PRELOAD", self.library()).env("FAULTS", self.fault_folder(name));
        Ok(())
    }

    /// Injects a fault into the process.
    ///
    /// # Errors
    /// Returns an error if the process was not preloaded, or if the file for the fault cannot be written.
    pub fn inject(&self, name: &str, fault: SystemFault) -> io::Result<()> {
        let (file, content) = fault.file();
        fs::write(self.fault_folder(name).join(file), content)
    }

    /// Ends one fault of the process, if it has that fault.
    pub(crate) fn end(&self, name: &str, fault: SystemFault) -> io::Result<()> {
        match fs::remove_file(self.fault_folder(name).join(fault.file().0)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Ends all faults of the process, if it was ever started.
    ///
    /// # Errors
    /// Returns an error if a fault's file cannot be removed.
    pub fn clear(&self, name: &str) -> io::Result<()> {
        let folder = self.fault_folder(name);
        if !folder.exists() {
            return Ok(());
        }
        for entry in fs::read_dir(folder)? {
            fs::remove_file(entry?.path())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_sees_a_wrong_time_until_the_fault_ends() {
        let folder = tempfile::tempdir().unwrap();
        let shim = Shim::build(folder.path()).expect("`cc` compiles the shim");
        let now = || {
            let mut date = Command::new("date");
            date.arg("+%s");
            shim.preload("date", &mut date).unwrap();
            let text = String::from_utf8(date.output().unwrap().stdout).unwrap();
            text.trim().parse::<i64>().unwrap()
        };
        let correct_time = now();
        shim.inject("date", SystemFault::Clock(-3_600_500)).unwrap();
        let shifted_time = now();
        assert!((3_000..4_000).contains(&(correct_time - shifted_time)), "{correct_time} {shifted_time}");
        shim.clear("date").unwrap();
        assert!(now() >= correct_time);
    }
}
