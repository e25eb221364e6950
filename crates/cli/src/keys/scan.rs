//! `raftmap scan`.

use std::ffi::OsString;
use std::io::{self, BufWriter, Write};

use bytes::Bytes;
use clap::Args;
use raftmap_client::{Client, Entry, Page, Pages, Scan as ScanRequest, Watch};
use raftmap_state::KeyRange;

use super::get::Freshness;
use crate::client::request::{Connection, Request};
use crate::exit::{self, Failure};
use crate::io::encoding::Encoding;
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
  All entries in key order, with a tab between key and value; binary data is escaped:
    raftmap scan
  Keys that start with user:, and the last ten keys from a to before c:
    raftmap scan user:
    raftmap scan --start a --end c --reverse --limit 10
  As JSON, with revisions and expiry times (for large files, use `raftmap export`):
    raftmap scan user: --json";

/// List the entries of a key range, all at one revision
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Scan {
    #[command(flatten)]
    range: RangeArgs,

    /// Maximum number of entries
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,

    /// List the entries in reverse order
    #[arg(long)]
    reverse: bool,

    /// List only the keys
    #[arg(long)]
    keys_only: bool,

    #[command(flatten)]
    encoding: Encoding,

    #[command(flatten)]
    freshness: Freshness,

    /// Print each entry as a line of JSON, with its revision and expiry time
    #[arg(long)]
    json: bool,
}

/// The range of keys.
#[derive(Args)]
pub(crate) struct RangeArgs {
    /// Only keys that start with this
    #[arg(value_name = "PREFIX", group = "any_prefix", conflicts_with_all = ["start", "end"])]
    prefix: Option<OsString>,

    /// The same as PREFIX
    #[arg(long = "prefix", value_name = "PREFIX", group = "any_prefix", conflicts_with_all = ["start", "end"])]
    prefix_option: Option<OsString>,

    /// Start key, inclusive
    #[arg(long, value_name = "KEY")]
    start: Option<OsString>,

    /// End key, exclusive
    #[arg(long, value_name = "KEY")]
    end: Option<OsString>,
}

/// The range after decoding.
#[derive(Clone)]
pub(crate) struct Range {
    prefix: Option<Bytes>,
    start: Bytes,
    end: Bytes,
}

impl RangeArgs {
    pub(crate) fn range(&self, encoding: Encoding) -> Result<Range, Failure> {
        let key = |what: &str, argument: &Option<OsString>| -> Result<Option<Bytes>, Failure> {
            argument.as_deref().map(|key| encoding.decode(what, key)).transpose()
        };
        Ok(Range {
            prefix: key("PREFIX", &self.prefix)?.or(key("--prefix", &self.prefix_option)?),
            start: key("--start", &self.start)?.unwrap_or_default(),
            end: key("--end", &self.end)?.unwrap_or_default(),
        })
    }
}

/// The keys that begin with a prefix.
pub(crate) fn with_prefix(start: Bytes) -> KeyRange {
    let end = match start.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&start[..last], &[start[last] + 1]].concat().into(),
        None => Bytes::new(),
    };
    KeyRange { start, end }
}

impl Range {
    pub(crate) fn into_keys(self) -> KeyRange {
        self.prefix.map_or(KeyRange { start: self.start, end: self.end }, with_prefix)
    }

    /// A scan of this range, to be started by the caller.
    pub(crate) fn scan<'a>(&self, client: &'a Client) -> ScanRequest<'a> {
        match &self.prefix {
            Some(prefix) => client.scan().prefix(prefix.clone()),
            None => client.scan().start(self.start.clone()).end(self.end.clone()),
        }
    }

    /// A watch of this range, to be started by the caller.
    pub(crate) fn watch<'a>(&self, client: &'a Client) -> Watch<'a> {
        match &self.prefix {
            Some(prefix) => client.watch().prefix(prefix.clone()),
            None => client.watch().range(self.start.clone(), self.end.clone()),
        }
    }

    /// The range that contains only [`Self::first_key`].
    pub(crate) fn first_key_only(&self) -> Self {
        let start = self.first_key();
        let end = [&start[..], &[0]].concat().into();
        Self { prefix: None, start, end }
    }

    /// The lowest possible key in the range.
    pub(crate) fn first_key(&self) -> Bytes {
        let start = self.prefix.as_ref().unwrap_or(&self.start);
        if start.is_empty() { Bytes::from_static(&[0]) } else { start.clone() }
    }
}

impl Request for Scan {
    const WRITES: bool = false;
    const PRINTS_WHILE_RUNNING: bool = true;

    async fn send(self, to: &Connection) -> Result<(), Failure> {
        let range = self.range.range(self.encoding)?;
        let mut pages = self.open(to.client().await?, &range).await?;
        let mut out = BufWriter::new(io::stdout().lock());
        let mut is_empty = true;
        while let Some(page) = pages.next_page().await.map_err(Failure::of_read)? {
            is_empty &= page.entries.is_empty();
            self.write(&mut out, &page).map_err(output::failure)?;
        }
        if is_empty {
            to.note_if_map_is_empty().await?;
        }
        out.flush().map_err(output::failure)
    }
}

impl Scan {
    async fn open(&self, client: &Client, range: &Range) -> Result<Pages, Failure> {
        let mut scan =
            range.scan(client).limit(self.limit.unwrap_or(0)).min_revision(self.freshness.min_revision);
        if self.reverse {
            scan = scan.reverse();
        }
        if self.keys_only {
            scan = scan.keys_only();
        }
        if self.freshness.stale {
            scan = scan.stale();
        }
        scan.await.map_err(Failure::of_read)
    }

    fn write(&self, out: &mut impl Write, page: &Page) -> io::Result<()> {
        for entry in &page.entries {
            if self.json {
                writeln!(out, "{}", self.encoding.entry(entry, !self.keys_only))?;
            } else {
                self.write_line(out, entry)?;
            }
        }
        out.flush()
    }

    fn write_line(&self, out: &mut impl Write, entry: &Entry) -> io::Result<()> {
        let key = self.encoding.show(&entry.key);
        if self.keys_only {
            return writeln!(out, "{key}");
        }
        writeln!(out, "{key}\t{}", self.encoding.show(&entry.value))
    }
}
