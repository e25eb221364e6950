//! `KEYS`, `SCAN`, `DBSIZE` and `RANDOMKEY` on a draft, for scripts and transactions. On their own, these commands
//! [scan](super::scan) the map page by page.

use bytes::Bytes;
use raftmap_node::users::{MapRights, Rights};
use raftmap_redis_data::command::{ConnectionCommand, Outcome};
use raftmap_redis_data::draft::Draft;
use raftmap_redis_data::reply::Reply;
use raftmap_redis_data::source::map_name;
use raftmap_state::KeyRange;

use super::cursors::{Cursors, Page, Taken, next_key};
use super::scan::{self, KeyFilter};

/// `RANDOMKEY` chooses among so many keys, and its next call among the following ones.
const RANDOM_CHOICES: usize = 128;

/// Runs a command that [lists keys](ConnectionCommand::is_listing).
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
            let range = filter.range(draft.key_bytes_max());
            let mut page = page_of(draft, cursors, cursor, range.clone());
            let range = page.rest_of(range);
            let keys = matching(draft, (range, true), &filter, rights, |key, revision| {
                page.take(count, key, revision)
            })?;
            let cursor = cursors.after(page);
            Ok(Reply::Array(vec![Reply::text(cursor.to_string()), keys]))
        }
        _ => {
            let filter = KeyFilter { pattern: words.first().cloned(), kind: None };
            let range = filter.range(draft.key_bytes_max());
            matching(draft, (range, false), &filter, rights, |_, _| Taken::Included)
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

/// The keys of a range that match and that `takes` includes, in order. It gets them with their revisions, from the last
/// one down if `reverse` is set.
fn matching(
    draft: &mut Draft,
    (range, reverse): (KeyRange, bool),
    filter: &KeyFilter,
    rights: &MapRights,
    mut takes: impl FnMut(&Bytes, u64) -> Taken,
) -> Outcome {
    let (mut keys, mut bytes, mut admitted) = (Vec::new(), 0, Ok(()));
    let limit = draft.reply_limit();
    let listing = draft.list_keys_in_order(range, reverse, |key, kind, revision| {
        match takes(key, revision.0) {
            Taken::Included => {}
            Taken::Ahead => return true,
            Taken::Last => return false,
        }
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
    if reverse {
        keys.reverse();
    }
    Ok(Reply::Array(keys))
}

/// A page may begin earlier than its cursor. So no result depends on what a search reads.
fn page_of(draft: &mut Draft, cursors: &Cursors, cursor: u64, range: KeyRange) -> Page {
    cursors.page(draft.database(), cursor, draft.revision().0).unwrap_or_else(|mut search| {
        drop(draft.list_keys_in_order(range, true, |key, _, _| search.take(key)));
        search.into_page()
    })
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
