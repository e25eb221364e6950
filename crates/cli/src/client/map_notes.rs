//! Notes on maps that a command did not use. Maps need not be created, so a misspelt name is an empty map to a server.

use std::time::Duration;

use raftmap_client::Client;

use crate::io::encoding::integer_key;

/// A note is not worth a longer wait, for example for a leader after a stale read.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A note names at most so many maps.
const NAMED_MAX: usize = 10;

/// The maps with keys that the user may read; `None` if the cluster does not say so in time.
pub(crate) async fn maps_with_keys(client: &Client) -> Option<Vec<String>> {
    tokio::time::timeout(TIMEOUT, client.maps()).await.ok()?.ok()
}

/// After an empty result: says so if the whole map is empty, and names those that are not.
pub(crate) async fn note_if_empty(client: &Client, map: &str) {
    if let Some(note) = maps_with_keys(client).await.and_then(|maps| of_empty(map, &maps)) {
        note!("raftmap: {note}");
    }
}

/// After a missing key: says so if it is there as the integer of a typed map.
pub(crate) async fn note_if_integer(client: &Client, key: &[u8]) {
    if let Some(stored) = integer_key(key).filter(|stored| stored != key)
        && let Ok(Some(_)) = client.get(stored).stale().timeout(TIMEOUT).await
    {
        note!("raftmap: the map has the integer {} as a key: add --integer-keys", key.escape_ascii());
    }
}

/// The note if `map` is not among `maps`. An empty cluster needs none for its default map.
pub(crate) fn of_empty(map: &str, maps: &[String]) -> Option<String> {
    let empty = format!("{} has no keys", described(map));
    match maps {
        _ if maps.iter().any(|name| name == map) => None,
        [] => (!map.is_empty()).then_some(empty),
        _ => Some(format!("{empty}; there are keys in {}", listed(maps))),
    }
}

/// A map in a sentence.
pub(crate) fn described(map: &str) -> String {
    if map.is_empty() { "the default map".to_owned() } else { format!("the map {map}") }
}

/// Several maps in a sentence.
pub(crate) fn listed(maps: &[String]) -> String {
    let name =
        |map: &String| if map.is_empty() { "the default map (--map '')".to_owned() } else { map.clone() };
    let names = maps.iter().take(NAMED_MAX).map(name).collect::<Vec<_>>().join(", ");
    match maps.len().saturating_sub(NAMED_MAX) {
        0 => names,
        more => format!("{names} and {more} more (`raftmap map list`)"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_names_the_first_maps() {
        let maps: Vec<String> = ('a'..='l').map(String::from).collect();
        assert_eq!(of_empty("l", &maps), None);
        assert_eq!(of_empty("", &[]), None);
        assert_eq!(of_empty("cart", &[]).unwrap(), "the map cart has no keys");
        assert!(of_empty("", &maps).unwrap().ends_with("i, j and 2 more (`raftmap map list`)"));
    }
}
