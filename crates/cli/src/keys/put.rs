//! `raftmap put`.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Read};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use raftmap_client::{Cause, Client, Error, Expected, Written};
use raftmap_state::validate::InvalidRequest;
use serde_json::json;

use super::ttl::{KeepTtlArg, TtlArgs, put_keeping_ttl};
use crate::client::limits::Limits;
use crate::client::request::{Connection, Request};
use crate::exit::{self, Failure};
use crate::io::encoding::Encoding;
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
    raftmap put greeting hello
  From a file, or from standard input, byte for byte:
    raftmap put photo --file photo.jpg
    date | raftmap put now -
  A key that expires after a minute:
    raftmap put lock me --ttl 1m
  Repair a key that expires, and keep its expiry time:
    raftmap put lock you --keep-ttl
  A binary key and value:
    raftmap put --hex 00ff01 cafe";

/// Set a key to a value
///
/// If the exit code is 0, a majority of the servers has synced the value to disk.
///
/// The key no longer expires, unless you pass --ttl or --keep-ttl.
#[derive(Args)]
#[command(
    after_help = exit::codes_and(EXAMPLES),
    override_usage = "raftmap put [OPTIONS] <KEY> <VALUE|--file FILE>"
)]
pub(crate) struct Put {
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

    /// Print the revision and the previous entry as JSON
    #[arg(long)]
    json: bool,
}

/// The source of a value.
#[derive(Args)]
#[group(required = true, multiple = false)]
pub(crate) struct ValueArgs {
    /// The value, or - to read it from standard input
    #[arg(value_name = "VALUE")]
    value: Option<OsString>,

    /// Read the value from this file
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

/// The highest limit that a server can be configured with.
const VALUE_BYTES_MAX: u64 = 64 << 20;

impl ValueArgs {
    /// Reads the value. Files and standard input are read byte for byte, without decoding.
    pub(crate) fn read(&self, encoding: Encoding, to: &Connection) -> Result<Bytes, Failure> {
        let limited = |source: &mut dyn Read, name: &str| {
            let mut bytes = Vec::new();
            let read = source.take(VALUE_BYTES_MAX + 1).read_to_end(&mut bytes);
            read.map_err(|error| Failure::Failed(format!("cannot read {name}: {error}")))?;
            if bytes.len() as u64 > VALUE_BYTES_MAX {
                return Err(Failure::Usage(format!(
                    "{name}: the value has more than {VALUE_BYTES_MAX} bytes, which is above the limit (--value-bytes-max)"
                )));
            }
            Ok(Bytes::from(bytes))
        };
        match (&self.value, &self.file) {
            (Some(value), _) if value == "-" && to.is_shell() => {
                let message = "standard input is in use by the shell: use --file FILE";
                Err(Failure::Usage(message.to_owned()))
            }
            (Some(value), _) if value == "-" => limited(&mut io::stdin().lock(), "standard input"),
            (Some(value), _) => encoding.decode("VALUE", value),
            (None, Some(path)) => {
                let mut file = fs::File::open(path).map_err(|error| Failure::io("read", path, &error))?;
                limited(&mut file, &path.display().to_string())
            }
            (None, None) => Err(Failure::Usage("no value given: use VALUE, - or --file FILE".to_owned())),
        }
    }
}

/// A server refuses a very large request before it has seen the value of `bytes` in it. Raising the limit that it names
/// would not help.
pub(crate) async fn naming_value_limit<T>(
    client: &Client,
    bytes: usize,
    result: Result<T, Error>,
) -> Result<T, Error> {
    if let Err(Error::NotApplied(cause)) = &result
        && cause.field == "request"
        && let Ok(Limits { value_bytes_max, .. }) = Limits::of(client).await
        && bytes > value_bytes_max
    {
        let (actual, limit) = (bytes as u64, value_bytes_max as u64);
        let too_large = InvalidRequest::TooLarge { field: "value", actual, limit, unit: "bytes" };
        let (reason, field) = (raftmap_node::api::Failure::from(too_large).reason, "value".to_owned());
        return Err(Error::NotApplied(Box::new(Cause { reason, field, limit, ..Cause::clone(cause) })));
    }
    result
}

impl Put {
    /// `None` if the key has no expiry time to keep, because it is absent.
    async fn write(
        &self,
        client: &Client,
        (key, value): (Bytes, Bytes),
        timeout: Duration,
    ) -> Result<Option<Written>, Error> {
        if self.keep.keep_ttl {
            let answer = put_keeping_ttl(client, (key, value), Expected::Present, timeout).await?;
            let previous = answer.results.into_iter().next().and_then(|result| result.previous);
            return Ok(answer.succeeded.then_some(Written { revision: answer.revision, previous }));
        }
        let mut put = client.put(key, value);
        if let Some(ttl) = self.ttl.get() {
            put = put.ttl(ttl);
        }
        let written = if self.json { put.return_previous().await } else { put.await };
        written.map(Some)
    }
}

impl Request for Put {
    const WRITES: bool = true;

    async fn send(self, to: &Connection) -> Result<(), Failure> {
        let key = self.encoding.decode_key("KEY", &self.key)?;
        let value = self.value.read(self.encoding, to)?;
        let (client, bytes) = (to.client().await?, value.len());
        let written = self.write(client, (key, value), to.options().timeout()).await;
        let Some(written) = naming_value_limit(client, bytes, written).await? else {
            to.note_if_named_map_is_empty().await?;
            let message = "not applied: the key does not exist, so it has no expiry time to keep; to create it, \
                           leave out --keep-ttl";
            return Err(Failure::NotAsExpected(message.to_owned()));
        };
        if !self.json {
            let text = format!("revision {}", written.revision);
            return output::line(&text).map_err(Failure::after_a_write);
        }
        let previous = self.encoding.entry_or_null(written.previous.as_ref());
        output::json(&json!({ "revision": written.revision, "previous": previous }))
            .map_err(Failure::after_a_write)
    }
}
