//! Reads the program's `--help`.

use std::process::Command;

pub(crate) struct Help {
    /// The paragraphs above the usage.
    pub(crate) about: String,
    pub(crate) usage: String,
    pub(crate) sections: Vec<Section>,
}

/// A heading such as `Options:`, and the lines below it.
pub(crate) struct Section {
    pub(crate) heading: String,
    pub(crate) lines: Vec<String>,
}

/// An option, an argument, a command or an exit code.
#[derive(PartialEq)]
pub(crate) struct Item {
    pub(crate) name: String,
    /// Without indentation. An empty line ends a paragraph.
    pub(crate) lines: Vec<String>,
}

/// The description of an item is indented by at least so many spaces if it is below the name.
const DESCRIPTION_INDENT: usize = 10;

pub(crate) fn text(command: &[&str]) -> String {
    let mut raftmap = Command::new(env!("CARGO_BIN_EXE_raftmap"));
    let output = raftmap.env_clear().args(command).arg("--help").output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

impl Help {
    pub(crate) fn of(command: &[&str]) -> Self {
        let text = text(command);
        let (about, rest) = text.split_once("\n\nUsage: ").unwrap();
        let (usage, rest) = rest.split_once("\n\n").unwrap();
        let mut sections: Vec<Section> = Vec::new();
        for line in rest.lines() {
            match line.strip_suffix(':').filter(|_| !line.starts_with(' ')) {
                Some(heading) => sections.push(Section { heading: heading.to_owned(), lines: Vec::new() }),
                None => sections.last_mut().unwrap().lines.push(line.to_owned()),
            }
        }
        let usage = usage.lines().map(str::trim).collect::<Vec<_>>().join("\n");
        Self { about: about.to_owned(), usage, sections }
    }

    /// The items under a heading, if the help has it.
    pub(crate) fn items(&self, heading: &str) -> Vec<Item> {
        self.sections.iter().filter(|section| section.heading == heading).flat_map(Section::items).collect()
    }
}

impl Section {
    /// All but those that print the help or the version.
    pub(crate) fn items(&self) -> Vec<Item> {
        let mut items: Vec<Item> = Vec::new();
        for line in &self.lines {
            let content = line.trim();
            if content.is_empty() || line.starts_with(&" ".repeat(DESCRIPTION_INDENT)) {
                items.last_mut().unwrap().lines.push(content.to_owned());
            } else {
                let (name, beside) = content.split_once("  ").unwrap_or((content, ""));
                items.push(Item { name: name.to_owned(), lines: vec![beside.trim().to_owned()] });
            }
        }
        items.retain(|item| !["help", "-h, --help", "-V, --version"].contains(&&*item.name));
        items
    }
}
