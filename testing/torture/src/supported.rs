//! Determines which faults this machine supports.

use std::io;
use std::process::{Command, Stdio};

use crate::nemesis::Class;
use crate::volumes;

/// The supported faults.
#[derive(Clone, Debug)]
pub struct SupportedFaults {
    /// The shim is the preloaded library for disk and clock faults.
    missing_for_shim: Option<String>,
    /// Volumes are disk images.
    missing_for_volumes: Option<String>,
    missing_for_proxies: Option<String>,
    on_hosts: bool,
}

impl SupportedFaults {
    /// Checks this machine, for servers with or without network namespaces.
    pub fn detect(namespaces: bool) -> Self {
        let missing_for_shim = if is_installed("cc") { None } else { Some("a C compiler (`cc`)".to_owned()) };
        let missing_for_volumes = if !rustix::process::geteuid().is_root() {
            Some("root, to mount disk images".to_owned())
        } else if !is_installed("mkfs.xfs") {
            Some("mkfs.xfs (the package xfsprogs)".to_owned())
        } else {
            tempfile::tempdir()
                .and_then(|folder| volumes::probe(folder.path()))
                .err()
                .map(|error| error.to_string())
        };
        let missing_for_proxies = namespaces.then(|| "proxies: run without --namespaces".to_owned());
        Self { missing_for_shim, missing_for_volumes, missing_for_proxies, on_hosts: false }
    }

    /// Selects the faults of a run on hosts.
    #[must_use]
    pub fn on_hosts(self) -> Self {
        Self { on_hosts: true, ..self }
    }

    /// Excludes disk images, which are too small for a soak run.
    #[must_use]
    pub fn without_volumes(self) -> Self {
        Self { missing_for_volumes: Some("disk images, which are too small for this".to_owned()), ..self }
    }

    pub(crate) fn shim(&self) -> bool {
        self.missing_for_shim.is_none()
    }

    /// Whether disk images can be used.
    pub fn volumes(&self) -> bool {
        self.missing_for_volumes.is_none()
    }

    /// What a kind of fault requires, if that is missing.
    pub fn missing(&self, class: Class) -> Option<&str> {
        match class {
            _ if self.on_hosts && !class.works_on_hosts() => Some("a run without --hosts"),
            _ if !self.on_hosts && class.needs_hosts() => Some("--hosts"),
            Class::SlowFollowers => self.missing_for_shim.as_deref(),
            Class::DiskCopy | Class::Rollback => self.missing_for_volumes.as_deref(),
            Class::Loss | Class::Delay | Class::Bandwidth | Class::BlackHole | Class::Firewall => None,
            Class::NameServers | Class::LargeValues | Class::BulkLoad => None,
            Class::SlowDisk | Class::BadReads | Class::SlowApplying | Class::DiskError | Class::Clock => {
                self.missing_for_shim.as_deref()
            }
            Class::FullDisk | Class::SmallDisk | Class::Power => self.missing_for_volumes.as_deref(),
            Class::SlowLinks | Class::Disconnect | Class::Twins => self.missing_for_proxies.as_deref(),
            Class::Kill | Class::Pause | Class::Partition | Class::OneWay | Class::Members => None,
        }
    }
}

fn is_installed(program: &str) -> bool {
    let status = Command::new(program).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
    !matches!(status, Err(error) if error.kind() == io::ErrorKind::NotFound)
}
