//! Reorders command-line arguments for clap, and rewords its errors.

use std::ffi::{OsStr, OsString};

use clap::Command;
use clap::error::ErrorKind;

use crate::exit::Failure;

/// Names that other stores have for commands, and what to type instead.
const OTHER_NAMES: [(&[&str], &str); 6] = [
    (&["set", "insert"], "put KEY VALUE"),
    (&["ls", "list"], "scan [PREFIX]"),
    (&["keys"], "scan --keys-only [PREFIX]"),
    (&["delete", "remove", "rm"], "del KEY"),
    (&["incr", "incrby"], "add KEY [AMOUNT]"),
    (&["expire"], "extend KEY --ttl TIME"),
];

/// Fails with a hint if `name` is what another store calls a command. clap would suggest `get` for `set`.
pub(crate) fn check_name(name: &OsStr) -> Result<(), Failure> {
    match OTHER_NAMES.iter().find(|(names, _)| names.iter().any(|other| name.eq_ignore_ascii_case(other))) {
        Some((_, own)) => {
            Err(Failure::Usage(format!("there is no command `{}`: use `{own}`", name.display())))
        }
        None => Ok(()),
    }
}

/// Makes `-1` a key or a value instead of an unknown option.
pub(crate) fn with_negative_numbers(command: Command) -> Command {
    let allow = |arg: clap::Arg| {
        let mut names = arg.get_value_names().unwrap_or_default().iter();
        let is_data = names.any(|name| matches!(name.as_str(), "KEY" | "VALUE" | "PREFIX"));
        if is_data { arg.allow_negative_numbers(true) } else { arg }
    };
    command.mut_args(allow).mut_subcommands(with_negative_numbers)
}

/// Moves options from before a command's name to after it, where they are defined: `--insecure get key` becomes
/// `get --insecure key`. `arguments` does not include the name of the program.
pub(crate) fn options_last(
    program: &Command,
    arguments: impl IntoIterator<Item = OsString>,
) -> Vec<OsString> {
    let mut arguments = arguments.into_iter();
    let (mut command, mut ordered, mut moved) = (program, Vec::new(), Vec::new());
    while command.has_subcommands()
        && let Some(argument) = arguments.next()
    {
        if let Some(subcommand) = command.find_subcommand(&argument) {
            command = subcommand;
            ordered.push(argument);
            continue;
        }
        let Some(takes_value) = takes_value(command, &argument) else {
            // This is `--help` or an invalid argument, which clap handles.
            ordered.push(argument);
            break;
        };
        moved.push(argument);
        if takes_value {
            moved.extend(arguments.next());
        }
    }
    if !command.has_subcommands() {
        ordered.append(&mut moved);
    }
    ordered.extend(arguments);
    ordered
}

/// Whether the value of an option is the next argument. `None` if no subcommand of `command` has the option.
fn takes_value(command: &Command, argument: &OsStr) -> Option<bool> {
    let option = argument.to_str()?.strip_prefix("--")?;
    let (name, has_value) = option.split_once('=').map_or((option, false), |(name, _)| (name, true));
    command.get_subcommands().find_map(|subcommand| {
        let own = subcommand.get_arguments().find(|arg| arg.get_long() == Some(name));
        match own {
            Some(arg) => Some(arg.get_action().takes_values() && !has_value),
            None => takes_value(subcommand, argument),
        }
    })
}

/// Formats a clap error, and replaces the messages of Rust's number parsers with plainer ones.
pub(crate) fn error_text(error: &clap::Error) -> String {
    let text = error.render().to_string();
    if error.kind() != ErrorKind::ValueValidation {
        return text;
    }
    let numbers = [
        ("invalid digit found in string", "it is not a whole number"),
        ("cannot parse integer from empty string", "it is empty"),
        ("number too large to fit in target type", "the number is too large"),
        ("number too small to fit in target type", "the number is too small"),
        ("number would be zero for non-zero type", "it must not be 0"),
        ("invalid float literal", "it is not a number"),
        ("cannot parse float from empty string", "it is empty"),
    ];
    numbers.iter().fold(text, |text, (technical, plain)| text.replace(technical, plain))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::definition;

    fn ordered(line: &str) -> String {
        let words = options_last(&definition(), line.split_whitespace().map(Into::into));
        words.join(OsStr::new(" ")).into_string().unwrap()
    }

    #[test]
    fn options_before_a_command_belong_to_it() {
        for (typed, expected) in [
            ("--endpoints h:1 --insecure get key --json", "get --endpoints h:1 --insecure key --json"),
            ("--endpoints=h:1 member --as admin list", "member list --endpoints=h:1 --as admin"),
            ("--wait-ms 0 lock key -- env --json", "lock --wait-ms 0 key -- env --json"),
            ("get key", "get key"),
            ("--help get", "--help get"),
            ("--unknown get", "--unknown get"),
            ("--endpoints h:1 gut key", "gut key"),
            ("--insecure", ""),
        ] {
            assert_eq!(ordered(typed), expected, "{typed}");
        }
    }

    /// `options_last` must tell whether an option takes a value before it knows the command.
    #[test]
    fn an_option_takes_a_value_in_all_commands_or_in_none() {
        fn walk(command: &Command, known: &mut BTreeMap<String, bool>) {
            for arg in command.get_arguments() {
                if let Some(long) = arg.get_long() {
                    let takes = arg.get_action().takes_values();
                    let first = *known.entry(long.to_owned()).or_insert(takes);
                    assert_eq!(first, takes, "--{long} of {}", command.get_name());
                }
            }
            command.get_subcommands().for_each(|subcommand| walk(subcommand, known));
        }
        walk(&definition(), &mut BTreeMap::new());
    }

    #[test]
    fn errors_about_numbers_are_in_plain_words() {
        for (line, part) in [
            ("raftmap get key --timeout-ms soon", "'soon'"),
            ("raftmap get key --timeout-ms soon", "it is not a whole number"),
            ("raftmap scan --limit 99999999999", "'99999999999'"),
            ("raftmap put a b --ttl-ms 0", "0 is not in"),
        ] {
            let error = definition().try_get_matches_from(line.split_whitespace()).unwrap_err();
            let text = error_text(&error);
            assert!(text.contains(part) && !text.contains("digit"), "{line}: {text}");
        }
    }
}
