//! `etcdctl snapshot save`: streams the versioned map as a database that etcd restores.
//!
//! etcd sorts keys by revision. So a first pass makes an index, and the values are read again while they are sent.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use buffa::Message;
use bytes::Bytes;
use futures::{Stream, stream};
use raftmap_etcd_proto::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use raftmap_node::api::{Code, Failure};
use raftmap_node::node::VersionedView;
use raftmap_state::versioned::Keys;
use raftmap_state::{KeyRange, MapName};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::call::Call;
use crate::database::{Entries, Snapshot, Users};
use crate::encoding::format::key_value;
use crate::error::{self, Error, Status};
use crate::shared::ETCD_VERSION;
use crate::users::accounts::Accounts;
use crate::wire::{Holds, record_end, wait_for_reader};

const PIECE_BYTES: usize = 256 << 10;
/// The size of a SHA-256. Clients expect it in a message of its own.
const HASH_BYTES: u64 = 32;

pub(crate) async fn save(
    call: &Arc<Call>,
    _: SnapshotRequest,
) -> Result<impl Stream<Item = Result<SnapshotResponse, Error>> + use<>, Error> {
    // Unlike in etcd, the read needs a leader. A member that lags or is cut off would return old keys.
    let maps = call.shared.node.read_maps(call.shared.read_options(false), call.node_call()).await;
    call.check_admin()?;
    if maps.is_err() && call.shared.node.leader().borrow().is_none() {
        let reason = "this member has no leader, so a snapshot could lack writes: ask another member, or if the majority \
                      is lost, restart this one with --force-new-cluster (docs/recover.md)";
        return Err(Error { status: Status::FailedPrecondition, ..Error::invalid(reason) });
    }
    if let Some(other) = maps?.into_iter().find(|map| *map != MapName::versioned()) {
        let reason = format!("{other} has keys, which a snapshot of etcd cannot hold: use `raftmap backup`");
        return Err(Error { status: Status::FailedPrecondition, ..Error::invalid(reason) });
    }
    let busy = |_| Failure::not_applied(Code::Overloaded, "this server is sending another snapshot");
    let permit = tokio::time::timeout_at(
        call.node_call().deadline.into(),
        Arc::clone(&call.shared.snapshots).acquire_owned(),
    );
    let waiter = call.shared.snapshot_waiters.subscribe();
    let permit = permit.await.map_err(busy)?;
    drop(waiter);
    let view = call.view(false).await?;
    let ((sender, pieces), call, runtime) = (mpsc::channel(1), Arc::clone(call), Handle::current());
    let writer = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let opened = Instant::now();
        let check = || match opened.elapsed() < call.shared.backup_time_max && !sender.is_closed() {
            true => call.check_admin(),
            false => Err(Failure::unknown(Code::Deadline, "the snapshot takes too long").into()),
        };
        let header = call.shared.header(view.revision());
        let written = write(&view, call.shared.users.is_some(), check, |blob, remaining_bytes| {
            let piece = SnapshotResponse {
                header: header.clone().into(),
                remaining_bytes,
                blob,
                version: ETCD_VERSION.to_owned(),
            };
            // `check` notices if the receiver is gone.
            runtime
                .block_on(wait_for_reader(&call.shared, Holds::Snapshot(opened), sender.send(piece)))
                .map(drop)
        });
        // Recorded here, because the stream only learns of it if its client reads again.
        written.map_err(|error| {
            record_end(&call, "etcd snapshot", &error);
            Error { failure: None, ..error }
        })
    });
    Ok(stream::try_unfold((pieces, writer), |(mut pieces, writer)| async {
        match pieces.recv().await {
            Some(piece) => Ok(Some((piece, (pieces, writer)))),
            None => writer.await.unwrap_or(Err(error::STOPPED)).map(|()| None),
        }
    }))
}

/// Passes the file to `send` in pieces, each with the number of bytes that follow it besides the hash. `check` says
/// whether to go on.
fn write(
    view: &VersionedView,
    has_users: bool,
    check: impl Fn() -> Result<(), Error>,
    mut send: impl FnMut(Bytes, u64) -> Result<(), Error>,
) -> Result<(), Error> {
    let index = Index::of(view, &check)?;
    let mut leases = Vec::new();
    for id in view.check(view.leases())? {
        leases.extend(view.check(view.lease(id))?.map(|lease| (id, lease.ttl_seconds)));
    }
    let records = view.check(view.records())?;
    let accounts = Accounts(&records);
    let users = has_users.then(|| Users {
        is_enabled: accounts.is_enabled(),
        revision: accounts.revision(),
        users: accounts.users().map(|account| account.user).collect(),
        roles: accounts.roles().collect(),
    });
    let snapshot = Snapshot { revision: view.revision(), entries: &index, leases, users };
    let mut piece = Vec::new();
    let mut add = |bytes: &[u8], remaining_bytes: u64| {
        piece.extend_from_slice(bytes);
        if piece.len() < PIECE_BYTES && remaining_bytes > HASH_BYTES {
            return Ok(());
        }
        let sent = check().and_then(|()| {
            send(std::mem::take(&mut piece).into(), remaining_bytes.saturating_sub(HASH_BYTES))
        });
        sent.map_err(io::Error::other)
    };
    // Clients limit the size of messages, and a value may be larger.
    let written = snapshot.write(|bytes, following_bytes| {
        let mut remaining_bytes = following_bytes + bytes.len() as u64;
        bytes.chunks(PIECE_BYTES).try_for_each(|part| {
            remaining_bytes -= part.len() as u64;
            add(part, remaining_bytes)
        })
    });
    let unexpected =
        |error: io::Error| Error::from(Failure::not_applied(Code::Unspecified, error.to_string()));
    written.map(drop).map_err(|error| error.downcast().unwrap_or_else(unexpected))
}

/// All keys, in the order of their revisions.
struct Index<'a> {
    view: &'a VersionedView,
    keys: Vec<u8>,
    /// The revision of each key, its place in `keys`, and the size of its message.
    entries: Vec<(i64, Range<usize>, u32)>,
}

impl<'a> Index<'a> {
    fn of(view: &'a VersionedView, check: impl Fn() -> Result<(), Error>) -> Result<Self, Error> {
        let (mut keys, mut entries) = (Vec::new(), Vec::new());
        for row in view.check(view.rows(&Keys::Range(KeyRange::default()), view.end()))? {
            let (row, start) = (key_value(view.check(row)?), keys.len());
            keys.extend_from_slice(&row.key);
            entries.push((row.mod_revision, start..keys.len(), row.encoded_len()));
            if entries.len().is_multiple_of(4096) {
                check()?;
            }
        }
        entries.sort_unstable_by_key(|(revision, place, _)| (*revision, place.start));
        Ok(Self { view, keys, entries })
    }
}

impl Entries for Index<'_> {
    fn count(&self) -> usize {
        self.entries.len()
    }

    fn revision(&self, index: usize) -> i64 {
        self.entries[index].0
    }

    fn message_bytes(&self, index: usize) -> usize {
        self.entries[index].2 as usize
    }

    fn append_message(&self, index: usize, out: &mut Vec<u8>) -> io::Result<()> {
        let key = Bytes::copy_from_slice(&self.keys[self.entries[index].1.clone()]);
        let row = self
            .view
            .check(self.view.get(&key, self.view.end()))
            .map_err(|failure| io::Error::other(Error::from(failure)))?;
        key_value(row.ok_or_else(|| io::Error::other("a key is missing at the second pass"))?).encode(out);
        Ok(())
    }
}
