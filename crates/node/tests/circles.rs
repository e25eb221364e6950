//! Neither the files nor the folders of a crate import each other in a circle, so they can be read one after
//! another.
//!
//! A file depends on the file that defines a name, not on those that re-export it. Method calls are not
//! imports: a module and the child files that add `impl` blocks to its type form no circle.
//!
//! The rule for folders compares the entries of each folder, where a subfolder counts as one entry. The folder's own
//! `mod.rs` or `lib.rs` is not among them: it may use one file of a subfolder and be used by another.
#![expect(clippy::unwrap_used, reason = "a test")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// `raft` is not among them: its roles form a state machine, in which each role creates the next one.
const CRATES: [&str; 17] = [
    "log",
    "state",
    "replica",
    "proto",
    "client",
    "node",
    "state-disk",
    "local-cluster",
    "redis-data",
    "redis-lua",
    "redis",
    "etcd",
    "cli",
    "../testing/sim",
    "../testing/explore",
    "../testing/lincheck",
    "../testing/torture",
];

/// The segments of a path. For a module, they start below the root of the crate.
type Segments = Vec<String>;

/// For each module, the modules that it uses, with the names that it takes from each.
type Uses = BTreeMap<Segments, BTreeMap<Segments, BTreeSet<String>>>;

/// Splits source code into words, `::` and punctuation. Leaves out comments and literals.
fn tokens(source: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = source.trim_start();
    while let Some(first) = rest.chars().next() {
        let word = rest.find(|letter: char| !letter.is_alphanumeric() && letter != '_').unwrap_or(rest.len());
        let length = comment_or_literal(rest).unwrap_or_else(|| {
            let length = if rest.starts_with("::") { 2 } else { word.max(first.len_utf8()) };
            tokens.push(&rest[..length]);
            length
        });
        rest = rest[length..].trim_start();
    }
    tokens
}

/// The length of the comment, string or character at the start of `text`, if there is one.
fn comment_or_literal(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find('\n').unwrap_or(text.len()));
    }
    if let Some(raw) = text.strip_prefix('r').or_else(|| text.strip_prefix("br")) {
        let unfenced = raw.trim_start_matches('#');
        let end = format!("\"{}", &raw[..raw.len() - unfenced.len()]);
        let content = unfenced.strip_prefix('"')?;
        return Some(text.len() - content.len() + content.find(&end)? + end.len());
    }
    let is_character = text.starts_with("'\\") || text.chars().nth(2) == Some('\'');
    let quote = text.chars().next().filter(|&first| first == '"' || (first == '\'' && is_character))?;
    let mut letters = text.char_indices().skip(1);
    loop {
        match letters.next()? {
            (_, '\\') => _ = letters.next(),
            (at, letter) if letter == quote => return Some(at + 1),
            _ => {}
        }
    }
}

/// The number of tokens in the first item of `tokens`.
fn item_length(tokens: &[&str]) -> usize {
    let mut depth = 0;
    let last = tokens.iter().position(|&token| {
        depth += i32::from(matches!(token, "{" | "(" | "[")) - i32::from(matches!(token, "}" | ")" | "]"));
        depth <= 0 && matches!(token, "}" | ";")
    });
    last.map_or(tokens.len(), |last| last + 1)
}

/// The names that the tokens after `use` bring into scope, each with its path.
fn imports(tokens: &[&str]) -> Vec<(String, Segments)> {
    let (mut imports, mut path, mut groups) = (Vec::new(), Segments::new(), Vec::new());
    for (at, &token) in tokens.iter().enumerate() {
        let previous = tokens[at.saturating_sub(1)];
        match token {
            "{" => groups.push(path.len()),
            "," | "}" | ";" => {
                if !matches!(previous, "," | "}") {
                    let name = if previous == "self" { path.last().unwrap() } else { previous };
                    imports.push((name.to_owned(), path.clone()));
                }
                if token == "}" {
                    groups.pop();
                }
                path.truncate(groups.last().copied().unwrap_or(0));
            }
            "::" | "as" | "self" => {}
            _ if previous == "as" => {}
            _ => path.push(token.to_owned()),
        }
    }
    imports
}

/// A source file, without its tests.
#[derive(Default)]
struct File {
    /// The path of each name that it imports or re-exports.
    imported: BTreeMap<String, Segments>,
    /// The paths that its own code uses.
    used: BTreeSet<Segments>,
}

impl File {
    fn parse(source: &str) -> Self {
        let (mut file, tokens) = (Self::default(), tokens(source));
        let mut at = 0;
        while let Some(rest) = tokens.get(at..).filter(|rest| !rest.is_empty()) {
            let previous = tokens[at.saturating_sub(1)];
            at += match rest {
                ["#", "[", "cfg", "(", "test", ")", "]", ..] => item_length(rest),
                ["mod", _, ";", ..] => 3,
                ["(", "in", ..] => rest.iter().position(|&token| token == ")").unwrap(),
                ["use", next, ..] if *next != "<" => {
                    let end = rest.iter().position(|&token| token == ";").unwrap();
                    let imports = imports(&rest[1..=end]);
                    // A trait is used without being named again, so each private import counts.
                    if !matches!(previous, "pub" | ")") {
                        file.used.extend(imports.iter().map(|(_, path)| path.clone()));
                    }
                    file.imported.extend(imports);
                    end
                }
                _ => {
                    let more = rest[1..].chunks(2).take_while(|pair| pair[0] == "::").count();
                    // A single word in lower case is a variable or a field, unless it is called.
                    let is_call = rest.get(1) == Some(&"(") && !matches!(previous, "." | "fn");
                    if more > 0 || is_call || rest[0].starts_with(char::is_uppercase) {
                        file.used
                            .insert(rest.iter().step_by(2).take(more + 1).map(|&it| it.into()).collect());
                    }
                    2 * more + 1
                }
            };
        }
        file
    }
}

/// The files of a crate, by their modules.
#[derive(Default)]
struct Crate(BTreeMap<Segments, File>);

impl Crate {
    fn read(&mut self, folder: &Path, module: &[String]) {
        for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            let name = path.file_stem().unwrap().to_str().unwrap();
            let child = [module, &[name.to_owned()]].concat();
            if path.is_dir() {
                self.read(&path, &child);
            } else if path.extension().is_some_and(|extension| extension == "rs") && name != "tests" {
                let module = if matches!(name, "lib" | "main" | "mod") { module.to_vec() } else { child };
                self.0.insert(module, File::parse(&fs::read_to_string(&path).unwrap()));
            }
        }
    }

    /// The module that defines what `path` means in `module`, and its name there. A name of another crate
    /// counts as defined where it is imported.
    fn definition(&self, module: &[String], path: &[String]) -> (Segments, String) {
        let Some((first, rest)) = path.split_first() else { return (module.to_vec(), "self".to_owned()) };
        let child = [module, &path[..1]].concat();
        let import = self.0[module].imported.get(first).filter(|import| import[0] != *first);
        match (first.as_str(), import) {
            ("crate", _) => self.definition(&[], rest),
            ("self", _) => self.definition(module, rest),
            ("super", _) => self.definition(&module[..module.len().saturating_sub(1)], rest),
            _ if self.0.contains_key(&child) => self.definition(&child, rest),
            (_, Some(import)) => self.definition(module, &[import, rest].concat()),
            (_, None) => (module.to_vec(), first.clone()),
        }
    }

    /// What each file uses from the other files.
    fn uses(&self) -> Uses {
        let mut uses = Uses::new();
        for (module, file) in &self.0 {
            let used = uses.entry(module.clone()).or_default();
            for (definer, name) in file.used.iter().map(|path| self.definition(module, path)) {
                used.entry(definer).or_default().insert(name);
            }
            used.remove(module);
        }
        uses
    }
}

/// Attributes each use between files to the two entries of one folder that contain those files.
fn between_siblings(files: &Uses) -> Uses {
    let mut siblings = Uses::new();
    for (user, used) in files {
        for (definer, names) in used {
            let Some(fork) = user.iter().zip(definer).position(|(one, other)| one != other) else { continue };
            let used = siblings.entry(user[..=fork].to_vec()).or_default();
            used.entry(definer[..=fork].to_vec()).or_default().extend(names.iter().cloned());
        }
    }
    siblings
}

/// Describes each use that is part of a circle.
fn circular(uses: &Uses) -> Vec<String> {
    let reaches = |start: &Segments, goal: &Segments| {
        let (mut seen, mut next) = (BTreeSet::new(), vec![start]);
        while let Some(module) = next.pop() {
            if seen.insert(module) {
                next.extend(uses.get(module).into_iter().flat_map(BTreeMap::keys));
            }
        }
        seen.contains(goal)
    };
    let show = |module: &[String]| module.iter().fold("crate".to_owned(), |path, it| path + "::" + it);
    let mut circular = Vec::new();
    for (user, used) in uses {
        for (definer, names) in used.iter().filter(|(definer, _)| reaches(definer, user)) {
            circular.push(format!("{} uses {}: {names:?}", show(user), show(definer)));
        }
    }
    circular
}

#[test]
fn neither_files_nor_folders_import_each_other_in_a_circle() {
    let mut found = BTreeSet::new();
    for name in CRATES {
        let mut files = Crate::default();
        files.read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name).join("src"), &[]);
        let uses = files.uses();
        let mut imports = circular(&uses);
        imports.extend(circular(&between_siblings(&uses)));
        found.extend(imports.iter().map(|import| format!("{name}: {import}\n")));
    }
    assert!(found.is_empty(), "move what these share to a module below them:\n{}", String::from_iter(found));
}

#[test]
fn folders_can_form_a_circle_although_their_files_do_not() {
    for outer in ["", "outer/"] {
        let files = [
            ("", ""),
            ("folder", ""),
            ("folder/top", "use super::super::middle::Middle;"),
            ("middle", "use super::folder::bottom::Bottom;"),
            ("folder/bottom", ""),
        ];
        let module = |path| format!("{outer}{path}").split_terminator('/').map(str::to_owned).collect();
        let uses = Crate(files.map(|(path, source)| (module(path), File::parse(source))).into()).uses();
        assert!(circular(&uses).is_empty());
        assert_eq!(circular(&between_siblings(&uses)).len(), 2);
    }
}

#[test]
fn a_circle_is_found_however_it_is_written() {
    let is_circle = |second: &str| {
        let root = "mod first; mod second; pub use first::First; pub use second::Second;";
        let files =
            [(vec![], root), (vec!["first".into()], "use crate::Second;"), (vec!["second".into()], second)];
        let files = Crate(files.into_iter().map(|(module, source)| (module, File::parse(source))).collect());
        !circular(&files.uses()).is_empty()
    };
    for circular in [
        "use crate::first::First;",
        "use crate::First as Other;",
        "use super::{first::{self, First}, Other};",
        "use crate::first::*;",
        "pub(crate) use crate::First; struct Second(First);",
        "fn f<'a>() { g('\"', r#\"\"\"#); super::first::f() }",
        "#[cfg(test)] mod tests {} use crate::First;",
    ] {
        assert!(is_circle(circular), "{circular}");
    }
    for harmless in [
        "/// See [`crate::First`].",
        "const NAME: &str = \"\\\"crate::First\";",
        "pub use crate::First;",
        "pub(in crate::first) struct Second;",
        "#[cfg(test)] mod tests { use crate::First; }",
    ] {
        assert!(!is_circle(harmless), "{harmless}");
    }
}
