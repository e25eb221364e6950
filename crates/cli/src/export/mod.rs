//! `raftmap export`.

mod etcd;
mod redis;

use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::{Args, ValueEnum};
use data_encoding::BASE64;
use raftmap_client::{Client, Entry};
use raftmap_proto::v1::ChangeEtcdRequest;
use raftmap_redis::dump::is_timer_of_key;
use raftmap_state::MapName;
use raftmap_state::internal::is_timer;
use serde_json::{Map, Value, json};

use self::redis::{ForRedis, Server};
use super::exit::{self, Failure};
use super::import::lines::Format;
use crate::backups::backup::{self, ATTEMPTS_MAX};
use crate::client::connect::{CLUSTER_OPTIONS, ConnectArgs};
use crate::client::map_notes;
use crate::io::encoding::Encoding;
use crate::io::sink::Sink;
use crate::io::text::has_alternating_zeros;
use crate::io::{marks, output, progress};
use crate::keys::scan::{Range, RangeArgs};

const EXAMPLES: &str = "\
Examples:
  Export the default map, and import it into this or another cluster:
    raftmap export --out map.jsonl
    raftmap import map.jsonl
  Another map, such as database 1 of Redis clients:
    raftmap export --map redis-1 --out sessions.jsonl
  Only keys that start with user:, compressed:
    raftmap export user: | gzip > users.jsonl.gz
  A range of keys, for a spreadsheet:
    raftmap export --start price:a --end price:n --out prices.csv
  All databases of Redis clients, for a move to Redis or Valkey:
    raftmap export --for-redis --out dump.rdb
  The map etcd, for a move to etcd:
    raftmap export --for-etcd 127.0.0.1:2379 --out snapshot.db
    etcdutl snapshot restore snapshot.db --data-dir /var/lib/etcd";

/// Export the entries of one map for `raftmap import`, or the data for a move to Redis or etcd
///
/// All entries are from one revision. Standard error names the other maps that have keys. `raftmap backup` saves all maps.
///
/// The exit code is 7 if the file lacks leases or expiry times, and with --for-redis and --for-etcd also later writes, users or settings.
/// Standard error then lists them.
///
/// JSON lines have `key` or `key_base64`, `value` or `value_base64`, and `expires_at_ms` (Unix time) if the entry expires. Revisions are
/// not exported; use `raftmap backup` to keep them. Tab-separated lines cannot contain expiry times, line breaks, or tabs in keys; CSV
/// cannot contain binary data without --base64. If an entry has that, the export starts again with JSON lines, or exits with code 2 if
/// --format is set.
///
/// In CSV, a cell that a spreadsheet would run as a formula gets an apostrophe in front, and the column `marked` names it. `raftmap import`
/// removes that again.
///
/// A Redis hash of up to 1 MiB without expiring fields is one entry. Other hashes, streams, and other collections above 128 elements or 8 KiB need JSON
/// lines: their entry is followed by lines with `elements_base64` and no key.
///
/// A file is written as FILE.partial, readable only by its owner, and renamed when it is complete and synced to disk. If the server
/// fails, the export starts again with another one. On standard output this is not possible: the output is complete only if the exit
/// code is 0.
///
/// --for-redis writes the file that Redis and Valkey load at their start, with all 16 databases, or with the one of --map. It has the oldest
/// format that holds the data, and the summary names the servers that load it. The keys are first copied to temporary files (in $TMPDIR).
/// An operator gets all databases at one revision; other users get one database after the other. Stop the writers first.
///
/// --for-etcd writes the file that `etcdctl snapshot save` would. Keys keep their revisions, versions and leases; earlier values, users and
/// roles are not exported. The keys are first copied to a temporary file (in $TMPDIR). Stop the writers first.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Export {
    #[command(flatten)]
    range: RangeArgs,

    /// Export the map etcd as a snapshot that etcd can restore, from this etcd port of a server: HOST:PORT, or an http:// or https:// URL;
    /// TLS and the user are set as for etcdctl, in ETCDCTL_CACERT, ETCDCTL_CERT, ETCDCTL_KEY, ETCDCTL_USER and ETCDCTL_PASSWORD
    #[arg(
        long,
        value_name = "ADDRESS",
        requires = "out",
        conflicts_with_all = ["any_prefix", "start", "end", "format", "unmarked", "hex", "base64"],
        conflicts_with_all = CLUSTER_OPTIONS
    )]
    for_etcd: Option<String>,

    /// Export the databases of Redis clients as a dump file (RDB) that Redis and Valkey load [default: for .rdb files]
    #[arg(long, requires = "out", conflicts_with_all = ["for_etcd", "format"])]
    for_redis: bool,

    /// The server that is to load the dump file; if it cannot store the expiry times of hash fields, they are left out, and the exit code
    /// is 7 [default: the oldest Redis that can store everything]
    #[arg(long, value_name = "SERVER", conflicts_with_all = ["for_etcd", "format"])]
    target: Option<Server>,

    /// Write to this file instead of standard output
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,

    /// Replace an existing file
    #[arg(long, requires = "out")]
    force: bool,

    /// Format of the lines [default: jsonl on standard output and for .jsonl, .ndjson and .json files, csv for .csv files, else tsv]
    #[arg(long, value_name = "FORMAT")]
    format: Option<OutputFormat>,

    /// In CSV, leave cells as they are even if a spreadsheet would run them as formulas
    #[arg(long)]
    unmarked: bool,

    #[command(flatten)]
    encoding: Encoding,

    /// Print a summary as JSON; on standard error if the entries are on standard output
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    connect: ConnectArgs,
}

/// A larger value is in base64 in JSON lines. Escapes can make text six times as long, and imports limit lines.
const TEXT_BYTES_MAX: usize = crate::io::text::LINE_BYTES_MAX / 8;

/// For how many keys one request looks up the leases.
const LEASE_LOOKUPS_MAX: usize = 128;

/// What was exported.
#[derive(Default)]
struct Written {
    revision: u64,
    keys: u64,
    bytes: u64,
    /// Whether keys of the map `etcd` have leases, or may have.
    lacks_leases: bool,
}

/// What the format cannot represent.
#[derive(Debug)]
enum Unsupported {
    /// An entry, with the reason.
    Entry(String),
    /// An expiry time, for which the table has no column yet.
    Expiry,
    /// A cell like a formula, for whose mark the table has no column yet.
    Formula,
}

/// Why an attempt ended.
enum Stop {
    /// The scan was interrupted. Another attempt may succeed.
    Retry(String),
    Unsupported(Unsupported),
    Failed(Failure),
}

impl<E: Into<Failure>> From<E> for Stop {
    fn from(failure: E) -> Self {
        Self::Failed(failure.into())
    }
}

impl Export {
    pub(crate) fn run(mut self) -> Result<(), Failure> {
        if let (Some(address), Some(out)) = (&self.for_etcd, &self.out) {
            return etcd::run(address, out, self.force, self.json);
        }
        self.out = self.out.filter(|path| path.as_os_str() != "-");
        let extension = self.out.as_deref().and_then(Path::extension);
        if self.for_redis
            || (self.format.is_none() && extension.is_some_and(|it| it.eq_ignore_ascii_case("rdb")))
        {
            return self.run_for_redis();
        }
        if self.target.is_some() {
            return Err(Failure::Usage("--target requires --for-redis, or a .rdb file".to_owned()));
        }
        let format = self.format.or(self.out.as_deref().map(OutputFormat::of_path));
        let format = format.unwrap_or(OutputFormat::Jsonl);
        if format == OutputFormat::Tsv && !self.encoding.is_plain() {
            let message = "--hex and --base64 require --format jsonl or csv";
            return Err(Failure::Usage(message.to_owned()));
        }
        if self.unmarked && format != OutputFormat::Csv {
            return Err(Failure::Usage("--unmarked requires --format csv, or a .csv file".to_owned()));
        }
        let range = self.range.range(self.encoding)?;
        let marks = if self.unmarked || format != OutputFormat::Csv { Marks::Never } else { Marks::NotYet };
        let mut lines = Lines { format, encoding: self.encoding, has_expiry: false, marks };
        let (began, map) = (Instant::now(), self.connect.map()?);
        let is_of_etcd = MapName::new(&map).is_ok_and(|map| map.is_versioned());
        let mut sink = Sink::create(self.out.as_deref(), self.force)?;
        let (written, maps) = self.connect.block_on_while_printing(async {
            let client = self.connect.client().await?;
            // The first line names the columns, and a pipe cannot start again.
            if marks == Marks::NotYet && !sink.restart()? && has_formula(&client, &range, self.encoding).await? {
                lines.marks = Marks::InColumn;
            }
            let mut attempt = 1;
            loop {
                match export_range(&client, &range, is_of_etcd, lines, &mut sink).await {
                    Ok(written) => return Ok((written, map_notes::maps_with_keys(&client).await)),
                    Err(Stop::Failed(failure)) => return Err(failure),
                    Err(Stop::Unsupported(Unsupported::Expiry)) if sink.restart()? => {
                        lines.has_expiry = true;
                    }
                    Err(Stop::Unsupported(Unsupported::Expiry)) => {
                        let message = "some keys have an expiry time: write to a file with --out, or use --format jsonl";
                        return Err(Failure::Usage(message.to_owned()));
                    }
                    Err(Stop::Unsupported(Unsupported::Formula)) if sink.restart()? => lines.marks = Marks::InColumn,
                    Err(Stop::Unsupported(Unsupported::Formula)) => {
                        return Err(sink.interrupted("export", attempt, "a text like a formula was stored meanwhile"));
                    }
                    Err(Stop::Unsupported(Unsupported::Entry(reason)))
                        if self.format.is_none() && sink.restart()? =>
                    {
                        lines.format = OutputFormat::Jsonl;
                        note!("raftmap: {reason}; writing JSON lines instead");
                    }
                    Err(Stop::Unsupported(Unsupported::Entry(reason))) => {
                        return Err(Failure::Usage(format!("{reason}: use --format jsonl")));
                    }
                    Err(Stop::Retry(reason)) if attempt < ATTEMPTS_MAX && sink.restart()? => {
                        attempt += 1;
                        note!("raftmap: {reason}; starting again");
                    }
                    Err(Stop::Retry(reason)) => return Err(sink.interrupted("export", attempt, &reason)),
                }
            }
        })?;
        if lines.marks == Marks::InColumn && lines.format == OutputFormat::Csv {
            note!(
                "raftmap: cells that a spreadsheet would run as formulas begin with '; --unmarked leaves them as they are"
            );
        }
        let is_file = sink.is_file();
        sink.finish()?;
        let others =
            maps.as_ref().map(|maps| maps.iter().filter(|name| **name != map).cloned().collect::<Vec<_>>());
        let empty = maps.and_then(|maps| map_notes::of_empty(&map, &maps)).filter(|_| written.keys == 0);
        if let Some(note) = empty.or_else(|| self.left_out(&map, others.as_deref())) {
            note!("raftmap: {note}");
        }
        self.report(&written, (&map, others), began.elapsed().as_secs_f64(), is_file)?;
        let leases = "the file has no leases: once imported, keys that have one never expire. --for-etcd keeps leases and \
                      revisions";
        exit::unless_missing("export", written.lacks_leases.then(|| leases.to_owned()))
    }

    fn run_for_redis(&self) -> Result<(), Failure> {
        if self.unmarked || !self.encoding.is_plain() {
            let message = "--hex, --base64 and --unmarked do not apply to a dump file of Redis: remove them";
            return Err(Failure::Usage(message.to_owned()));
        }
        let range = self.range.range(self.encoding)?.into_keys();
        let (connect, out) = (&self.connect, self.out.as_deref());
        ForRedis { connect, server: self.target, out, force: self.force, as_json: self.json }.run(range)
    }

    /// The note on the `others` beside the exported `map`, unless the command line has chosen that one.
    fn left_out(&self, map: &str, others: Option<&[String]>) -> Option<String> {
        let others = match others {
            _ if self.connect.names_map() => return None,
            Some([]) => return None,
            Some(others) => format!("Other maps have keys, too: {}", map_notes::listed(others)),
            None => "The cluster did not say whether it has other maps".to_owned(),
        };
        Some(format!(
            "only {} was exported. {others}\nExport each with --map NAME, or save all with `raftmap backup`.",
            map_notes::described(map)
        ))
    }

    fn report(
        &self,
        written: &Written,
        (map, other_maps): (&str, Option<Vec<String>>),
        seconds: f64,
        is_file: bool,
    ) -> Result<(), Failure> {
        let Written { revision, keys, bytes, .. } = written;
        let text = if self.json {
            let summary = json!({
                "file": self.out,
                "map": map,
                "other_maps": other_maps,
                "revision": revision,
                "keys": keys,
                "bytes": bytes,
                "seconds": seconds,
            });
            summary.to_string()
        } else {
            let path = self.out.as_ref().map_or_else(String::new, |path| format!("{}: ", path.display()));
            let keys = output::counted(*keys, "key");
            let of_map = if map.is_empty() { String::new() } else { format!(" of the map {map}") };
            format!("{path}revision {revision}, {keys}{of_map}, {bytes} bytes, in {seconds:.2} s")
        };
        backup::report(is_file, &text)
    }
}

/// Writes all entries of a range at one revision.
async fn export_range(
    client: &Client,
    range: &Range,
    is_of_etcd: bool,
    lines: Lines,
    sink: &mut Sink,
) -> Result<Written, Stop> {
    // Until a server has started the scan, the client itself retries.
    let mut pages = range.scan(client).elements().await.map_err(Failure::of_read)?;
    let bar = progress::without_total();
    let (mut written, mut line) = (Written::default(), Vec::new());
    if let Some(header) = lines.header() {
        sink.write(header.as_bytes())?;
        written.bytes += header.len() as u64;
    }
    loop {
        let page = pages.next_page().await;
        let page =
            page.map_err(|error| Stop::Retry(format!("the export was interrupted: {}", error.cause())))?;
        let Some(page) = page else { break };
        written.revision = page.revision;
        for entry in page.entries.iter().filter(|entry| !is_timer_of_key(&entry.key, &entry.value)) {
            line.clear();
            lines.write(entry, written.keys == 0, &mut line).map_err(Stop::Unsupported)?;
            sink.write(&line)?;
            written.keys += u64::from(entry.revision > 0 && !is_timer(&entry.key));
            written.bytes += line.len() as u64;
        }
        if is_of_etcd && !written.lacks_leases {
            written.lacks_leases = may_have_leases(client, &page.entries).await;
        }
        bar.inc(page.entries.len() as u64);
    }
    bar.finish_and_clear();
    Ok(written)
}

/// For keys of the map `etcd`. Only a user who may write all of it can find out.
async fn may_have_leases(client: &Client, entries: &[Entry]) -> bool {
    for entries in entries.chunks(LEASE_LOOKUPS_MAX) {
        let keys = entries.iter().map(|entry| entry.key.clone()).collect();
        let found = client.change_etcd(ChangeEtcdRequest { keys, ..ChangeEtcdRequest::default() }).await;
        if !found.is_ok_and(|found| found.key_leases.iter().all(|lease| *lease == 0)) {
            return true;
        }
    }
    false
}

/// Whether a table of this range has a cell that needs a mark.
async fn has_formula(client: &Client, range: &Range, encoding: Encoding) -> Result<bool, Failure> {
    let mut pages = range.scan(client).await.map_err(Failure::of_read)?;
    while let Some(page) = pages.next_page().await.map_err(Failure::of_read)? {
        let mut cells = page.entries.iter().flat_map(|entry| [&entry.key, &entry.value]);
        if cells.any(|cell| str::from_utf8(&encoding.encode(cell)).is_ok_and(marks::is_formula)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The format of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    /// Key, tab, value
    Tsv,
    /// One JSON object per line
    Jsonl,
    /// Comma-separated values, with the columns key and value
    Csv,
}

impl OutputFormat {
    /// The format that a file name's extension suggests.
    fn of_path(path: &Path) -> Self {
        match Format::of_path(path) {
            Format::Jsonl => Self::Jsonl,
            Format::Tsv if path.extension().is_some_and(|name| name.eq_ignore_ascii_case("csv")) => Self::Csv,
            Format::Tsv => Self::Tsv,
        }
    }
}

/// How entries are written.
#[derive(Clone, Copy)]
struct Lines {
    format: OutputFormat,
    encoding: Encoding,
    /// Whether a table has a column for expiry times.
    has_expiry: bool,
    marks: Marks,
}

/// Whether a table has marks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Marks {
    Never,
    NotYet,
    InColumn,
}

impl Lines {
    /// The line before the first entry, if the format has one.
    fn header(self) -> Option<String> {
        let name = |name| self.encoding.name(name);
        let expiry = if self.has_expiry { ",expires_at_ms" } else { "" };
        let marks = if self.marks == Marks::InColumn { format!(",{}", marks::COLUMN) } else { String::new() };
        (self.format == OutputFormat::Csv)
            .then(|| format!("{},{}{expiry}{marks}\n", name("key"), name("value")))
    }

    /// Appends an entry's line to `line`. The first line of a file must not look like a byte-order mark or UTF-16.
    fn write(self, entry: &Entry, is_first: bool, line: &mut Vec<u8>) -> Result<(), Unsupported> {
        let cannot = |reason: &str, format: &str| {
            let key = self.encoding.show(&entry.key);
            Unsupported::Entry(format!("key {key}: {reason}, which {format} cannot contain"))
        };
        let (kind, flag) = self.encoding.key_type();
        let other_type = || cannot(&format!("it is not {kind}"), &format!("an export with {flag}"));
        let entry =
            &Entry { key: self.encoding.named_key(&entry.key).ok_or_else(other_type)?, ..entry.clone() };
        match self.format {
            // After the entry of a large Redis collection, a scan returns its elements with revision 0.
            OutputFormat::Jsonl if entry.revision == 0 => {
                line.extend_from_slice(
                    json!({ "elements_base64": BASE64.encode(&entry.value) }).to_string().as_bytes(),
                );
            }
            _ if entry.revision == 0 => return Err(cannot("it is a large Redis collection", "a table")),
            OutputFormat::Tsv => {
                let start = line.len();
                line.extend_from_slice(&entry.key);
                line.push(b'\t');
                line.extend_from_slice(&entry.value);
                if let Some(reason) = unsupported_reason(entry, &line[start..], is_first) {
                    return Err(cannot(reason, "tab-separated lines"));
                }
            }
            OutputFormat::Csv => {
                if entry.expires_at_ms.is_some() && !self.has_expiry {
                    return Err(Unsupported::Expiry);
                }
                let mut marked = Vec::new();
                for (name, cell) in [("key", &entry.key), ("value", &entry.value)] {
                    if name == "value" {
                        line.push(b',');
                    }
                    let cell = self.encoding.encode(cell);
                    let text = str::from_utf8(&cell)
                        .map_err(|_| cannot("it is not text", "CSV without --base64"))?;
                    match self.marks {
                        Marks::NotYet if marks::is_formula(text) => {
                            return Err(Unsupported::Formula);
                        }
                        Marks::InColumn if marks::is_formula(text) => {
                            marked.push(name);
                            write_cell(format!("{}{text}", marks::MARK).as_bytes(), line);
                        }
                        _ => write_cell(&cell, line),
                    }
                }
                if self.has_expiry {
                    line.push(b',');
                    line.extend(entry.expires_at_ms.iter().flat_map(|at| at.to_string().into_bytes()));
                }
                if self.marks == Marks::InColumn {
                    line.extend(format!(",{}", marked.join(" ")).bytes());
                }
            }
            OutputFormat::Jsonl => {
                let mut object = Map::new();
                self.encoding.add(&mut object, "key", &entry.key);
                if entry.value.len() > TEXT_BYTES_MAX && self.encoding.is_plain() {
                    object.insert("value_base64".to_owned(), BASE64.encode(&entry.value).into());
                } else {
                    self.encoding.add(&mut object, "value", &entry.value);
                }
                if let Some(expires_at_ms) = entry.expires_at_ms {
                    object.insert("expires_at_ms".to_owned(), json!(expires_at_ms));
                }
                line.extend_from_slice(Value::Object(object).to_string().as_bytes());
            }
        }
        line.push(b'\n');
        Ok(())
    }
}

/// Appends a cell of a table, in quotes if it needs them. Some spreadsheets remove spaces that are not in quotes.
fn write_cell(cell: &[u8], line: &mut Vec<u8>) {
    let needs_quotes = cell.iter().any(|byte| matches!(byte, b',' | b';' | b'"' | b'\t' | b'\r' | b'\n'));
    if !needs_quotes && cell.trim_ascii().len() == cell.len() {
        return line.extend_from_slice(cell);
    }
    line.push(b'"');
    for (index, part) in cell.split(|byte| *byte == b'"').enumerate() {
        if index > 0 {
            line.extend_from_slice(b"\"\"");
        }
        line.extend_from_slice(part);
    }
    line.push(b'"');
}

/// Why a tab-separated line cannot represent an entry; `None` if it can.
fn unsupported_reason(entry: &Entry, line: &[u8], is_first: bool) -> Option<&'static str> {
    match () {
        () if entry.expires_at_ms.is_some() => Some("it has an expiry time"),
        () if entry.key.contains(&b'\t') => Some("it has a tab"),
        () if entry.key.contains(&b'\n') => Some("it has a line break"),
        () if entry.value.contains(&b'\n') => Some("its value has a line break"),
        // An import would regard it as part of the line break.
        () if entry.value.ends_with(b"\r") => Some("its value ends with a carriage return"),
        // An import would detect the wrong encoding.
        () if is_first && (encoding_rs::Encoding::for_bom(line).is_some() || has_alternating_zeros(line)) => {
            Some("with its value, it looks like text in another encoding")
        }
        () => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::import::lines::Lines as ReadLines;
    use super::*;

    fn entry(key: &'static [u8], value: &'static [u8], expires_at_ms: Option<u64>) -> Entry {
        Entry { key: key.into(), value: value.into(), revision: 7, expires_at_ms }
    }

    fn line(format: OutputFormat, entry: &Entry) -> Result<Vec<u8>, Unsupported> {
        let mut line = Vec::new();
        let lines = Lines { format, encoding: Encoding::default(), has_expiry: true, marks: Marks::NotYet };
        lines.write(entry, true, &mut line).map(|()| line)
    }

    #[test]
    fn written_lines_can_be_read_back() {
        let entries = [
            entry(b"a", b"", None),
            entry("ö\"\\".as_bytes(), b" \\n\t ", None),
            entry(b"\xff\0", &[0, 255, b'\r', 1], None),
            entry(b"\r", b"\r\r1", None),
            entry(b"tab\t", b"1", None),
            entry("\u{feff}k".as_bytes(), b"1", None),
            entry(b"\xff\xfek", b"1", None),
            entry(b"a\0", b"\0", None),
            entry(b"line\n", b"1", None),
            entry(b"k", b"1\n2", None),
            entry(b"k", b"1\r", None),
            entry(b"k", b"1", Some(1_900_000_000_000)),
        ];
        for (format, lines, supported) in
            [(OutputFormat::Tsv, Format::Tsv, 4), (OutputFormat::Jsonl, Format::Jsonl, entries.len())]
        {
            for (index, entry) in entries.iter().enumerate() {
                let line = line(format, entry);
                assert_eq!(line.is_ok(), index < supported, "{format:?} {entry:?} {line:?}");
                let Ok(line) = line else { continue };
                let read: Vec<_> = ReadLines::new(&line[..], lines).map(Result::unwrap).collect();
                let [read] = &read[..] else { panic!("{format:?} {entry:?}: {read:?}") };
                assert_eq!(
                    (&read.key, &read.value, read.expires_at_ms),
                    (&entry.key, &entry.value, entry.expires_at_ms),
                    "{format:?}"
                );
            }
        }
    }

    #[test]
    fn the_key_of_an_unsupported_entry_is_reported() {
        for (format, value, reason) in [
            (OutputFormat::Tsv, &b"\n"[..], "key photo: its value has a line break"),
            (OutputFormat::Csv, b"\xff", "key photo: it is not text"),
        ] {
            let Unsupported::Entry(error) = line(format, &entry(b"photo", value, None)).unwrap_err() else {
                panic!("{reason}")
            };
            assert!(error.starts_with(reason), "{error}");
        }
    }

    #[test]
    fn cells_have_quotes_where_spreadsheets_need_them() {
        for (value, written) in [
            (&b"12"[..], "k,12,\n"),
            (b"", "k,,\n"),
            (b"12,5", "k,\"12,5\",\n"),
            (b"say \"hi\"\n", "k,\"say \"\"hi\"\"\n\",\n"),
            (b" x", "k,\" x\",\n"),
        ] {
            let line = line(OutputFormat::Csv, &entry(b"k", value, None)).unwrap();
            assert_eq!(String::from_utf8(line).unwrap(), written);
        }
    }
}
