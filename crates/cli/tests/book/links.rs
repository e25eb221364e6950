//! Checks that links lead to existing files and headings.

use std::fs;

use crate::docs;
use crate::page::{Page, anchor, everything, heading, names, target_of};

/// Pages outside of the book that link to it.
const OTHER_PAGES: [&str; 8] = [
    "../ARCHITECTURE.md",
    "../CHANGELOG.md",
    "../CONTRIBUTING.md",
    "../SECURITY.md",
    "../clients/javascript/README.md",
    "../clients/python/README.md",
    "../clients/redis/README.md",
    "../examples/README.md",
];

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let book = names();
    let mut wrong = Vec::new();
    for page in everything().into_iter().chain(OTHER_PAGES.map(Page::read)) {
        for (line, target) in links(&page.text) {
            if let Err(reason) = check(&book, &page, &target) {
                wrong.push(format!("{}: {target}: {reason}", page.place(line)));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn every_page_is_in_the_book() {
    let names = names();
    let mut folders = vec![docs()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let name = path.strip_prefix(docs()).unwrap().display().to_string();
            if path.is_dir() {
                folders.push(path);
            } else if name.ends_with(".md") && name != "SUMMARY.md" {
                assert!(names.contains(&name), "docs/SUMMARY.md does not name {name}");
            }
        }
    }
}

fn check(book: &[String], page: &Page, target: &str) -> Result<(), &'static str> {
    let (path, fragment) = target.split_once('#').unwrap_or((target, ""));
    let name = match path {
        "" => page.name.clone(),
        _ => target_of(&page.name, path),
    };
    if !docs().join(&name).exists() {
        return Err("there is no such file");
    }
    // The site has copies of the pictures.
    if book.contains(&page.name) && !book.contains(&name) && !name.starts_with("pictures/") {
        return Err("it is not a page of the book");
    }
    if fragment.is_empty() {
        return Ok(());
    }
    let text = Page::read(&name).text;
    let mut titles = text.lines().filter_map(heading).map(|(_, title)| anchor(title));
    titles.any(|title| title == fragment).then_some(()).ok_or("the page has no such heading")
}

/// The line number and target of each link. Skips links in code and links to other websites.
fn links(text: &str) -> Vec<(usize, String)> {
    let mut links = Vec::new();
    let mut in_code_block = false;
    for (number, line) in (1..).zip(text.lines()) {
        if line.trim_start().starts_with("```") {
            in_code_block = !in_code_block;
        }
        let prose: String = line.split('`').step_by(2).collect();
        if in_code_block || line.starts_with("    ") {
            continue;
        }
        for rest in prose.split("](").skip(1) {
            let target = rest.split(')').next().unwrap_or_default();
            if !target.contains("://") {
                links.push((number, target.to_owned()));
            }
        }
    }
    links
}
