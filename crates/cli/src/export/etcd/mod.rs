//! `raftmap export --for-etcd`.
//!
//! Only the etcd port has the versions and leases of keys, so the export is one of its clients.

mod keys;

use std::io;
use std::path::Path;
use std::time::Instant;

use raftmap_etcd::{Entries, Snapshot};
use raftmap_state::versioned::REVISION_GAP;
use serde_json::json;

use self::keys::Unsorted;
use crate::backups::backup;
use crate::client::connect::block_on;
use crate::client::etcd::access::Access;
use crate::client::etcd::source::{self, Cursor, Leases, Source, Users};
use crate::exit::{self, Failure};
use crate::io::output::counted;
use crate::io::progress;
use crate::io::sink::Sink;

/// The default of etcd's `--quota-backend-bytes`. With a larger database, etcd refuses writes.
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

/// The map at one revision.
struct MapCopy {
    revision: i64,
    keys: Unsorted,
    leases: Leases,
    /// Whether the map had changed when the copy was complete.
    has_changed: bool,
    has_users: bool,
}

/// Writes the keys and leases of the etcd port at `address` as a snapshot of etcd.
pub(super) fn run(address: &str, out: &Path, force: bool, as_json: bool) -> Result<(), Failure> {
    let access = Access::from_environment("--for-etcd", address)?;
    let began = Instant::now();
    let mut sink = Sink::create(Some(out), force)?;
    let MapCopy { revision, mut keys, leases, has_changed, has_users } = block_on(copy(&access))?;
    let expired = keys.remove_expired(&leases);
    // Clients may see later revisions of the map before they move. etcd must treat those as compacted, too.
    let etcd_revision = revision.saturating_add(REVISION_GAP);
    let keys = keys.sort()?;
    let snapshot = Snapshot {
        revision: etcd_revision,
        entries: &keys,
        leases: leases.iter().map(|(id, ttl)| (*id, *ttl)).collect(),
        users: None,
    };
    let written = snapshot.write(|bytes, _| sink.write(bytes).map_err(io::Error::other));
    let bytes = written.map_err(|error| error.downcast().unwrap_or_else(keys::failed))?;
    let is_file = sink.is_file();
    sink.finish()?;

    if bytes > DEFAULT_QUOTA_BYTES / 2 {
        note!(
            "raftmap: the snapshot needs more than half of etcd's default quota: start etcd with \
             --quota-backend-bytes {} or more",
            (2 * bytes).next_multiple_of(1 << 30)
        );
    }
    let (keys, leases, seconds) = (keys.count() as u64, leases.len() as u64, began.elapsed().as_secs_f64());
    let text = if as_json {
        let summary = json!({
            "file": out.to_string_lossy(),
            "revision": revision,
            "etcd_revision": etcd_revision,
            "keys": keys,
            "expired": expired,
            "leases": leases,
            "changed": has_changed,
            "bytes": bytes,
            "seconds": seconds,
        });
        summary.to_string()
    } else {
        let (path, keys, leases) = (out.display(), counted(keys, "key"), counted(leases, "lease"));
        let left_out = match expired {
            0 => String::new(),
            _ => format!("; {} left out (lease expired)", counted(expired, "key")),
        };
        format!(
            "{path}: revision {revision}, {keys}, {leases}, {bytes} bytes, in {seconds:.2} s; etcd will start at \
             revision {etcd_revision}{left_out}"
        )
    };
    backup::report(is_file, &text)?;
    let writes = has_changed.then(|| {
        format!(
            "the map has changed during the export, and the changes after revision {revision} are missing: stop the \
             writers, and run the export again"
        )
    });
    let users = has_users.then(|| {
        "the file has no users, so anyone can use the restored etcd: create them there, and run `etcdctl auth enable`. From \
         `raftmap etcd`, use `etcdctl snapshot save` instead, which keeps them"
            .to_owned()
    });
    exit::unless_missing("export", writes.into_iter().chain(users))
}

async fn copy(access: &Access) -> Result<MapCopy, Failure> {
    let unreadable = |error| Failure::Failed(source::explain(access, &error));
    let (mut source, snapshot) = Source::open(access).await.map_err(|error| {
        let explained = source::explain(access, &error);
        Failure::Failed(format!(
            "{explained}\n--for-etcd needs the address in a server's --etcd-listen or --listen-client-urls."
        ))
    })?;
    let (mut keys, mut cursor) = (Unsorted::new()?, Cursor::new(snapshot.revision));
    let bar = progress::without_total();
    while let Some(page) = source.page(&mut cursor).await.map_err(unreadable)? {
        page.iter().try_for_each(|entry| keys.add(entry))?;
        bar.inc(page.len() as u64);
    }
    bar.finish_and_clear();
    let leases = source.leases(&keys.leases()).await.map_err(unreadable)?;
    let has_users =
        !matches!(source.users().await.map_err(unreadable)?, Users::Named(names) if names.is_empty());
    let has_changed = source.has_changed(&cursor).await.map_err(unreadable)?;
    Ok(MapCopy { revision: snapshot.revision, keys, leases, has_changed, has_users })
}
