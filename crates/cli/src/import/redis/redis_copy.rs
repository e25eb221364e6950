//! Writes the keys of Redis as the JSON lines that store them as the Redis port does, in one file for each database.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io::{self, BufWriter};

use bytes::Bytes;
use data_encoding::BASE64;
use raftmap_redis::DATABASES;
use raftmap_redis::dump::Value;
use raftmap_state::ElementChanges;
use raftmap_state::internal::is_collection;
use serde_json::json;

use crate::client::limits::Limits;
use crate::import::left_out::LeftOut;
use crate::import::numbered_lines::{NumberedLines, entry, temporary};

/// The maximum size of the elements in one line, which is one request. A single element can be larger.
const LINE_BYTES_MAX: usize = 64 << 10;

/// Where the keys go.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Databases {
    /// Each database to its own map.
    All,
    /// The first one with keys to the map that the user has chosen.
    First,
    /// This one to that map.
    Only(u64),
}

pub(crate) struct RedisCopy {
    limits: Limits,
    pub(crate) databases: Databases,
    pub(crate) files: BTreeMap<u64, NumberedLines<BufWriter<File>>>,
    pub(crate) left_out: LeftOut,
}

impl RedisCopy {
    pub(crate) fn new(limits: Limits, databases: Databases) -> Self {
        Self { limits, databases, files: BTreeMap::new(), left_out: LeftOut::default() }
    }

    /// The largest string or element that is imported.
    pub(crate) fn value_bytes_max(&self) -> usize {
        self.limits.imported_bytes_max()
    }

    /// Whether a key with this name is imported. If not, records it as left out.
    pub(crate) fn accepts(&mut self, database: u64, key: &[u8]) -> bool {
        if self.databases == Databases::First {
            self.databases = Databases::Only(database);
        }
        let why = match self.databases {
            Databases::Only(only) if only != database => {
                format!("of database {database} (only without --map are all imported)")
            }
            Databases::All if database >= DATABASES as u64 => format!("of database {database}"),
            _ if key.is_empty() => "without a name".to_owned(),
            _ if key.len() > self.limits.key_bytes_max => "whose name is too long".to_owned(),
            _ => return true,
        };
        self.left_out.add(&why, key);
        false
    }

    /// Adds a key that [`Self::accepts`], unless its value cannot be stored. `line` is where the input has it, or 0.
    pub(crate) fn add(
        &mut self,
        (database, line): (u64, u64),
        key: &[u8],
        value: Value,
        expires_at_ms: Option<u64>,
    ) -> io::Result<()> {
        let expiring_fields = match &value {
            Value::Hash(fields) => fields.iter().filter(|(.., time_ms)| time_ms.is_some()).count(),
            _ => 0,
        };
        let (value, elements) = match self.encode(value) {
            Ok(encoded) => encoded,
            Err(why) => {
                self.left_out.add(why, key);
                return Ok(());
            }
        };
        self.left_out.expiring_fields += expiring_fields as u64;
        let file = match self.files.entry(database) {
            Entry::Occupied(file) => file.into_mut(),
            Entry::Vacant(place) => place.insert(NumberedLines::new(BufWriter::new(temporary()?))),
        };
        let mut first = entry(key, &value);
        if let Some(time_ms) = expires_at_ms {
            first["expires_at_ms"] = time_ms.into();
        }
        file.write(line, &first)?;
        let mut rest = elements.iter().flat_map(ElementChanges::iter).peekable();
        while rest.peek().is_some() {
            let mut bytes = 0;
            let mut fits = |(name, value): &(Bytes, Option<Bytes>)| {
                let is_first = bytes == 0;
                bytes += name.len() + value.as_ref().map_or(0, Bytes::len);
                is_first || bytes <= LINE_BYTES_MAX
            };
            let changes = ElementChanges::new(std::iter::from_fn(|| rest.next_if(&mut fits)));
            file.write(line, &json!({ "elements_base64": BASE64.encode(changes.bytes()) }))?;
        }
        Ok(())
    }

    fn encode(&self, value: Value) -> Result<(Bytes, Option<ElementChanges>), &'static str> {
        if value.largest_bytes() > self.value_bytes_max() {
            return Err("whose value is too large");
        }
        if matches!(&value, Value::String(string) if is_collection(string)) {
            return Err("whose string begins as raftmap's collections do");
        }
        value.encode()
    }
}
