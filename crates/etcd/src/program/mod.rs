//! A server in place of the program `etcd`: with its command line, its certificates and its data directory.
//!
//! | module | contents |
//! |---|---|
//! | `flags`, `given`, `yaml`, `values` | what each flag does, and how the command line, variables and a file set it |
//! | `settings` | the checked settings |
//! | `rotation` | the limits of a log file |
//! | `tls`, `verify`, `lenient` | etcd's kind of trust |
//! | `directory` | the data directory |
//! | `found`, `join`, `convert`, `force` | four ways to a data directory: a new cluster, a running one, etcd's files, or a survivor's |
//! | `listen`, `starting`, `server`, `tasks` | what a node needs before it starts, its ports, and their work in the background |

mod convert;
mod directory;
mod flags;
mod force;
mod found;
mod given;
#[cfg(test)]
mod guards;
mod join;
mod lenient;
mod listen;
mod misplaced;
mod rotation;
mod server;
mod settings;
mod starting;
mod tasks;
mod tls;
mod values;
mod verify;
mod yaml;

use std::fs::File;
use std::io::Read;

pub use self::directory::{DATA_DIRECTORY, mark_as_used};
pub use self::flags::OtherFlag;
use self::given::Given;
pub use self::join::PrepareError;
pub use self::rotation::Rotation;
pub use self::server::{Ports, Prepared, Stopped};
pub use self::settings::{LogOutput, Logs, Settings};
use crate::shared::ETCD_VERSION;

/// What the program is asked to do.
pub enum Invocation {
    /// Print this description of etcd's flags, and exit.
    Help(String),
    /// Print these versions, and exit.
    Version(String),
    /// Run a server.
    Serve(Box<Settings>),
}

impl Invocation {
    /// Reads the arguments after the program's name, the environment, and the file that they may name. The values
    /// of `others` are passed on in [`Settings::other_flags`].
    ///
    /// # Errors
    /// Fails with a message that names the wrong setting.
    pub fn read(
        arguments: &[String],
        variables: &[(String, String)],
        others: &[OtherFlag<'_>],
    ) -> Result<Self, String> {
        let mut given = Given::of_arguments(arguments, others)?;
        if given.is_on("help") || given.is_on("h") {
            return Ok(Self::Help(flags::help()));
        }
        if given.is_on("version") {
            // Installers read the first line.
            return Ok(Self::Version(format!(
                "etcd Version: {ETCD_VERSION}\nraftmap Version: {}\n",
                raftmap_node::VERSION
            )));
        }
        given.add_variables(variables)?;
        if let Some(path) = given.text("config-file") {
            let mut bytes = Vec::new();
            let read = File::open(path)
                .and_then(|file| file.take(yaml::BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
            read.map_err(|error| format!("cannot read {path}: {error}"))?;
            let of_file = yaml::parse(&bytes).map_err(|reason| format!("{path}: {reason}"))?;
            given = given.replaced_by(of_file)?;
        }
        Settings::of(given).map(|settings| Self::Serve(Box::new(settings)))
    }
}

/// Reads any bytes as arguments, one in each line, and as a configuration file.
pub fn fuzz_settings(bytes: &[u8]) {
    let arguments: Vec<_> = String::from_utf8_lossy(bytes).lines().map(str::to_owned).collect();
    for given in [Given::of_arguments(&arguments, &[]), yaml::parse(bytes)] {
        let _refused = given.and_then(Settings::of);
    }
}
