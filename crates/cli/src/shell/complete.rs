//! Tab completion of commands, options and keys of the cluster.

use std::time::Duration;

use clap::{Arg, ArgAction, Command};
use rustyline::completion::{Completer, Pair};
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::validate::Validator;
use rustyline::{Context, Helper};

use super::commands::Commands;

/// The maximum number of keys to suggest.
const KEYS_MAX: u32 = 100;
/// How long completion waits for keys. After that, none are suggested.
const KEYS_TIMEOUT: Duration = Duration::from_millis(500);

/// Completes lines.
pub(super) struct Completion<'a> {
    commands: &'a Commands,
    definition: Command,
}

/// What can be completed at the cursor.
#[derive(Debug, PartialEq, Eq)]
enum Expected {
    /// One of these words.
    Words(Vec<String>),
    /// A key.
    Key,
    /// A value for which there are no suggestions.
    Anything,
}

impl<'a> Completion<'a> {
    pub(super) fn new(commands: &'a Commands) -> Self {
        let mut definition = Commands::definition();
        definition.build();
        Self { commands, definition }
    }

    /// Keys that start with `prefix` and can be typed. They are read from any server and may be outdated.
    fn keys(&self, prefix: &str) -> Vec<String> {
        let fetch = async {
            let scan = self.commands.connection.client().await.ok()?.scan().prefix(prefix.to_owned());
            let scan = scan.keys_only().stale().limit(KEYS_MAX).timeout(KEYS_TIMEOUT);
            let (mut pages, mut keys) = (scan.await.ok()?, Vec::new());
            while let Some(page) = pages.next_page().await.ok()? {
                let texts = page.entries.iter().filter_map(|entry| std::str::from_utf8(&entry.key).ok());
                let typeable = texts.filter(|key| !key.contains(char::is_control) && !key.starts_with('-'));
                keys.extend(typeable.map(str::to_owned));
            }
            Some(keys)
        };
        let with_timeout = async { tokio::time::timeout(KEYS_TIMEOUT, fetch).await };
        self.commands.runtime.block_on(with_timeout).ok().flatten().unwrap_or_default()
    }
}

impl Completer for Completion<'_> {
    type Candidate = Pair;

    fn complete(&self, line: &str, cursor: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<Pair>)> {
        let start = word_start(&line[..cursor]);
        let (Some(before), Some(word)) = (shlex::split(&line[..start]), unquoted(&line[start..cursor]))
        else {
            return Ok((cursor, Vec::new()));
        };
        let suggestions = match expected(&self.definition, &before, &word) {
            Expected::Words(words) => {
                words.into_iter().filter(|suggestion| suggestion.starts_with(&word)).collect()
            }
            Expected::Key => self.keys(&word),
            Expected::Anything => Vec::new(),
        };
        Ok((start, pairs(suggestions)))
    }
}

// The other traits that an editor's helper must implement.
impl Hinter for Completion<'_> {
    type Hint = String;
}
impl Highlighter for Completion<'_> {}
impl Validator for Completion<'_> {}
impl Helper for Completion<'_> {}

/// The suggestions as shown and as inserted. If there is only one, a space follows it, so that the next word can be
/// typed.
fn pairs(suggestions: Vec<String>) -> Vec<Pair> {
    let suffix = if suggestions.len() == 1 { " " } else { "" };
    let quoted = |word: String| {
        let replacement = format!("{}{suffix}", shlex::try_quote(&word).ok()?);
        Some(Pair { display: word, replacement })
    };
    suggestions.into_iter().filter_map(quoted).collect()
}

/// The start of the word at the end of `before`, or the end if that is between words.
fn word_start(before: &str) -> usize {
    let (mut start, mut quote, mut is_escaped) = (None, None, false);
    for (at, character) in before.char_indices() {
        let is_separator = quote.is_none() && !is_escaped && character.is_ascii_whitespace();
        start = if is_separator { None } else { start.or(Some(at)) };
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' if quote != Some('\'') => is_escaped = true,
            '\'' | '"' if quote.is_none() => quote = Some(character),
            character if quote == Some(character) => quote = None,
            _ => {}
        }
    }
    start.unwrap_or(before.len())
}

/// The text of a partial word without its quotes. The last quote may be unclosed.
fn unquoted(word: &str) -> Option<String> {
    if word.ends_with('\\') && shlex::split(word).is_none() {
        return None;
    }
    let closed = ["", "'", "\""].iter().find_map(|end| shlex::split(&format!("{word}{end}")));
    closed.map(|words| words.concat())
}

/// What can follow the words `before`. `word` is the part of the next word before the cursor.
fn expected(definition: &Command, before: &[String], word: &str) -> Expected {
    let before = before.strip_prefix(&["raftmap".to_owned()]).unwrap_or(before);
    let names = || definition.get_subcommands().map(|command| command.get_name().to_owned());
    let (name, arguments) = match before {
        [] => return Expected::Words(names().collect()),
        [help] if help == "help" => return Expected::Words(names().collect()),
        [name, arguments @ ..] => (name, arguments),
    };
    let Some(command) = definition.find_subcommand(name) else { return Expected::Anything };
    let (mut values, mut option, mut is_after_separator) = (0, None, false);
    for argument in arguments {
        if option.take().is_some() {
            continue;
        }
        match argument.strip_prefix("--") {
            Some("") => is_after_separator = true,
            Some(long) if !is_after_separator => option = option_with_value(command, long),
            _ => values += 1,
        }
    }
    if let Some(option) = option {
        return expected_for(option, arguments);
    }
    if word.starts_with('-') && !is_after_separator {
        let long = |arg: &Arg| arg.get_long().map(|long| format!("--{long}"));
        return Expected::Words(command.get_arguments().filter_map(long).collect());
    }
    let mut positionals = command.get_positionals();
    let is_repeatable = |arg: &&Arg| matches!(arg.get_action(), ArgAction::Append);
    let positional =
        positionals.nth(values).or_else(|| command.get_positionals().last().filter(is_repeatable));
    positional.map_or(Expected::Anything, |arg| expected_for(arg, arguments))
}

/// The option `--long` if it takes a value.
fn option_with_value<'a>(command: &'a Command, long: &str) -> Option<&'a Arg> {
    let mut options = command.get_arguments();
    options.find(|arg| arg.get_long() == Some(long) && arg.get_action().takes_values())
}

fn expected_for(arg: &Arg, arguments: &[String]) -> Expected {
    let is_plain = !arguments.iter().any(|argument| argument == "--hex" || argument == "--base64");
    let is_key = |name: &str| name == "KEY" || name == "PREFIX";
    let names = arg.get_value_names().unwrap_or_default();
    if is_plain && names.iter().any(|name| is_key(name)) { Expected::Key } else { Expected::Anything }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expected_after(before: &str) -> Expected {
        let mut definition = Commands::definition();
        definition.build();
        let start = word_start(before);
        expected(&definition, &shlex::split(&before[..start]).unwrap(), &unquoted(&before[start..]).unwrap())
    }

    fn words(expected: Expected) -> Vec<String> {
        let Expected::Words(words) = expected else { panic!("{expected:?}") };
        words
    }

    #[test]
    fn the_word_at_the_cursor_is_found_in_any_quotes() {
        for (line, start, word) in [
            ("", 0, ""),
            ("ge", 0, "ge"),
            ("get ", 4, ""),
            ("get 'a b", 4, "a b"),
            ("get a\\ b", 4, "a b"),
            ("get \"a'b ", 4, "a'b "),
            ("put 'a b' c", 10, "c"),
            ("get ö", 4, "ö"),
        ] {
            assert_eq!(
                (word_start(line), unquoted(&line[start..]).as_deref()),
                (start, Some(word)),
                "{line}"
            );
        }
        assert_eq!(unquoted("a\\"), None);
    }

    #[test]
    fn commands_options_and_keys_are_suggested_where_they_are_valid() {
        for line in ["", "g", "help ", "raftmap "] {
            let suggestions = words(expected_after(line));
            assert!(
                ["get", "members", "quit", "help"]
                    .iter()
                    .all(|name| suggestions.contains(&(*name).to_owned()))
            );
        }
        let suggestions = words(expected_after("scan --"));
        assert!(
            suggestions.contains(&"--reverse".to_owned()) && !suggestions.contains(&"--absent".to_owned())
        );
        for line in
            ["get ", "get --json us", "del a ", "cas ", "scan us", "scan --start ", "put ", "get -- -a"]
        {
            assert_eq!(expected_after(line), Expected::Key, "{line}");
        }
        for line in ["put k ", "get k ", "scan --limit ", "get --hex ", "put k --file ", "gut "] {
            assert_eq!(expected_after(line), Expected::Anything, "{line}");
        }
    }

    #[test]
    fn suggestions_are_quoted_if_necessary() {
        let replacement = |words: &[&str]| -> Vec<String> {
            let words = words.iter().map(|word| (*word).to_owned()).collect();
            pairs(words).into_iter().map(|pair| pair.replacement).collect()
        };
        assert_eq!(replacement(&["a"]), ["a "]);
        assert_eq!(replacement(&["a b", "c"]), ["'a b'", "c"]);
    }
}
