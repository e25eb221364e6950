//! `SCAN`, `KEYS` and `RANDOMKEY` on their own, outside of scripts and transactions.

use bytes::Bytes;
use raftmap_client::{Client, Entry, Scan};
use raftmap_node::users::MapRights;
use raftmap_redis_data::collection::Type;
use raftmap_redis_data::command::is;
use raftmap_redis_data::glob::{matches, prefix};
use raftmap_redis_data::limits::ReplyLimit;
use raftmap_redis_data::memory::Share;
use raftmap_redis_data::refusal::{NOT_AN_INTEGER, Refusal, SYNTAX};
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::request::integer;
use raftmap_redis_data::timers::is_timer;
use raftmap_state::KeyRange;

use super::cursors::{Cursors, Search, Taken, next_key, page_bytes_max};
use super::{Map, MapError};
use crate::host::Backend;
use crate::memory::{Claim, work_bytes};

/// Selects keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyFilter {
    pub(crate) pattern: Option<Bytes>,
    /// A type name, as returned by `TYPE`.
    pub(crate) kind: Option<String>,
}

impl KeyFilter {
    fn is_match(&self, entry: &Entry, rights: &MapRights) -> bool {
        rights.read().contains(&entry.key) && self.selects_name(&entry.key)
    }

    fn selects_name(&self, key: &[u8]) -> bool {
        !is_timer(key) && self.pattern.as_ref().is_none_or(|pattern| matches(pattern, key))
    }

    /// Whether it selects a key with this name and type.
    pub(super) fn selects(&self, key: &[u8], kind: Type) -> bool {
        self.selects_name(key) && self.kind.as_ref().is_none_or(|name| name == kind.name())
    }

    /// All keys that can match. A scan refuses bounds that are longer than a key.
    pub(super) fn range(&self, key_bytes_max: usize) -> KeyRange {
        let start = prefix(self.pattern.as_deref().unwrap_or_default());
        let start = &start[..start.len().min(key_bytes_max)];
        let last = start.iter().rposition(|byte| *byte < u8::MAX);
        let end = last.map(|last| [&start[..last], &[start[last] + 1]].concat());
        KeyRange { start: Bytes::copy_from_slice(start), end: end.unwrap_or_default().into() }
    }
}

/// A scan of the keys in a range, without their values.
fn scan_of(client: &Client, KeyRange { start, end }: KeyRange) -> Scan<'_> {
    client.scan().start(start).end(end).keys_only()
}

/// The next keys of a scan, and the cursor to continue; 0 if there are no more keys.
pub(crate) async fn scan_page(
    map: &Map,
    cursors: &Cursors,
    (cursor, count): (u64, u32),
    filter: &KeyFilter,
    rights: &MapRights,
    claim: &Claim,
) -> Result<(u64, Vec<Bytes>), MapError> {
    let (client, revision) = (&map.client(), map.snapshot(false).await?.revision());
    let range = filter.range(map.node.limits().key_bytes_max);
    let mut page = match cursors.page(map.database, cursor, revision.0) {
        Ok(page) => page,
        Err(unknown) => search(client, unknown, range.clone()).await?.into_page(),
    };
    if page.is_large(count) {
        claim.wait_for(page_bytes_max()).await.map_err(MapError::Refused)?;
    }
    let mut read = scan_of(client, page.rest_of(range)).reverse().limit(page.taken_max(count)).await?;
    let mut keys = Vec::new();
    'page: while let Some(part) = read.next_page().await? {
        for entry in part.entries {
            match page.take(count, &entry.key, entry.revision) {
                Taken::Included if filter.is_match(&entry, rights) => keys.push(entry.key),
                Taken::Included | Taken::Ahead => {}
                Taken::Last => break 'page,
            }
        }
    }
    // Each page has its keys in ascending order, so a scan of one page is sorted.
    keys.reverse();
    let next = cursors.after(page);
    if let Some(name) = &filter.kind {
        keys = map.keys_of_type(keys, name.clone()).await?;
    }
    Ok((next, keys))
}

async fn search(client: &Client, mut search: Search, range: KeyRange) -> Result<Search, MapError> {
    let mut pages = scan_of(client, range).reverse().await?;
    while let Some(page) = pages.next_page().await? {
        if !page.entries.iter().all(|entry| search.take(&entry.key)) {
            break;
        }
    }
    Ok(search)
}

/// All matching keys, unless there are too many for one reply.
pub(crate) async fn all_keys(
    map: &Map,
    filter: &KeyFilter,
    rights: &MapRights,
    limit: ReplyLimit,
    claim: &Claim,
) -> Result<Reply, MapError> {
    const TOO_MANY: Refusal = Refusal::new("ERR too many keys match: use SCAN");
    loop {
        let (mut keys, mut bytes, mut lacking) = (Vec::new(), 0, None);
        let take = |key: Bytes| {
            // Copied, so that the key does not keep its whole page in memory.
            let key = Reply::Bulk(Bytes::copy_from_slice(&key));
            bytes += key.bytes();
            keys.push(key);
            let needed = bytes + keys.capacity() * size_of::<Reply>();
            if limit.check(bytes).is_err() || needed > work_bytes() {
                return Err(TOO_MANY);
            }
            lacking = Some(needed.next_power_of_two()).filter(|needed| !claim.raise(*needed));
            lacking.map_or(Ok(()), |_| Err(TOO_MANY))
        };
        let outcome = for_each(map, filter, rights, take).await.map(|()| Reply::Array(keys));
        let Some(needed) = lacking else { return outcome };
        claim.wait_for(needed).await.map_err(MapError::Refused)?;
    }
}

/// A random key from one page. The next call uses the next page, so that over time all keys can be returned.
pub(crate) async fn random_key(
    map: &Map,
    cursors: &Cursors,
    rights: &MapRights,
) -> Result<Option<Bytes>, MapError> {
    let client = map.client();
    for scan in [client.scan().start(cursors.random_position(map.database)), client.scan()] {
        let mut pages = scan.keys_only().await?;
        while let Some(page) = pages.next_page().await? {
            let last = page.entries.last().map(|entry| next_key(&entry.key));
            let readable =
                page.entries.into_iter().filter(|entry| KeyFilter::default().is_match(entry, rights));
            if let Some(entry) = fastrand::choice(readable.collect::<Vec<_>>()) {
                cursors.set_random_position(map.database, last.unwrap_or_default());
                return Ok(Some(entry.key));
            }
        }
    }
    Ok(None)
}

/// Calls `take` with each key whose name matches, until it returns an error.
pub(crate) async fn for_each(
    map: &Map,
    filter: &KeyFilter,
    rights: &MapRights,
    mut take: impl FnMut(Bytes) -> Result<(), Refusal>,
) -> Result<(), MapError> {
    let client = map.client();
    let mut pages = scan_of(&client, filter.range(map.node.limits().key_bytes_max)).await?;
    while let Some(page) = pages.next_page().await? {
        let keys = page.entries.into_iter().filter(|entry| filter.is_match(entry, rights));
        keys.map(|entry| entry.key).try_for_each(&mut take)?;
    }
    Ok(())
}

/// Parses the arguments of `SCAN`: cursor, count and filter.
pub(crate) fn parse(words: &[Bytes]) -> Result<(u64, u32, KeyFilter), Refusal> {
    let digits = std::str::from_utf8(&words[0]).ok().and_then(|digits| digits.parse().ok());
    let cursor = digits.ok_or(Refusal("ERR invalid cursor".into()))?;
    let (mut count, mut filter, mut options) = (10, KeyFilter::default(), words[1..].iter());
    while let Some(option) = options.next() {
        let value = options.next().ok_or(SYNTAX)?;
        if is(option, "MATCH") {
            filter.pattern = Some(value.clone());
        } else if is(option, "COUNT") {
            let number = integer(value).ok_or(NOT_AN_INTEGER)?;
            count = u32::try_from(number).ok().filter(|count| *count > 0).ok_or(SYNTAX)?;
        } else if is(option, "TYPE") {
            filter.kind = Some(String::from_utf8_lossy(value).to_lowercase());
        } else {
            return Err(SYNTAX);
        }
    }
    Ok((cursor, count, filter))
}
