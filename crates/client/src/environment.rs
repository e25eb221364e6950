//! A client from the environment variables that the command `raftmap` uses.

use std::collections::HashMap;
use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::client::Client;
use crate::error::SetupError;
use crate::lists::listed;
use crate::security::{Identity, Security, Tls};

/// More than any certificate or token. Reading stops here if a variable names a device by mistake.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Why [`Client::from_env`] has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EnvError {
    /// A variable is missing or invalid, or its file cannot be read.
    #[error("{0}")]
    Variable(String),
    /// The client cannot connect with these settings.
    #[error(transparent)]
    Setup(#[from] SetupError),
}

impl Client {
    /// Connects to the cluster that the environment names, with the variables of the command `raftmap`:
    ///
    /// | Variable | Meaning |
    /// |---|---|
    /// | `RAFTMAP_ENDPOINTS` | servers, as `host:port`, separated by commas |
    /// | `RAFTMAP_CERTS`, `RAFTMAP_AS` | the folder from `raftmap certs`, and the name of a certificate in it (`client`) |
    /// | `RAFTMAP_CA`, `RAFTMAP_CERT`, `RAFTMAP_KEY` | single files instead |
    /// | `RAFTMAP_TOKEN` or `RAFTMAP_TOKEN_FILE` | a token instead of a certificate |
    /// | `RAFTMAP_INSECURE` | `true`: no TLS |
    /// | `RAFTMAP_TIMEOUT_MS` | the timeout of a call |
    /// | `RAFTMAP_MAP` | the map of the returned client |
    ///
    /// The files are read again for each new connection.
    ///
    /// # Errors
    /// If a variable is missing or invalid, or no server responds in time.
    pub async fn from_env() -> Result<Self, EnvError> {
        // A copy, because the program may change its variables later, for another client.
        let copy = env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"RAFTMAP_"));
        let variables = Variables(copy.collect());
        let Settings { endpoints, security, timeout, map } =
            variables.settings().map_err(EnvError::Variable)?;
        // A pipe can be read only once.
        let is_pipe = |name| variables.path(name).is_ok_and(|path| path.is_some_and(|path| !path.is_file()));
        let has_files = matches!(security, Security::Tls(_))
            && !["RAFTMAP_CA", "RAFTMAP_CERT", "RAFTMAP_KEY", "RAFTMAP_TOKEN_FILE"].into_iter().any(is_pipe);
        let mut builder = Self::builder(endpoints, security).timeout(timeout);
        if has_files {
            builder = builder.reload_tls(move || match variables.security().map_err(io::Error::other)? {
                Security::Tls(tls) => Ok(tls),
                Security::Insecure => Err(io::Error::other("the variables name no files")),
            });
        }
        Ok(builder.connect().await?.map(map))
    }
}

struct Settings {
    endpoints: Vec<String>,
    security: Security,
    timeout: Duration,
    map: String,
}

struct Variables(HashMap<OsString, OsString>);

impl Variables {
    fn get(&self, name: &str) -> Result<Option<String>, String> {
        let text = self.0.get(OsStr::new(name)).cloned().map(OsString::into_string);
        text.transpose().map_err(|_| format!("{name} is not valid UTF-8"))
    }

    fn path(&self, name: &str) -> Result<Option<PathBuf>, String> {
        match self.get(name)? {
            Some(path) if path.is_empty() => Err(format!("{name} is empty: set it to a path, or unset it")),
            path => Ok(path.map(PathBuf::from)),
        }
    }

    fn settings(&self) -> Result<Settings, String> {
        let endpoints = self.get("RAFTMAP_ENDPOINTS")?.unwrap_or_default();
        let endpoints: Vec<_> = listed(&endpoints).map(str::to_owned).collect();
        if endpoints.is_empty() {
            return Err("no servers given: set RAFTMAP_ENDPOINTS to host1:port,host2:port,...".to_owned());
        }
        let timeout = self.get("RAFTMAP_TIMEOUT_MS")?.map(|text| {
            let invalid = |_| format!("RAFTMAP_TIMEOUT_MS must be a whole number, not {text:?}");
            text.trim().parse().map(Duration::from_millis).map_err(invalid)
        });
        Ok(Settings {
            endpoints,
            security: self.security()?,
            timeout: timeout.transpose()?.unwrap_or(crate::DEFAULT_TIMEOUT),
            map: self.get("RAFTMAP_MAP")?.unwrap_or_default(),
        })
    }

    fn is_insecure(&self) -> Result<bool, String> {
        let Some(text) = self.get("RAFTMAP_INSECURE")? else { return Ok(false) };
        match text.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" | "t" | "true" | "on" | "1" => Ok(true),
            "n" | "no" | "f" | "false" | "off" | "0" => Ok(false),
            _ => Err(format!("RAFTMAP_INSECURE must be true or false, not {text:?}")),
        }
    }

    fn token(&self) -> Result<Option<String>, String> {
        let text = match self.path("RAFTMAP_TOKEN_FILE")? {
            // A byte-order mark selects the UTF-16 that PowerShell writes.
            Some(path) => Some(encoding_rs::UTF_8.decode(&read(&path, None)?).0.into_owned()),
            None => self.get("RAFTMAP_TOKEN")?,
        };
        // In the output of `raftmap token`, instructions follow the token.
        let first =
            |text: String| listed(&text).next().map(str::to_owned).ok_or("the token is empty".to_owned());
        text.map(first).transpose()
    }

    fn security(&self) -> Result<Security, String> {
        let (token, name) = (self.token()?, self.get("RAFTMAP_AS")?);
        match (self.is_insecure()?, &token, &name) {
            (true, None, _) => return Ok(Security::Insecure),
            (true, Some(_), _) => {
                return Err("RAFTMAP_INSECURE cannot be used with a token, which would be sent unencrypted"
                    .to_owned());
            }
            (false, Some(_), Some(_)) => {
                return Err(
                    "both a token and a certificate (RAFTMAP_AS) are given: unset one of them".to_owned()
                );
            }
            (false, ..) => {}
        }
        let (folder, name) = (self.path("RAFTMAP_CERTS")?, name.as_deref().unwrap_or("client"));
        let in_folder = |file: String| folder.as_ref().map(|folder| folder.join(file));
        let ca = self.path("RAFTMAP_CA")?.or(in_folder("ca.pem".to_owned())).ok_or(
            "no certificates given: set RAFTMAP_CERTS and RAFTMAP_AS, or RAFTMAP_CA, RAFTMAP_CERT and RAFTMAP_KEY; for \
             servers started with --insecure, set RAFTMAP_INSECURE=true",
        )?;
        let files = match (self.path("RAFTMAP_CERT")?, self.path("RAFTMAP_KEY")?) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) if token.is_some() => None,
            (None, None) => in_folder(format!("{name}.pem")).zip(in_folder(format!("{name}.key"))),
            _ => return Err("RAFTMAP_CERT and RAFTMAP_KEY belong together: set both".to_owned()),
        };
        let read = |path: PathBuf| read(&path, folder.as_deref());
        let identity = match files {
            Some((certificate, key)) => Some(Identity { certificate: read(certificate)?, key: read(key)? }),
            None => None,
        };
        Ok(Security::Tls(Tls { ca: read(ca)?, identity, token }))
    }
}

fn read(path: &Path, certs: Option<&Path>) -> Result<Vec<u8>, String> {
    let mut content = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut content));
    read.map(|_| content).map_err(|error| {
        let hint = match certs.map(certificate_names).unwrap_or_default().join(", ") {
            names if names.is_empty() => names,
            names => format!("; set RAFTMAP_AS to one of: {names}"),
        };
        format!("cannot read {}: {error}{hint}", path.display())
    })
}

/// The names of the clients and operators whose keys are in a certificate folder.
pub fn certificate_names(folder: &Path) -> Vec<String> {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    let stems = files.filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".key")?.to_owned()));
    let mut names: Vec<String> = stems.filter(|stem| stem != "ca" && !stem.starts_with("node-")).collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(folder: &Path, variables: &str) -> Result<Settings, String> {
        let variables = variables.replace("DIR", folder.to_str().unwrap());
        let pairs = variables.split('|').filter_map(|variable| variable.split_once('='));
        // Reversed, so that the first value of a name counts.
        let pairs = pairs.rev().map(|(name, value)| (format!("RAFTMAP_{name}").into(), value.into()));
        Variables(pairs.collect()).settings()
    }

    fn folder() -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        for name in ["ca.pem", "app.pem", "app.key", "node-1.key"] {
            fs::write(folder.path().join(name), name).unwrap();
        }
        let token = "\u{feff}secret\r\nAdd this";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| token.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
        fs::write(folder.path().join("token"), utf16(u16::to_le_bytes)).unwrap();
        fs::write(folder.path().join("big-endian"), utf16(u16::to_be_bytes)).unwrap();
        fs::write(folder.path().join("utf-8"), token).unwrap();
        folder
    }

    #[test]
    fn variables_choose_servers_and_credentials() {
        let folder = folder();
        let plain = settings(folder.path(), "ENDPOINTS= a:1; b:2,|INSECURE=True|TIMEOUT_MS=5|MAP=m").unwrap();
        assert_eq!(
            (plain.endpoints.join(","), plain.timeout.as_millis(), &*plain.map),
            ("a:1,b:2".into(), 5, "m")
        );
        assert!(matches!(plain.security, Security::Insecure));
        for (variables, key, token) in [
            ("CERTS=DIR|AS=app", Some("app.key"), None),
            ("CA=DIR/ca.pem|CERT=DIR/app.pem|KEY=DIR/node-1.key", Some("node-1.key"), None),
            ("CERTS=DIR|TOKEN_FILE=DIR/token", None, Some("secret")),
            ("CERTS=DIR|TOKEN_FILE=DIR/big-endian", None, Some("secret")),
            ("CERTS=DIR|TOKEN_FILE=DIR/utf-8", None, Some("secret")),
            ("CERTS=DIR|TOKEN=secret\n", None, Some("secret")),
        ] {
            let found = settings(folder.path(), &format!("ENDPOINTS=a:1|{variables}")).unwrap();
            let Security::Tls(tls) = found.security else { panic!("{variables}: no TLS") };
            assert_eq!(tls.ca, b"ca.pem");
            assert_eq!(tls.identity.map(|it| it.key), key.map(Vec::from), "{variables}");
            assert_eq!(tls.token.as_deref(), token, "{variables}");
        }
    }

    #[test]
    fn a_mistake_names_its_variable() {
        let folder = folder();
        for (variables, part) in [
            ("ENDPOINTS= ", "set RAFTMAP_ENDPOINTS"),
            ("", "set RAFTMAP_INSECURE=true"),
            ("INSECURE=maybe", "RAFTMAP_INSECURE must be true or false"),
            ("INSECURE=1|TOKEN=secret", "sent unencrypted"),
            ("INSECURE=1|TIMEOUT_MS=1s", "RAFTMAP_TIMEOUT_MS must be a whole number"),
            ("CERTS=", "RAFTMAP_CERTS is empty"),
            ("CERTS=DIR", "set RAFTMAP_AS to one of: app"),
            ("CERTS=DIR|KEY=DIR/app.key", "belong together"),
            ("CERTS=DIR|AS=app|TOKEN=secret", "unset one of them"),
        ] {
            let error = settings(folder.path(), &format!("{variables}|ENDPOINTS=a:1")).err().unwrap();
            assert!(error.contains(part), "{variables}: {error}");
        }
    }
}
