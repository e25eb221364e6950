//! Determines which faults this machine supports.

use std::io;
use std::process::{Command, Stdio};

use crate::nemesis::Class;
use crate::volumes;

/// The supported faults.
#[derive(Clone, Debug)]
pub struct SupportedFaults {
    /// What is missing to preload the library for disk and clock faults, if anything.
    no_shim: Option<String>,
    /// What is missing to use disk images, if anything.
    no_volumes: Option<String>,
    /// Why there are no proxies between the servers.
    no_proxies: Option<String>,
}

impl SupportedFaults {
    /// Checks this machine, for servers with or without network namespaces.
    pub fn detect(namespaces: bool) -> Self {
        let no_shim = if is_installed("cc") { None } else { Some("a C compiler (`cc`)".to_owned()) };
        let no_volumes = if !rustix::process::geteuid().is_root() {
            Some("root, to mount disk images".to_owned())
        } else if !is_installed("mkfs.xfs") {
            Some("mkfs.xfs (the package xfsprogs)".to_owned())
        } else {
            tempfile::tempdir()
                .and_then(|folder| volumes::probe(folder.path()))
                .err()
                .map(|error| error.to_string())
        };
        let no_proxies = namespaces.then(|| "proxies: run without --namespaces".to_owned());
        Self { no_shim, no_volumes, no_proxies }
    }

    /// Excludes disk images, which are too small for a soak run.
    #[must_use]
    pub fn without_volumes(self) -> Self {
        Self { no_volumes: Some("disk images, which are too small for this".to_owned()), ..self }
    }

    pub(crate) fn shim(&self) -> bool {
        self.no_shim.is_none()
    }

    /// Whether disk images can be used.
    pub fn volumes(&self) -> bool {
        self.no_volumes.is_none()
    }

    /// What a kind of fault requires, if that is missing.
    pub fn missing(&self, class: Class) -> Option<&str> {
        match class {
            Class::SlowDisk | Class::DiskError | Class::Clock => self.no_shim.as_deref(),
            Class::FullDisk | Class::Power => self.no_volumes.as_deref(),
            Class::SlowLinks | Class::Disconnect => self.no_proxies.as_deref(),
            Class::Kill | Class::Pause | Class::Partition | Class::OneWay | Class::Members => None,
        }
    }
}

fn is_installed(program: &str) -> bool {
    let status = Command::new(program).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
    !matches!(status, Err(error) if error.kind() == io::ErrorKind::NotFound)
}
