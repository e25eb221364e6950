//! `raftmap cas`.

use std::ffi::OsString;

use clap::Args;
use raftmap_client::{Entry, Expected, Operation};
use serde_json::json;

use super::put::{ValueArgs, naming_value_limit};
use super::ttl::{KeepTtlArg, TtlArgs, put_keeping_ttl};
use crate::client::request::{Connection, Request};
use crate::exit::{self, Failure};
use crate::io::encoding::Encoding;
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
  Create a key only if it does not exist:
    raftmap cas leader me --absent --ttl 30s
  Change a key only if it has not changed since it was read:
    raftmap get counter --json          # value 41, revision 17
    raftmap cas counter 42 --revision 17
  Change a key only if it has this value:
    raftmap cas state closed --expect open";

/// Compare and swap: set a key only if it is as expected
///
/// The comparison and the change are one atomic step. If the key is not as expected, nothing is changed and the exit code is 4.
///
/// The key no longer expires, unless you pass --ttl or --keep-ttl.
#[derive(Args)]
#[command(
    after_help = exit::codes_and(EXAMPLES),
    override_usage = "raftmap cas [OPTIONS] <KEY> <VALUE|--file FILE> \
        <--absent|--present|--revision REVISION|--expect VALUE>"
)]
pub(crate) struct Cas {
    /// The key
    #[arg(value_name = "KEY")]
    key: OsString,

    #[command(flatten)]
    value: ValueArgs,

    #[command(flatten)]
    encoding: Encoding,

    #[command(flatten)]
    ttl: TtlArgs,

    #[command(flatten)]
    keep: KeepTtlArg,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    // Last, because its help heading would also apply to the options after it.
    #[command(flatten)]
    expected: ExpectedArgs,
}

#[derive(Args)]
#[group(required = true, multiple = false)]
#[command(next_help_heading = "Condition")]
struct ExpectedArgs {
    /// The key does not exist
    #[arg(long, conflicts_with = "keep_ttl")]
    absent: bool,

    /// The key exists, with any value
    #[arg(long)]
    present: bool,

    /// The key was last set at this revision
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    revision: Option<u64>,

    /// The key has this value
    #[arg(long, value_name = "VALUE")]
    expect: Option<OsString>,
}

impl ExpectedArgs {
    fn expected(&self, encoding: Encoding) -> Result<Expected, Failure> {
        Ok(match (&self.expect, self.revision) {
            (Some(value), _) => Expected::Value(encoding.decode("--expect", value)?),
            (None, Some(revision)) => Expected::Revision(revision),
            (None, None) if self.present => Expected::Present,
            (None, None) => Expected::Absent,
        })
    }
}

impl Request for Cas {
    const WRITES: bool = true;

    async fn send(self, to: &Connection) -> Result<(), Failure> {
        let key = self.encoding.decode_key("KEY", &self.key)?;
        let value = self.value.read(self.encoding, to)?;
        let expected = self.expected.expected(self.encoding)?;
        let (client, bytes) = (to.client().await?, value.len());
        let answer = if self.keep.keep_ttl {
            put_keeping_ttl(client, (key, value), expected, to.options().timeout()).await
        } else {
            let put = match self.ttl.get() {
                Some(ttl) => Operation::put_with_ttl(key.clone(), value, ttl),
                None => Operation::put(key.clone(), value),
            };
            client.txn().when(key.clone(), expected).then(put).otherwise(Operation::get(key)).await
        };
        let answer = naming_value_limit(client, bytes, answer).await?;
        if answer.succeeded {
            let swapped = json!({ "swapped": true, "revision": answer.revision });
            return output::written(self.json, swapped, &format!("revision {}", answer.revision));
        }
        let current = answer.results.into_iter().next().and_then(|result| result.entry);
        if current.is_none() {
            to.note_if_named_map_is_empty().await?;
        }
        if self.json {
            let current = self.encoding.entry_or_null(current.as_ref());
            output::json(&json!({ "swapped": false, "current": current }))?;
        }
        Err(Failure::NotAsExpected(refusal(current.as_ref())))
    }
}

fn refusal(current: Option<&Entry>) -> String {
    match current {
        None => "not applied: the key does not exist".to_owned(),
        Some(entry) => format!(
            "not applied: the key is not as expected (revision {}, {}); read it with `raftmap get`",
            entry.revision,
            output::counted(entry.value.len() as u64, "byte"),
        ),
    }
}
