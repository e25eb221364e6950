//! The password and the encryption of the Redis port, for `raftmap serve` and `raftmap dev`.

use std::env;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use raftmap_node::renewed;
use raftmap_redis::RedisPassword;

use crate::exit::Failure;
use crate::io::text::read_text;

/// It is no option, because those appear in the list of processes, in the help and in `raftmap config check`.
pub(super) const PASSWORD_VARIABLE: &str = "RAFTMAP_REDIS_PASSWORD";

/// Less than a client may send before it is authenticated.
const PASSWORD_BYTES_MAX: usize = 4096;

#[derive(Args)]
pub(crate) struct RedisAccessArgs {
    /// File with the password of Redis clients, for all databases; it is reloaded when it changes. Or set the password in RAFTMAP_REDIS_PASSWORD
    #[arg(long, env = "RAFTMAP_REDIS_PASSWORD_FILE", value_name = "FILE", help_heading = "Security")]
    pub(super) redis_password_file: Option<PathBuf>,

    /// Serve Redis clients without TLS, as `raftmap dev` always does; other ports keep it. Beyond loopback, this requires a password or users
    #[arg(long, help_heading = "Security")]
    pub(super) redis_plaintext: bool,
}

impl RedisAccessArgs {
    pub(crate) fn has_password(&self) -> bool {
        self.redis_password_file.is_some() || env::var_os(PASSWORD_VARIABLE).is_some()
    }

    /// Checks that a port without TLS and without users is not open to the network.
    pub(crate) fn check_protects(&self, address: SocketAddr) -> Result<(), Failure> {
        if address.ip().is_loopback() || self.has_password() {
            return Ok(());
        }
        Err(Failure::Usage(format!(
            "anyone who can connect to {address} could read and write all Redis databases: set a password with \
             --redis-password-file FILE or {PASSWORD_VARIABLE}"
        )))
    }

    /// Reads the password once.
    pub(super) fn read_password(&self) -> Result<Option<String>, Failure> {
        match (&self.redis_password_file, env::var_os(PASSWORD_VARIABLE)) {
            (None, None) => Ok(None),
            (Some(path), None) => read(path).map(Some),
            (None, Some(text)) => {
                let password = text.to_str().map_or_else(|| Err("is not in UTF-8".to_owned()), parse);
                password.map(Some).map_err(|fault| Failure::Usage(format!("{PASSWORD_VARIABLE} {fault}")))
            }
            (Some(_), Some(_)) => Err(Failure::Usage(format!(
                "both --redis-password-file and {PASSWORD_VARIABLE} are set: remove one"
            ))),
        }
    }

    /// The password, which follows the changes of its file. Needs a tokio runtime.
    pub(crate) fn password(&self) -> Result<Option<RedisPassword>, Failure> {
        let Some(password) = self.read_password()? else { return Ok(None) };
        if password.trim() != password {
            tracing::warn!("the Redis password starts or ends with a space, which clients must send, too");
        }
        // A pipe can be read only once.
        Ok(Some(match self.redis_password_file.clone().filter(|path| path.is_file()) {
            Some(path) => {
                RedisPassword::reloaded(renewed::of_files("Redis password", vec![path.clone()], move || {
                    read(&path)
                })?)
            }
            None => RedisPassword::new(password),
        }))
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    let text = read_text(path).map_err(|error| Failure::io("read the Redis password from", path, &error))?;
    parse(&text).map_err(|fault| Failure::Failed(format!("the Redis password in {} {fault}", path.display())))
}

/// Removes what editors add, also from a variable, which is often filled from a file. The error never repeats the text.
fn parse(text: &str) -> Result<String, String> {
    let password = text.trim_start_matches('\u{feff}').trim_matches(['\r', '\n']);
    if password.trim().is_empty() {
        Err("is empty: set a password, or remove the setting".to_owned())
    } else if password.contains(char::is_control) {
        Err("has several lines or control characters: write only the password, on one line".to_owned())
    } else if password.len() > PASSWORD_BYTES_MAX {
        Err(format!("is longer than {PASSWORD_BYTES_MAX} bytes"))
    } else {
        Ok(password.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        read(file.path()).map_err(|failure| failure.to_string())
    }

    #[test]
    fn a_password_is_the_same_however_it_was_saved() {
        let password = "grüner Tee#1 ";
        for (start, end) in [("", ""), ("", "\n"), ("", "\r"), ("", "\n\n"), ("\u{feff}", "\r\n")] {
            let text = format!("{start}{password}{end}");
            assert_eq!(parse(&text).unwrap(), password);
            let marked = format!("\u{feff}{password}{end}");
            let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.into_bytes(), little, big] {
                assert_eq!(saved(&bytes).unwrap(), password, "{bytes:?}");
            }
        }
    }

    #[test]
    fn other_files_are_refused_without_showing_them() {
        let long = "secret".repeat(1000);
        for (bytes, expected) in [
            (&b""[..], "is empty"),
            (b"\xef\xbb\xbf \r\n", "is empty"),
            (b"# Redis\nsecret\n", "several lines"),
            (b"secret\xe9", "save the file as UTF-8"),
            (b"s\0e\0c\0r\0e\0t\0", "save the file as UTF-8"),
            (long.as_bytes(), "longer than"),
        ] {
            let error = saved(bytes).unwrap_err();
            assert!(error.contains(expected) && !error.contains("secret"), "{error}");
        }
    }
}
