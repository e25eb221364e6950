//! Generates `docs/commands.md` from the `--help` of all commands.

use crate::generated::{check, escaped};
use crate::help::{self, Help, Item, Section};

#[test]
fn the_page_of_commands_matches_the_program() {
    let program = Help::of(&[]);
    let connection = Help::of(&["get"]).items("Cluster");
    let mut text = commands_table(&[], &program);
    text += &format!("\n## Exit codes\n{}", table("Code", &program.items("Exit codes")));
    text += &format!("\n## Connection options\n{}", table("Option", &connection));
    for command in program.items("Commands") {
        text += &describe(&[&command.name], &connection);
    }
    check("commands.md", &text);
}

/// A command and those below it.
fn describe(command: &[&str], connection: &[Item]) -> String {
    let mut text = format!("\n#{} raftmap {}\n", "#".repeat(command.len()), command.join(" "));
    // It has etcd's flags, and a help in another form.
    if command == ["etcd"] {
        return text + &block(&help::text(command));
    }
    let help = Help::of(command);
    text += &format!("\n{}\n{}", sentences(&help.about), block(&help.usage));
    if command == ["serve"] {
        text += "\n[Configuration](configuration.md) lists its options.\n";
    }
    for section in &help.sections {
        text += &match &*section.heading {
            "Commands" => commands_table(command, &help),
            "Examples" => examples(section),
            "Exit codes" => String::new(),
            _ if command == ["serve"] => String::new(),
            "Cluster" if rows(&section.items()) == rows(connection) => {
                "\nIt takes the [connection options](#connection-options).\n".to_owned()
            }
            heading => table(heading, &section.items()),
        };
    }
    for below in help.items("Commands") {
        text += &describe(&[command, &[&below.name]].concat(), connection);
    }
    text
}

fn commands_table(above: &[&str], help: &Help) -> String {
    let mut text = "\n| Command | Purpose |\n|---|---|\n".to_owned();
    for item in help.items("Commands") {
        let anchor = [&["raftmap"], above, &[&item.name]].concat().join("-");
        text += &format!("| [`{}`](#{anchor}) | {} |\n", item.name, description(&item));
    }
    text
}

fn table(heading: &str, items: &[Item]) -> String {
    if items.is_empty() {
        return String::new();
    }
    format!("\n| {heading} | Meaning |\n|---|---|\n{}", rows(items))
}

fn rows(items: &[Item]) -> String {
    let row = |item: &Item| format!("| {} | {} |\n", escaped(&format!("`{}`", item.name)), description(item));
    items.iter().map(row).collect()
}

fn description(item: &Item) -> String {
    let lines: Vec<_> = item.lines.iter().filter(|line| !line.is_empty()).map(|line| escaped(line)).collect();
    // The help shows the value of each variable, which is empty here.
    lines
        .join("<br>")
        .replace(" [env: ", "<br>[env: ")
        .replace(" [default: ", "<br>[default: ")
        .replace("=]", "]")
}

/// The help omits the full stop of the first paragraph.
fn sentences(about: &str) -> String {
    let (summary, details) = about.split_once('\n').unwrap_or((about, ""));
    escaped(format!("{}.\n{details}", summary.trim_end_matches('.')).trim_end())
}

/// The help indents each command below its explanation, which becomes a comment.
fn examples(section: &Section) -> String {
    let line = |line: &String| match line.strip_prefix("    ") {
        Some(command) => format!("{command}\n"),
        None if line.trim().is_empty() => String::new(),
        None => format!("# {}\n", line.trim()),
    };
    block(&section.lines.iter().map(line).collect::<String>())
}

fn block(text: &str) -> String {
    format!("\n```text\n{}\n```\n", text.trim_end())
}
