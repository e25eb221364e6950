//! Says so if an import goes into maps that already have keys. After a rehearsal, those would bring back what the
//! source has deleted since, such as finished jobs.

use raftmap_client::Client;
use raftmap_redis::{DATABASES, map_of_database};

use crate::client::map_notes::{described, listed};

pub(super) struct ExistingKeys {
    /// The maps that the import is for. Empty once it has begun to write.
    maps: Vec<String>,
    found: Vec<String>,
}

impl ExistingKeys {
    pub(super) fn of_map(map: String) -> Self {
        Self { maps: vec![map], found: Vec::new() }
    }

    /// For all databases of Redis, also those that are empty there.
    pub(super) fn of_databases() -> Self {
        Self { maps: (0..DATABASES).map(map_of_database).collect(), found: Vec::new() }
    }

    /// Finds the maps that have keys, and prints a note.
    pub(super) async fn look(&mut self, client: &Client) {
        if self.maps.is_empty() {
            return;
        }
        // A cluster that cannot list its maps is of an earlier version, and has only the default map.
        let all = match client.maps().await {
            Ok(all) => all,
            Err(_) => has_default_keys(client).await.then(String::new).into_iter().collect(),
        };
        self.found = self.maps.iter().filter(|map| all.contains(map)).cloned().collect();
        let subject = match &self.found[..] {
            [] => return,
            [map] => format!("{} already has keys", described(map)),
            maps => format!("these maps already have keys: {}", listed(maps)),
        };
        note!(
            "raftmap: {subject}\nThe import replaces keys with the same name, and keeps all others. For an exact copy, \
             import into empty maps."
        );
    }

    pub(super) fn stop_looking(&mut self) {
        self.maps.clear();
    }

    pub(super) fn found(&self) -> &[String] {
        &self.found
    }
}

async fn has_default_keys(client: &Client) -> bool {
    let Ok(mut pages) = client.map("").scan().keys_only().limit(1).await else { return false };
    pages.next_page().await.is_ok_and(|page| page.is_some_and(|page| !page.entries.is_empty()))
}
