//! Detects the format of a file.

use std::ffi::OsStr;
use std::path::Path;

use raftmap_node::backup::is_backup;
use raftmap_node::text;

use crate::import::foreign::csv::{COLUMNS, Table};
use crate::import::foreign::{dotenv, json};
use crate::import::input_format::InputFormat;
use crate::import::lines::{self, Format};
use crate::io::packing;

/// Binary files, by their first bytes at an offset.
const BINARY: [(usize, &[u8], &str); 6] = [
    (0, b"PK\x03\x04", "a ZIP file or an Excel workbook: save the sheet as CSV (UTF-8)"),
    (0, b"\xd0\xcf\x11\xe0", "an Excel workbook: save the sheet as CSV (UTF-8)"),
    (0, b"SQLite format 3\0", "an SQLite database: export a table with the columns key and value as CSV"),
    (16, b"\xed\xda\x0c\xed", "a snapshot of etcd: import the output of `etcdctl get --prefix '' -w json`"),
    (257, b"ustar", "a tar archive: unpack it first (from Consul, import the output of `consul kv export`)"),
    (0, b"%PDF-", "a PDF file"),
];

/// If a file cannot be imported, returns its type and what to do instead.
pub(super) fn unusable(head: &[u8]) -> Option<&'static str> {
    // A command of the Redis protocol: an array of strings, with their lengths.
    let is_command = || {
        let length = head.strip_prefix(b"*").unwrap_or_default();
        let digits = length.iter().take_while(|byte| byte.is_ascii_digit()).count();
        digits > 0 && length[digits..].starts_with(b"\r\n$")
    };
    match () {
        () if is_backup(head) => Some(
            "a backup of raftmap: bring back its keys with `raftmap revert`, or create a cluster with `raftmap restore`",
        ),
        () if is_command() => {
            Some("an append-only file of Redis: import the dump that BGSAVE writes, or use --from-redis")
        }
        () => packing::by_signature(&BINARY, head).or_else(|| packing::unreadable(head)),
    }
}

/// Whether the text is a JSON array of objects. A key can also begin with a bracket, for example `[::1]`.
pub(super) fn is_array(head: &[u8]) -> bool {
    elements(head).is_some_and(|rest| rest.starts_with(b"{") || rest.starts_with(b"]"))
}

/// What follows an opening bracket.
fn elements(head: &[u8]) -> Option<&[u8]> {
    text::strip_bom(head).trim_ascii_start().strip_prefix(b"[").map(<[u8]>::trim_ascii_start)
}

/// Whether the first JSON object has line breaks.
pub(super) fn is_on_several_lines(head: &[u8]) -> bool {
    let text = text::strip_bom(head).trim_ascii_start();
    let Some(end) = text.iter().position(|byte| *byte == b'\n') else { return false };
    let first = serde_json::from_slice::<serde::de::IgnoredAny>(&text[..end]);
    text.starts_with(b"{") && first.is_err_and(|error| error.is_eof())
}

/// Detects the format of a text by its first bytes, or else by the file's name.
///
/// # Errors
/// With the reason why the file cannot be imported.
pub(super) fn detect_format(path: &Path, head: &[u8]) -> Result<InputFormat, &'static str> {
    let text = text::strip_bom(head);
    let mut lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let Some(first) = lines.find(|line| !line.is_empty()) else { return Ok(InputFormat::Tsv) };
    let has_tab = first.contains(&b'\t');
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    let is_csv = extension == "csv";
    Ok(match () {
        () if is_array(head) => match json::names(text).iter().any(|name| is_of_consul(name)) {
            true => InputFormat::Consul,
            false => InputFormat::Jsonl,
        },
        () if !has_tab && elements(head).is_some_and(|rest| rest.starts_with(b"\"")) => {
            return Err("a list of keys without values: export the values, too");
        }
        // This fails for a long line that `head` cuts off. The next case handles that.
        () if lines::is_json_entry(first) => InputFormat::Jsonl,
        () if first.starts_with(b"{") && !has_tab => of_object(&json::names(text), &extension),
        () if Table::find(head).is_ok() && (!has_tab || is_csv) => InputFormat::Csv,
        () if !is_csv && is_env(path, text)? => InputFormat::Env,
        () if has_tab && Format::of_path(path) == Format::Tsv => InputFormat::Tsv,
        () if is_csv => InputFormat::Csv,
        () => match Format::of_path(path) {
            Format::Jsonl => InputFormat::Jsonl,
            Format::Tsv => InputFormat::Tsv,
        },
    })
}

/// Whether a file has variables, by its name or by its first line that is no comment.
///
/// # Errors
/// If it can also be a table, whose second column would be comments.
pub(super) fn is_env(path: &Path, text: &[u8]) -> Result<bool, &'static str> {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let name = name.strip_suffix(".gz").unwrap_or(&name);
    let mut lines: Vec<_> =
        text.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty()).collect();
    let first =
        lines.iter().copied().find(|line| !line.trim_ascii_start().starts_with(b"#")).unwrap_or_default();
    if lines.len() > 1 && !text.ends_with(b"\n") {
        // It may be cut off before its tab.
        lines.pop();
    }
    let is_table = !lines.is_empty() && lines.iter().all(|line| line.trim_ascii_start().contains(&b'\t'));
    let after_tab =
        first.trim_ascii_start().splitn(2, |byte| *byte == b'\t').nth(1).map(<[u8]>::trim_ascii_start);
    let is_variable = dotenv::is_assignment(first);
    Ok(match after_tab {
        // `raftmap export` writes tab-separated lines to a file of this name, too.
        _ if name.ends_with(".env") || name.starts_with(".env.") => is_variable || !is_table,
        _ if !is_variable => false,
        _ if name.ends_with(".tsv") => !text.contains(&b'\t'),
        Some([b'#', b' ', ..]) | None => true,
        Some([b'#', ..]) if is_table => {
            return Err("does a # after a tab start a comment? Use --format env if so, or else --format tsv");
        }
        Some(_) => !is_table,
    })
}

/// Whether only Consul's entries have a field of this name.
fn is_of_consul(name: &str) -> bool {
    ["flags", "createindex", "modifyindex", "lockindex"].contains(&name.to_lowercase().as_str())
}

/// The format of a JSON object with these field names.
fn of_object(names: &[String], extension: &OsStr) -> InputFormat {
    let has = |name: &str| names.iter().any(|other| other == name);
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    match &names[..] {
        ["header"] | ["header", "kvs" | "count" | "more", ..] => InputFormat::Etcd,
        _ if has("key") && has("type") && has("ttl") => InputFormat::RedisDump,
        // One known field is enough, so that an entry with a misspelled field is reported, not imported as several
        // keys.
        _ if COLUMNS.iter().any(|name| has(name)) || names.is_empty() => InputFormat::Jsonl,
        _ if extension == "jsonl" || extension == "ndjson" => InputFormat::Jsonl,
        _ => InputFormat::Json,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_determines_the_format_before_the_file_name() {
        for (name, content, format) in [
            ("a.tsv", "tea\t12\n", InputFormat::Tsv),
            ("a.tsv", "\n{\"key\":\"tea\",\"value\":\"12\"}\n", InputFormat::Jsonl),
            ("a.tsv", "{\"a\":1}\tvalue\n", InputFormat::Tsv),
            ("a.jsonl", "{\"kee\":1}", InputFormat::Jsonl),
            ("a", "\u{feff}Value;Key\n12;tea\n", InputFormat::Csv),
            ("a.tsv", "key\tvalue\n", InputFormat::Tsv),
            ("a.CSV", "tea,12\n", InputFormat::Csv),
            ("a", "Prices 2026,\nkey,value\ntea,12\n", InputFormat::Csv),
            ("a", "[\n  {\n \"key\": \"a\", \"flags\": 0, \"value\": \"MQ==\"}]", InputFormat::Consul),
            ("a", "[{\"LockIndex\":0,\"Key\":\"a\",\"Flags\":0,\"Value\":null}]", InputFormat::Consul),
            ("a", "[{\"key\":\"a\",\"value\":\"1\"}]", InputFormat::Jsonl),
            ("a", "{\"header\":{},\"kvs\":[{\"key\":\"YQ==\"}]}", InputFormat::Etcd),
            ("a", "{\n  \"header\": {\n \"revision\": 1}, \"kvs\": []}", InputFormat::Etcd),
            ("a.csv", "key\tvalue\ntea\t12\n", InputFormat::Csv),
            ("a.csv", "tea\t12\n", InputFormat::Tsv),
            ("a.csv", "", InputFormat::Tsv),
            ("a", "[::1]:80\tup\n", InputFormat::Tsv),
            ("a", "{\"key\":\"kvs\",\"value\":\"1\"}", InputFormat::Jsonl),
            ("a", "[{\"key\":\"flags\",\"value\":\"true\"}]", InputFormat::Jsonl),
            ("-", "{\"key\":\"long\",\"value\":\"aaaaaaaa", InputFormat::Jsonl),
            ("a", "{\"color\":\"blue\"}", InputFormat::Json),
            ("a", "{\"header\":\"x-color\",\"color\":\"blue\"}", InputFormat::Json),
            ("a.json", "{\n  \"key\": \"a\",\n  \"valeu\": \"1\"\n}\n", InputFormat::Jsonl),
            ("a", "# colors\n\nexport COLOR='blue'\n", InputFormat::Env),
            (".env", "not an assignment\n", InputFormat::Env),
            ("a", "a b=c\n", InputFormat::Tsv),
            ("APP.ENV", "PORT=80\t#public\n", InputFormat::Env),
            ("-", "#\tsettings\n\tPORT=80\t# public\n", InputFormat::Env),
            ("a.tsv", "PORT=80\t# public\n", InputFormat::Tsv),
            ("a", "# settings\nPORT=80\t#public\n", InputFormat::Env),
            ("a", "PORT=80\t\nHOST=db\n", InputFormat::Env),
            ("a", "YQ==\t\n", InputFormat::Tsv),
            ("exported.env", "PORT\t80\n", InputFormat::Tsv),
            (
                "a",
                "{\"db\":0,\"key\":\"a\",\"ttl\":-1,\"type\":\"string\",\"value\":\"1\"}",
                InputFormat::RedisDump,
            ),
        ] {
            assert_eq!(detect_format(Path::new(name), content.as_bytes()), Ok(format), "{name}: {content}");
        }
        let error = detect_format(Path::new("a"), b"[\"a\", \"b\"]").unwrap_err();
        assert!(error.contains("keys without values"), "{error}");
        let error = detect_format(Path::new("-"), b"color=x\t#fff\n").unwrap_err();
        assert!(error.contains("--format env"), "{error}");
    }

    #[test]
    fn the_type_of_a_binary_file_is_reported() {
        let tar = [&[b'a'; 257][..], b"ustar"].concat();
        for (head, name) in [
            (&b"PK\x03\x04\x14"[..], "Excel"),
            (&tar, "tar"),
            (b"*2\r\n$6\r\nSELECT\r\n", "append-only file"),
            (b"raftmapB\x01", "raftmap restore"),
        ] {
            assert!(unusable(head).is_some_and(|what| what.contains(name)), "{name}");
        }
        for head in [&b"tea\t12\n"[..], b"", b"*", b"*2\t1", b"* 2\r\n$1"] {
            assert_eq!(unusable(head), None, "{head:?}");
        }
    }

    #[test]
    fn objects_with_line_breaks_are_not_read_line_by_line() {
        for (text, expected) in [
            ("{\n  \"key\": \"a\"\n}\n", true),
            ("{\"key\":\"a\"}\n{\"key\":\"b\"}\n", false),
            ("{\"key\":\"a\",\"value\":\"long", false),
            ("{\"key\":\"a\"}}\n", false),
        ] {
            assert_eq!(is_on_several_lines(text.as_bytes()), expected, "{text}");
        }
    }
}
