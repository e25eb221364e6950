//! etcd's configuration file. Its keys are the names of flags, but for some sections.

use std::collections::BTreeMap;

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

use super::flags::{self, Effect, Flag};
use super::given::Given;

pub(super) const BYTES_MAX: usize = 1 << 20;

/// Aliases can multiply the size of a file. A value counts with its text and [`VALUE_BYTES`].
const EXPANDED_BYTES_MAX: usize = 4 << 20;
const VALUE_BYTES: usize = 64;
const DEPTH_MAX: usize = 16;

pub(super) fn parse(bytes: &[u8]) -> Result<Given, String> {
    if bytes.len() > BYTES_MAX {
        return Err(format!("a configuration file can have {BYTES_MAX} bytes"));
    }
    let text = raftmap_node::text::decode(bytes).map_err(|error| error.to_string())?;
    let mut reader =
        Reader { parser: Parser::new_from_str(&text), line: 1, anchors: BTreeMap::new(), bytes: 0 };
    let (document, has_more) =
        reader.document().map_err(|reason| format!("line {}: {reason}", reader.line))?;
    let mut file = File::default();
    file.section("", &document)?;
    // etcd ignores both without a word, so files in use have them.
    if !file.unknown.is_empty() {
        file.given
            .warnings
            .push(format!("these keys name no flag, and are ignored: {}", file.unknown.join(", ")));
    }
    if has_more {
        file.given.warnings.push("only the first document of the configuration file counts".to_owned());
    }
    Ok(file.given)
}

#[derive(Clone)]
enum Value {
    Null,
    /// A scalar, and whether it has no quotes.
    Text(String, bool),
    List(Vec<Value>),
    Map(Vec<Entry>),
}

#[derive(Clone)]
struct Entry {
    line: usize,
    key: String,
    value: Value,
}

struct Reader<'a> {
    parser: Parser<std::str::Chars<'a>>,
    line: usize,
    /// The values with an anchor, and their expanded sizes.
    anchors: BTreeMap<usize, (Value, usize)>,
    bytes: usize,
}

impl Reader<'_> {
    fn next(&mut self) -> Result<Event, String> {
        let next = self.parser.next_token();
        self.line = next.as_ref().map_or_else(|error| error.marker().line(), |(_, marker)| marker.line());
        next.map(|(event, _)| event).map_err(|error| error.info().to_owned())
    }

    /// Returns the entries of the first document, and whether another one follows.
    fn document(&mut self) -> Result<(Vec<Entry>, bool), String> {
        let entries = loop {
            match self.next()? {
                Event::StreamEnd => return Ok((Vec::new(), false)),
                Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {}
                event => match self.value(event, 0)? {
                    Value::Null => {}
                    Value::Map(entries) => break entries,
                    _ => return Err("the file must have lines such as `name: value`".to_owned()),
                },
            }
        };
        Ok((entries, self.next().and_then(|_| self.next()) != Ok(Event::StreamEnd)))
    }

    fn count(&mut self, bytes: usize) -> Result<(), String> {
        self.bytes += bytes;
        (self.bytes <= EXPANDED_BYTES_MAX).ok_or_else(|| "the file has too many values".to_owned())
    }

    /// Reads the value that begins with `event`.
    fn value(&mut self, event: Event, depth: usize) -> Result<Value, String> {
        let before = self.bytes;
        self.count(VALUE_BYTES)?;
        let (value, anchor) = match event {
            _ if depth > DEPTH_MAX => return Err("the values are nested too deeply".to_owned()),
            Event::Alias(anchor) => {
                let (value, bytes) =
                    self.anchors.get(&anchor).ok_or("an alias is inside of its own anchor")?.clone();
                return self.count(bytes).map(|()| value);
            }
            Event::Scalar(text, style, anchor, _) if is_null(&text, style) => (Value::Null, anchor),
            Event::Scalar(text, style, anchor, _) => {
                self.count(text.len())?;
                (Value::Text(text, style == TScalarStyle::Plain), anchor)
            }
            Event::SequenceStart(anchor, _) => {
                let mut items = Vec::new();
                while let Some(event) = Some(self.next()?).filter(|event| *event != Event::SequenceEnd) {
                    items.push(self.value(event, depth + 1)?);
                }
                (Value::List(items), anchor)
            }
            Event::MappingStart(anchor, _) => (Value::Map(self.entries(depth + 1)?), anchor),
            _ => return Err("a value is missing".to_owned()),
        };
        if anchor != 0 {
            self.anchors.insert(anchor, (value.clone(), self.bytes - before));
        }
        Ok(value)
    }

    /// Reads a mapping. Of entries with the same key, the last one counts.
    fn entries(&mut self, depth: usize) -> Result<Vec<Entry>, String> {
        let (mut merged, mut entries) = (Vec::new(), Vec::new());
        while let Some(event) = Some(self.next()?).filter(|event| *event != Event::MappingEnd) {
            let line = self.line;
            let Value::Text(key, _) = self.value(event, depth)? else {
                return Err("a key must be text".to_owned());
            };
            let event = self.next()?;
            match self.value(event, depth)? {
                Value::List(maps) if key == "<<" => merged.extend(maps),
                map if key == "<<" => merged.push(map),
                value => entries.push(Entry { line, key, value }),
            }
        }
        let mut all = Vec::new();
        for map in merged.into_iter().rev() {
            let Value::Map(entries) = map else { return Err("only mappings can be merged".to_owned()) };
            all.extend(entries);
        }
        all.extend(entries);
        Ok(all)
    }
}

/// How the names of settings with numbers end. Templates write large ones as `1.048576e+07`.
const NUMBERS: [&str; 6] = ["-bytes", "-ops", "-streams", "-interval", "-timeout", "-ttl"];

const DURATIONS: [&str; 5] = [
    "watch-progress-notify-interval",
    "corrupt-check-time",
    "grpc-keepalive-min-time",
    "grpc-keepalive-interval",
    "grpc-keepalive-timeout",
];

/// The settings of a file.
#[derive(Default)]
struct File {
    given: Given,
    unknown: Vec<String>,
}

impl File {
    fn section(&mut self, section: &str, entries: &[Entry]) -> Result<(), String> {
        for Entry { line, key, value } in entries {
            match value {
                Value::Null => {}
                Value::Map(entries) if section.is_empty() && flags::find(key).is_none() => {
                    self.section(key, entries)?
                }
                value => self.set(section, key, value).map_err(|reason| format!("line {line}: {reason}"))?,
            }
        }
        Ok(())
    }

    fn set(&mut self, section: &str, key: &str, value: &Value) -> Result<(), String> {
        let (key, is_of_security) = (key.to_ascii_lowercase(), section.ends_with("-transport-security"));
        let name = match (section, &*key) {
            ("", "experimental-snapshot-catch-up-entries") => "snapshot-catchup-entries".to_owned(),
            ("client-transport-security", "allowed-hostname") => "client-cert-allowed-hostname".to_owned(),
            ("" | "client-transport-security" | "discovery-config", _) => key.clone(),
            ("peer-transport-security", "allowed-cn" | "allowed-hostname") => format!("peer-cert-{key}"),
            ("peer-transport-security", _) => format!("peer-{key}"),
            ("socket-options", _) => format!("socket-{key}"),
            _ => format!("{section}.{key}"),
        };
        let (is_plain, value) = (matches!(value, Value::Text(_, true)), text_of(value));
        let is_setting = |flag: &Flag| !["config-file", "version", "help", "h"].contains(&flag.name);
        let Some(flag) = flags::find(&name).filter(is_setting) else {
            // In a section for TLS, this key of etcd restricts who can connect. It ignores unknown ones.
            if is_of_security && key == "allowed-cn" && value.as_deref() != Some("") {
                return Err(format!("{key} in {section} is not supported"));
            }
            self.unknown.push(name);
            return Ok(());
        };
        if matches!(flag.effect, Effect::None | Effect::Always) {
            if value.is_none_or(|value| self.given.set(flag, &value).is_err()) {
                self.unknown.push(name);
            }
            return Ok(());
        }
        let value = value.ok_or_else(|| format!("the value of {key} must be text, or a list of texts"))?;
        let is_number = is_plain && NUMBERS.iter().any(|end| flag.name.ends_with(end));
        let number = value.replace('_', "").parse::<f64>().ok().filter(|it| is_number && it.fract() == 0.0);
        let value = number.map_or(value, |number| format!("{number:.0}"));
        // etcd reads YAML 1.1, and a number for a duration as nanoseconds.
        let value = match &*value.to_ascii_lowercase() {
            "yes" | "on" | "y" if flag.is_switch => "true".to_owned(),
            "no" | "off" | "n" if flag.is_switch => "false".to_owned(),
            "no" | "false" | "n" if flag.name == "proxy" => "off".to_owned(),
            _ if DURATIONS.contains(&flag.name) && is_plain && value.parse::<u64>().is_ok() => {
                format!("{value}ns")
            }
            _ => value,
        };
        self.given.set(flag, &value)
    }
}

/// The value as in a flag.
fn text_of(value: &Value) -> Option<String> {
    let scalar = |value: &Value| match value {
        Value::Null => Some(String::new()),
        Value::Text(text, _) => Some(text.clone()),
        Value::List(_) | Value::Map(_) => None,
    };
    match value {
        Value::List(items) => Some(items.iter().map(scalar).collect::<Option<Vec<_>>>()?.join(",")),
        value => scalar(value),
    }
}

fn is_null(text: &str, style: TScalarStyle) -> bool {
    style == TScalarStyle::Plain && matches!(text, "" | "~" | "null" | "Null" | "NULL")
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "name: 'a'\r\ndata-dir:\r\nlog-outputs: [stderr]\r\nexperimental-watch-progress-notify-interval: 5000000000\r\n\
        colour: blue\r\nclient-transport-security:\r\n  cert-file: c.pem\r\n  client-cert-auth: Yes\r\n\
        peer-transport-security:\r\n  cert-file: p.pem\r\n  allowed-cn:\r\n    - one\r\n    - two\r\n";

    #[test]
    fn sections_and_lists_become_flags_in_any_encoding() {
        let utf_16: Vec<u8> =
            [0xfeff].into_iter().chain(FILE.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        for bytes in [FILE.as_bytes(), format!("\u{feff}{FILE}").as_bytes(), &utf_16] {
            let given = parse(bytes).unwrap();
            let names = [
                "name",
                "log-outputs",
                "watch-progress-notify-interval",
                "cert-file",
                "client-cert-auth",
                "peer-cert-file",
                "peer-cert-allowed-cn",
            ];
            let texts = names.map(|name| given.text(name).unwrap_or_default());
            assert_eq!(texts, ["a", "stderr", "5000000000ns", "c.pem", "true", "p.pem", "one,two"]);
            assert_eq!((given.text("data-dir"), given.warnings.len()), (None, 1));
        }
    }

    #[test]
    fn aliases_merges_and_unknown_parts_are_read_as_etcd_does() {
        let text = "name: &name a\ndata-dir: *name\nextra: {deep: {deeper: [{x: y}]}}\n\
            client-transport-security: &tls {cert-file: c.pem, key-file: c.key, ca-file: old.pem}\n\
            peer-transport-security:\n  key-file: p.key\n  <<: *tls\n---\nname: b\n";
        let given = parse(text.as_bytes()).unwrap();
        let texts =
            ["name", "data-dir", "peer-cert-file", "peer-key-file"].map(|name| given.text(name).unwrap());
        assert_eq!(texts, ["a", "a", "c.pem", "p.key"]);
        let warnings = given.warnings.join("\n");
        assert!(
            warnings.contains("extra.deep, ca-file") && warnings.contains("first document"),
            "{warnings}"
        );
    }

    #[test]
    fn what_cannot_be_honored_is_refused_with_its_line() {
        for (text, expected) in [
            ("name: a\ndata-dir: {b: c}", "line 2: the value of data-dir"),
            (
                &(1..30).fold("a0: &a0 x\n".to_owned(), |text, n| {
                    format!("{text}a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1)
                }),
                "too many",
            ),
            (
                "name: a\nclient-transport-security:\n  allowed-cn: [x]",
                "line 3: allowed-cn in client-transport-security",
            ),
            ("- name", "lines such as"),
            ("name: 'a", "line 1"),
            (&"[".repeat(100_000), "line 1"),
            (&" ".repeat(BYTES_MAX + 1), "can have"),
        ] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(error.contains(expected), "{expected}: {error}");
        }
    }
}
