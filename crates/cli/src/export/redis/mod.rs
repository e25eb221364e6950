//! `raftmap export --for-redis`.

mod census;
mod read;
mod records;

use std::fs::File;
use std::io::{self, BufReader};
use std::path::Path;
use std::time::Instant;

use clap::ValueEnum;
use raftmap_client::{Client, Code};
use raftmap_proto::v1::{SettingsRequest, SettingsResponse};
use raftmap_redis::dump::{Flags, Target, frame, servers_for};
use raftmap_redis::{DATABASES, map_of_database};
use raftmap_state::{KeyRange, MapName};
use serde_json::json;

use self::read::{Revisions, Selection, by_backup, by_scans};
use self::records::{Counts, RecordFile};
use crate::backups::backup::{self, ATTEMPTS_MAX, Stop};
use crate::backups::temporary::unusable_copy;
use crate::client::cluster_time::ClusterTime;
use crate::client::connect::ConnectArgs;
use crate::client::{map_notes, redis_settings};
use crate::exit::{self, Failure};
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
    /// Whether clients have written to the databases meanwhile.
    has_changed: bool,
    /// Empty if the command line has chosen some keys.
    settings: SettingsResponse,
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
        exit::unless_missing("export", missing(&exported))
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
        let time = ClusterTime::of(client).await?;
        let mut file = RecordFile::new(self.server.map(Server::target).unwrap_or_default(), time.now_ms())?;
        // If this fails, the scans fail too, and report the error.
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
        let is_move = selection.maps.len() > 1 && selection.range == KeyRange::default();
        let settings = if is_move { settings(client).await? } else { SettingsResponse::default() };
        let later = read::census(client, selection).await?;
        let now_ms = ClusterTime::of(client).await?.now_ms();
        let has_changed = counts.census.differs_from(&later, now_ms);
        Ok((records, Exported { counts, revisions, other_maps, has_changed, settings }))
    }

    /// What the user must know before loading the file.
    fn notes(&self, Exported { counts, other_maps, .. }: &Exported) -> impl Iterator<Item = String> {
        let (written, is_default) = (counts.written, self.server.is_none());
        let notes = [
            (!other_maps.is_empty()).then(|| {
                format!(
                    "only the databases of Redis clients were exported. Other maps have keys, too: {}",
                    map_notes::listed(other_maps)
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
                "a stream has a value whose size the first releases of Redis 8.8, Redis 8.10 and Valkey 9.1 encode \
                 differently, so they cannot read this file\nFor one of them, run the export with --target."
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
        let Exported { counts: Counts { written, databases, receipts, .. }, revisions, other_maps, .. } =
            exported;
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
        let servers = server.as_ref().map_or_else(
            || servers_for(written.version, written.has_disputed_size),
            |server| server.get_name().to_owned(),
        );
        format!(
            "{path}revision {}, {keys} in {databases}, {bytes} bytes, in {seconds:.2} s; for {servers}",
            revisions.last
        )
    }
}

async fn settings(client: &Client) -> Result<SettingsResponse, Failure> {
    match client.cluster_settings(SettingsRequest::default()).await {
        Err(error) if error.cause().code == Some(Code::UNSUPPORTED) => {
            note!(
                "raftmap: servers before 0.6.0 do not say whether they have users or settings, which the file cannot hold"
            );
            Ok(SettingsResponse::default())
        }
        settings => settings.map_err(Failure::of_read),
    }
}

/// What Redis will lack once it has loaded the file.
fn missing(Exported { counts, has_changed, settings, .. }: &Exported) -> impl Iterator<Item = String> {
    let events = Flags(u16::try_from(settings.redis_events).unwrap_or_default());
    let config = redis_settings::text(events, settings.redis_maxmemory);
    let sentences = [
        has_changed.then(|| {
            "the databases have changed during the export, so writes are missing: stop the writers, and run the export again"
                .to_owned()
        }),
        (counts.receipts > 0).then(|| {
            format!(
                "the file lacks the items of {} that clients had not confirmed yet: stop the workers, wait 10 s, and run \
                 the export again",
                counted(counts.receipts, "pop")
            )
        }),
        (counts.written.permanent_fields > 0).then(|| {
            format!(
                "the file lacks the expiry times of {}: once loaded, they never expire. Redis 7.4 and Valkey 9.0 are the \
                 first servers that can store these times",
                counted(counts.written.permanent_fields, "hash field")
            )
        }),
        (!config.is_empty())
            .then(|| format!("the file has no settings: give Redis `{config}`, also in its configuration file")),
        settings
            .has_users_file
            .then(|| "the file has no users: create them in Redis with ACL SETUSER".to_owned()),
    ];
    sentences.into_iter().flatten()
}
