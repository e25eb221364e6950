//! Runs the commands of the pages.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Instant;

use crate::examples::with_program;
use crate::expect::Indexes;
use crate::page::{Block, Page, everything, pages, prompt};
use crate::ports::Ports;
use crate::session::{CommandResult, Session};
use crate::{NORUN_BLOCKS, SKIPPED_PAGES};

/// The number of pages that run concurrently. Each has its own servers.
const CONCURRENT_PAGES: usize = 5;

/// A page whose commands are running.
struct Running<'a> {
    pages: &'a [Page],
    session: Session,
    ports: Ports,
    indexes: Indexes,
    /// Whether to print the output, if only one page runs.
    verbose: bool,
}

/// Commands on the pages that other packages provide.
const TOOLS: [&str; 6] = ["curl", "etcdctl", "etcdutl", "openssl", "redis-cli", "redis-server"];

#[test]
#[ignore = "needs a cluster for each page, and the demo"]
fn every_command_does_what_its_page_says() {
    run_pages(|page| !uses_tools(page));
}

#[test]
#[ignore = "needs curl and redis-cli"]
fn every_command_of_a_page_with_other_tools_does_what_it_says() {
    for tool in TOOLS {
        let version = std::process::Command::new(tool).arg("--version").output();
        assert!(version.is_ok(), "{tool} is not installed");
    }
    run_pages(uses_tools);
}

fn uses_tools(page: &Page) -> bool {
    let mut lines = page.blocks.iter().filter(|block| block.is_run()).flat_map(|block| &block.lines);
    lines.any(|line| {
        (prompt(line).is_some() || line.starts_with('>'))
            && TOOLS.iter().any(|tool| line.contains(&format!("{tool} ")))
    })
}

fn run_pages(is_chosen: impl Fn(&Page) -> bool) {
    let only = std::env::var("BOOK_PAGE").ok();
    let pages = everything();
    let is_run = |page: &&Page| {
        let name = page.name.trim_start_matches("../");
        is_chosen(page) && !SKIPPED_PAGES.contains(&name) && only.as_ref().is_none_or(|only| only == name)
    };
    let waiting: Mutex<VecDeque<&Page>> = Mutex::new(pages.iter().filter(is_run).collect());
    let failures = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..CONCURRENT_PAGES {
            scope.spawn(|| {
                while let Some(page) = { waiting.lock().unwrap().pop_front() } {
                    let mut running = Running::new(&pages, only.is_some());
                    if let Err(failure) = running.page(page) {
                        failures.lock().unwrap().push(failure);
                    }
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "\n\n{}", failures.join("\n\n"));
}

impl<'a> Running<'a> {
    fn new(pages: &'a [Page], verbose: bool) -> Self {
        let (ports, indexes) = (Ports::default(), Indexes::default());
        Self { pages, session: Session::start(), ports, indexes, verbose }
    }

    fn page(&mut self, page: &Page) -> Result<(), String> {
        if let Some((before, anchor)) = &page.begins_with {
            let before = self.pages.iter().find(|each| each.name == *before);
            let before = before.ok_or_else(|| {
                format!("docs/{}: the page with its setup commands does not exist", page.name)
            })?;
            let in_section = |block: &&Block| block.sections.contains(anchor);
            let blocks: Vec<_> = before.blocks.iter().filter(in_section).collect();
            if blocks.is_empty() {
                return Err(format!(
                    "docs/{}: docs/{} has no commands under #{anchor}",
                    page.name, before.name
                ));
            }
            blocks.into_iter().try_for_each(|block| self.block(before, block))?;
        }
        page.blocks.iter().try_for_each(|block| self.block(page, block))
    }

    fn block(&mut self, page: &Page, block: &Block) -> Result<(), String> {
        if !block.is_run() {
            return Ok(());
        }
        let steps = block.steps().map_err(|(line, reason)| format!("{}: {reason}", page.place(line)))?;
        for step in steps {
            let at = page.place(step.line);
            let command = with_program(&step.command).replace("cargo run -- ", "raftmap ");
            // The README's second command would start this test suite again.
            let command = command.replace("cargo test --workspace", "true");
            let command = self.indexes.to_real(&command).map_err(|reason| format!("{at}: {reason}"))?;
            let began = Instant::now();
            let result = self.session.run(&match &*step.host {
                "" => self.ports.allocate(&command),
                host => format!("on {host} '{}'", command.replace('\'', r"'\''")),
            });
            let CommandResult { output, code } = result
                .map_err(|reason| format!("{at}: $ {}\n{reason}\n{}", step.command, self.session.logs()))?;
            let output = self.ports.to_page(&output);
            let lines: Vec<&str> = output.trim_end().lines().collect();
            if self.verbose {
                println!(
                    "$ {}    # {:?}\n{}",
                    step.command,
                    began.elapsed(),
                    as_text(lines.iter().copied(), code)
                );
            }
            let fits = code == step.code && self.indexes.fit(&step.output, &lines, block.is_marked("like"));
            if !fits {
                return Err(format!(
                    "{at}: $ {}\nexpected:\n{}actual:\n{}{}{}",
                    step.command,
                    as_text(step.output.iter().map(String::as_str), step.code),
                    as_text(lines, code),
                    self.indexes,
                    self.session.logs(),
                ));
            }
        }
        Ok(())
    }
}

fn as_text<'a>(lines: impl IntoIterator<Item = &'a str>, code: i32) -> String {
    let mut text: String = lines.into_iter().map(|line| format!("    {line}\n")).collect();
    if code != 0 {
        text.push_str(&format!("    (exit code {code})\n"));
    }
    text
}

#[test]
fn the_number_of_skipped_blocks_is_known() {
    let mut not_run = Vec::new();
    for page in pages().iter().filter(|page| !SKIPPED_PAGES.contains(&&*page.name)) {
        for block in page.blocks.iter().filter(|block| block.has_commands()) {
            let at = page.place(block.line);
            assert_eq!(
                block.language, "console",
                "{at}: put commands in `console` blocks, so that they are run"
            );
            for mark in &block.marks {
                assert!(["like", "norun"].contains(&&**mark), "{at}: unknown mark {mark}");
            }
            if block.is_marked("norun") {
                not_run.push(format!("{at}: {}", block.lines[0]));
            }
        }
    }
    println!("pages that are not run: {}", SKIPPED_PAGES.join(", "));
    println!("not run:\n{}", not_run.join("\n"));
    assert_eq!(
        not_run.len(),
        NORUN_BLOCKS,
        "the number of `norun` blocks differs from NORUN_BLOCKS in book/main.rs"
    );
}
