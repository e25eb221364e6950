//! `raftmap get`.

use std::ffi::OsString;
use std::io::IsTerminal;

use clap::Args;

use crate::client::request::{Connection, Request};
use crate::exit::{self, Failure};
use crate::io::encoding::Encoding;
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
  Print the value, byte for byte (and a line break, on a terminal):
    raftmap get greeting
    raftmap get photo > photo.jpg
  With revision and expiry time:
    raftmap get greeting --json
  Read from any server, but not older than a revision:
    raftmap get greeting --stale --min-revision 17
  An integer key of a typed map:
    raftmap get --map orders --integer-keys 7
  A binary key:
    raftmap get --hex 00ff01";

/// Read the value of a key
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Get {
    /// The key
    #[arg(value_name = "KEY")]
    key: OsString,

    #[command(flatten)]
    encoding: Encoding,

    #[command(flatten)]
    freshness: Freshness,

    /// Print the entry as JSON, with its revision and expiry time
    #[arg(long)]
    json: bool,
}

/// How old the data of a read may be.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Freshness {
    /// Read from any server, even if it lags; without this, the read sees every write that was acknowledged before it
    #[arg(long)]
    pub(crate) stale: bool,

    /// Wait until the server has applied this revision
    #[arg(long, value_name = "REVISION", default_value_t = 0, hide_default_value = true)]
    pub(crate) min_revision: u64,
}

impl Request for Get {
    const WRITES: bool = false;

    async fn send(self, to: &Connection) -> Result<(), Failure> {
        let key = self.encoding.decode_key("KEY", &self.key)?;
        let get = to.client().await?.get(key.clone()).min_revision(self.freshness.min_revision);
        let get = if self.freshness.stale { get.stale() } else { get };
        let Some(entry) = get.await.map_err(Failure::of_read)? else {
            to.note_if_named_map_is_empty().await?;
            to.note_if_key_is_an_integer(&key).await?;
            return Err(Failure::NotAsExpected(format!("no such key: {}", self.encoding.show_key(&key))));
        };
        if self.json {
            return output::json(&self.encoding.entry(&entry, true));
        }
        let mut bytes = self.encoding.encode(&entry.value).to_vec();
        if to.is_shell() || std::io::stdout().is_terminal() {
            bytes.push(b'\n');
        }
        output::bytes(&bytes)
    }
}
