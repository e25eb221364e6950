//! `.env` files: lines such as `NAME=value`. Existing crates expand `$NAME` from the environment, so an import would
//! have a different result on each machine.

use std::io::{BufRead, Write};

use super::error::{ForeignError, NOT_UTF8};
use crate::import::numbered_lines::{NumberedLines, text_entry};
use crate::io::text::read_line;

/// What separates the words of a shell.
const BLANKS: [char; 2] = [' ', '\t'];

/// Whether a line assigns a value to a name.
pub(crate) fn is_assignment(line: &[u8]) -> bool {
    std::str::from_utf8(line).is_ok_and(|line| assignment(line).is_some())
}

/// A value without quotes, up to its comment. As in a shell, a `#` starts one only after a blank.
fn without_comment(text: &str) -> &str {
    let comment = text.match_indices('#').find(|(at, _)| text[..*at].ends_with(BLANKS));
    text[..comment.map_or(text.len(), |(at, _)| at)].trim()
}

/// The name and the text after the equals sign.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let line = line.trim_start();
    let line = line
        .strip_prefix("export")
        .filter(|rest| rest.starts_with(BLANKS) && !rest.trim_start().starts_with('='))
        .unwrap_or(line);
    let (name, value) = line.split_once('=')?;
    let name = name.trim();
    let is_name = |letter: char| letter.is_alphanumeric() || matches!(letter, '_' | '.' | '-');
    let is_valid = !name.starts_with(|letter: char| letter.is_ascii_digit() || letter == '-');
    (!name.is_empty() && is_valid && name.chars().all(is_name)).then_some((name, value))
}

/// Fails unless a `.properties` file has the same values for Java as a `.env` file would.
pub(crate) fn check_properties(mut input: impl BufRead) -> Result<(), ForeignError> {
    let mut number = 0;
    while let Some(line) = read_line(&mut input)? {
        number += 1;
        let line = String::from_utf8_lossy(&line);
        let Some((_, value)) = assignment(&line) else { continue };
        let value = value.trim();
        if value.starts_with(['"', '\'', '`', '#']) || value.contains('\\') || without_comment(value) != value
        {
            let reason = "quotes, backslashes and # mean something else in a .env file: convert the file to JSON, or use \
                          --format env to read it as one";
            return Err(ForeignError::Line(number, reason.to_owned()));
        }
    }
    Ok(())
}

pub(super) fn convert(
    mut input: impl BufRead,
    output: &mut NumberedLines<impl Write>,
) -> Result<(), ForeignError> {
    let mut number = 0;
    let mut next = || -> Result<Option<(u64, String)>, ForeignError> {
        let Some(line) = read_line(&mut input)? else { return Ok(None) };
        number += 1;
        let line = String::from_utf8(line);
        Ok(Some((number, line.map_err(|_| ForeignError::Line(number, NOT_UTF8.to_owned()))?)))
    };
    while let Some((number, line)) = next()? {
        let invalid = |reason: &str| ForeignError::Line(number, reason.to_owned());
        // It would end a comment or a value for some programs, and not for others.
        if line.trim().contains('\r') {
            return Err(invalid(
                "a carriage return inside the line: save the file with one kind of line end",
            ));
        }
        if line.trim().is_empty() || line.trim_start().starts_with('#') {
            continue;
        }
        let (name, value) =
            assignment(&line).ok_or_else(|| invalid("not an assignment such as NAME=value"))?;
        let quote = value.trim_start().chars().next().filter(|letter| matches!(letter, '"' | '\'' | '`'));
        let value = match quote {
            None => unescaped(without_comment(value), false),
            Some(quote) => {
                let mut quoted = value.trim_start()[1..].to_owned();
                // An escape ends with its line, so only the last line must be searched.
                let mut searched = 0;
                let end = loop {
                    if let Some(end) = closing(&quoted[searched..], quote) {
                        break searched + end;
                    }
                    let (_, more) = next()?.ok_or_else(|| invalid("a quote is not closed"))?;
                    searched = quoted.len() + 1;
                    quoted.extend(["\n", &more]);
                };
                let rest = quoted[end + 1..].trim();
                if !rest.is_empty() && !rest.starts_with('#') {
                    return Err(invalid("text after the closing quote"));
                }
                quoted.truncate(end);
                if quote == '"' { unescaped(&quoted, true) } else { Ok(quoted) }
            }
        };
        let value = value.map_err(|variable| {
            invalid(&format!(
                "{variable} may stand for a variable: write its value, or put the text in single quotes"
            ))
        })?;
        output.write(number, &text_entry(name, value))?;
    }
    Ok(())
}

/// The byte offset of the closing quote.
fn closing(text: &str, quote: char) -> Option<usize> {
    let mut is_escaped = false;
    text.char_indices().find_map(|(offset, letter)| {
        let is_end = letter == quote && !is_escaped;
        is_escaped = quote == '"' && letter == '\\' && !is_escaped;
        is_end.then_some(offset)
    })
}

/// Resolves escapes. Programs differ in whether they replace variables, so a variable is returned as an error.
fn unescaped(text: &str, has_escapes: bool) -> Result<String, String> {
    let mut plain = String::new();
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        let rest = letters.as_str();
        match letter {
            '\\' if has_escapes => match letters.next() {
                Some('n') => plain.push('\n'),
                Some('r') => plain.push('\r'),
                Some('t') => plain.push('\t'),
                Some(escaped @ ('"' | '\\' | '$')) => plain.push(escaped),
                other => plain.extend(std::iter::once('\\').chain(other)),
            },
            '$' if rest.starts_with(|next: char| next.is_alphabetic() || matches!(next, '_' | '{' | '(')) => {
                let end = rest.find(|next: char| !next.is_alphanumeric() && !matches!(next, '_' | '{' | '('));
                let closing = end.is_some_and(|end| rest[end..].starts_with(['}', ')']));
                return Err(format!(
                    "${}",
                    &rest[..end.map_or(rest.len(), |end| end + usize::from(closing))]
                ));
            }
            letter => plain.push(letter),
        }
    }
    Ok(plain)
}
