//! The subcommand `HELP`, which lists what this server supports of a command.

use bytes::Bytes;

use super::connection::ConnectionCommand;
use super::words::is;
use crate::reply::Reply;

/// Semicolons separate the subcommands.
const SUBCOMMANDS: [(&str, &str); 11] = [
    (
        "client",
        "ID; GETNAME; SETNAME name; SETINFO LIB-NAME|LIB-VER value; INFO; LIST [filter ...]; KILL address|filter ...; \
         NO-EVICT ON|OFF; NO-TOUCH ON|OFF; REPLY ON|OFF|SKIP",
    ),
    ("cluster", "INFO; KEYSLOT key; MYID; NODES; SHARDS; SLOTS"),
    ("command", "COUNT; DOCS; INFO [name ...]; LIST"),
    ("config", "GET pattern ...; SET maxmemory|notify-keyspace-events value ...; RESETSTAT"),
    ("function", "FLUSH [ASYNC|SYNC]"),
    ("memory", "USAGE key [SAMPLES count]"),
    (
        "pubsub",
        "CHANNELS [pattern]; NUMPAT; NUMSUB [channel ...]; SHARDCHANNELS [pattern]; SHARDNUMSUB [channel ...]",
    ),
    ("script", "EXISTS sha1 ...; FLUSH [ASYNC|SYNC]; LOAD source"),
    (
        "sentinel",
        "CKQUORUM name; GET-MASTER-ADDR-BY-NAME name; MASTER name; MASTERS; MYID; REPLICAS name; SENTINELS name",
    ),
    (
        "xgroup",
        "CREATE key group id|$ [MKSTREAM] [ENTRIESREAD count]; CREATECONSUMER key group consumer; \
         DELCONSUMER key group consumer; DESTROY key group; SETID key group id|$ [ENTRIESREAD count]",
    ),
    ("xinfo", "CONSUMERS key group; GROUPS key; STREAM key [FULL [COUNT count]]"),
];

/// The reply, if these arguments ask for help.
pub(super) fn help(command: &str, words: &[Bytes]) -> Option<Reply> {
    let asks = matches!(words, [word] if is(word, "HELP"));
    let (_, all) = SUBCOMMANDS.iter().find(|(name, _)| asks && *name == command)?;
    let title = format!("{} <subcommand> takes one of these:", command.to_uppercase());
    let lines = [title.into()].into_iter().chain(all.split("; ").chain(["HELP"]).map(Into::into));
    Some(Reply::Array(lines.map(Reply::Status).collect()))
}

impl ConnectionCommand {
    /// See [`help`].
    pub fn help(self, words: &[Bytes]) -> Option<Reply> {
        let name = match self {
            Self::Client => "client",
            Self::Cluster => "cluster",
            Self::Command => "command",
            Self::Config => "config",
            Self::Function => "function",
            Self::PubSub => "pubsub",
            Self::Script => "script",
            Self::Sentinel => "sentinel",
            _ => return None,
        };
        help(name, words)
    }
}
