//! Looks for keys in the maps that an import goes into.
//!
//! A file is merged with them. A move from Redis is refused: after a rehearsal, they would bring back what Redis has
//! deleted since, such as finished jobs.

use raftmap_client::Client;
use raftmap_redis::{DATABASES, map_of_database};

use crate::client::map_notes::{described, listed};
use crate::exit::Failure;

pub(super) struct ExistingKeys {
    /// The maps that the import is for. Empty once it has looked, or has begun to write.
    maps: Vec<String>,
    must_be_empty: bool,
    found: Vec<String>,
}

impl ExistingKeys {
    pub(super) fn of_file(map: String) -> Self {
        Self { maps: vec![map], must_be_empty: false, found: Vec::new() }
    }

    /// For the chosen map, or else for all databases, also those that are empty in Redis.
    pub(super) fn of_redis(map: Option<String>, merges: bool) -> Self {
        let maps = map.map_or_else(|| (0..DATABASES).map(map_of_database).collect(), |map| vec![map]);
        Self { maps, must_be_empty: !merges, found: Vec::new() }
    }

    /// Finds the maps that have keys, and fails or prints a note. Only the first call looks.
    pub(super) async fn look(&mut self, client: &Client) -> Result<(), Failure> {
        let maps = std::mem::take(&mut self.maps);
        if maps.is_empty() {
            return Ok(());
        }
        let all = match client.maps().await {
            Err(error) if self.must_be_empty => return Err(Failure::of_read(error)),
            all => all.unwrap_or_default(),
        };
        self.found = maps.iter().filter(|map| all.contains(map)).cloned().collect();
        let subject = match &self.found[..] {
            [] => return Ok(()),
            [map] => format!("{} already has keys", described(map)),
            maps => format!("these maps already have keys: {}", listed(maps)),
        };
        if !self.must_be_empty {
            note!(
                "raftmap: {subject}\nThe import replaces keys with the same name, and keeps all others. For an exact \
                 copy, import into empty maps."
            );
            return Ok(());
        }
        let (empty, or_choose) = match &maps[..] {
            [map] if map.is_empty() => ("`raftmap map drop --default`".to_owned(), ""),
            [map] => (format!("`raftmap map drop {map}`"), ""),
            _ => (
                "FLUSHALL at raftmap's Redis port".to_owned(),
                " To move one database, end the address in /N, and add --map redis-N.",
            ),
        };
        Err(Failure::Usage(format!(
            "{subject}\nIf they are from a rehearsal or a failed import, delete them with {empty}, and run the import \
             again. To keep them, and replace those that Redis has too, add --merge.{or_choose}\nNothing was written."
        )))
    }

    pub(super) fn stop_looking(&mut self) {
        self.maps.clear();
    }

    pub(super) fn found(&self) -> &[String] {
        &self.found
    }
}
