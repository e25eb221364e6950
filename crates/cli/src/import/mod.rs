//! `raftmap import`.
//!
//! An import writes only the last line of each key. So all writes of a key are identical, even across several runs over
//! the same file. If a run is killed, its pending writes may still be applied later, but they cannot undo what a later
//! run has written.
//!
//! For this, the file is read twice: first to check every line and to find the last one of each key, then to write. It
//! also allows a run to continue where an earlier one stopped: `progress` records up to which line all writes are
//! acknowledged.

mod etcd;
mod existing_keys;
mod foreign;
mod hashed;
mod input;
mod input_format;
mod left_out;
pub(super) mod lines;
mod numbered_lines;
mod progress;
mod redis;
pub(crate) mod send;
mod users;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek};
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use futures::stream::{FuturesUnordered, StreamExt};
use raftmap_client::Client;
use raftmap_redis::{DATABASES, map_of_database};
use raftmap_state::MapName;
use raftmap_state::internal::is_timer;
use serde_json::json;
use xxhash_rust::xxh3::Xxh3Default;

use self::existing_keys::ExistingKeys;
use self::hashed::Hashed;
use self::input::last_lines::LastLines;
use self::input::source::Source;
use self::input::typed::Typing;
use self::input_format::InputFormat;
use self::left_out::LeftOut;
use self::lines::{Format, Line, LineError, Lines};
use self::progress::{ImportIdentity, Progress, ProgressError};
use self::redis::connection::names_database;
use self::redis::redis_copy::{Databases, RedisCopy};
use self::redis::running_redis::Scope;
use self::send::batches::{Batches, bytes_of, write_batch};
use self::send::in_flight::InFlight;
use self::send::sizes::Largest;
use super::exit::{self, Failure};
use crate::client::cluster_time::ClusterTime;
use crate::client::connect::{ConnectArgs, block_on_all_cores};
use crate::client::limits::Limits;
use crate::io::output::{self, counted};

const EXAMPLES: &str = "\
Examples:
  Tab-separated lines of key and value:
    raftmap import prices.tsv
  JSON lines from `raftmap export`, such as {\"key\": \"greeting\", \"value\": \"hello\"}:
    raftmap import map.jsonl
  A table whose first row names the columns key and value:
    raftmap import prices.csv
  A JSON object such as {\"port\": 80, \"zip\": \"10115\"}, for a typed map:
    raftmap import --map config --typed config.json
  Variables, and what other stores export:
    raftmap import app.env
    raftmap import dump.rdb
    consul kv export config/ | raftmap import -
    etcdctl get --prefix '' -w json | raftmap import -
  All databases of a running Redis server:
    raftmap import --from-redis host:6379
  The keys and leases of a running etcd, with their revisions:
    raftmap import --from-etcd host:2379
  The same without stopping its writers first:
    raftmap import --from-etcd host:2379 --take-over
  After an interruption, run the same command to continue, or start over:
    raftmap import prices.tsv --restart";

/// Import the entries of a file
///
/// If several lines have the same key, the last one wins. The form of all lines, and the size of their keys and values, are checked
/// before anything is written; permissions and the elements of Redis collections are not.
///
/// The exit code is 0 only if everything has arrived. It is 7 if keys, expiry times, later writes, users or settings were left out, or if
/// the import cannot tell. Standard error then lists them.
///
/// Keys that the map already has stay, unless the file has them, too. Standard error says if there are any. An import of a Redis server or
/// dump refuses databases that have keys, unless it has --merge, or continues an interrupted import of a file.
///
/// An import that fails may have written some lines, unless the exit code is 1. Run it again to continue: afterwards the map has exactly the
/// entries of the file, for all keys in it. FILE.progress records the progress, a hash of the file and the cluster. If the file or the
/// cluster is another one, or the map has lost the imported entries, the import does not continue.
///
/// The file must not change while it is read, several times. Standard input, compressed files (gzip, zstd), UTF-16, and formats other than
/// tab-separated and JSON lines are first copied to a temporary file (in $TMPDIR). The import needs 50 bytes of memory per key.
///
/// A tab-separated line has a key, a tab and a value, byte for byte, up to the line break (LF or CRLF; CR in a file without LF). Nothing is
/// escaped, and empty rows are ignored. Spreadsheets also save tabs, but put some cells in quotes, and add titles and empty columns. Such a
/// file is recognized, or if it can be both, rejected: then choose --format tsv or sheet. A JSON line has `key`, `key_base64` or `key_hex`, the same for `value`, and optionally `expires_at_ms` (Unix time). Entries
/// that have expired are skipped.
///
/// --from-redis first copies all keys to temporary files, in a Redis Cluster from all primaries. Stop the writers first. It also carries
/// notify-keyspace-events and maxmemory over. From a server or a dump, database 0 goes to the default map, database 1 to the map redis-1, and
/// so on. With --map, only one database is imported: that of the address, or the first of a dump. Values of modules, functions, and what
/// exceeds the cluster's limits are left out.
///
/// --from-etcd first copies all keys to temporary files, and then writes them to the map etcd, which must be empty. Keys keep their
/// revisions, versions and leases; earlier values, users and roles are not imported. Stop etcd's writers first. With --take-over, the writers
/// keep running: the import follows their changes, makes etcd read-only at the end, and checks that both sides agree. Then restart etcd's
/// clients with raftmap as their endpoint.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Import {
    /// File to import, or - for standard input
    #[arg(value_name = "FILE", required_unless_present_any = ["from_redis", "from_etcd"])]
    file: Option<PathBuf>,

    /// Import the keys of a Redis server instead: HOST:PORT, or redis://USER:PASSWORD@HOST:PORT/DATABASE (with TLS, rediss://); the password
    /// can be in REDISCLI_AUTH, and DATABASE only counts with --map
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["file", "format", "progress", "restart"])]
    from_redis: Option<String>,

    /// Import the keys and leases of an etcd server instead: HOST:PORT, or an http:// or https:// URL; TLS and the user are set as for
    /// etcdctl, in ETCDCTL_CACERT, ETCDCTL_CERT, ETCDCTL_KEY, ETCDCTL_USER and ETCDCTL_PASSWORD
    #[arg(
        long,
        value_name = "ADDRESS",
        conflicts_with_all = ["file", "from_redis", "format", "empty_values", "progress", "restart", "in_flight"]
    )]
    from_etcd: Option<String>,

    /// Import from etcd while it is being written, and leave it read-only; `etcdctl alarm disarm` makes it writable again
    #[arg(long, requires = "from_etcd", conflicts_with_all = ["file", "from_redis"])]
    take_over: bool,

    /// Import from Redis into databases that have keys: replace those with the same name, and keep all others
    #[arg(long, conflicts_with = "from_etcd")]
    merge: bool,

    /// No effect: every import exits with code 7 if something is left out
    #[arg(long = "strict")]
    _strict: bool,

    /// Format of the file [default: by its content; tsv if that could be anything]
    #[arg(long, value_name = "FORMAT")]
    format: Option<InputFormat>,

    /// Import keys from another program even if none of them has a value
    #[arg(long, conflicts_with = "from_redis")]
    empty_values: bool,

    /// Store the values as JSON, for the typed maps of the client libraries: values in JSON keep their types, and all others are texts
    #[arg(long, conflicts_with_all = ["from_redis", "from_etcd"])]
    typed: bool,

    /// Store the keys as the integers of a typed map
    #[arg(long, conflicts_with_all = ["from_redis", "from_etcd"])]
    integer_keys: bool,

    /// Store the keys as the tuples of a typed map; each is a JSON array such as ["hall",600]
    #[arg(long, conflicts_with_all = ["from_redis", "from_etcd", "integer_keys"])]
    tuple_keys: bool,

    /// File to record the progress in [default: FILE.progress; none for standard input and pipes]
    #[arg(long, value_name = "FILE")]
    progress: Option<PathBuf>,

    /// Start over, even if an earlier import of the file can be continued
    #[arg(long)]
    restart: bool,

    /// Maximum number of concurrent requests, each with up to 64 lines or 64 KiB; fewer if values are large
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1024))]
    in_flight: u16,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    connect: ConnectArgs,
}

/// The result of an import.
#[derive(Default)]
struct Counts {
    lines: u64,
    keys: u64,
    /// Keys that an earlier run had written.
    skipped: u64,
    /// Keys that this run has written, or skipped because they have expired.
    done: u64,
    expired: u64,
}

/// Why an import stopped early.
enum Stop {
    /// The file has changed since it was checked. The text says how that was detected, if there is more to say.
    Changed(String),
    Failed(Failure),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl Import {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if let Some(address) = &self.from_etcd {
            return etcd::run(address, self.take_over, &self.connect, self.json);
        }
        if MapName::new(&self.connect.map()?).is_ok_and(|map| map.is_versioned()) {
            let message = "only etcd clients and --from-etcd write to the map etcd: choose another --map";
            return Err(Failure::Usage(format!("{message}\nNothing was written.")));
        }
        let (chosen, scope) = self.selection()?;
        let mut existing = ExistingKeys::of_file(self.connect.map()?);
        let new_copy = || {
            let databases = if chosen.is_some() { Databases::First } else { Databases::All };
            existing = ExistingKeys::of_redis(chosen, self.merge);
            self.connect.block_on(async {
                let client = self.connect.bulk_client().await?;
                // Copying a server can take long, and is never continued.
                if self.from_redis.is_some() {
                    existing.look(&client).await?;
                }
                Ok(RedisCopy::new(Limits::of(&client.map("")).await?, databases))
            })
        };
        let ((sources, mut left_out), remainder) = match &self.from_redis {
            Some(address) => {
                Source::of_redis(address, scope, new_copy).map(|(all, rest)| (all, Some(rest)))?
            }
            None => {
                let typing = Typing {
                    values: self.typed,
                    integer_keys: self.integer_keys,
                    tuple_keys: self.tuple_keys,
                };
                (Source::open(self.path(), self.format, self.empty_values, typing, new_copy)?, None)
            }
        };
        let began = Instant::now();
        let counts = self.import_all(sources, &mut existing)?;
        if let Some(remainder) = remainder {
            remainder.finish(&self.connect, &mut left_out).map_err(Failure::after_a_write)?;
        }
        if counts.lines == 0 {
            note!("raftmap: {} has no entries", self.path().display());
        }
        let reported = self.report(&counts, &left_out, &existing, began.elapsed().as_secs_f64());
        exit::unless_missing("import", left_out.sentences())?;
        reported.map_err(Failure::after_a_write)
    }

    /// The map that gets a single database of Redis, if the user has chosen one, and what to read from a server.
    fn selection(&self) -> Result<(Option<String>, Scope), Failure> {
        let map = self.connect.map()?;
        let has_database = self.from_redis.as_deref().is_some_and(names_database);
        let is_chosen = !map.is_empty() || (has_database && self.connect.names_map());
        let scope = Scope {
            is_one_database: is_chosen && has_database,
            is_for_redis_port: (0..DATABASES).any(|database| map_of_database(database) == map),
        };
        Ok((is_chosen.then_some(map), scope))
    }

    fn import_all(&self, sources: Vec<Source>, existing: &mut ExistingKeys) -> Result<Counts, Failure> {
        if sources.is_empty() {
            self.connect.block_on(async { existing.look(&self.connect.client().await?).await })?;
        }
        // The progress of each database stays until the end. It shows a later run that the keys are this import's own.
        let (mut counts, mut finished) = (Counts::default(), Vec::new());
        for source in sources {
            let is_partly_written = counts.done > 0;
            let imported = self.import(source, existing, &mut counts);
            finished.extend(
                imported
                    .map_err(|failure| if is_partly_written { failure.after_a_write() } else { failure })?,
            );
        }
        finished.into_iter().rev().try_for_each(Progress::remove).map_err(Failure::after_a_write)?;
        Ok(counts)
    }

    /// Writes the lines of one source, and adds to `total`. Returns the record of that.
    fn import(
        &self,
        source: Source,
        existing: &mut ExistingKeys,
        total: &mut Counts,
    ) -> Result<Option<Progress>, Failure> {
        let (map, Source { mut file, format, database }) = (source.map(), source);
        let mut hash = Xxh3Default::new();
        let content = Hashed::new(BufReader::new(&file), |bytes| hash.update(bytes));
        let (mut timers, mut largest) = (Vec::new(), Largest::default());
        let mut has_times = false;
        let lines = Lines::new(content, format).inspect(|line| {
            has_times |= line.as_ref().is_ok_and(|line| line.expires_at_ms.is_some());
            timers.extend(line.iter().filter(|line| is_timer(&line.key)).cloned());
            line.iter().for_each(|line| largest.add(line));
        });
        let last_lines = LastLines::read(lines.filter(is_of_user), fastrand::u64(..))
            .map_err(|error| self.malformed(&error))?;
        let content = hash.digest128();
        file.rewind().map_err(|error| Failure::io("read again", self.path(), &error))?;

        let (counts, progress) = block_on_all_cores(self.connect.with_explanation(async {
            let client = self.connect.bulk_client().await?;
            let client = map.as_ref().map_or(client.clone(), |map| client.map(map));
            let members = client.cluster_members().await.map_err(Failure::of_read)?;
            if largest.refusal(&client).await.is_some() {
                self.check_last_lines(&client, &file, format, &last_lines).await?;
            }
            // An import that continues would find its own keys.
            if !self.has_begun(database) {
                existing.look(&client).await?;
            }
            existing.stop_looking();
            let mut progress = self.progress(&ImportIdentity::new(content, format, &members), database)?;
            if let Some(progress) = &progress {
                progress.check_map(&client).await?;
            }
            // The times of a running Redis were computed with this machine's clock.
            let time = if has_times && self.from_redis.is_none() {
                ClusterTime::of(&client).await?
            } else {
                ClusterTime::of_this_machine()
            };
            hash.reset();
            let source = Hashed::new(BufReader::new(&file), |bytes| hash.update(bytes));
            let written = self.write(&client, time, source, format, &last_lines, progress.as_mut()).await;
            let written = match written {
                Ok(_) if hash.digest128() != content => Err(Stop::Changed(String::new())),
                Ok(counts) => write_timers(&client, time, timers).await.map(|()| counts),
                failed => failed,
            };
            let progress = progress.map(|progress| save_progress(progress, &written)).transpose();
            let progress = progress.map_err(Failure::after_a_write)?.flatten();
            Ok((written.map_err(|stop| self.failure(stop))?, progress))
        }))?;
        if let Some(map) = map {
            note!("raftmap: wrote {} to the map {map}", counted(counts.done - counts.expired, "key"));
        }
        total.lines += last_lines.lines();
        total.keys += last_lines.keys();
        total.skipped += counts.skipped;
        total.done += counts.done;
        total.expired += counts.expired;
        Ok(progress)
    }

    /// Fails if a line is too large that no later one replaces.
    async fn check_last_lines(
        &self,
        client: &Client,
        mut file: &File,
        format: Format,
        last_lines: &LastLines,
    ) -> Result<(), Failure> {
        let (mut check, mut largest) = (last_lines.check(), Largest::default());
        let lines = Lines::new(BufReader::new(file), format).filter(is_of_user);
        lines.filter(|line| check.is_last(line)).flatten().for_each(|line| largest.add(&line));
        file.rewind().map_err(|error| Failure::io("read again", self.path(), &error))?;
        largest.refusal(client).await.map_or(Ok(()), Err)
    }

    fn path(&self) -> &Path {
        self.file.as_deref().unwrap_or(Path::new("the copy of Redis"))
    }

    /// The file for the progress of a database. There is none for pipes and servers.
    fn progress_path(&self, database: usize) -> Option<PathBuf> {
        let mut path = self.progress.clone().or_else(|| {
            self.file.as_ref().filter(|file| file.is_file()).map(|file| file.with_added_extension("progress"))
        })?;
        if database > 0 {
            path.add_extension(database.to_string());
        }
        Some(path)
    }

    /// Whether this run continues an earlier one. [`Progress::open`] refuses the record of another import.
    fn has_begun(&self, database: usize) -> bool {
        let record = self.progress_path(database).and_then(|path| path.metadata().ok());
        !self.restart && record.is_some_and(|record| record.len() > 0)
    }

    /// Opens the progress file. There is none if its folder is not writable and no other file was given.
    fn progress(&self, identity: &ImportIdentity, database: usize) -> Result<Option<Progress>, Failure> {
        let Some(path) = self.progress_path(database) else { return Ok(None) };
        match Progress::open(&path, identity, self.restart) {
            Err(ProgressError::Io("open", path, error))
                if self.progress.is_none() && is_not_writable(&error) =>
            {
                note!(
                    "raftmap: cannot create {}: {error}; if this import is interrupted, it cannot be continued (--progress sets another file)",
                    path.display()
                );
                Ok(None)
            }
            opened => Ok(Some(opened?)),
        }
    }

    async fn write(
        &self,
        client: &Client,
        time: ClusterTime,
        source: impl BufRead,
        format: Format,
        last_lines: &LastLines,
        mut progress: Option<&mut Progress>,
    ) -> Result<Counts, Stop> {
        let through = progress.as_ref().map_or(0, |progress| progress.through());
        let mut counts = Counts { skipped: last_lines.keys_through(through), ..Counts::default() };
        if counts.skipped > 0 {
            note!(
                "raftmap: continuing after line {through}, where an earlier import stopped; skipping {}",
                counted(counts.skipped, "key")
            );
        }
        let bar = crate::io::progress::of_keys(last_lines.keys()).with_position(counts.skipped);
        let mut check = last_lines.check();
        let lines = Lines::new(source, format).filter(is_of_user);
        let is_done = |line: &Result<Line, _>| line.as_ref().is_ok_and(|line| line.number <= through);
        let batches = Batches::of(lines.filter(|line| check.is_last(line) && !is_done(line)));
        let mut batches = (0..).zip(batches);
        let (mut writes, mut in_flight) =
            (FuturesUnordered::new(), InFlight::new(usize::from(self.in_flight)));
        let mut failures = Vec::new();
        loop {
            // Reads only as much as can be sent. After a failure, only waits for the requests in flight, because they
            // may be applied.
            while failures.is_empty()
                && in_flight.has_room()
                && let Some((request, batch)) = batches.next()
            {
                // Every line was valid in the first pass.
                let batch = batch.map_err(|error| Stop::Changed(format!(" ({error})")))?;
                let sent = in_flight.begin(bytes_of(&batch), Instant::now());
                writes.push(async move { (sent, write_batch(client, time, request, batch).await) });
            }
            let Some((sent, written)) = writes.next().await else { break };
            in_flight.end(sent, Instant::now());
            let written = match written {
                Ok(written) => written,
                Err(failure) => {
                    failures.push(failure);
                    continue;
                }
            };
            if let Some(progress) = progress.as_deref_mut() {
                progress.acknowledge(&written).map_err(|error| progress_failure(&error))?;
            }
            counts.done += written.lines;
            counts.expired += written.expired;
            bar.inc(written.lines);
        }
        drop(batches);
        bar.finish_and_clear();
        let is_partly_written =
            counts.done > 0 || failures.iter().any(|failure| failure.code() == exit::OUTCOME_UNKNOWN);
        if let Some(failure) = failures.into_iter().next() {
            return Err(if is_partly_written { failure.after_a_write() } else { failure }.into());
        }
        if check.is_complete() { Ok(counts) } else { Err(Stop::Changed(String::new())) }
    }

    fn report(
        &self,
        counts: &Counts,
        left_out: &LeftOut,
        existing: &ExistingKeys,
        seconds: f64,
    ) -> Result<(), Failure> {
        let Counts { lines, keys, skipped, done, expired } = *counts;
        let written = done - expired;
        let map = self.connect.map()?;
        if self.json {
            return output::json(&json!({
                "map": map,
                "lines": lines,
                "keys": keys,
                "written": written,
                "skipped": skipped,
                "expired": expired,
                "left_out": left_out.keys(),
                "maps_with_keys": existing.found(),
                "seconds": seconds,
            }));
        }
        let (written, all) = (counted(written, "key"), counted(lines, "line"));
        let into = if map.is_empty() { String::new() } else { format!(" into the map {map}") };
        let mut text = format!("imported {written} from {all}{into} in {seconds:.2} s");
        for (count, what, why) in [
            (lines - keys, "line", "overridden by later lines"),
            (skipped, "key", "skipped (already imported)"),
            (expired, "key", "skipped (expired)"),
        ] {
            if count > 0 {
                text.push_str(&format!("; {} {why}", counted(count, what)));
            }
        }
        output::line(&(text + &left_out.summary()))
    }

    fn failure(&self, stop: Stop) -> Failure {
        match stop {
            Stop::Failed(failure) => failure,
            Stop::Changed(how) => {
                let file = self.path().display();
                Failure::OutcomeUnknown(format!(
                    "{file} changed during the import{how}: run the import again"
                ))
            }
        }
    }

    fn malformed(&self, error: &LineError) -> Failure {
        let message = format!("{}, {error}", self.path().display());
        match error.is_malformed() {
            true => Failure::Usage(format!("{message}\nNothing was written.")),
            false => Failure::Failed(message),
        }
    }
}

/// Whether a line is not a timer of the Redis port.
fn is_of_user(line: &Result<Line, LineError>) -> bool {
    !line.as_ref().is_ok_and(|line| is_timer(&line.key))
}

/// Timers are written last. A receipt puts its job back at once, and the import of its queue would overwrite that.
async fn write_timers(client: &Client, time: ClusterTime, timers: Vec<Line>) -> Result<(), Stop> {
    for batch in Batches::of(timers.into_iter().map(Ok::<_, LineError>)).flatten() {
        write_batch(client, time, 0, batch).await.map_err(Failure::after_a_write)?;
    }
    Ok(())
}

/// Saves the progress after an import, or removes it if a later run cannot continue from it.
fn save_progress(
    mut progress: Progress,
    written: &Result<Counts, Stop>,
) -> Result<Option<Progress>, Failure> {
    match written {
        // The progress is useless for a file that has changed or must be corrected.
        Err(Stop::Changed(_) | Stop::Failed(Failure::Usage(_))) => progress.remove().map(|()| None),
        Ok(_) | Err(Stop::Failed(_)) => {
            // If this fails, the previous mark applies, and the next run skips fewer lines.
            let _failed = progress.write();
            Ok(Some(progress))
        }
    }
}

/// Whether a file cannot be created because its folder is not writable.
fn is_not_writable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem)
}

fn progress_failure(error: &io::Error) -> Failure {
    Failure::OutcomeUnknown(format!(
        "cannot record the progress of the import: {error}\nSome lines were written. Run the import again, and set another \
         file with --progress if necessary."
    ))
}
