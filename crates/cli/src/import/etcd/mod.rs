//! `raftmap import --from-etcd`.
//!
//! The keys are first copied to temporary files, at one revision. So nothing is written if the source fails, and a slow
//! cluster does not give the source more time to compact that revision.
//!
//! A move from etcd raises the revision, and compacts all earlier ones. Kubernetes objects must keep their revisions,
//! and a watcher must list again instead of missing changes.

mod copy;
mod parts;
mod take_over;
mod target;

use std::io;
use std::time::Instant;

use connectrpc::ConnectError;
use raftmap_client::Client;
use serde_json::json;

use self::copy::KeyCopy;
use self::parts::Parts;
use self::target::Target;
use super::users;
use crate::client::connect::ConnectArgs;
use crate::client::etcd::access::Access;
use crate::client::etcd::source::{self, Cursor, Leases, Snapshot, Source, Users};
use crate::exit::{self, Failure};
use crate::io::output::{self, counted};
use crate::io::progress;

/// The result of an import.
struct Imported {
    /// The new revision of the map.
    revision: i64,
    written: u64,
    expired: u64,
    leases: u64,
}

/// Imports the keys and leases of the etcd at `address`.
pub(super) fn run(
    address: &str,
    takes_over: bool,
    connect: &ConnectArgs,
    as_json: bool,
) -> Result<(), Failure> {
    connect.refuse_map().map_err(|_| {
        Failure::Usage("--from-etcd always imports into the map etcd: remove --map".to_owned())
    })?;
    let access = Access::from_environment("--from-etcd", address)?;
    let connect = &connect.without_etcd_user();
    let unreadable =
        |error| Failure::Failed(format!("{}\nNothing was written.", source::explain(&access, &error)));
    let began = Instant::now();
    connect.block_on(async {
        let client = connect.cluster_client().await?;
        let (mut source, snapshot) = Source::open(&access).await.map_err(unreadable)?;
        let users = missing_users(&client, source.users().await.map_err(unreadable)?).await;
        if takes_over {
            take_over::run(&access, &client, as_json).await?;
            return exit::unless_missing("take-over", users);
        }
        let mut cursor = Cursor::new(snapshot.revision);
        let copy = copy_keys(&mut source, &mut cursor, snapshot, unreadable).await?;
        let leases = source.leases(&copy.leases).await.map_err(unreadable)?;
        let imported = write(&client, snapshot, copy, &leases).await?;
        let has_changed = source.has_changed(&cursor).await;
        let seconds = began.elapsed().as_secs_f64();
        let reported = report(&imported, snapshot, has_changed.as_ref().ok().copied(), seconds, as_json);
        let writes = missing_writes(has_changed, &access, snapshot.revision);
        exit::unless_missing("import", writes.into_iter().chain(users))?;
        reported.map_err(Failure::after_a_write)
    })
}

async fn copy_keys(
    source: &mut Source<'_>,
    cursor: &mut Cursor,
    snapshot: Snapshot,
    unreadable: impl Fn(ConnectError) -> Failure,
) -> Result<KeyCopy, Failure> {
    let mut copy = KeyCopy::new().map_err(temporary_file_failed)?;
    let bar = progress::of_keys(snapshot.keys);
    while let Some(page) = source.page(cursor).await.map_err(&unreadable)? {
        bar.inc(page.len() as u64);
        page.into_iter().try_for_each(|entry| copy.add(entry)).map_err(temporary_file_failed)?;
    }
    bar.finish_and_clear();
    Ok(copy)
}

async fn write(
    client: &Client,
    snapshot: Snapshot,
    copy: KeyCopy,
    leases: &Leases,
) -> Result<Imported, Failure> {
    let sizes = copy.sizes;
    let mut parts = Parts::new(copy.into_entries().map_err(temporary_file_failed)?, leases);
    let target = Target::begin(client, snapshot.revision, sizes).await?;
    let bar = progress::of_keys(snapshot.keys);
    let mut written = 0;
    let unreadable = |error| temporary_file_failed(error).after_a_write();
    while let Some(part) = parts.next(Instant::now()).map_err(unreadable)? {
        written += part.entries.len() as u64;
        target.write(part).await?;
        bar.set_position(written + parts.expired);
    }
    bar.finish_and_clear();
    Ok(Imported { revision: target.revision, written, expired: parts.expired, leases: leases.len() as u64 })
}

fn missing_writes(has_changed: Result<bool, ConnectError>, access: &Access, copied: i64) -> Option<String> {
    match has_changed {
        Ok(false) => None,
        Ok(true) => Some(format!(
            "etcd has changed during the import, and the changes after revision {copied} are missing: empty the map with \
             `etcdctl del \"\" --prefix` on raftmap's etcd port, and run the import again with --take-over, or with etcd's \
             writers stopped"
        )),
        Err(error) => Some(format!(
            "changes after revision {copied} are missing, if there are any; the check for them failed: {}",
            source::explain(access, &error)
        )),
    }
}

async fn missing_users(client: &Client, users: Users) -> Option<String> {
    match users {
        Users::Named(names) => users::missing(client, names).await,
        Users::Hidden => Some(
            "etcd has users, which are not imported, and which it lists only to root: define them with their permissions in \
             the cluster (docs/access.md)"
                .to_owned(),
        ),
    }
}

fn report(
    &Imported { revision, written, expired, leases }: &Imported,
    source: Snapshot,
    has_changed: Option<bool>,
    seconds: f64,
    as_json: bool,
) -> Result<(), Failure> {
    if as_json {
        return output::json(&json!({
            "keys": written + expired,
            "written": written,
            "expired": expired,
            "leases": leases,
            "revision": revision,
            "source_revision": source.revision,
            "source_changed": has_changed,
            "seconds": seconds,
        }));
    }
    let (written, leases) = (counted(written, "key"), counted(leases, "lease"));
    let mut text = format!(
        "imported {written} and {leases} from revision {} in {seconds:.2} s; the map etcd is at revision {revision}",
        source.revision
    );
    if expired > 0 {
        text.push_str(&format!("; {} left out (lease expired)", counted(expired, "key")));
    }
    output::line(&text)
}

fn temporary_file_failed(error: io::Error) -> Failure {
    Failure::Failed(format!(
        "cannot keep the keys in a temporary file: {error}\nSet TMPDIR to a folder with enough space, and run the \
         import again."
    ))
}
