//! `KEYS`, `SCAN`, `DBSIZE` and `RANDOMKEY` on a draft, for scripts and transactions. On their own, these commands
//! [scan](super::scan) the map page by page.

use bytes::Bytes;
use raftmap::state::KeyRange;
use raftmap::users::{MapRights, Rights};
use raftmap_redis_data::command::{ConnectionCommand, Outcome};
use raftmap_redis_data::draft::Draft;
use raftmap_redis_data::refusal::Refusal;
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::source::map_name;

use super::scan::{self, COUNT_MAX, Cursors, KeyFilter, cursor_of, next_key};

/// `RANDOMKEY` chooses among so many keys, and its next call among the following ones.
const RANDOM_CHOICES: usize = 128;

pub(crate) fn is_listing(command: ConnectionCommand) -> bool {
    use ConnectionCommand::{DbSize, Keys, RandomKey, Scan};
    matches!(command, DbSize | Keys | RandomKey | Scan)
}

/// Runs a command that [lists keys](is_listing).
pub(crate) fn run(
    (command, words): (ConnectionCommand, &[Bytes]),
    rights: &Rights,
    cursors: &Cursors,
    draft: &mut Draft,
) -> Outcome {
    let rights = rights.in_map(&map_name(draft.database()));
    match command {
        ConnectionCommand::DbSize => Ok(count(draft, rights)),
        ConnectionCommand::RandomKey => {
            Ok(random_key(draft, cursors, rights).map_or(Reply::Null, Reply::Bulk))
        }
        ConnectionCommand::Scan => {
            let (cursor, count, filter) = scan::parse(words)?;
            let mut range = filter.range();
            if cursor != 0 {
                let first = cursors.find(cursor).or_else(|| search(draft, cursor, range.clone()));
                range.start = range.start.max(first.unwrap_or_default());
            }
            let (keys, next) = matching(draft, range, &filter, rights, count.min(COUNT_MAX) as usize)?;
            let next = next.map(|key| (cursor_of(&key), key));
            let cursor = next.as_ref().map_or(0, |(cursor, _)| *cursor);
            cursors.add(next);
            Ok(Reply::Array(vec![Reply::text(cursor.to_string()), keys]))
        }
        _ => {
            let filter = KeyFilter { pattern: words.first().cloned(), kind: None };
            Ok(matching(draft, filter.range(), &filter, rights, usize::MAX)?.0)
        }
    }
}

fn count(draft: &mut Draft, rights: &MapRights) -> Reply {
    let mut count = 0;
    let listing = draft.list_keys(KeyRange::default(), |key, _| {
        count += usize::from(rights.read().contains(key));
        true
    });
    draft.depend_on(listing);
    Reply::count(count)
}

/// Those of the first `count` keys of a range that match, and the key after them.
fn matching(
    draft: &mut Draft,
    range: KeyRange,
    filter: &KeyFilter,
    rights: &MapRights,
    mut count: usize,
) -> Result<(Reply, Option<Bytes>), Refusal> {
    let (mut keys, mut bytes, mut next, mut admitted) = (Vec::new(), 0, None, Ok(()));
    let limit = draft.reply_limit();
    let listing = draft.list_keys(range, |key, kind| {
        if count == 0 {
            next = Some(key.clone());
            return false;
        }
        count -= 1;
        if rights.read().contains(key) && filter.selects(key, kind) {
            // Copied, so that the key does not keep its block in memory.
            let key = Reply::Bulk(Bytes::copy_from_slice(key));
            bytes += key.bytes();
            keys.push(key);
            admitted = limit.admit(bytes);
        }
        admitted.is_ok()
    });
    draft.depend_on(listing);
    admitted.inspect_err(|refusal| draft.refuse(refusal.clone()))?;
    Ok((Reply::Array(keys), next))
}

/// The first key of a page whose cursor comes from another server. The page may begin earlier than it, so no result
/// depends on this search.
fn search(draft: &mut Draft, cursor: u64, range: KeyRange) -> Option<Bytes> {
    let mut found = None;
    drop(draft.list_keys(range, |key, _| {
        found = (cursor_of(key) == cursor).then(|| key.clone());
        found.is_none()
    }));
    found
}

/// Any key that exists is a right answer, so only an empty database depends on other keys.
fn random_key(draft: &mut Draft, cursors: &Cursors, rights: &MapRights) -> Option<Bytes> {
    let database = draft.database();
    let mut choices = |start| {
        let mut keys = Vec::new();
        drop(draft.list_keys(KeyRange { start, end: Bytes::new() }, |key, _| {
            keys.extend(rights.read().contains(key).then(|| key.clone()));
            keys.len() < RANDOM_CHOICES
        }));
        Some(keys).filter(|keys| !keys.is_empty())
    };
    let keys =
        choices(cursors.random_position(database)).or_else(|| choices(Bytes::new())).unwrap_or_default();
    cursors.set_random_position(database, keys.last().map(|last| next_key(last)).unwrap_or_default());
    let key = fastrand::choice(&keys).map(|key| Bytes::copy_from_slice(key));
    let range = key.as_ref().map(|key| KeyRange { start: key.clone(), end: next_key(key) });
    let listing = draft.list_keys(range.unwrap_or_default(), |_, _| true);
    draft.depend_on(listing);
    key
}
