//! `raftmap config`.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, Subcommand};
use raftmap_node::users::Remarks;
use serde::Serialize;
use serde_json::json;

use super::serve::Serve;
use super::settings;
use crate::exit::{self, Failure};
use crate::io::output;

const EXAMPLES: &str = "\
Examples:
  Check a settings file before a server uses it:
    raftmap config check raftmap.toml
  The settings have the names of the `raftmap serve` options:
    data = \"/var/lib/raftmap\"
    certs = \"/etc/raftmap/certs\"
    log-format = \"json\"
    log-mib = 128";

/// Check the settings of a server
#[derive(Subcommand)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) enum Config {
    Check(Check),
}

/// Check a settings file, and show the resulting settings
///
/// Prints every setting and its source: the environment, the file, or the default (–). Checks the users file and, if the data directory
/// exists, the certificates, and warns of what is probably not meant. Does not start a server or change anything.
#[derive(Args)]
pub(crate) struct Check {
    /// Settings file, as for `raftmap serve --config`
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl Config {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let Self::Check(check) = self;
        check.run()
    }
}

impl Check {
    fn run(self) -> Result<(), Failure> {
        let serve = settings::with_variables(Serve::augment_args(Command::new("serve")));
        let (serve, names_in_file) = settings::with_file(serve, &self.file)?;
        let invalid = |error: clap::Error| {
            let message = error.to_string();
            Failure::Usage(
                message
                    .split("\n\nUsage")
                    .next()
                    .unwrap_or_default()
                    .trim_start_matches("error: ")
                    .to_owned(),
            )
        };
        let matches = serve.clone().try_get_matches_from(["serve"]).map_err(invalid)?;
        let settings = effective_settings(&serve, &matches, &names_in_file);
        if !self.json {
            output::line(output::aligned(&table(&settings)).trim_end())?;
        }
        let (verdict, remarks) = Serve::from_arg_matches(&matches).map_err(invalid)?.check()?;
        let Remarks { notes, warnings } = remarks;
        if self.json {
            let report =
                json!({ "settings": settings, "verdict": verdict, "notes": notes, "warnings": warnings });
            return output::json(&report);
        }
        notes.iter().try_for_each(|note| output::line(&format!("note: {note}")))?;
        warnings.iter().try_for_each(|warning| output::line(&format!("warning: {warning}")))?;
        output::line(&verdict)
    }
}

/// A setting and the source of its value.
#[derive(Serialize)]
struct Setting {
    name: String,
    /// `null` if it has no value.
    value: Option<String>,
    /// The environment variable or the file; `null` for the default.
    from: Option<String>,
}

fn effective_settings(serve: &Command, matches: &ArgMatches, names_in_file: &[String]) -> Vec<Setting> {
    let setting = |arg: &Arg| {
        let long = arg.get_long().filter(|_| arg.get_id() != settings::FILE)?;
        let id = arg.get_id().as_str();
        let values: Vec<_> =
            matches.get_raw(id).into_iter().flatten().map(|value| value.to_string_lossy()).collect();
        let from = match matches.value_source(id) {
            Some(ValueSource::EnvVariable) => arg.get_env().map(|name| name.to_string_lossy().into_owned()),
            Some(_) if names_in_file.iter().any(|name| name == long) => Some("the file".to_owned()),
            _ => None,
        };
        let value = (!values.is_empty()).then(|| values.join(","));
        Some(Setting { name: long.to_owned(), value, from })
    };
    serve.get_arguments().filter_map(setting).collect()
}

fn table(settings: &[Setting]) -> Vec<[String; 3]> {
    let or_dash = |text: &Option<String>| text.clone().unwrap_or_else(|| "–".to_owned());
    let rows = settings
        .iter()
        .map(|setting| [setting.name.clone(), or_dash(&setting.value), or_dash(&setting.from)]);
    std::iter::once(["SETTING", "VALUE", "FROM"].map(str::to_owned)).chain(rows).collect()
}
