//! The settings of a server. Command-line options take precedence over environment variables, then the settings file,
//! then the defaults. Each setting has the same name everywhere: `--log-mib`, `RAFTMAP_LOG_MIB`, `log-mib`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::builder::{BoolishValueParser, Resettable};
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command};
use raftmap_node::text::lookalike;
use toml::Spanned;

use crate::arguments::error_text;
use crate::exit::Failure;
use crate::io::text;

/// The option that names the settings file. It is not itself a setting.
pub(crate) const FILE: &str = "config";

/// Clients use environment variables with these names for something else, for example the client's own certificate.
const USED_BY_CLIENTS: [&str; 4] = ["ca", "cert", "key", "insecure"];

/// Adds an environment variable to every option that has none.
pub(crate) fn with_variables(serve: Command) -> Command {
    serve.mut_args(|arg| {
        let arg = match (arg.get_long(), arg.get_env()) {
            (Some(long), None) if !USED_BY_CLIENTS.contains(&long) => {
                let variable = format!("RAFTMAP_{}", long.to_uppercase().replace('-', "_"));
                arg.env(leak(variable))
            }
            _ => arg,
        };
        if is_flag(&arg) { arg.value_parser(BoolishValueParser::new()) } else { ignoring_case(arg) }
    })
}

/// Accepts the possible values of an option in upper case, too.
pub(crate) fn ignoring_case(arg: Arg) -> Arg {
    let has_possible_values = arg.get_action().takes_values() && !arg.get_possible_values().is_empty();
    if has_possible_values { arg.ignore_case(true) } else { arg }
}

/// The settings file named by the arguments or the environment, if they run a server. Other errors in them are reported
/// later.
pub(crate) fn file_of(raftmap: &Command, arguments: &[OsString]) -> Option<PathBuf> {
    let matches = raftmap.clone().ignore_errors(true).try_get_matches_from(arguments).ok()?;
    matches.subcommand_matches("serve")?.get_one(FILE).cloned()
}

/// Uses the values of the settings file as defaults of the options. Also returns the names of these settings.
///
/// # Errors
/// If the file cannot be read or contains an invalid setting.
pub(crate) fn with_file(mut serve: Command, path: &Path) -> Result<(Command, Vec<String>), Failure> {
    let text = text::read_text(path).map_err(|error| Failure::io("read", path, &error))?;
    let line_at = |offset: usize| text[..offset.min(text.len())].matches('\n').count();
    let table: BTreeMap<Spanned<String>, toml::Value> = toml::from_str(&text).map_err(|error| {
        let line = text.lines().nth(line_at(error.span().map_or(0, |span| span.start)));
        let hint = line.and_then(lookalike).map_or_else(String::new, |hint| format!("\n{hint}"));
        Failure::Usage(format!("{}: {}{hint}", path.display(), error.to_string().trim_end()))
    })?;
    // Errors are reported in the order of the file.
    let mut table: Vec<_> = table.into_iter().collect();
    table.sort_by_key(|(name, _)| name.span().start);
    let mut names = Vec::new();
    for (raw_name, value) in table {
        let (line, raw_name) = (1 + line_at(raw_name.span().start), raw_name.into_inner());
        let invalid =
            |reason: String| Failure::Usage(format!("{}, line {line}: {raw_name}: {reason}", path.display()));
        // Accept upper case and underscores, as in environment variables.
        let name = raw_name.to_lowercase().replace('_', "-");
        let arg = serve.get_arguments().find(|arg| arg.get_long() == Some(&name) && arg.get_id() != FILE);
        let arg = arg.ok_or_else(|| invalid("unknown setting; see `raftmap serve --help`".to_owned()))?;
        if names.contains(&name) {
            return Err(invalid("set twice".to_owned()));
        }
        let id = arg.get_id().clone();
        let mut text = match &value {
            toml::Value::Array(items) if matches!(arg.get_action(), ArgAction::Append) => items
                .iter()
                .map(|item| text_of(item, false))
                .collect::<Result<Vec<_>, _>>()
                .map(|items| items.join(" ")),
            value => text_of(value, is_flag(arg)),
        }
        .map_err(invalid)?;
        if let Some(reason) = rejection(&serve, arg, &text) {
            // Try again without surrounding white space. Paths, where it may be intended, are never rejected for it.
            if text.trim() == text || rejection(&serve, arg, text.trim()).is_some() {
                return Err(invalid(reason));
            }
            text = text.trim().to_owned();
        }
        serve = serve.mut_arg(id, |arg| arg.required(false).default_value(leak(text)));
        names.push(name);
    }
    Ok((serve, names))
}

/// The value as it would be written on the command line.
fn text_of(value: &toml::Value, is_flag: bool) -> Result<String, String> {
    match value {
        toml::Value::Boolean(flag) if is_flag => Ok(flag.to_string()),
        toml::Value::String(text) if is_flag && ["true", "false"].contains(&text.to_lowercase().as_str()) => {
            Ok(text.to_lowercase())
        }
        _ if is_flag => Err("must be true or false".to_owned()),
        toml::Value::String(text) => Ok(text.clone()),
        toml::Value::Integer(number) => Ok(number.to_string()),
        toml::Value::Float(number) => Ok(number.to_string()),
        _ => Err("must be a string or a number".to_owned()),
    }
}

/// Why an option does not accept a value; `None` if it does.
fn rejection(serve: &Command, arg: &Arg, text: &str) -> Option<String> {
    if is_flag(arg) {
        return None;
    }
    let name = format!("--{}={text}", arg.get_long().unwrap_or_default());
    // The values in the environment are checked separately.
    let without_env = serve.clone().mut_args(|arg| arg.env(Resettable::Reset));
    let error = without_env.try_get_matches_from(["serve".to_owned(), name]).err()?;
    // Errors about other options, such as missing ones, do not concern this value.
    let concerns_value = matches!(error.kind(), ErrorKind::ValueValidation | ErrorKind::InvalidValue);
    let message = error_text(&error);
    concerns_value
        .then(|| message.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned())
}

pub(crate) fn is_flag(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::SetTrue)
}

/// clap needs strings with a static lifetime. Few are created, and only once.
fn leak(text: String) -> &'static str {
    Box::leak(text.into_boxed_str())
}
