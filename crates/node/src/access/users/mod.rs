//! Users and roles: the users file defines who may read and write which keys.
//!
//! ```toml
//! # A role allows keys by their prefix; "" allows all keys.
//! [roles.shop]
//! read = ["orders/", "prices/"]
//! write = ["orders/"]
//!
//! # In the map "carts", it may read and write all keys. "*" stands for all maps that are not named.
//! [roles.shop.maps.carts]
//! read = [""]
//! write = [""]
//!
//! # For etcd's clients. "*" does not include their map.
//! [roles.shop.etcd]
//! read = ["/shop/"]
//!
//! [roles.keeper]
//! admin = true                          # may change the cluster and take backups
//!
//! # A user presents one of these tokens, or a client certificate with this name.
//! [users.till-1]
//! roles = ["shop"]
//! tokens = ["sha256:9f86d0..."]         # as `raftmap token` prints it
//! ```
//!
//! A prefix that is not text is written as `{ hex = "00ff" }`. The file contains no secrets: a token has 256 random
//! bits, and the file has only its hash. Each server has its own file and reloads it when it changes
//! ([`crate::renewed`]). Rights are managed by operators, like certificates, and are not stored in the map that they
//! protect.
//!
//! Rights are checked only by the server that receives a request. The leader does not check requests that a follower
//! forwards.

mod file;
mod prefixes;
mod remarks;
mod rights;
mod token;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::digest;
use bytes::Bytes;
use data_encoding::HEXLOWER_PERMISSIVE;
use raftmap_state::{MAP_NAME_CHARS_MAX, MapName};
use tokio::sync::watch;
use tracing::{info, warn};

use self::file::{File, HexEntry, MapEntry, OTHER_MAPS, PrefixEntry, RoleEntry, UserEntry};
use crate::access::renewed;
use crate::text;
use crate::tls::identity::{NameError, check_name};

pub use prefixes::Prefixes;
pub use remarks::Remarks;
pub use rights::{MapRights, Rights};
pub use token::{NewTokenError, Token, TokenError, TokenHash};

/// Maximum size of the users file.
pub const FILE_BYTES_MAX: u64 = 4 << 20;

/// Maximum number of tokens of a user. It suffices to replace a token while the previous one is in use, or to give
/// separate tokens to several machines.
pub const TOKENS_MAX: usize = 16;

/// The users and their rights.
#[derive(Clone, Debug, Default)]
pub struct Users {
    users: BTreeMap<String, User>,
    fingerprint: u64,
    remarks: Remarks,
}

#[derive(Clone, Debug)]
struct User {
    rights: Arc<Rights>,
    tokens: Vec<TokenHash>,
}

/// Why a users file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum UsersError {
    /// The file cannot be read.
    #[error("{}: {error}", .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The file is larger than [`FILE_BYTES_MAX`].
    #[error("{} is larger than {FILE_BYTES_MAX} bytes", .path.display())]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// The number of bytes that were read.
        bytes: u64,
    },
    /// The content is invalid. The message omits anything that may be the secret part of a token.
    #[error("{}: {}", .path.display(), token::without_secrets(&.fault.to_string()))]
    Fault {
        /// The file.
        path: PathBuf,
        /// The cause.
        fault: Fault,
    },
}

/// An error in a users file.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// The file contains a token in place of its hash. The message does not repeat it.
    #[error(
        "line {line} contains a token: write its hash instead, as `raftmap token` prints it, and give the token only to its user"
    )]
    TokenItself {
        /// The line, starting at 1.
        line: usize,
    },
    /// Invalid TOML, or an unknown field. The message does not repeat values.
    #[error("{0}")]
    Syntax(String),
    /// The name of a user or role is invalid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// A user has a role that is not defined.
    #[error("user {user} has the role {role}, but there is no {}", table("roles", .role))]
    NoSuchRole {
        /// The user.
        user: String,
        /// The role.
        role: String,
    },
    /// A prefix is not valid hexadecimal.
    #[error("role {role}: {hex:?} is not an even number of hexadecimal digits")]
    Hex {
        /// The role.
        role: String,
        /// The text in the file.
        hex: String,
    },
    /// The name of a map is invalid.
    #[error(
        "role {role}: {name:?} is not the name of a map: use 1 to {MAP_NAME_CHARS_MAX} characters without spaces at \
         the start or end; `read` and `write` of the role itself are for the default map"
    )]
    Map {
        /// The role.
        role: String,
        /// The text in the file.
        name: String,
    },
    /// A token hash is invalid.
    #[error("user {user}: {error}")]
    Token {
        /// The user.
        user: String,
        /// The cause.
        error: TokenError,
    },
    /// An error in a user or a role, with its line.
    #[error("line {line}: {fault}")]
    At {
        /// The first line of its table, starting at 1.
        line: usize,
        /// The cause.
        fault: Box<Fault>,
    },
    /// A user has too many tokens.
    #[error("user {user} has {count} tokens, the limit is {TOKENS_MAX}")]
    Tokens {
        /// The user.
        user: String,
        /// The number of tokens.
        count: usize,
    },
}

impl Users {
    /// Reads the users file at `path`.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or is invalid.
    pub fn load(path: &Path) -> Result<Self, UsersError> {
        let failed = |error| UsersError::Io { path: path.to_owned(), error };
        let mut bytes = Vec::new();
        // The size is checked while reading: the file may grow meanwhile, or may not be a regular file.
        let file = fs::File::open(path).map_err(failed)?;
        let mode = file.metadata().map_err(failed)?.permissions().mode();
        file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(failed)?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(UsersError::TooLarge { path: path.to_owned(), bytes: bytes.len() as u64 });
        }
        let text = text::decode(&bytes)
            .map_err(|error| failed(io::Error::new(io::ErrorKind::InvalidData, error)))?;
        let mut users =
            Self::parse(&text).map_err(|fault| UsersError::Fault { path: path.to_owned(), fault })?;
        users.fingerprint = fingerprint(&bytes);
        if mode & 0o002 != 0 {
            let warning = "every account on this machine can change the users file, and so grant permissions: \
                           run `chmod o-w` on it";
            users.remarks.warnings.push(warning.to_owned());
        }
        Ok(users)
    }

    /// Returns the users in `path`, and updates them when the file changes. The log shows warnings for each version.
    /// Needs a tokio runtime.
    ///
    /// # Errors
    /// Fails if the current file cannot be used.
    pub fn of_file(path: &Path) -> Result<watch::Receiver<Arc<Self>>, UsersError> {
        let file = path.to_owned();
        renewed::of_files("users", vec![file.clone()], move || {
            let users = Self::load(&file);
            users.inspect(|users| users.log_loaded(&file)).map(Arc::new)
        })
    }

    /// Logs the new users file and its warnings.
    fn log_loaded(&self, file: &Path) {
        let (file, fingerprint) = (file.display(), self.fingerprint());
        info!(%file, count = self.count(), fingerprint, "loaded the users file");
        self.remarks.notes.iter().for_each(|note| info!(%file, "{note}"));
        self.remarks.warnings.iter().for_each(|warning| warn!(%file, "{warning}"));
        metrics::gauge!("raftmap_users_fingerprint").set(self.fingerprint as f64);
    }

    /// Parses the text of a users file.
    ///
    /// # Errors
    /// Fails if the text is invalid.
    pub fn parse(text: &str) -> Result<Self, Fault> {
        if let Some(line_index) = text.lines().position(|line| line.contains(token::PREFIX)) {
            return Err(Fault::TokenItself { line: line_index + 1 });
        }
        let file: File = toml::from_str(text).map_err(|error| Fault::syntax(text, &error))?;
        let remarks = Remarks::of(&file);
        let mut roles = BTreeMap::new();
        for (name, entry) in file.roles {
            let rights = rights(&name, entry).map_err(|fault| fault.in_table(text, "roles", &name))?;
            roles.insert(name, rights);
        }
        let mut users = BTreeMap::new();
        for (name, entry) in file.users {
            let user =
                User::new(&name, entry, &roles).map_err(|fault| fault.in_table(text, "users", &name))?;
            users.insert(name, user);
        }
        Ok(Self { users, fingerprint: fingerprint(text.as_bytes()), remarks })
    }

    /// The rights of the user with this name, for clients with a certificate. `None`: there is no such user.
    pub(crate) fn rights_of(&self, name: &str) -> Option<&Arc<Rights>> {
        self.users.get(name).map(|user| &user.rights)
    }

    /// The rights of the user with this token. `None`: the token is invalid. The time that this takes can at most
    /// reveal whether a user exists, but nothing about tokens.
    pub(crate) fn rights_of_token(&self, name: &str, hash: &TokenHash) -> Option<&Arc<Rights>> {
        let user = self.users.get(name)?;
        // All tokens are compared, even after a match.
        let matching = user.tokens.iter().filter(|token| token.is(hash)).count();
        (matching > 0).then_some(&user.rights)
    }

    /// The number of users.
    pub fn count(&self) -> usize {
        self.users.len()
    }

    /// Identifies the version of the file, to compare servers: the first 12 digits of its `sha256sum`.
    pub fn fingerprint(&self) -> String {
        format!("{:012x}", self.fingerprint)
    }

    /// Notes and warnings about the file.
    #[doc(hidden)]
    pub fn remarks(&self) -> &Remarks {
        &self.remarks
    }
}

/// The first 48 bits of the file's SHA-256, which fit into a metric.
fn fingerprint(file: &[u8]) -> u64 {
    let digest = digest::digest(&digest::SHA256, file);
    digest.as_ref().iter().take(6).fold(0, |bits, byte| (bits << 8) | u64::from(*byte))
}

/// The table header of a user or role. TOML requires quotes for a name that contains a dot.
pub fn table(kind: &str, name: &str) -> String {
    let is_bare = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    if is_bare { format!("[{kind}.{name}]") } else { format!("[{kind}.{name:?}]") }
}

impl Fault {
    fn syntax(file: &str, error: &toml::de::Error) -> Self {
        let before = error.span().map_or(0, |span| span.start).min(file.len());
        let line = 1 + file.as_bytes()[..before].iter().filter(|byte| **byte == b'\n').count();
        let mut reason = match error.message().rsplit_once(", expected ") {
            // The value in the file may be a secret.
            Some((found, expected)) if found.starts_with("invalid ") => format!("expected {expected}"),
            _ => error.message().to_owned(),
        };
        let head = file.lines().nth(line - 1).unwrap_or_default().trim_start();
        if reason.starts_with("unknown field") && head.starts_with('[') && head.matches('.').count() > 1 {
            reason.push_str("; put a name that contains a dot in quotes: [users.\"a.b\"]");
        }
        if let Some(hint) = text::lookalike(head) {
            reason.push_str(&format!("; {hint}"));
        }
        Self::Syntax(format!("line {line}: {reason}"))
    }

    /// Adds the line of the table, if it can be found.
    fn in_table(self, text: &str, kind: &str, name: &str) -> Self {
        let head = table(kind, name);
        match text.lines().position(|line| line.trim_start().starts_with(&head)) {
            Some(line_index) => Self::At { line: line_index + 1, fault: Box::new(self) },
            None => self,
        }
    }
}

fn rights(role: &str, entry: RoleEntry) -> Result<Rights, Fault> {
    check_name(role)?;
    let of_map = |read, write| -> Result<_, Fault> {
        Ok(MapRights::new(prefixes(role, read)?, prefixes(role, write)?))
    };
    let default = of_map(entry.read, entry.write)?;
    let (mut maps, mut others) = (BTreeMap::new(), MapRights::default());
    for (name, MapEntry { read, write }) in entry.maps {
        let rights = of_map(read, write)?;
        if name == OTHER_MAPS {
            others = rights;
            continue;
        }
        let map = MapName::new(&name).ok().filter(|map| !map.is_default());
        maps.insert(map.ok_or_else(|| Fault::Map { role: role.to_owned(), name })?, rights);
    }
    if let Some(MapEntry { read, write }) = entry.etcd {
        maps.entry(MapName::versioned()).or_default().add(&of_map(read, write)?);
    }
    Ok(Rights::new(default, maps, others, entry.admin))
}

impl User {
    fn new(name: &str, entry: UserEntry, roles: &BTreeMap<String, Rights>) -> Result<Self, Fault> {
        check_name(name)?;
        let mut rights = Rights::none();
        for role in entry.roles {
            let Some(more) = roles.get(&role) else {
                return Err(Fault::NoSuchRole { user: name.to_owned(), role });
            };
            rights.add(more);
        }
        let count = entry.tokens.len();
        if count > TOKENS_MAX {
            return Err(Fault::Tokens { user: name.to_owned(), count });
        }
        let hash = |text: String| text.parse().map_err(|error| Fault::Token { user: name.to_owned(), error });
        let tokens = entry.tokens.into_iter().map(hash).collect::<Result<_, _>>()?;
        Ok(Self { rights: Arc::new(rights), tokens })
    }
}

fn prefixes(role: &str, entries: Vec<PrefixEntry>) -> Result<Prefixes, Fault> {
    let prefix = |entry| match entry {
        PrefixEntry::Text(text) => Ok(Bytes::from(text)),
        PrefixEntry::Hex(HexEntry { hex }) => match HEXLOWER_PERMISSIVE.decode(hex.as_bytes()) {
            Ok(bytes) => Ok(Bytes::from(bytes)),
            Err(_) => Err(Fault::Hex { role: role.to_owned(), hex }),
        },
    };
    entries.into_iter().map(prefix).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(text: &str) -> String {
        Users::parse(text).unwrap_err().to_string()
    }

    #[test]
    fn a_user_has_the_rights_of_all_its_roles() {
        let token = Token::generate("till-1").unwrap();
        let users = Users::parse(&format!(
            "[roles.shop]\nread = [\"orders/\", \"prices/\"]\nwrite = [\"orders/\"]\n\
             [roles.counters]\nwrite = [{{ hex = \"00fF\" }}]\n\
             [users.till-1]\nroles = [\"shop\", \"counters\"]\ntokens = [\"{}\"]\n\
             [users.nobody]\nroles = []\n",
            token.hash()
        ))
        .unwrap();
        assert_eq!(users.count(), 2);
        let rights = users.rights_of("till-1").unwrap();
        assert!(rights.in_map(&MapName::default()).read().contains(b"prices/7"));
        assert!(!rights.in_map(&MapName::default()).write().contains(b"prices/7"));
        assert!(rights.in_map(&MapName::default()).write().contains(&[0, 0xff, 3]));
        assert!(!rights.admin());
        assert_eq!(users.rights_of_token("till-1", &token.hash()), Some(rights));
        assert_eq!(users.rights_of_token("nobody", &token.hash()), None);
        assert_eq!(users.rights_of_token("till-1", &Token::generate("till-1").unwrap().hash()), None);
        assert!(!users.rights_of("nobody").unwrap().in_map(&MapName::default()).read().contains(b"x"));
        assert!(users.rights_of("unknown").is_none());
    }

    #[test]
    fn errors_name_their_cause() {
        assert!(fault("[users.a]\nroles = [\"x\"]").contains("no [roles.x]"));
        assert!(fault("[users.a]\nrole = [\"x\"]").contains("role"));
        assert!(fault("[user.a]\nroles = []").contains("unknown field `user`"));
        assert!(fault("[users.\"a b\"]\nroles = []").contains("\"a b\" is not a valid name"));
        assert!(fault("[roles.r]\nread = [{ hex = \"0\" }]").contains("even number"));
        assert!(fault("[roles.r]\nread = [7]").contains("a prefix must be a string"));
        assert!(fault("[users.a]\nroles = []\ntokens = [\"secret\"]").contains("sha256:"));
        let many = vec!["\"x\""; 17].join(",");
        assert!(fault(&format!("[users.a]\nroles = []\ntokens = [{many}]")).contains("has 17 tokens"));
    }

    #[test]
    fn errors_do_not_reveal_a_token_in_the_file() {
        let token = Token::generate("a").unwrap();
        let message = fault(&format!("[users.a]\nroles = []\ntokens = \"{}\"", token.secret_text()));
        assert!(message.contains("line 3") && !message.contains(token.secret_text()), "{message}");
    }

    /// This applies to any position in the file, and also to a part of a token.
    #[test]
    fn errors_do_not_reveal_the_secret_part_of_a_token() {
        let token = Token::generate("a").unwrap();
        let secret = token.secret_text().rsplit('~').next().unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, line) in [
            (format!("[users.a]\nroles = []\ntokens = \"{secret}\""), "line 3: expected a sequence"),
            (format!("[users.a]\nroles = []\ntokens = \"{}\"", &secret[..20]), "line 3: expected a sequence"),
            (format!("[users.a]\nroles = []\ntokens = [\"{secret}\"]"), "user a: a token hash is"),
            (format!("[users.a]\nroles = []\ntokens = [{secret}]"), "line 3: "),
            (format!("[users.a]\nroles = []\n{secret} = 1"), "line 3: unknown field `(hidden)`"),
            (format!("[users.a]\nroles = [\"{secret}\"]"), "has the role (hidden), but"),
        ] {
            fs::write(file.path(), &text).unwrap();
            let message = Users::load(file.path()).unwrap_err().to_string();
            assert!(message.contains(line) && !message.contains(&secret[..20]), "{text}: {message}");
        }
    }

    #[test]
    fn a_name_with_a_dot_needs_quotes() {
        assert_eq!(table("users", "till-1"), "[users.till-1]");
        let text = format!("{}\nroles = []", table("users", "import.1"));
        assert!(Users::parse(&text).unwrap().rights_of("import.1").is_some(), "{text}");
        assert!(fault("[users.import.1]\nroles = []").contains("in quotes"));
        assert!(fault("[users.a]\nroles = [\"x.y\"]").ends_with("there is no [roles.\"x.y\"]"));
    }

    #[test]
    fn the_fingerprint_is_a_prefix_of_the_sha256sum() {
        assert_eq!(Users::parse("").unwrap().fingerprint(), "e3b0c44298fc");
        assert_ne!(Users::parse("\n").unwrap().fingerprint(), "e3b0c44298fc");
    }

    /// A file grants the same rights in each encoding, or is rejected with a reason.
    #[test]
    fn a_file_means_the_same_in_each_encoding() {
        let token = Token::generate("ann").unwrap();
        let hash = token.hash().to_string();
        let clean = format!(
            "[roles.shop]\nread = [\"orders/\"]\n[users.ann]\nroles = [\"shop\"]\ntokens = [\" {} \"]\n",
            hash.to_uppercase()
        );
        let utf16 = |bytes: fn(u16) -> [u8; 2]| {
            format!("\u{feff}{clean}").encode_utf16().flat_map(bytes).collect::<Vec<u8>>()
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        for saved in [
            clean.clone().into_bytes(),
            format!("\u{feff}{clean}").into_bytes(),
            clean.replace('\n', "\r\n").into_bytes(),
            clean.replace('\n', " \r").into_bytes(),
            clean.trim_end().as_bytes().to_vec(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            fs::write(file.path(), &saved).unwrap();
            let users = Users::load(file.path()).unwrap();
            let rights = users.rights_of_token("ann", &token.hash()).unwrap();
            assert!(
                rights.in_map(&MapName::default()).read().contains(b"orders/7")
                    && !rights.in_map(&MapName::default()).read().contains(b"prices/7"),
                "{saved:?}"
            );
            assert_eq!(users.fingerprint, fingerprint(&saved), "as `sha256sum` prints it");
        }
        for emptied in [&b""[..], b"\xff\xfe", b"\xfe\xff", "\u{feff}".as_bytes(), b"\r\r"] {
            fs::write(file.path(), emptied).unwrap();
            let users = Users::load(file.path()).unwrap();
            assert!(users.rights_of("ann").is_none() && users.remarks().warnings[0].contains("no users"));
        }
    }

    #[test]
    fn errors_name_their_line() {
        for (text, part) in [
            ("[users.a]\r\nroles = [“x”]", "line 2: "),
            ("[users.a]\nroles = [“x”]", "“ is a typographic quote"),
            ("\n[users.a]\nroles = [\"Shop\"]", "line 2: user a has the role Shop"),
            (
                "[users.a]\nroles = []\n[users.b]\nroles = []\ntokens = [\"x\"]",
                "line 3: user b: a token hash",
            ),
            ("[roles.r]\nread = [{ hex = \"0\" }]", "line 1: role r: "),
        ] {
            assert!(fault(text).contains(part), "{text}: {}", fault(text));
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), b"[users.a]\nroles = [\"caf\xe9\"]").unwrap();
        let message = Users::load(file.path()).unwrap_err().to_string();
        assert!(message.ends_with(": line 2: invalid text: save the file as UTF-8"), "{message}");
    }

    #[test]
    fn a_world_writable_file_causes_a_warning() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "[users.ann]\nroles = []").unwrap();
        assert_eq!(*Users::load(file.path()).unwrap().remarks(), Remarks::default());
        fs::set_permissions(file.path(), fs::Permissions::from_mode(0o666)).unwrap();
        assert!(Users::load(file.path()).unwrap().remarks().warnings[0].contains("chmod o-w"));
    }

    #[test]
    fn a_file_that_is_too_large_is_not_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(FILE_BYTES_MAX + 1).unwrap();
        assert!(matches!(Users::load(file.path()), Err(UsersError::TooLarge { .. })));
        // This file has the size 0, and is endless.
        assert!(matches!(Users::load(Path::new("/dev/zero")), Err(UsersError::TooLarge { .. })));
    }
}
