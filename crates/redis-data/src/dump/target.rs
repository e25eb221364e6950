//! The servers that can load what is written, and the versions of the format that they know.

/// The first version with streams. Nothing is written in an older one.
pub(super) const VERSION_OF_STREAMS: u16 = 9;
/// Adds the counts of added and read entries to streams.
pub(super) const VERSION_OF_COUNTS: u16 = 10;
/// Adds the time at which a consumer was last active. It is the last version that Redis and Valkey share.
pub(super) const VERSION_OF_ACTIVE_TIMES: u16 = 11;
/// Adds the expiry times of hash fields.
pub(super) const VERSION_OF_FIELD_EXPIRY: u16 = 12;
/// Only in files of this version do all releases since Redis 8.8 accept the sizes without a zero that 8.8.0 requires.
pub(super) const VERSION_OF_SHORT_SIZES: u16 = 14;
/// That of Redis 8.8.
pub(super) const VERSION_OF_REDIS_MAX: u16 = 14;
/// That of Valkey 9, which has its own encoding for the expiry times of fields.
pub(super) const VERSION_OF_VALKEY: u16 = 80;

/// The server that is to load a value. Each value is written in the lowest version that holds it, and without what
/// this server cannot store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Target {
    Redis6,
    Redis7_0,
    /// Also Valkey 8.
    Redis7_2,
    /// It can store everything.
    #[default]
    Redis7_4,
    Redis8_8,
    Valkey9_0,
    Valkey9_1,
}

impl Target {
    /// The highest version whose encodings are written for it.
    pub(super) fn version(self) -> u16 {
        match self {
            Self::Redis6 => VERSION_OF_STREAMS,
            Self::Redis7_0 => VERSION_OF_COUNTS,
            Self::Redis7_2 => VERSION_OF_ACTIVE_TIMES,
            Self::Redis7_4 | Self::Redis8_8 => VERSION_OF_FIELD_EXPIRY,
            Self::Valkey9_0 | Self::Valkey9_1 => VERSION_OF_VALKEY,
        }
    }

    /// Whether it expects a zero before some sizes in a listpack. That concerns a field or value of a stream with
    /// exactly 16,378 or 2,097,146 bytes.
    pub(super) fn pads_sizes(self) -> bool {
        !matches!(self, Self::Redis8_8 | Self::Valkey9_1)
    }
}

/// The servers that load what was written for the default target, for a sentence. The arguments are those of
/// [`Written`](super::Written).
pub fn servers_for(version: u16, has_disputed_size: bool) -> String {
    let servers = match version {
        ..VERSION_OF_COUNTS => "Redis 6 or later, and Valkey",
        VERSION_OF_COUNTS => "Redis 7.0 or later, and Valkey",
        VERSION_OF_ACTIVE_TIMES => "Redis 7.2 or later, and Valkey",
        VERSION_OF_FIELD_EXPIRY..VERSION_OF_VALKEY => "Redis 7.4 or later",
        VERSION_OF_VALKEY.. => "Valkey 9 or later",
    };
    match has_disputed_size {
        true => format!(
            "{servers}, but not Redis 8.8.0 to 8.8.4, Redis 8.10.0 to 8.10.3 or Valkey 9.1.0 to 9.1.2"
        ),
        false => servers.to_owned(),
    }
}
