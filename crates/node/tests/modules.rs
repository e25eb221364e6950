//! The modules of this crate form layers: each uses only those that `ARCHITECTURE.md` lists below it.
#![expect(clippy::unwrap_used, reason = "a test")]

use std::fs;
use std::path::{Path, PathBuf};

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src");
const ARCHITECTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../ARCHITECTURE.md");

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap()
}

/// The paths of the files and folders in `folder`.
fn entries(folder: impl AsRef<Path>) -> Vec<PathBuf> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// The modules in `ARCHITECTURE.md`, from the top down.
fn layers() -> Vec<String> {
    let text = read(ARCHITECTURE);
    let list = text.lines().skip_while(|line| !line.starts_with("  node/")).skip(1);
    let names = list.map_while(|line| line.strip_prefix("    ")?.split([' ', '/', '.']).next());
    names.map(str::to_owned).collect()
}

/// The source of a module, without its tests and comments.
fn source_of(module: &Path) -> String {
    if module.is_dir() {
        return entries(module).iter().map(|path| source_of(path)).collect();
    }
    if module.ends_with("tests.rs") {
        return String::new();
    }
    let text = read(module);
    let code = text.lines().take_while(|line| *line != "#[cfg(test)]");
    code.filter(|line| !line.trim_start().starts_with("//")).map(|line| format!("{line}\n")).collect()
}

/// The module that defines `name`, which `lib.rs` offers at the root.
fn definer_of<'a>(name: &str, lib: &'a str) -> Option<&'a str> {
    let exports = lib.lines().filter_map(|line| line.strip_prefix("pub use ")?.split_once("::"));
    let mut definers =
        exports.filter(|(_, names)| names.split([',', ' ', '{', '}', ';']).any(|it| it == name));
    definers.next().map(|(module, _)| module)
}

#[test]
fn modules_use_only_those_below_them() {
    let (layers, lib) = (layers(), read(Path::new(SOURCE).join("lib.rs")));
    let place = |module: &str| layers.iter().position(|layer| layer == module);
    let mut upward = Vec::new();
    for path in entries(SOURCE) {
        let module = path.file_stem().unwrap().to_str().unwrap();
        if module == "lib" {
            continue;
        }
        let own = place(module).unwrap_or_else(|| panic!("ARCHITECTURE.md does not list {module}"));
        let source = source_of(&path);
        for used in source.split("crate::").skip(1) {
            let used = used
                .split(|letter: char| !letter.is_alphanumeric() && !"_:".contains(letter))
                .next()
                .unwrap();
            let name = used.split(':').next().unwrap();
            assert!(
                !name.is_empty(),
                "{module} imports several items of the root at once: import each on its own"
            );
            let target = place(name).or_else(|| place(definer_of(name, &lib)?));
            if target.is_some_and(|target| target < own) {
                upward.push(format!("{module} uses crate::{used}"));
            }
        }
    }
    assert!(upward.is_empty(), "these modules use others above them:\n{}", upward.join("\n"));
}
