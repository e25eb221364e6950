//! Reads text in the encodings of editors, Windows and spreadsheets: for settings, users, tokens and imports.
//!
//! Text can be UTF-8 or UTF-16, with or without a byte-order mark. Lines can end in LF, CRLF or CR.

use std::io::{self, BufRead, Write};
use std::time::Duration;

/// The UTF-8 byte-order mark, which does not belong to the text.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Characters that word processors insert in place of those that TOML and JSON need, with their names.
const LOOKALIKES: [(&[char], &str); 3] = [
    (&['“', '”', '„', '‟', '«', '»', '‘', '’', '‚', '＂'], "a typographic quote: write a straight one"),
    (&['\u{a0}', '\u{202f}', '\u{2007}', '\u{3000}'], "a no-break or wide space: write an ordinary one"),
    (&['＝', '，', '［', '］'], "a full-width character: write the ordinary one"),
];

/// The text is neither UTF-8 nor UTF-16.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: invalid text: save the file as UTF-8")]
pub struct TextError {
    /// The first invalid line, starting at 1.
    pub line: usize,
}

/// The byte order of UTF-16.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Utf16 {
    /// Little-endian, as on Windows.
    LittleEndian,
    /// Big-endian.
    BigEndian,
}

/// Decodes a small file. Line ends are converted to LF.
///
/// # Errors
/// Fails if the text is neither UTF-8 nor UTF-16.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let mut decoded = Vec::new();
    let (text, is_valid) = match Utf16::of(bytes) {
        Some(order) => {
            let is_valid = order.decode(bytes, &mut decoded).is_ok();
            (&decoded[..], is_valid)
        }
        None => (bytes, true),
    };
    let text = strip_bom(text);
    let invalid = |valid: &[u8]| TextError { line: 1 + valid.iter().filter(|byte| **byte == b'\n').count() };
    let text = std::str::from_utf8(text).map_err(|error| invalid(&text[..error.valid_up_to()]))?;
    if !is_valid {
        return Err(invalid(text.as_bytes()));
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Formats a count with its noun: `1 key`, `2 keys`.
pub fn counted(count: u64, noun: &str) -> String {
    let end = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{end}")
}

/// Parses a time to live, such as `500ms`, `90s` or `1h30m`.
///
/// # Errors
/// With the reason. A number without a unit is one, since other stores mean seconds or milliseconds by it.
pub fn parse_ttl(text: &str) -> Result<Duration, &'static str> {
    if text.split(|letter: char| !letter.is_alphabetic()).any(|unit| unit == "M") {
        return Err("M can mean minutes or months: write m for minutes, or d for days");
    }
    match humantime::parse_duration(&text.to_lowercase()) {
        Ok(ttl) if ttl.as_millis() == 0 => Err("it must be at least 1ms"),
        Ok(ttl) => Ok(ttl),
        Err(_) => Err("write a number with a unit, such as 500ms, 90s, 15m, 1h or 7d"),
    }
}

/// Removes a byte-order mark.
pub fn strip_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)
}

/// The earlier name of [`strip_bom`].
#[deprecated(note = "use `strip_bom`")]
pub fn without_mark(text: &[u8]) -> &[u8] {
    strip_bom(text)
}

/// Finds a character outside of quotes that only looks like the required one, and describes it.
pub fn lookalike(line: &str) -> Option<String> {
    let mut open = None;
    let outside = line.chars().filter(|letter| {
        match open {
            None if matches!(letter, '"' | '\'') => open = Some(*letter),
            Some(quote) if quote == *letter => open = None,
            _ => {}
        }
        open.is_none()
    });
    let named = |letter: char| {
        let (_, name) = LOOKALIKES.iter().find(|(letters, _)| letters.contains(&letter))?;
        Some(format!("{letter} is {name}"))
    };
    outside.filter_map(named).next()
}

impl Utf16 {
    /// Detects UTF-16 by its byte-order mark, or by every other byte of the first line being zero. `None`: the text is
    /// not UTF-16.
    pub fn of(head: &[u8]) -> Option<Self> {
        let line = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let has_zeros_from = |first: usize| {
            let are_zero = |first| line.iter().skip(first).step_by(2).all(|byte| *byte == 0);
            let are_letters = |first| line.iter().skip(first).step_by(2).all(|byte| *byte != 0);
            line.len() >= 4 && are_zero(first) && are_letters(1 - first)
        };
        match () {
            () if line.starts_with(b"\xff\xfe") || has_zeros_from(1) => Some(Self::LittleEndian),
            () if line.starts_with(b"\xfe\xff") || has_zeros_from(0) => Some(Self::BigEndian),
            () => None,
        }
    }

    /// Converts a text to UTF-8.
    ///
    /// # Errors
    /// Fails if reading or writing fails, or if the text is not UTF-16.
    pub fn decode(self, input: impl BufRead, output: &mut impl Write) -> io::Result<()> {
        let invalid =
            |what: &str| io::Error::new(io::ErrorKind::InvalidData, format!("invalid UTF-16: {what}"));
        let mut bytes = input.bytes();
        let mut failed = None;
        let units = std::iter::from_fn(|| {
            let unit = match (bytes.next()?, bytes.next()) {
                (Ok(first), Some(Ok(second))) => [first, second],
                (Err(error), _) | (_, Some(Err(error))) => {
                    failed = Some(error);
                    return None;
                }
                (Ok(_), None) => {
                    failed = Some(invalid("half a character at the end"));
                    return None;
                }
            };
            Some(if self == Self::BigEndian { u16::from_be_bytes(unit) } else { u16::from_le_bytes(unit) })
        });
        let mut letter = [0; 4];
        for decoded in char::decode_utf16(units) {
            let decoded = decoded.map_err(|_| invalid("half of a surrogate pair"))?;
            output.write_all(decoded.encode_utf8(&mut letter).as_bytes())?;
        }
        failed.map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, order: Utf16) -> Vec<u8> {
        let bytes = |unit: u16| match order {
            Utf16::LittleEndian => unit.to_le_bytes(),
            Utf16::BigEndian => unit.to_be_bytes(),
        };
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_text_is_the_same_in_each_encoding() {
        let text = "log-mib = 7\nwer = \"größe ☃🍵\"\n";
        let marked = format!("\u{feff}{text}");
        let (windows, old_mac) = (text.replace('\n', "\r\n"), text.replace('\n', "\r"));
        for saved in [
            text.as_bytes().to_vec(),
            marked.clone().into_bytes(),
            windows.clone().into_bytes(),
            old_mac.into_bytes(),
            utf16(&marked, Utf16::LittleEndian),
            utf16(&marked, Utf16::BigEndian),
            utf16(&windows, Utf16::LittleEndian),
            utf16(&windows, Utf16::BigEndian),
        ] {
            assert_eq!(decode(&saved).as_deref(), Ok(text), "{saved:?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(decode("\u{feff}".as_bytes()).as_deref(), Ok(""));
    }

    #[test]
    fn a_ttl_has_a_unit() {
        for (text, ms) in [("500ms", 500), ("1h30m", 5_400_000), ("1.5H", 5_400_000), (" 2 min", 120_000)] {
            assert_eq!(parse_ttl(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for (text, part) in
            [("60", "with a unit"), ("-1s", "with a unit"), ("0s", "at least"), ("1M", "months")]
        {
            assert!(parse_ttl(text).unwrap_err().contains(part), "{text}");
        }
    }

    #[test]
    fn only_a_count_of_one_is_singular() {
        assert_eq!([0, 1, 2].map(|count| counted(count, "key")), ["0 keys", "1 key", "2 keys"]);
    }

    #[test]
    fn invalid_text_is_reported_with_its_line() {
        assert_eq!(decode(b"a = 1\nb = \"caf\xe9\"\n"), Err(TextError { line: 2 }));
        let cut = utf16("\u{feff}a\nb\n", Utf16::LittleEndian);
        assert_eq!(decode(&cut[..cut.len() - 1]), Err(TextError { line: 2 }));
    }

    #[test]
    fn utf_16_is_detected_by_its_mark_or_its_zeros() {
        for order in [Utf16::LittleEndian, Utf16::BigEndian] {
            for text in ["tea\t12\r\n", "\u{feff}чай\t12\r\n🍵\t15\r\n"] {
                let bytes = utf16(text, order);
                assert_eq!(Utf16::of(&bytes), Some(order), "{text}");
                let mut decoded = Vec::new();
                order.decode(&bytes[..], &mut decoded).unwrap();
                assert_eq!(decoded, text.as_bytes());
                let error = order.decode(&bytes[..bytes.len() - 1], &mut Vec::new()).unwrap_err();
                assert!(error.to_string().contains("half a character"), "{error}");
            }
        }
        for line in
            [&b""[..], b"a\t", b"tea\t12", b"\0\0\t\0\0\0", b"\0\x01\0\x02\t\0\x03", "чай\t12".as_bytes()]
        {
            assert_eq!(Utf16::of(line), None, "{line:?}");
        }
    }

    #[test]
    fn characters_of_word_processors_are_named_unless_they_are_quoted() {
        for (line, part) in [
            ("data = “/var/lib”", "“ is a typographic quote"),
            ("data\u{a0}= 1", "a no-break or wide space"),
            ("read = [\"a\"， \"b\"]", "， is a full-width character"),
        ] {
            assert!(lookalike(line).is_some_and(|message| message.contains(part)), "{line}");
        }
        for line in ["data = \"“\u{a0}”\"", "data = '’", "a = 1"] {
            assert_eq!(lookalike(line), None, "{line}");
        }
    }
}
