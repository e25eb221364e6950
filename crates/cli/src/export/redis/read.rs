//! Reads the databases from the cluster.
//!
//! A scan has one map at one revision. Only a backup has several, but it also copies all other maps, and needs the
//! rights of an operator. So it is used only if several databases have keys.

use std::num::NonZeroU64;

use raftmap_client::{Client, Code, Entry, Error};
use raftmap_node::backup::{BackupError, BackupReader};
use raftmap_state::{KeyRange, MapName, Record, Scan};

use super::census::Census;
use super::records::RecordFile;
use crate::backups::backup::Stop;
use crate::backups::temporary::{temporary_engine, unusable_copy};
use crate::client::map_notes::described;
use crate::exit::Failure;
use crate::io::progress;

const PAGE_BYTES: u64 = 1 << 20;

/// The keys to export.
pub(super) struct Selection {
    /// Each database with the name of its map, in ascending order.
    pub(super) maps: Vec<(usize, String)>,
    pub(super) range: KeyRange,
}

/// The first and the last revision at which keys were read.
#[derive(Clone, Copy)]
pub(super) struct Revisions {
    pub(super) first: u64,
    pub(super) last: u64,
}

fn interrupted(error: &Error) -> Stop {
    Stop::Retry(format!("the export was interrupted: {}", error.cause()))
}

/// Reads one database after the other.
pub(super) async fn by_scans(
    client: &Client,
    selection: &Selection,
    file: &mut RecordFile,
) -> Result<Revisions, Stop> {
    scan_all(client, selection, true, |database, entry| file.add(database, entry)).await
}

/// Lists the keys that the databases have now.
pub(super) async fn census(client: &Client, selection: &Selection) -> Result<Census, Stop> {
    let mut census = Census::default();
    let add = |database, entry| {
        census.add(database, &entry);
        Ok(())
    };
    scan_all(client, selection, false, add).await?;
    Ok(census)
}

async fn scan_all(
    client: &Client,
    Selection { maps, range }: &Selection,
    with_values: bool,
    mut add: impl FnMut(usize, Entry) -> Result<(), Failure>,
) -> Result<Revisions, Stop> {
    let (mut with_keys, mut latest) = (None::<Revisions>, 0);
    for (database, map) in maps {
        let client = client.map(map);
        let scan = client.scan().start(range.start.clone()).end(range.end.clone());
        let scan = if with_values { scan.elements() } else { scan.keys_only() }.await;
        let mut pages = match scan {
            Ok(pages) => pages,
            Err(error) if maps.len() > 1 && error.cause().code == Some(Code::DENIED) => {
                return Err(Stop::Failed(Failure::Failed(format!(
                    "cannot read database {database}, which is {}: {}\nUse a user who may read all databases, or export \
                     one with --map.",
                    described(map),
                    error.cause()
                ))));
            }
            Err(error) => return Err(Failure::of_read(error).into()),
        };
        while let Some(page) = pages.next_page().await.map_err(|error| interrupted(&error))? {
            latest = page.revision;
            for entry in page.entries {
                with_keys = Some(Revisions { first: with_keys.map_or(latest, |it| it.first), last: latest });
                add(*database, entry)?;
            }
        }
    }
    Ok(with_keys.unwrap_or(Revisions { first: latest, last: latest }))
}

/// Reads all databases at one revision. `None` if the user may not take a backup.
pub(super) async fn by_backup(
    client: &Client,
    Selection { maps, range }: &Selection,
    file: &mut RecordFile,
) -> Result<Option<Revisions>, Stop> {
    let mut backup = match client.backup().await {
        Ok(backup) => backup,
        Err(error) if error.cause().code == Some(Code::DENIED) => return Ok(None),
        Err(error) => return Err(Failure::of_read(error).into()),
    };
    let (_folder, engine) = temporary_engine("export")?;
    let mut reader = BackupReader::new(engine.ingest().map_err(unusable_copy)?);
    let bar = progress::of_bytes(backup.bytes_expected(), "received");
    let unreadable = |error: BackupError| match error.is_invalid_file() {
        true => Stop::Retry(format!("the export was interrupted: {error}")),
        false => Stop::Failed(unusable_copy(error)),
    };
    while let Some(part) = backup.next_part().await.map_err(|error| interrupted(&error))? {
        reader.feed(&part).map_err(unreadable)?;
        bar.inc(part.len() as u64);
    }
    bar.finish_and_clear();
    let (summary, install) = reader.finish().map_err(unreadable)?;
    let machine = install.finish().map_err(unusable_copy)?;
    let scan = Scan { start: range.start.clone(), end: range.end.clone(), ..Scan::default() };
    for (database, map) in maps {
        let map = MapName::new(map).expect("the names of databases are valid");
        let mut cursor = machine.reader().scan_with_elements(&map, &scan).map_err(unusable_copy)?;
        while !cursor.is_done() {
            for record in cursor.next_page(PAGE_BYTES).map_err(unusable_copy)?.records {
                let Record { key, value, revision, expires_at_ms } = record;
                let expires_at_ms = expires_at_ms.map(NonZeroU64::get);
                file.add(*database, Entry { key, value, revision: revision.0, expires_at_ms })?;
            }
        }
    }
    let revision = summary.header.position.index.0;
    Ok(Some(Revisions { first: revision, last: revision }))
}
