//! `raftmap map`: lists and drops maps.

use clap::{Args, Subcommand};
use serde_json::json;

use crate::client::map_notes;
use crate::client::request::{Connection, Once, Request};
use crate::exit::{self, Failure};
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
  List the maps that have keys:
    raftmap map list
  Write to a map, which need not be created, and read from it:
    raftmap put ann '3 apples' --map carts
    raftmap scan --map carts
  Remove a map with all its keys:
    raftmap map drop carts";

/// List and drop maps
///
/// A cluster holds a default map, and others with names. A map exists from its first key to its last.
#[derive(Subcommand)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) enum Map {
    /// List the maps that have keys
    List(Once<List>),
    /// Remove a map with all its keys
    Drop(Once<DropMap>),
}

/// List the maps that have keys
#[derive(Args)]
pub(crate) struct List {
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// Remove a map with all its keys
#[derive(Args)]
pub(crate) struct DropMap {
    /// Name of the map
    // The ID `name` would collide with the connection option `--as`.
    #[arg(id = "dropped", value_name = "NAME", required_unless_present = "default")]
    name: Option<String>,

    /// Remove all keys of the default map
    #[arg(long, conflicts_with = "dropped")]
    default: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl Map {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Self::List(list) => list.run(),
            Self::Drop(drop) => drop.run(),
        }
    }
}

impl Request for List {
    const WRITES: bool = false;

    async fn send(self, to: &Connection) -> Result<(), Failure> {
        let maps = to.cluster_client().await?.maps().await.map_err(Failure::of_read)?;
        if self.json {
            return output::json(&json!({ "maps": maps }));
        }
        for map in maps {
            output::line(if map.is_empty() { "(default)" } else { &map })?;
        }
        Ok(())
    }
}

impl Request for DropMap {
    const WRITES: bool = true;

    async fn send(self, to: &Connection) -> Result<(), Failure> {
        let name = self.name.unwrap_or_default();
        if name.is_empty() && !self.default {
            // An empty name is probably an unset variable in a script.
            return Err(Failure::Usage(
                "the name is empty: to remove the default map, use --default".to_owned(),
            ));
        }
        let client = to.cluster_client().await?;
        let cleared = client.map(&name).clear().await?;
        if !cleared.had_keys {
            map_notes::note_if_empty(client, &name).await;
        }
        let text = match cleared.had_keys {
            true => &format!("revision {}", cleared.revision),
            false => "the map has no keys",
        };
        let dropped = json!({ "revision": cleared.revision, "had_keys": cleared.had_keys });
        output::written(self.json, dropped, text)
    }
}
