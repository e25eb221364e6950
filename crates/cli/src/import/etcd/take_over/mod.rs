//! `raftmap import --from-etcd --take-over`: imports an etcd that is being written, and leaves it read-only.
//!
//! 1. Copy all keys, while a watch copies the changes.
//! 2. Compare all keys, and then those that have changed meanwhile, until few remain.
//! 3. Make etcd read-only. Copy and compare the last changes.
//!
//! The copy writes only what differs. So the same steps continue an interrupted take-over, or one whose watch has lost
//! changes.
//!
//! The alarm `NOSPACE` would not do for step 3, since it allows deletions. With a proxy that writes to both stores,
//! they could disagree.

mod alarm;
mod changes;
mod error;
mod leases;
mod mirror;
mod reads;

use std::time::{Duration, Instant};

use raftmap_client::Client;
use raftmap_state::MapName;
use raftmap_state::versioned::REVISION_GAP;
use serde_json::json;

use self::error::Error;
use self::mirror::{Differences, Mirror};
use super::copy::Sizes;
use super::target::Target;
use crate::client::etcd::access::Access;
use crate::client::etcd::source::{self, Source};
use crate::exit::Failure;
use crate::io::interrupts::Interrupts;
use crate::io::output::{self, counted};

/// How often to start the copy, if changes are lost.
const COPIES_MAX: u32 = 5;

/// etcd becomes read-only after an update that was fast enough. The limit rises by one step with each update.
const UPDATES_MAX: u32 = 20;
const UPDATE_TIME_STEP: Duration = Duration::from_millis(500);

/// If the last steps take longer than this, etcd becomes writable again.
const READ_ONLY_TIMEOUT: Duration = Duration::from_secs(30);

const UNDO: &str = "`etcdctl alarm disarm`";

/// Whether etcd is read-only, and which run raised the alarm.
#[derive(Clone, Copy)]
enum ReadOnly {
    No,
    /// Also if the outcome of the request is unknown.
    ByThisRun {
        since: Instant,
    },
    /// That run may have finished, and clients may have written to the map. So this one never makes etcd writable.
    ByEarlierRun,
}

struct TakeOver<'a> {
    access: &'a Access,
    /// The signals that would otherwise end the process while etcd is read-only.
    interrupts: Interrupts,
    read_only: ReadOnly,
}

/// Takes over the etcd of `access`.
pub(super) async fn run(access: &Access, client: &Client, as_json: bool) -> Result<(), Failure> {
    let began = Instant::now();
    let mut take_over = TakeOver { access, interrupts: Interrupts::all()?, read_only: ReadOnly::No };
    let result = match take_over.begin(client).await {
        Ok(mut mirror) => match take_over.copy(&mut mirror).await {
            Ok(()) => Ok(mirror),
            Err(error) => Err(error.explain(access).after_a_write()),
        },
        Err(error) => Err(error.explain(access)),
    };
    match result {
        Ok(mirror) => report(&mirror, began, take_over.read_only, as_json).map_err(Failure::after_a_write),
        Err(failure) => Err(take_over.give_up(&failure).await),
    }
}

impl<'a> TakeOver<'a> {
    async fn begin(&mut self, client: &'a Client) -> Result<Mirror<'a>, Error> {
        let Self { access, interrupts, read_only } = self;
        let begin = async {
            let (mut source, snapshot) = Source::open(access).await?;
            if alarm::is_raised(&mut source).await? {
                *read_only = ReadOnly::ByEarlierRun;
            } else {
                alarm::check_permission(&mut source).await?;
            }
            // Rounded up, so that a later run chooses the same revision and can continue this one.
            let rounded = (snapshot.revision / REVISION_GAP + 1).saturating_mul(REVISION_GAP);
            // A run with another source does not: it would delete the keys of this one.
            let source_name = format!("{} {}", snapshot.cluster_id, access.address.uri);
            let mark =
                xxhash_rust::xxh3::xxh3_64(source_name.as_bytes()) % (REVISION_GAP.cast_unsigned() / 2);
            let target =
                Target::begin(client, rounded.saturating_add(mark.cast_signed()), Sizes::default()).await?;
            Ok(Mirror::new(access, (source, snapshot), target, client.map(MapName::versioned().as_str())))
        };
        interrupts.end(begin).await
    }

    async fn copy(&mut self, mirror: &mut Mirror<'a>) -> Result<(), Error> {
        for _ in 1..COPIES_MAX {
            match self.copy_once(mirror).await {
                Err(Error::ChangesLost) => {}
                result => return result,
            }
            self.make_writable().await?;
            note!("raftmap: etcd has compacted changes before they were copied; comparing all keys again");
            self.interrupts.end(mirror.skip_lost_changes(self.access)).await?;
        }
        self.copy_once(mirror).await
    }

    async fn copy_once(&mut self, mirror: &mut Mirror<'a>) -> Result<(), Error> {
        self.interrupts.end(get_close(mirror)).await?;
        // A signal waits for these calls. Otherwise etcd could raise the alarm after it was cleared.
        if alarm::is_raised(&mut mirror.source).await? {
            self.read_only = ReadOnly::ByEarlierRun;
        } else {
            self.read_only = ReadOnly::ByThisRun { since: Instant::now() };
            alarm::raise(&mut mirror.source).await?;
        }
        let in_time = async {
            tokio::time::timeout(READ_ONLY_TIMEOUT, finish(mirror)).await.map_err(|_| {
                Error::failed(format!(
                    "the last changes were not copied within {READ_ONLY_TIMEOUT:?}\nCheck that etcd and the cluster \
                     are healthy, and run the import again."
                ))
            })?
        };
        self.interrupts.end(in_time).await
    }

    async fn make_writable(&mut self) -> Result<(), connectrpc::ConnectError> {
        if let ReadOnly::ByThisRun { .. } = self.read_only {
            alarm::clear(self.access).await?;
            self.read_only = ReadOnly::No;
        }
        Ok(())
    }

    /// Makes etcd writable again, and prints the failure and the state of etcd.
    async fn give_up(&mut self, failure: &Failure) -> Failure {
        let before = self.read_only;
        // This comes first, because printing can block.
        let cleared = self.make_writable().await;
        if let ReadOnly::ByEarlierRun = before {
            note!(
                "raftmap: an earlier take-over has made etcd read-only. If it finished and clients use raftmap, do not \
                 empty the map, and ignore the following."
            );
        }
        let code = failure.print();
        match (cleared, before) {
            (Err(error), _) => note!(
                "raftmap: etcd may still be read-only: {}\nRun {UNDO} on etcd to make it writable, or run the import \
                 again to finish it.",
                source::explain(self.access, &error)
            ),
            (Ok(()), ReadOnly::No) => {
                note!("The take-over is incomplete, and has not changed etcd. Keep its clients there.");
            }
            (Ok(()), ReadOnly::ByThisRun { since }) => note!(
                "The take-over is incomplete. etcd is writable again, after {:.2} s. Keep its clients there.",
                since.elapsed().as_secs_f64()
            ),
            (Ok(()), ReadOnly::ByEarlierRun) => {
                note!("etcd is still read-only. To return to it, run {UNDO} on it.")
            }
        }
        Failure::Reported(code)
    }
}

/// Copies and compares until little remains to be done.
async fn get_close(mirror: &mut Mirror<'_>) -> Result<(), Error> {
    mirror.compare_all(Differences::Write).await?;
    mirror.compare_all(Differences::Fail).await?;
    for number in 1..=UPDATES_MAX {
        let began = Instant::now();
        mirror.update().await?;
        if began.elapsed() <= number * UPDATE_TIME_STEP {
            return Ok(());
        }
    }
    Err(Error::failed(
        "etcd changes faster than it can be copied\nRun the import again when it has fewer writes.",
    ))
}

/// Copies the last changes of a read-only etcd.
async fn finish(mirror: &mut Mirror<'_>) -> Result<(), Error> {
    mirror.update().await?;
    if !alarm::is_raised(&mut mirror.source).await?
        || reads::revision(&mut mirror.source).await? != mirror.revision()
    {
        return Err(Error::failed(
            "etcd has not stayed read-only\nStop whatever disarms its alarms, and run the import again.",
        ));
    }
    mirror.finish().await
}

fn report(mirror: &Mirror<'_>, began: Instant, read_only: ReadOnly, as_json: bool) -> Result<(), Failure> {
    let (seconds, revision) = (began.elapsed().as_secs_f64(), mirror.target.revision);
    let read_only_seconds = match read_only {
        ReadOnly::ByThisRun { since } => Some(since.elapsed().as_secs_f64()),
        ReadOnly::No | ReadOnly::ByEarlierRun => None,
    };
    if as_json {
        return output::json(&json!({
            "keys": mirror.keys,
            "leases": mirror.leases.count(),
            "revision": revision,
            "source_revision": mirror.revision(),
            "seconds": seconds,
            "read_only_seconds": read_only_seconds,
        }));
    }
    let (keys, leases) = (counted(mirror.keys, "key"), counted(mirror.leases.count(), "lease"));
    let duration = read_only_seconds
        .map_or_else(|| "since an earlier take-over".to_owned(), |seconds| format!("for {seconds:.2} s"));
    output::line(&format!(
        "took over {keys} and {leases} at revision {} in {seconds:.2} s; the map etcd is at revision {revision}\n\
         etcd has been read-only {duration}, and stays so: it rejects writes with \"corrupt cluster\", but its data is \
         intact.\n\
         Next, restart all its clients with raftmap's etcd port as their endpoint. Leases run there from now on.\n\
         To undo this before they write there, run {UNDO} on etcd.",
        mirror.revision()
    ))
}
