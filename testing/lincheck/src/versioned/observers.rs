//! Checks what watchers and lock holders saw.

use super::history::{Event, Lock, Watch};
use super::store::Store;

/// Returns the number of events that the watcher received.
pub(super) fn check_watch(store: &Store<'_>, watch: &Watch) -> Result<u64, String> {
    let mut expected = (watch.from.max(*store.changed().start())..=store.end())
        .flat_map(|revision| store.events(revision))
        .filter(|event| watch.keys.contains(&event.kv.key))
        .map(|event| Event { previous: event.previous.clone().filter(|_| watch.previous), ..event.clone() })
        .peekable();
    let mut count = 0;
    for batch in &watch.batches {
        for event in &batch.events {
            let next = expected.next();
            if next.as_ref() != Some(event) {
                return Err(format!("a watcher received {event:?}, but its next event is {next:?}"));
            }
            count += 1;
        }
        if let Some(missed) = expected.next_if(|next| next.kv.modified <= batch.through) {
            return Err(format!("a watcher reached revision {} without {missed:?}", batch.through));
        }
    }
    Ok(count)
}

pub(super) fn check_lock(store: &Store<'_>, lock: &Lock) -> Result<(), String> {
    let Lock { prefix, key, revision } = lock;
    store.require(*revision)?;
    let holder = store.all(*revision).filter(|kv| kv.key.starts_with(prefix)).min_by_key(|kv| kv.create);
    match holder {
        Some(holder) if holder.key == *key => Ok(()),
        Some(holder) => {
            Err(format!("{key} acquired the lock at revision {revision}, but {} held it", holder.key))
        }
        None => Err(format!("{key} acquired the lock at revision {revision}, but the key did not exist")),
    }
}
