//! `raftmap export --for-redis`.

mod read;
mod records;

use std::fs::File;
use std::io::{self, BufReader};
use std::path::Path;
use std::time::Instant;

use clap::ValueEnum;
use raftmap_client::Client;
use raftmap_redis::dump::{Target, frame, servers_for};
use raftmap_redis::{DATABASES, map_of_database};
use raftmap_state::{KeyRange, MapName};
use serde_json::json;

use self::read::{Revisions, Selection, by_backup, by_scans};
use self::records::{Counts, RecordFile};
use crate::backups::backup::{self, ATTEMPTS_MAX, Stop};
use crate::backups::temporary::unusable_copy;
use crate::client::cluster_time::ClusterTime;
use crate::client::connect::ConnectArgs;
use crate::client::map_notes;
use crate::exit::Failure;
use crate::io::output::counted;
use crate::io::sink::Sink;

/// The server that is to load the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Server {
    /// No expiry of hash fields; streams lose their counts of added and read entries, and when consumers were active
    #[value(name = "redis-6")]
    Redis6,
    /// No expiry of hash fields; streams lose when their consumers were active
    #[value(name = "redis-7.0")]
    Redis7_0,
    /// No expiry of hash fields
    #[value(name = "redis-7.2")]
    Redis7_2,
    /// Redis 7.4 to 8.6
    #[value(name = "redis-7.4")]
    Redis7_4,
    /// Redis 8.8 or later
    #[value(name = "redis-8.8")]
    Redis8_8,
    /// No expiry of hash fields
    #[value(name = "valkey-8")]
    Valkey8,
    /// Valkey 9.0
    #[value(name = "valkey-9.0")]
    Valkey9_0,
    /// Valkey 9.1 or later
    #[value(name = "valkey-9.1")]
    Valkey9_1,
}

impl Server {
    fn target(self) -> Target {
        match self {
            Self::Redis6 => Target::Redis6,
            Self::Redis7_0 => Target::Redis7_0,
            Self::Redis7_2 | Self::Valkey8 => Target::Redis7_2,
            Self::Redis7_4 => Target::Redis7_4,
            Self::Redis8_8 => Target::Redis8_8,
            Self::Valkey9_0 => Target::Valkey9_0,
            Self::Valkey9_1 => Target::Valkey9_1,
        }
    }
}

pub(super) struct ForRedis<'a> {
    pub(super) connect: &'a ConnectArgs,
    pub(super) server: Option<Server>,
    /// `None` for standard output.
    pub(super) out: Option<&'a Path>,
    pub(super) force: bool,
    pub(super) as_json: bool,
}

/// What was read from the cluster.
struct Exported {
    counts: Counts,
    revisions: Revisions,
    /// The maps that have keys and are no databases, unless the command line has chosen a map.
    other_maps: Vec<String>,
}

impl ForRedis<'_> {
    pub(super) fn run(&self, range: KeyRange) -> Result<(), Failure> {
        let (selection, began) = (Selection { maps: self.maps()?, range }, Instant::now());
        let mut sink = Sink::create(self.out, self.force)?;
        let (records, exported) = self.connect.block_on(async {
            let client = self.connect.client().await?.map("");
            let mut attempt = 1;
            loop {
                match self.read(&client, &selection).await {
                    Ok(read) => return Ok(read),
                    Err(Stop::Failed(failure)) => return Err(failure),
                    Err(Stop::Retry(reason)) if attempt < ATTEMPTS_MAX => {
                        attempt += 1;
                        note!("raftmap: {reason}; starting again");
                    }
                    Err(Stop::Retry(reason)) => return Err(sink.interrupted("export", attempt, &reason)),
                }
            }
        })?;
        let written = exported.counts.written;
        let framed = frame(written.version, records, |bytes| sink.write(bytes).map_err(io::Error::other));
        let bytes = framed.map_err(|error| error.downcast().unwrap_or_else(unusable_copy))?;
        let is_file = sink.is_file();
        sink.finish()?;

        self.notes(&exported).for_each(|note| note!("raftmap: {note}"));
        backup::report(is_file, &self.summary(&exported, bytes, began.elapsed().as_secs_f64()))?;
        if written.permanent_fields == 0 {
            return Ok(());
        }
        Err(Failure::Incomplete(format!(
            "the file lacks the expiry times of {}: once loaded, they never expire\nEverything else was written. Redis \
             7.4 and Valkey 9.0 are the first servers that can store these times.",
            counted(written.permanent_fields, "hash field")
        )))
    }

    /// All databases, or the chosen map: as its database, or else as database 0.
    fn maps(&self) -> Result<Vec<(usize, String)>, Failure> {
        let map = self.connect.map()?;
        let mut all = (0..DATABASES).map(|database| (database, map_of_database(database)));
        if MapName::new(&map).is_ok_and(|map| map.is_versioned()) {
            return Err(Failure::Usage(
                "Redis cannot store the leases of the map etcd: use --for-etcd".to_owned(),
            ));
        }
        if map.is_empty() && !self.connect.names_map() {
            return Ok(all.collect());
        }
        Ok(vec![all.find(|(_, name)| *name == map).unwrap_or((0, map))])
    }

    async fn read(
        &self,
        client: &Client,
        selection: &Selection,
    ) -> Result<(BufReader<File>, Exported), Stop> {
        let time = ClusterTime::of(client).await?.unwrap_or_else(ClusterTime::of_this_machine);
        let mut file = RecordFile::new(self.server.map(Server::target).unwrap_or_default(), time.now_ms())?;
        // Only a cluster of an earlier version cannot list its maps. For other errors, the scans fail, too.
        let maps =
            if selection.maps.len() > 1 { client.maps().await.unwrap_or_default() } else { Vec::new() };
        let (databases, other_maps): (Vec<_>, _) =
            maps.into_iter().partition(|map| selection.maps.iter().any(|(_, name)| name == map));
        let of_backup =
            if databases.len() > 1 { by_backup(client, selection, &mut file).await? } else { None };
        let revisions = match of_backup {
            Some(revisions) => revisions,
            None => by_scans(client, selection, &mut file).await?,
        };
        let (records, counts) = file.finish()?;
        Ok((records, Exported { counts, revisions, other_maps }))
    }

    /// What the user must know before loading the file.
    fn notes(&self, Exported { counts, revisions, other_maps }: &Exported) -> impl Iterator<Item = String> {
        let (written, Revisions { first, last }) = (counts.written, *revisions);
        let is_default = self.server.is_none();
        let notes = [
            (!other_maps.is_empty()).then(|| {
                format!(
                    "only the databases of Redis clients were exported. Other maps have keys, too: {}",
                    map_notes::listed(other_maps)
                )
            }),
            (first != last).then(|| {
                format!(
                    "the databases were read one after the other, from revision {first} to {last}\nIf clients were \
                     writing, stop them and run the export again. An operator (--as) gets all databases at one revision."
                )
            }),
            (counts.receipts > 0).then(|| {
                format!(
                    "the file lacks the items of {} that clients had not confirmed yet\nStop the workers, wait 10 s, and \
                     run the export again.",
                    counted(counts.receipts, "pop")
                )
            }),
            (is_default && written.expiring_fields > 0).then(|| {
                format!(
                    "the file has the expiry times of {}, so only Redis 7.4 or later loads it\nFor Valkey or an older \
                     Redis, run the export with --target. Valkey 9 keeps these times; Valkey 8 and older Redis cannot.",
                    counted(written.expiring_fields, "hash field")
                )
            }),
            (is_default && written.has_disputed_size).then(|| {
                "a stream has a value whose size Redis 8.8 and Valkey 9.1 encode differently from older servers, so they \
                 cannot read this file\nFor one of them, run the export with --target."
                    .to_owned()
            }),
            (written.simplified_streams > 0).then(|| {
                format!(
                    "this server cannot store all the statistics that XINFO shows for {}; entries, groups, consumers \
                     and pending entries are complete",
                    counted(written.simplified_streams, "stream")
                )
            }),
        ];
        notes.into_iter().flatten()
    }

    fn summary(&self, exported: &Exported, bytes: u64, seconds: f64) -> String {
        let Exported { counts: Counts { written, databases, receipts }, revisions, other_maps } = exported;
        if self.as_json {
            let summary = json!({
                "file": self.out.map(Path::to_string_lossy),
                "databases": databases,
                "other_maps": other_maps,
                "first_revision": revisions.first,
                "revision": revisions.last,
                "keys": written.keys,
                "rdb_version": written.version,
                "expiring_fields": written.expiring_fields,
                "fields_without_expiry": written.permanent_fields,
                "receipts": receipts,
                "bytes": bytes,
                "seconds": seconds,
            });
            return summary.to_string();
        }
        let path = self.out.map_or_else(String::new, |path| format!("{}: ", path.display()));
        let (keys, databases) = (counted(written.keys, "key"), counted(databases.len() as u64, "database"));
        let server = self.server.and_then(|server| server.to_possible_value());
        let servers = server.as_ref().map_or(servers_for(written.version), |server| server.get_name());
        format!(
            "{path}revision {}, {keys} in {databases}, {bytes} bytes, in {seconds:.2} s; for {servers}",
            revisions.last
        )
    }
}
