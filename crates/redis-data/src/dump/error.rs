//! Why a dump file cannot be read.

use std::io;

/// Why a dump file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    /// The header is missing.
    #[error("not a dump file of Redis or Valkey: it does not start with REDIS or VALKEY and a version")]
    NotADump,
    /// The file ends before its end marker.
    #[error("the dump file is incomplete or damaged: it has no end marker; save or copy it again")]
    Truncated,
    /// The file violates the format in the given way.
    #[error("the dump file is damaged: {0}; save or copy it again")]
    Damaged(&'static str),
    /// A record has an unknown type or opcode.
    #[error(
        "unknown type or opcode {code} in a dump file of version {version}: \
         the file is damaged, or too new; import from the running server with --from-redis"
    )]
    Unknown {
        /// The first byte of the record.
        code: u8,
        /// The header of the file, such as `REDIS0012`.
        version: String,
    },
    /// A module value has type 6, which only the module itself can read or skip.
    #[error(
        "the dump file has a module value from a release candidate of Redis 4.0: \
         load the file into Redis 4.0 with that module, and save it again"
    )]
    OldModule,
    /// Valkey was importing slots. The file may have a partial, outdated copy of their keys.
    #[error(
        "Valkey saved the dump file during a slot migration: finish or cancel it, and save the file again"
    )]
    SlotMigration,
    /// Later writes are in other files.
    #[error(
        "it is the base of an append-only file, and lacks the later writes: \
         import the dump that BGSAVE writes, or use --from-redis"
    )]
    AppendOnlyBase,
    /// Valkey has put the writes that it got while it saved the file between the keys.
    #[error(
        "the dump file has commands that Valkey ran while it sent the file to a replica: \
         import the dump that BGSAVE writes, or use --from-redis"
    )]
    Commands,
    /// The input failed.
    #[error("cannot read the dump file: {0}")]
    Io(io::Error),
}

impl From<io::Error> for DumpError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { Self::Truncated } else { Self::Io(error) }
    }
}

pub(super) type Result<T, E = DumpError> = std::result::Result<T, E>;

/// Fails with the given damage unless the condition holds.
pub(super) fn ensure(condition: bool, damage: &'static str) -> Result<()> {
    if condition { Ok(()) } else { Err(DumpError::Damaged(damage)) }
}
