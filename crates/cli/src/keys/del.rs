//! `raftmap del`.

use std::ffi::OsString;
use std::ops::Bound;

use clap::Args;
use futures::TryStreamExt;
use raftmap_client::typed::Transaction;
use raftmap_client::{Client, Code, Map, MapError};
use raftmap_state::KeyRange;
use serde_json::json;

use crate::client::request::{Connection, Request};
use crate::exit::{self, Failure};
use crate::io::encoding::Encoding;
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
    raftmap del greeting
  Several keys, in one atomic step:
    raftmap del cart:17 cart:17:total
  All keys that start with cart:
    raftmap del --prefix cart:
  Any number of keys, in several steps:
    raftmap del --prefix log: --in-steps";

/// How many keys a step deletes, unless the servers have a lower limit than the default.
const KEYS_PER_STEP: usize = 1000;

/// Delete keys, in one atomic step
///
/// Keys that do not exist are ignored: the output shows how many were deleted.
///
/// If the keys with a prefix do not fit in one request (by default, 10,000 keys), nothing is deleted, unless you pass --in-steps.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Del {
    /// Keys to delete
    #[arg(value_name = "KEY", required_unless_present = "prefix", conflicts_with = "prefix")]
    keys: Vec<OsString>,

    /// Delete all keys that start with this
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,

    /// Delete the keys with the prefix in several steps, in key order. Other clients can see and write a partly deleted range
    #[arg(long, conflicts_with = "keys")]
    in_steps: bool,

    #[command(flatten)]
    encoding: Encoding,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl Request for Del {
    const WRITES: bool = true;

    async fn send(self, to: &Connection) -> Result<(), Failure> {
        if let Some(prefix) = &self.prefix {
            let prefix = self.encoding.decode_prefix("--prefix", prefix)?;
            if prefix.start.is_empty() && prefix.end.is_empty() {
                let message = "--prefix is empty: that would delete every key";
                return Err(Failure::Usage(message.to_owned()));
            }
            let client = to.client().await?;
            let map: Keys = client.typed(to.options().map()?);
            let end =
                if prefix.end.is_empty() { Bound::Unbounded } else { Bound::Excluded(prefix.end.to_vec()) };
            let range = (Bound::Included(prefix.start.to_vec()), end);
            let deleted = match self.in_steps {
                true => delete_in_steps(client, &map, range).await?,
                false => map.scan().range(range).remove().await.map_err(refusal)? as u64,
            };
            let revision =
                if deleted > 0 { client.last_written() } else { current_revision(client, prefix).await? };
            if deleted == 0 {
                to.note_if_named_map_is_empty().await?;
            }
            let text = format!("deleted {}, revision {revision}", output::counted(deleted, "key"));
            return output::written(self.json, json!({ "revision": revision, "deleted": deleted }), &text);
        }
        let keys: Result<Vec<_>, _> =
            self.keys.iter().map(|key| self.encoding.decode_key("KEY", key)).collect();
        let keys = keys?;
        let (requested, first) = (keys.len(), keys[0].clone());
        let deleted = to.client().await?.delete_many(keys).await?;
        if deleted.deleted == 0 {
            to.note_if_key_is_an_integer(&first).await?;
            to.note_if_named_map_is_empty().await?;
        }
        let text = format!("deleted {} of {requested}, revision {}", deleted.deleted, deleted.revision);
        output::written(self.json, json!({ "revision": deleted.revision, "deleted": deleted.deleted }), &text)
    }
}

/// A map whose values are never decoded.
type Keys = Map<Vec<u8>, ()>;
type Bounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

async fn current_revision(client: &Client, range: KeyRange) -> Result<u64, Failure> {
    let count = client.scan().start(range.start).end(range.end).limit(1).count().await;
    Ok(count.map_err(Failure::of_read)?.revision)
}

/// Whether the keys do not fit in one request, so that fewer would. A prefix can be too long, too.
fn has_too_many_keys(error: &MapError) -> bool {
    let MapError::Call(error) = error else { return false };
    let cause = error.cause();
    !error.maybe_applied() && cause.code == Some(Code::TOO_LARGE) && !matches!(&*cause.field, "start" | "end")
}

fn refusal(error: MapError) -> Failure {
    if !has_too_many_keys(&error) {
        return failure(error);
    }
    let message = "not applied: the keys with this prefix do not fit in one request, so nothing was deleted\n\
                   To delete them in several steps, which is not atomic, run the command again with --in-steps.";
    Failure::Usage(message.to_owned())
}

fn failure(error: MapError) -> Failure {
    match error {
        MapError::Call(error) => error.into(),
        error => Failure::Failed(error.to_string()),
    }
}

/// Returns how many keys it has deleted. Each step begins after the last one, so it ends even beside a busy writer.
async fn delete_in_steps(client: &Client, map: &Keys, mut rest: Bounds) -> Result<u64, Failure> {
    let (mut deleted, mut limit) = (0, KEYS_PER_STEP);
    loop {
        let step = async |tx: Transaction| {
            let keys: Vec<_> = tx.scan(map).range(rest.clone()).limit(limit).keys().try_collect().await?;
            keys.iter().try_for_each(|key| tx.remove(map, key))?;
            Ok::<_, MapError>(keys)
        };
        match client.transaction(step).await {
            Ok(mut keys) => {
                deleted += keys.len() as u64;
                let has_more = keys.len() == limit;
                let Some(last) = keys.pop().filter(|_| has_more) else { return Ok(deleted) };
                rest.0 = Bound::Excluded(last);
            }
            Err(error) if has_too_many_keys(&error) && limit > 1 => limit /= 2,
            Err(error) if deleted == 0 => return Err(failure(error)),
            Err(error) => {
                let (failure, deleted) = (failure(error), output::counted(deleted, "key"));
                return Err(Failure::OutcomeUnknown(format!("{failure}\nDeleted before that: {deleted}.")));
            }
        }
    }
}
