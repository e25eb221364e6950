//! Generates the table of a server's settings in `docs/configuration.md` from `raftmap serve --help`.

use crate::generated::check;
use crate::help::{Help, Item};

/// The help text of an option.
#[derive(Default)]
struct Setting {
    name: String,
    value: Option<String>,
    text: Vec<String>,
    /// Whether the previous line was empty. The paragraph before it may lack its full stop.
    is_paragraph_over: bool,
    choices: Vec<(String, String)>,
    variable: Option<String>,
    default: Option<String>,
}

#[test]
fn the_page_of_settings_matches_the_program() {
    let mut text = String::new();
    for section in Help::of(&["serve"]).sections {
        let heading = match &*section.heading {
            "Exit codes" | "Examples" => continue,
            "Options" => "Data",
            heading => heading,
        };
        text.push_str(&format!("\n## {heading}\n\n| setting | default | what it is |\n|---|---|---|\n"));
        section.items().iter().for_each(|item| text.push_str(&Setting::of(item).row()));
    }
    check("configuration.md", &text);
}

impl Setting {
    fn of(item: &Item) -> Self {
        let mut words = item.name.strip_prefix("--").unwrap().splitn(2, ' ');
        let name = words.next().unwrap().to_owned();
        let value = words.next().map(|value| value.trim_matches(['<', '>']).to_owned());
        let mut setting = Self { name, value, ..Self::default() };
        for line in &item.lines {
            setting.is_paragraph_over |= line.is_empty();
            setting.add(line);
        }
        setting
    }

    /// Adds a line of the option's help text.
    fn add(&mut self, line: &str) {
        let bracketed = |name: &str| line.strip_prefix(&format!("[{name}: "))?.strip_suffix(']');
        if let Some(variable) = bracketed("env") {
            self.variable = Some(variable.trim_end_matches('=').to_owned());
        } else if let Some(default) = bracketed("default") {
            self.default = Some(default.to_owned());
        } else if let Some((choice, meaning)) = line.strip_prefix("- ").and_then(|line| line.split_once(':'))
        {
            self.choices.push((choice.to_owned(), meaning.trim().to_owned()));
        } else if let Some(choices) = bracketed("possible values") {
            self.choices.extend(choices.split(", ").map(|choice| (choice.to_owned(), String::new())));
        } else if !line.is_empty() && line != "Possible values:" {
            if std::mem::take(&mut self.is_paragraph_over)
                && let Some(last) = self.text.last_mut().filter(|last| !last.ends_with('.'))
            {
                last.push('.');
            }
            self.text.push(line.to_owned());
        }
    }

    fn row(&self) -> String {
        let Self { name, value, variable, .. } = self;
        let flag = value.as_ref().map_or(format!("--{name}"), |value| format!("--{name} {value}"));
        // The configuration file has no setting for its own path.
        let in_file = (name != "config").then(|| format!("`{name}`"));
        let names = [Some(format!("`{flag}`")), in_file, variable.as_ref().map(|name| format!("`{name}`"))];
        let names: Vec<String> = names.into_iter().flatten().collect();
        let mut text = self.text.join(" ");
        // Defaults without a single value are described in words.
        let in_words = text.rfind("[default: ").map(|at| text.split_off(at));
        let in_words = in_words.map(|words| words["[default: ".len()..].trim_end_matches(']').to_owned());
        let default = match (&self.default, in_words) {
            (Some(default), _) => format!("`{default}`"),
            (None, Some(words)) => words,
            (None, None) if value.is_none() => "`false`".to_owned(),
            (None, None) => "none".to_owned(),
        };
        for (choice, meaning) in &self.choices {
            let meaning = if meaning.is_empty() { String::new() } else { format!(": {}", meaning) };
            text = format!("{}<br>`{choice}`{meaning}", text.trim_end());
        }
        format!("| {} | {default} | {} |\n", names.join("<br>"), text.trim_end().replace('|', "\\|"))
    }
}
