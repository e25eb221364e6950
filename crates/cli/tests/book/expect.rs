//! Compares the output of a command with the page.

use std::collections::BTreeMap;
use std::fmt;

/// Maps the log indexes on a page to the real ones.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Indexes(BTreeMap<u64, u64>);

/// A part of a line.
enum Piece {
    Text(String),
    /// `...`
    Any,
    /// A log index, by its number on the page.
    Index(u64),
}

/// The words that precede a log index.
const INDEX_LABELS: [&str; 2] = ["revision", "sessionid"];

impl Indexes {
    /// Replaces the log indexes in a command by the real ones.
    ///
    /// # Errors
    /// Returns an error for an index that has not appeared on the page.
    pub(crate) fn to_real(&self, command: &str) -> Result<String, String> {
        let mut real = String::new();
        for piece in pieces(command) {
            match piece {
                Piece::Text(text) => real.push_str(&text),
                Piece::Any => real.push_str("..."),
                Piece::Index(number) => match self.0.get(&number) {
                    Some(actual) => real.push_str(&actual.to_string()),
                    None => return Err(format!("{number} has not been shown as a revision before")),
                },
            }
        }
        Ok(real)
    }

    /// Whether the actual lines match the expected ones. Records new indexes, unless the block is marked `like`.
    pub(crate) fn fit(&mut self, expected: &[String], actual: &[&str], like: bool) -> bool {
        let shaped = |line: &str| if like { shape(line) } else { line.trim_end().to_owned() };
        let expected: Vec<_> = expected
            .iter()
            .map(|line| match line.trim() {
                "..." => None,
                _ => Some(pieces(&shaped(line))),
            })
            .collect();
        let actual: Vec<_> = actual.iter().map(|line| shaped(line)).collect();
        let fits = lines_fit(&expected, &actual, self);
        let is_match = fits.is_some();
        if let Some(indexes) = fits.filter(|_| !like) {
            *self = indexes;
        }
        is_match
    }
}

/// Matches lines. Returns `indexes` and the newly found indexes. `None` in `expected` matches any number of lines.
fn lines_fit(expected: &[Option<Vec<Piece>>], actual: &[String], indexes: &Indexes) -> Option<Indexes> {
    match (expected.split_first(), actual.split_first()) {
        (None, None) => Some(indexes.clone()),
        (Some((None, rest)), _) => {
            (0..=actual.len()).find_map(|skipped| lines_fit(rest, &actual[skipped..], indexes))
        }
        (Some((Some(line), rest)), Some((first, others))) => {
            line_fits(line, first, indexes).and_then(|indexes| lines_fit(rest, others, &indexes))
        }
        _ => None,
    }
}

fn line_fits(pieces: &[Piece], text: &str, indexes: &Indexes) -> Option<Indexes> {
    let Some((first, rest)) = pieces.split_first() else {
        return text.is_empty().then(|| indexes.clone());
    };
    match first {
        Piece::Text(exact) => line_fits(rest, text.strip_prefix(&**exact)?, indexes),
        Piece::Any => {
            let ends = text.char_indices().map(|(at, _)| at).chain([text.len()]);
            ends.into_iter().find_map(|end| line_fits(rest, &text[end..], indexes))
        }
        Piece::Index(number) => {
            let digits = text.bytes().take_while(u8::is_ascii_digit).count();
            let actual = text[..digits].parse().ok()?;
            let mut indexes = indexes.clone();
            if *indexes.0.entry(*number).or_insert(actual) != actual || !indexes.is_in_order() {
                return None;
            }
            line_fits(rest, &text[digits..], &indexes)
        }
    }
}

impl Indexes {
    /// Higher indexes on a page must be higher in the log, too.
    fn is_in_order(&self) -> bool {
        self.0.values().is_sorted_by(|one, next| one < next)
    }
}

/// Lists each index of the page with the real one.
impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, actual) in &self.0 {
            writeln!(f, "revision {number} of the page is {actual} here")?;
        }
        Ok(())
    }
}

fn pieces(line: &str) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut text = String::new();
    let mut rest = line;
    while let Some(letter) = rest.chars().next() {
        if let Some(after) = rest.strip_prefix("...") {
            pieces.extend([Piece::Text(std::mem::take(&mut text)), Piece::Any]);
            rest = after;
            continue;
        }
        let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        if digits > 0 && precedes_index(&text) {
            let number = rest[..digits].parse().unwrap_or(u64::MAX);
            pieces.extend([Piece::Text(std::mem::take(&mut text)), Piece::Index(number)]);
            rest = &rest[digits..];
            continue;
        }
        text.push(letter);
        rest = &rest[letter.len_utf8()..];
    }
    pieces.push(Piece::Text(text));
    pieces
}

/// Whether a number after `text` is a log index.
fn precedes_index(text: &str) -> bool {
    let word = text.trim_end_matches([' ', ':', '"', '=', '\\']);
    let separated = word.len() < text.len() && text.len() - word.len() <= 6;
    separated && INDEX_LABELS.iter().any(|name| word.to_ascii_lowercase().ends_with(name))
}

/// Replaces the numbers, hashes and Raft roles in a line by placeholders.
fn shape(line: &str) -> String {
    let words = line.split_whitespace().map(|word| {
        if matches!(word, "leader" | "follower" | "candidate" | "pre-candidate") {
            return "PART".to_owned();
        }
        let mut shaped = String::new();
        for (start, run) in runs(word) {
            let is_hash = run.len() >= 16 && run.bytes().all(|byte| byte.is_ascii_hexdigit());
            match is_hash || start.is_ascii_digit() {
                true => shaped.push('0'),
                false => shaped.push_str(run),
            }
        }
        shaped.replace("0.0", "0")
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Splits a word into long runs of hexadecimal digits, runs of decimal digits, and the rest. Returns each run
/// with its first character.
fn runs(word: &str) -> Vec<(char, &str)> {
    let mut runs = Vec::new();
    let mut rest = word;
    while let Some(first) = rest.chars().next() {
        let run_length = |same: fn(char) -> bool| rest.find(|letter| !same(letter)).unwrap_or(rest.len());
        let hex = run_length(|letter| letter.is_ascii_hexdigit());
        let end = match first.is_ascii_digit() {
            _ if hex >= 16 => hex,
            true => run_length(|letter| letter.is_ascii_digit()),
            false => first.len_utf8(),
        };
        runs.push((first, &rest[..end]));
        rest = &rest[end..];
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fit(indexes: &mut Indexes, expected: &str, actual: &str, like: bool) -> bool {
        let expected: Vec<String> = expected.lines().map(str::to_owned).collect();
        indexes.fit(&expected, &actual.lines().collect::<Vec<_>>(), like)
    }

    #[test]
    fn output_equals_the_page_except_for_dots() {
        let fits = |expected, actual| fit(&mut Indexes::default(), expected, actual, false);
        assert!(fits("hello", "hello  "));
        assert!(!fits("hello", "hell"));
        assert!(!fits("hello", "hello\nworld"));
        assert!(!fits("hello\nworld", "hello"));
        assert!(fits("in ... s, of server ...", "in 0.11 s, of server 2"));
        assert!(!fits("in ... s, of server ...", "in 0.11 s, of 2"));
        assert!(fits("a\n...\nz", "a\nz") && fits("a\n...\nz", "a\nb\nc\nz"));
        assert!(!fits("a\n...\nz", "a\nb"));
        assert!(!fits("a  b", "a b"));
    }

    #[test]
    fn revisions_on_pages_stand_for_the_real_ones() {
        let mut indexes = Indexes::default();
        assert!(fit(&mut indexes, "revision 9", "revision 31", false));
        assert!(fit(&mut indexes, r#"{"revision":9,"value":"9"}"#, r#"{"revision":31,"value":"9"}"#, false));
        assert!(!fit(&mut indexes, "revision 9", "revision 32", false), "revision 9 is already mapped to 31");
        assert!(!fit(&mut indexes, "revision 10", "revision 30", false), "the order must be kept");
        assert!(fit(&mut indexes, r#"{"revision":"10"}"#, r#"{"revision":"40"}"#, false));
        assert_eq!(indexes.to_real("cas k v --revision 10").unwrap(), "cas k v --revision 40");
        assert_eq!(indexes.to_real(r#"{"revision":"9"} 9"#).unwrap(), r#"{"revision":"31"} 9"#);
        assert!(indexes.to_real("get k --min-revision 11").is_err());
    }

    #[test]
    fn similar_output_differs_only_in_numbers_and_roles() {
        let fits = |expected, actual| fit(&mut Indexes::default(), expected, actual, true);
        assert!(fits("1   127.0.0.1:7100  leader  1     9  5s", "1  127.0.0.1:7100  follower  2   12  17s"));
        assert!(fits(
            "members d5d473c41f9fd035dcc6269b23d73362, in 0.11 s",
            "members aaaaaaaaaaaaaaaabbbbbbbbbbbbbbbb, in 11 s"
        ));
        assert!(!fits("5 keys", "5 rows"));
        assert!(fits("[  0.35 s] ...", "[ 12.01 s] server 3 is elected leader"));
        assert!(!fits("all good", "all good things"));
    }
}
