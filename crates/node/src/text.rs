//! Reads text in the encodings of editors, Windows and spreadsheets: for settings, users, tokens and imports.
//!
//! Text is UTF-8, or UTF-16 with a byte-order mark. Lines can end in LF, CRLF or CR.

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

/// Decodes a small file. Line ends are converted to LF.
///
/// # Errors
/// Fails if the text is neither UTF-8 nor UTF-16.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    // UTF-16 without its mark is valid UTF-8, but full of zeros.
    if let Some(at) =
        text.find(|letter| letter == '\0' || (has_errors && letter == char::REPLACEMENT_CHARACTER))
    {
        return Err(TextError { line: 1 + text[..at].matches('\n').count() });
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

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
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
            windows.into_bytes(),
            old_mac.into_bytes(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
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
        assert_eq!(decode(&utf16("a = 1", u16::to_le_bytes)), Err(TextError { line: 1 }));
        let cut = utf16("\u{feff}a\nb\n", u16::to_le_bytes);
        assert_eq!(decode(&cut[..cut.len() - 1]), Err(TextError { line: 2 }));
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
