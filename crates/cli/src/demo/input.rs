//! The lines that the demo writes.

use std::fs;
use std::path::Path;

use bytes::Bytes;

use super::super::exit::Failure;

/// A list of adjectives and a list of nouns.
const WORDS: &str = include_str!("words.txt");

/// With fewer lines, the demo could not kill the leader halfway.
const LINES_MIN: usize = 10;
const LINES_MAX: usize = 1_000_000;
/// The default limit of a server for the size of a value.
const LINE_BYTES_MAX: usize = 1 << 20;

/// One line of the input. Its key contains its number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
}

/// Reads the lines of a file.
pub(super) fn from_file(path: &Path) -> Result<Vec<Line>, Failure> {
    let content = Bytes::from(fs::read(path).map_err(|error| Failure::io("read", path, &error))?);
    let lines: Vec<Line> = content
        .split(|byte| *byte == b'\n')
        .zip(1..)
        .map(|(text, number)| line(number, content.slice_ref(text)))
        .collect();
    // The text after the last line break is not a line.
    let lines = match lines.split_last() {
        Some((last, rest)) if last.value.is_empty() => rest.to_vec(),
        _ => lines,
    };
    let invalid = |reason: String| Err(Failure::Usage(format!("{}: {reason}", path.display())));
    if !(LINES_MIN..=LINES_MAX).contains(&lines.len()) {
        return invalid(format!("has {} lines, but the demo needs {LINES_MIN} to {LINES_MAX}", lines.len()));
    }
    match lines.iter().position(|line| line.value.len() > LINE_BYTES_MAX) {
        Some(index) => invalid(format!("line {} is longer than {LINE_BYTES_MAX} bytes", index + 1)),
        None => Ok(lines),
    }
}

/// Combines every adjective with every noun: 10,000 lines.
pub(super) fn from_word_lists() -> Vec<Line> {
    let (adjectives, nouns) = WORDS.split_once("--").expect("words.txt has a separator between its lists");
    let pairs = adjectives
        .split_whitespace()
        .flat_map(|adjective| nouns.split_whitespace().map(move |noun| format!("{adjective} {noun}")));
    pairs.zip(1..).map(|(pair, number)| line(number, pair.into())).collect()
}

fn line(number: usize, value: Bytes) -> Line {
    Line { key: format!("line-{number:07}").into(), value }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn the_word_lists_give_ten_thousand_different_lines() {
        let lines = from_word_lists();
        assert_eq!(lines.len(), 10_000);
        assert_eq!(lines[0], Line { key: "line-0000001".into(), value: "able acorn".into() });
        let values: HashSet<_> = lines.iter().map(|line| &line.value).collect();
        let keys: HashSet<_> = lines.iter().map(|line| &line.key).collect();
        assert_eq!((values.len(), keys.len()), (10_000, 10_000));
    }

    #[test]
    fn lines_of_a_file_are_not_changed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("input");
        fs::write(&path, "a\n\nb\r\n".to_owned() + &"c\n".repeat(9)).unwrap();
        let values: Vec<_> = from_file(&path).unwrap().into_iter().take(4).map(|line| line.value).collect();
        assert_eq!(values, ["a", "", "b\r", "c"]);

        fs::write(&path, "too\nshort\n").unwrap();
        assert!(matches!(from_file(&path), Err(Failure::Usage(_))));
    }
}
