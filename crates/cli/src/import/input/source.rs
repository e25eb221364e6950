//! Provides the input of an import as lines in one of the two native formats.
//!
//! Files that already have such lines are read directly. All other input is first converted to a temporary file:
//! standard input, compressed files, UTF-16, CSV, and the exports of other stores. The same input always gives the same
//! file, so that an interrupted import can continue.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::io::text::{has_alternating_zeros, marked_utf16, transcode};
use raftmap_node::text;
use raftmap_redis::dump::is_dump;
use raftmap_redis::map_of_database;

use super::detect::{detect_format, is_array, is_env, is_on_several_lines, unusable};
use super::tabs;
use super::typed::Typing;
use crate::exit::Failure;
use crate::import::foreign::csv::Table;
use crate::import::foreign::error::ForeignError;
use crate::import::foreign::{Conversion, dotenv, rdb, redis};
use crate::import::input_format::InputFormat;
use crate::import::left_out::LeftOut;
use crate::import::lines::Format;
use crate::import::numbered_lines::temporary;
use crate::import::redis::connection::{self, ReadError};
use crate::import::redis::redis_copy::{Databases, RedisCopy};
use crate::import::redis::running_redis::{self, Remainder, Scope};
use crate::io::packing::Unpacked;
use crate::io::progress;

/// How much of a file is read to detect its format.
const HEAD_BYTES: usize = 64 << 10;

/// Lines to import.
pub(crate) struct Source {
    pub(crate) file: File,
    pub(crate) format: Format,
    /// The database of Redis whose map gets the lines; 0 for the map that the user has chosen.
    pub(crate) database: usize,
}

/// All sources of an import, and what is missing in them.
pub(crate) type Sources = (Vec<Source>, LeftOut);

impl Source {
    /// The map for the lines, if it is not the one that the user has chosen.
    pub(crate) fn map(&self) -> Option<String> {
        (self.database > 0).then(|| map_of_database(self.database))
    }

    /// Opens a file, or standard input for `-`. `allows_empty_values` accepts lists of keys from other programs.
    pub(crate) fn open(
        path: &Path,
        format: Option<InputFormat>,
        allows_empty_values: bool,
        mut typing: Typing,
        new_copy: impl FnOnce() -> Result<RedisCopy, Failure>,
    ) -> Result<Sources, Failure> {
        let failed = |error: io::Error| Failure::io("read", path, &error);
        let refused = |reason: &dyn std::fmt::Display, punctuation: char| {
            Failure::Usage(format!("{}{punctuation} {reason}\nNothing was written.", path.display()))
        };
        let mut file = open_uncompressed(path).map_err(failed)?;
        let mut head = head_of(&mut file).map_err(failed)?;
        file.rewind().map_err(failed)?;
        let is_rdb = format.map_or(is_dump(&head), |format| format == InputFormat::Rdb);
        if is_rdb {
            rdb::check(BufReader::new(&file)).map_err(|error| refused(&error, ':'))?;
            file.rewind().map_err(failed)?;
        } else if let Some(what) = unusable(&head).filter(|_| format.is_none()) {
            return Err(refused(&format!("it is {what}"), ':'));
        } else {
            (file, head) = as_utf8_lines(path, format, file, head).map_err(failed)?;
        }
        let mut input = match format {
            Some(format) => format,
            None if is_rdb => InputFormat::Rdb,
            None => detect_format(path, &head).map_err(|reason| refused(&reason, ':'))?,
        };
        if input == InputFormat::Env
            && format.is_none()
            && path.extension().is_some_and(|it| it == "properties")
        {
            dotenv::check_properties(BufReader::new(&file)).map_err(|error| refused(&error, ','))?;
            file.rewind().map_err(failed)?;
        }
        if input == InputFormat::Tsv && format.is_none() {
            input = tabs::meaning(&head, BufReader::new(&file)).map_err(|error| refused(&error, ','))?;
            file.rewind().map_err(failed)?;
            if input == InputFormat::Sheet {
                note!(
                    "raftmap: reading {} as the table of a spreadsheet; --format tsv imports it byte for byte",
                    path.display()
                );
            }
        }
        // JSON has types of its own, which only its conversion sees.
        let keeps_types =
            matches!(input, InputFormat::Json | InputFormat::Jsonl) && std::mem::take(&mut typing.values);
        let is_native = match input {
            InputFormat::Tsv => true,
            InputFormat::Jsonl => !is_array(&head) && !is_on_several_lines(&head) && !keeps_types,
            _ => false,
        };
        let invalid = |error: ForeignError| refused(&error, if error.has_line() { ',' } else { ':' });
        let typed = |mut source: Self, left_out| {
            if typing != Typing::default() {
                let mut converted = BufWriter::new(temporary().map_err(failed)?);
                typing.convert(&source.file, source.format, &mut converted).map_err(invalid)?;
                source = Self::of_copy(converted, 0).map_err(failed)?;
            }
            Ok((vec![source], left_out))
        };
        if is_native {
            let format = if input == InputFormat::Tsv { Format::Tsv } else { Format::Jsonl };
            return typed(Self { file, format, database: 0 }, LeftOut::default());
        }
        if matches!(input, InputFormat::Rdb | InputFormat::RedisDump) {
            if typing != Typing::default() {
                return Err(refused(
                    &"a dump of Redis cannot be imported with --typed or --integer-keys, or with --tuple-keys",
                    ':',
                ));
            }
            let (mut copy, lines) = (new_copy()?, BufReader::new(&file));
            let converted = if is_rdb {
                rdb::convert(lines, &mut copy)
            } else {
                redis::convert_dump(lines, written_at_ms(path), &mut copy)
            };
            return converted.map_err(invalid).and_then(|()| Self::of_databases(copy).map_err(failed));
        }
        let mut converted = BufWriter::new(temporary().map_err(failed)?);
        let left_out = Conversion { format: input, head: &head, allows_empty_values, keeps_types }
            .run(BufReader::new(&file), &mut converted)
            .map_err(invalid)?;
        typed(Self::of_copy(converted, 0).map_err(failed)?, left_out)
    }

    /// The lines that were copied from another store.
    fn of_copy(copy: BufWriter<File>, database: usize) -> io::Result<Self> {
        let mut file = copy.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.rewind()?;
        Ok(Self { file, format: Format::Jsonl, database })
    }

    pub(crate) fn of_databases(
        RedisCopy { databases, files, left_out, .. }: RedisCopy,
    ) -> io::Result<Sources> {
        let number =
            |database| usize::try_from(database).ok().filter(|_| databases == Databases::All).unwrap_or(0);
        let sources =
            files.into_iter().map(|(database, lines)| Self::of_copy(lines.output, number(database)));
        Ok((sources.collect::<io::Result<_>>()?, left_out))
    }

    /// Copies the keys of a running Redis server.
    pub(crate) fn of_redis(
        address: &str,
        scope: Scope,
        new_copy: impl FnOnce() -> Result<RedisCopy, Failure>,
    ) -> Result<(Sources, Remainder), Failure> {
        // The address may contain a password, so the message does not repeat it.
        let unusable =
            |error| Failure::Usage(format!("--from-redis is not the address of a Redis server: {error}"));
        let mut info = connection::address_of(address).map_err(unusable)?;
        if !scope.is_one_database {
            let settings = info.redis_settings().clone().set_db(0);
            info = info.set_redis_settings(settings);
        }
        let unreadable = |error: ReadError| {
            Failure::Failed(format!("cannot read Redis at {}: {error}\nNothing was written.", info.addr()))
        };
        let redis = connection::connect(info.clone()).map_err(unreadable)?;
        let (mut copy, bar) = (new_copy()?, progress::of_keys(0));
        if copy.databases == Databases::First {
            copy.databases = Databases::Only(0);
        }
        let copied = running_redis::copy(redis, &info, scope, &mut copy, &bar);
        bar.finish_and_clear();
        copied.and_then(|remainder| Ok((Self::of_databases(copy)?, remainder))).map_err(unreadable)
    }
}

/// When a file was written, in milliseconds since the Unix epoch. For standard input, that is now.
fn written_at_ms(path: &Path) -> u64 {
    let metadata = std::fs::metadata(path).ok().filter(std::fs::Metadata::is_file);
    let written = metadata.and_then(|metadata| metadata.modified().ok()).unwrap_or_else(SystemTime::now);
    let since_epoch = written.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

/// Opens a file, or standard input for `-`. Compressed files and pipes are copied to a temporary file.
fn open_uncompressed(path: &Path) -> io::Result<File> {
    let is_stdin = path.as_os_str() == "-";
    let Unpacked { mut content, was_compressed, .. } =
        if is_stdin { Unpacked::of(io::stdin().lock()) } else { Unpacked::of(File::open(path)?) }?;
    if !was_compressed && !is_stdin && std::fs::metadata(path)?.is_file() {
        return File::open(path);
    }
    let mut copy = temporary()?;
    io::copy(&mut content, &mut copy)?;
    copy.rewind()?;
    Ok(copy)
}

/// Returns a text file in UTF-8 whose lines have line feeds, with its first bytes. This is the file itself if possible,
/// otherwise a temporary copy.
fn as_utf8_lines(
    path: &Path,
    format: Option<InputFormat>,
    mut file: File,
    mut head: Vec<u8>,
) -> io::Result<(File, Vec<u8>)> {
    if has_alternating_zeros(&head) {
        return Err(io::Error::other("it looks like UTF-16 without a byte-order mark: save it as UTF-8"));
    }
    if let Some(encoding) = marked_utf16(&head) {
        let mut copy = temporary()?;
        transcode(encoding, BufReader::with_capacity(HEAD_BYTES, file), &mut copy)?;
        file = copy;
        file.rewind()?;
        head = head_of(&mut file)?;
        file.rewind()?;
    }
    if ends_lines_in_cr(path, format, &head) && !has_line_feeds(&mut file)? {
        note!("raftmap: {} has no line feeds: carriage returns end its lines", path.display());
        file = with_line_feeds(&file)?;
        head.iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
    }
    Ok((file, head))
}

/// Whether all lines end in CR alone. This is so if there is no LF, and a CSV header, variables, or nothing but entries.
/// Otherwise the CR may belong to a value.
fn ends_lines_in_cr(path: &Path, format: Option<InputFormat>, head: &[u8]) -> bool {
    if head.contains(&b'\n') || !head.contains(&b'\r') {
        return false;
    }
    let as_lines: Vec<u8> = head.iter().map(|byte| if *byte == b'\r' { b'\n' } else { *byte }).collect();
    let has_variables = format.map_or_else(
        || is_env(path, text::strip_bom(&as_lines)) == Ok(true),
        |format| format == InputFormat::Env,
    );
    if has_variables || Table::find(&as_lines).is_ok() {
        return true;
    }
    let mut lines: Vec<&[u8]> = text::strip_bom(head).split(|byte| *byte == b'\r').collect();
    if head.len() == HEAD_BYTES {
        // The last line may be incomplete.
        lines.pop();
    }
    lines.iter().all(|line| line.trim_ascii().is_empty() || line.contains(&b'\t') || line.starts_with(b"{\""))
}

/// Whether the file contains an LF. The file must be at its start, and is again at its start afterwards.
fn has_line_feeds(file: &mut File) -> io::Result<bool> {
    let mut bytes = vec![0; HEAD_BYTES];
    let found = loop {
        match file.read(&mut bytes)? {
            0 => break false,
            count if bytes[..count].contains(&b'\n') => break true,
            _ => {}
        }
    };
    file.rewind()?;
    Ok(found)
}

/// Returns a copy in which every CR is replaced by an LF.
fn with_line_feeds(mut file: &File) -> io::Result<File> {
    let mut copy = temporary()?;
    let mut bytes = vec![0; HEAD_BYTES];
    loop {
        let count = file.read(&mut bytes)?;
        if count == 0 {
            break;
        }
        bytes[..count].iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        copy.write_all(&bytes[..count])?;
    }
    copy.rewind()?;
    Ok(copy)
}

fn head_of(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    input.take(HEAD_BYTES as u64).read_to_end(&mut head)?;
    Ok(head)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn carriage_returns_are_line_breaks_only_without_line_feeds() {
        for text in [
            "tea\t12\rmilk\t15\r",
            "\u{feff}tea\t12\r",
            "{\"key\":\"a\"}\r\r{\"key\":\"b\"}",
            "sep=;\rkey;value\r",
            "# settings\rA=1\r",
        ] {
            assert!(ends_lines_in_cr(Path::new("a"), None, text.as_bytes()), "{text:?}");
        }
        for text in ["", "tea\t12", "tea\t12\r\n", "tea\t1\r2", "tea\t12\rmilk\t15\n"] {
            assert!(!ends_lines_in_cr(Path::new("a"), None, text.as_bytes()), "{text:?}");
        }
    }
}
