//! `raftmap extend`.

use std::ffi::OsString;

use clap::Args;
use raftmap_client::{Entry, Expected, Operation};
use serde_json::json;

use super::ttl::TtlArgs;
use crate::client::request::{Connection, Request};
use crate::exit::{self, Failure};
use crate::io::encoding::Encoding;
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
  Renew a lock for a minute, if it is still ours:
    raftmap put lock me --ttl 1m          # revision 17
    raftmap extend lock --ttl 1m --revision 17
  Keep a key for good:
    raftmap extend draft";

/// Change when a key expires
///
/// Its value and its revision stay the same. If the key does not exist, or has another revision, nothing is changed and the exit code is 4.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Extend {
    /// The key
    #[arg(value_name = "KEY")]
    key: OsString,

    #[command(flatten)]
    ttl: TtlArgs,

    /// Only if the key was last set at this revision
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    revision: Option<u64>,

    #[command(flatten)]
    encoding: Encoding,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl Request for Extend {
    const WRITES: bool = true;

    async fn send(self, to: &Connection) -> Result<(), Failure> {
        let key = self.encoding.decode_key("KEY", &self.key)?;
        let expected = self.revision.map_or(Expected::Present, Expected::Revision);
        let extend = match self.ttl.get() {
            Some(ttl) => Operation::extend(key.clone(), ttl),
            None => Operation::persist(key.clone()),
        };
        let txn = to.client().await?.txn().when(key.clone(), expected).then(extend);
        let extended = txn.otherwise(Operation::get(key)).await?;
        let entry = extended.results.into_iter().next().and_then(|result| result.entry);
        if !extended.succeeded {
            if entry.is_none() {
                to.note_if_named_map_is_empty().await?;
            }
            if self.json {
                let current = self.encoding.entry_or_null(entry.as_ref());
                output::json(&json!({ "extended": false, "current": current }))?;
            }
            return Err(Failure::NotAsExpected(refusal(entry.as_ref())));
        }
        let Entry { revision, expires_at_ms, .. } = entry.unwrap_or_default();
        let extended = json!({ "extended": true, "revision": revision, "expires_at_ms": expires_at_ms });
        output::written(self.json, extended, &format!("revision {revision}"))
    }
}

fn refusal(current: Option<&Entry>) -> String {
    match current {
        None => "not applied: the key does not exist".to_owned(),
        Some(entry) => format!("not applied: the key has another revision, {}", entry.revision),
    }
}
