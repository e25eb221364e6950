//! `raftmap count`.

use clap::Args;
use raftmap_client::Count as Counted;
use serde_json::json;

use super::get::Freshness;
use super::scan::RangeArgs;
use crate::client::request::{Connection, Request};
use crate::exit::{self, Failure};
use crate::io::encoding::Encoding;
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
    raftmap count
    raftmap count user:";

/// Count the keys of a range
///
/// The server counts them, at one revision.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Count {
    #[command(flatten)]
    range: RangeArgs,

    #[command(flatten)]
    encoding: Encoding,

    #[command(flatten)]
    freshness: Freshness,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl Request for Count {
    const WRITES: bool = false;

    async fn send(self, to: &Connection) -> Result<(), Failure> {
        let range = self.range.range(self.encoding)?;
        let mut scan = range.scan(to.client().await?).min_revision(self.freshness.min_revision);
        if self.freshness.stale {
            scan = scan.stale();
        }
        let Counted { keys, revision, .. } = scan.count().await.map_err(Failure::of_read)?;
        if keys == 0 {
            to.note_if_map_is_empty().await?;
        }
        output::result(self.json, json!({ "keys": keys, "revision": revision }), &keys.to_string())
    }
}
