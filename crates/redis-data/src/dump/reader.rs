//! The header and the records of a dump file.

use std::io::BufRead;

use bytes::Bytes;

use super::budget::Budget;
use super::error::{DumpError, Result, ensure};
use super::hashes::{self, Templates};
use super::input::{Input, parse};
use super::packed::{intset, listpack, tuples, ziplist, zipmap};
use super::value::Value;
use super::{sets, skip, streams};

/// The server that wrote a file. The two assign the numbers from 22 to 243 independently.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Server {
    Redis,
    Valkey,
}

use Server::{Redis, Valkey};

/// Precedes a key to which modules have attached data.
pub(super) const KEY_METADATA: u8 = 243;

/// Returns whether a file with these first bytes is a dump file. It needs at least nine.
pub fn is_dump(head: &[u8]) -> bool {
    header(head).is_some()
}

fn header(head: &[u8]) -> Option<(Server, u16)> {
    let head = head.get(..9)?;
    let (server, digits) = match head.strip_prefix(b"REDIS") {
        Some(digits) => (Redis, digits),
        None => (Valkey, head.strip_prefix(b"VALKEY")?),
    };
    digits.iter().all(u8::is_ascii_digit).then_some((server, parse(digits).ok()?))
}

/// What a dump file holds.
#[derive(Clone, Debug, PartialEq)]
pub enum Item {
    /// A key. It may have expired already, and so may the fields of a hash.
    Key {
        /// The number of its database.
        database: u64,
        /// Its name.
        key: Bytes,
        /// When it expires, in milliseconds since the Unix epoch.
        expires_at_ms: Option<u64>,
        /// Its value, or the name of the type if the value was skipped.
        value: Result<Value, String>,
    },
    /// A library of functions, which was skipped.
    Functions,
}

/// Iterates over a dump file, up to its end marker or the first error.
pub struct Reader<R: BufRead> {
    input: Input<R>,
    server: Server,
    version: u16,
    database: u64,
    templates: Templates,
    key_bytes_max: usize,
    is_done: bool,
}

impl<R: BufRead> Reader<R> {
    /// Reads the header.
    pub fn new(input: R) -> Result<Self, DumpError> {
        let mut input = Input::new(input, Budget::UNLIMITED);
        let head = match input.array::<9>() {
            Err(DumpError::Truncated) => return Err(DumpError::NotADump),
            head => head?,
        };
        let (server, version) = header(&head).ok_or(DumpError::NotADump)?;
        Ok(Self {
            input,
            server,
            version,
            database: 0,
            templates: Templates::default(),
            key_bytes_max: usize::MAX,
            is_done: false,
        })
    }

    /// Fails at a key that takes more than about this much memory.
    #[must_use]
    pub fn with_key_limit(self, key_bytes_max: usize) -> Self {
        Self { key_bytes_max, ..self }
    }

    /// What was skipped so far without an [`Item`], in the plural, and how often.
    pub fn skipped(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.input.skipped.iter().map(|(what, count)| (*what, *count))
    }

    fn item(&mut self) -> Result<Option<Item>> {
        let mut expires_at_ms = None;
        loop {
            let input = &mut self.input;
            input.budget = Budget::for_file(self.key_bytes_max);
            match (input.byte()?, self.server) {
                (255, _) => return Ok(None),
                (254, _) => self.database = input.number()?,
                (253, _) => expires_at_ms = Some(u64::from(u32::from_le_bytes(input.array()?)) * 1000),
                (252, _) => expires_at_ms = input.time_ms()?,
                (251, _) => input.skip_numbers(2)?, // The size of the database.
                (250, _) => check_property(&input.string()?, &input.string()?)?,
                (249, _) => _ = input.byte()?, // How often the next key is used.
                (248, _) => input.skip_numbers(1)?, // How long the next key has been idle.
                (247, _) => {
                    skip::module(input)?;
                    input.count_skipped("records of modules, such as search indexes");
                }
                (245, _) => return input.string().map(|_code| Some(Item::Functions)),
                (244, _) => input.skip_numbers(3)?, // The size of a cluster slot.
                (243, Valkey) => return Err(DumpError::SlotMigration),
                (KEY_METADATA, Redis) => skip::key_metadata(input)?,
                (242, Valkey) => return Err(DumpError::Commands),
                (242, Redis) => self.templates.add(input)?,
                (241, Redis) => {} // The next key is never evicted.
                (code, _) => {
                    let (key, value) = self.key_and_value(code)?;
                    let expires_at_ms = expires_at_ms.take();
                    // Bugs in old servers left empty collections behind. Redis drops them too.
                    if !value.as_ref().is_ok_and(is_empty) {
                        return Ok(Some(Item::Key { database: self.database, key, expires_at_ms, value }));
                    }
                }
            }
        }
    }

    /// Also reads the types that [`decoder`] lacks: a payload has no templates, and must be restored whole.
    fn key_and_value(&mut self, code: u8) -> Result<(Bytes, Result<Value, String>)> {
        let input = &mut self.input;
        Ok(match (code, self.server) {
            (30, Redis) => (input.string()?, Ok(self.templates.packed(input)?)),
            (32, Redis) => (input.string()?, Ok(self.templates.plain(input)?)),
            (34, Redis) => (input.string()?, Ok(sets::expiring_packed(input)?)),
            (35, Redis) => (input.string()?, Ok(sets::expiring(input)?)),
            _ => match decoder(code, self.server) {
                Some(Decoder::Read(read)) => (input.string()?, Ok(read(input)?)),
                Some(Decoder::Skip(skip)) => (input.string()?, Err(skip(input)?)),
                None => return Err(self.unknown(code)),
            },
        })
    }

    fn unknown(&self, code: u8) -> DumpError {
        match (code, self.server) {
            (6, _) => DumpError::OldModule,
            (_, Redis) => DumpError::Unknown { code, version: format!("REDIS{:04}", self.version) },
            (_, Valkey) => DumpError::Unknown { code, version: format!("VALKEY{:03}", self.version) },
        }
    }
}

/// Of the properties that a server saves, only this one concerns the keys.
fn check_property(name: &[u8], value: &[u8]) -> Result<()> {
    if name == b"aof-base" && value == b"1" { Err(DumpError::AppendOnlyBase) } else { Ok(()) }
}

impl<R: BufRead> Iterator for Reader<R> {
    type Item = Result<Item, DumpError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_done {
            return None;
        }
        let item = self.item().transpose();
        self.is_done = !matches!(item, Some(Ok(_)));
        item
    }
}

/// How to read the value of a type. It is chosen before the key is read: an unknown opcode has no key.
pub(super) enum Decoder<R> {
    Read(fn(&mut Input<R>) -> Result<Value>),
    /// Returns the name of the type.
    Skip(fn(&mut Input<R>) -> Result<String>),
}

/// `None` for an unknown type.
pub(super) fn decoder<R: BufRead>(code: u8, server: Server) -> Option<Decoder<R>> {
    use Decoder::{Read, Skip};
    Some(match (code, server) {
        (0, _) => Read(|input| input.string().map(Value::String)),

        (1, _) => Read(|input| input.list(Input::string).map(Value::List)),
        (10, _) => Read(|input| input.packed(ziplist).map(Value::List)),
        (14, _) => Read(|input| quicklist(input, |input| input.packed(ziplist))),
        (18, _) => Read(|input| quicklist(input, quicklist_node)),

        (2, _) => Read(|input| input.list(Input::string).map(Value::Set)),
        (11, _) => Read(|input| input.packed(intset).map(Value::Set)),
        (20, _) => Read(|input| input.packed(listpack).map(Value::Set)),

        (3, _) => Read(|input| plain_sorted_set(input, Input::text_score)),
        (5, _) => Read(|input| plain_sorted_set(input, |input| input.array().map(f64::from_le_bytes))),
        (12, _) => Read(|input| packed_sorted_set(&input.packed(ziplist)?)),
        (17, _) => Read(|input| packed_sorted_set(&input.packed(listpack)?)),

        (4, _) => Read(hashes::plain),
        (9, _) => Read(|input| hashes::packed(&input.packed(zipmap)?)),
        (13, _) => Read(|input| hashes::packed(&input.packed(ziplist)?)),
        (16, _) => Read(|input| hashes::packed(&input.packed(listpack)?)),
        (22, Valkey) => Read(hashes::expiring_valkey),
        // Types 24 and 25 start with the earliest expiry time. Their pre-release forms 22 and 23 do not.
        (22, Redis) => Read(|input| hashes::expiring_redis(input, 1)),
        (23, Redis) => Read(hashes::expiring_packed),
        (24, Redis) => Read(|input| {
            let earliest_ms = u64::from_le_bytes(input.array()?);
            hashes::expiring_redis(input, earliest_ms)
        }),
        (25, Redis) => Read(|input| input.time_ms().and_then(|_| hashes::expiring_packed(input))),

        (15, _) => Read(|input| streams::read(input, 1).map(Value::Stream)),
        (19, _) => Read(|input| streams::read(input, 2).map(Value::Stream)),
        (21, _) => Read(|input| streams::read(input, 3).map(Value::Stream)),
        (26, Redis) => Read(|input| streams::read(input, 4).map(Value::Stream)),
        (27, Redis) => Read(|input| streams::read(input, 5).map(Value::Stream)),

        (7, _) => Skip(skip::module),
        (28, Redis) => Skip(skip::array),
        (33, Redis) => Skip(skip::bitmap),
        (36, Redis) => Skip(skip::gcra),
        (23, Valkey) => Skip(skip::path_hash),

        _ => return None,
    })
}

pub(super) fn is_empty(value: &Value) -> bool {
    match value {
        Value::String(_) | Value::Stream(_) => false,
        Value::Hash(fields) => fields.is_empty(),
        Value::Set(items) | Value::List(items) => items.is_empty(),
        Value::SortedSet(members) => members.is_empty(),
    }
}

fn quicklist<R: BufRead>(
    input: &mut Input<R>,
    node: fn(&mut Input<R>) -> Result<Vec<Bytes>>,
) -> Result<Value> {
    let mut items = Vec::new();
    input.each(|input| node(input).map(|node| items.extend(node)))?;
    Ok(Value::List(items))
}

/// Since Redis 7.0, a node of a list is one large item or a listpack.
fn quicklist_node(input: &mut Input<impl BufRead>) -> Result<Vec<Bytes>> {
    match input.number()? {
        1 => Ok(vec![input.string()?]),
        2 => input.packed(listpack),
        _ => Err(DumpError::Damaged("invalid node in a list")),
    }
}

fn plain_sorted_set<R: BufRead>(
    input: &mut Input<R>,
    score: fn(&mut Input<R>) -> Result<f64>,
) -> Result<Value> {
    sorted_set(input.list(|input| Ok((input.string()?, score(input)?)))?)
}

fn packed_sorted_set(elements: &[Bytes]) -> Result<Value> {
    let members = tuples(elements)?.iter().map(|[member, score]| Ok((member.clone(), parse(score)?)));
    sorted_set(members.collect::<Result<_>>()?)
}

fn sorted_set(members: Vec<(Bytes, f64)>) -> Result<Value> {
    ensure(members.iter().all(|(_, score)| !score.is_nan()), "a score is not a number")?;
    Ok(Value::SortedSet(members))
}
