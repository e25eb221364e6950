//! etcd's configuration file. Its keys are the names of flags, but for some sections.
//!
//! It is read as a stream of events, so that neither aliases nor nesting can multiply its size.

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

use super::flags;
use super::given::Given;

pub(super) const BYTES_MAX: usize = 1 << 20;

pub(super) fn parse(bytes: &[u8]) -> Result<Given, String> {
    if bytes.len() > BYTES_MAX {
        return Err(format!("a configuration file can have {BYTES_MAX} bytes"));
    }
    let text = raftmap::text::decode(bytes).map_err(|error| error.to_string())?;
    let mut reader =
        Reader { parser: Parser::new_from_str(&text), line: 1, given: Given::default(), unknown: Vec::new() };
    reader.file().map_err(|reason| format!("line {}: {reason}", reader.line))?;
    if !reader.unknown.is_empty() {
        // etcd ignores them without a word, so files in use have such keys.
        reader
            .given
            .warnings
            .push(format!("these keys name no flag, and are ignored: {}", reader.unknown.join(", ")));
    }
    Ok(reader.given)
}

struct Reader<'a> {
    parser: Parser<std::str::Chars<'a>>,
    line: usize,
    given: Given,
    unknown: Vec<String>,
}

impl Reader<'_> {
    fn next(&mut self) -> Result<Event, String> {
        let next = self.parser.next_token();
        self.line = next.as_ref().map_or_else(|error| error.marker().line(), |(_, marker)| marker.line());
        next.map(|(event, _)| event).map_err(|error| error.info().to_owned())
    }

    fn file(&mut self) -> Result<(), String> {
        let mut has_settings = false;
        loop {
            match self.next()? {
                Event::StreamEnd => return Ok(()),
                Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {}
                Event::Scalar(text, style, ..) if is_null(&text, style) => {}
                Event::MappingStart(..) if !std::mem::replace(&mut has_settings, true) => self.section("")?,
                _ => return Err("the file must be one document with lines such as `name: value`".to_owned()),
            }
        }
    }

    fn section(&mut self, section: &str) -> Result<(), String> {
        loop {
            let key = match self.next()? {
                Event::MappingEnd => return Ok(()),
                Event::Scalar(key, ..) => key,
                _ => return Err("a key must be text".to_owned()),
            };
            match self.next()? {
                Event::Scalar(text, style, ..) if is_null(&text, style) => {}
                Event::Scalar(text, style, ..) => {
                    self.set(section, &key, &text, style == TScalarStyle::Plain)?
                }
                Event::SequenceStart(..) => {
                    let items = self.items()?;
                    self.set(section, &key, &items.join(","), false)?;
                }
                Event::MappingStart(..) if section.is_empty() => self.section(&key)?,
                _ => return Err(format!("the value of {key} must be text or a list, and not an alias")),
            }
        }
    }

    fn items(&mut self) -> Result<Vec<String>, String> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(items),
                Event::Scalar(item, ..) => items.push(item),
                _ => return Err("the items of a list must be text".to_owned()),
            }
        }
    }

    fn set(&mut self, section: &str, key: &str, value: &str, is_plain: bool) -> Result<(), String> {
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
        let Some(flag) = flags::find(&name).filter(|flag| flag.name != "config-file") else {
            if is_of_security && !["", "false"].contains(&value) {
                return Err(format!("{key} in {section} is not supported"));
            }
            self.unknown.push(name);
            return Ok(());
        };
        // etcd reads YAML 1.1, and a number for a duration as nanoseconds.
        let value = match &*value.to_ascii_lowercase() {
            "yes" | "on" | "y" if flag.is_switch => "true".to_owned(),
            "no" | "off" | "n" if flag.is_switch => "false".to_owned(),
            _ if flag.name == "watch-progress-notify-interval"
                && is_plain
                && value.parse::<u64>().is_ok() =>
            {
                format!("{value}ns")
            }
            _ => value.to_owned(),
        };
        self.given.set(flag, &value)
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
    fn what_cannot_be_honored_is_refused_with_its_line() {
        for (text, expected) in [
            ("name: &a x\ndata-dir: *a", "line 2: the value of data-dir"),
            (
                "name: a\nclient-transport-security:\n  allowed-cn: [x]",
                "line 3: allowed-cn in client-transport-security",
            ),
            ("name: a\n---\nname: b", "one document"),
            ("name: 'a", "line 1"),
            (&"[".repeat(100_000), "line 1"),
            (&" ".repeat(BYTES_MAX + 1), "can have"),
        ] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(error.contains(expected), "{expected}: {error}");
        }
    }
}
