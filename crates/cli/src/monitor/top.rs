//! `raftmap top`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Args;
use raftmap_node::survey::{Survey, Watch};
use ratatui::crossterm::event::KeyCode;
use tokio::time::MissedTickBehavior;

use super::live::history::History;
use super::live::screen::Screen;
use super::live::terminal::{Input, Terminal};
use super::summary::Summary;
use crate::client::connect::{ConnectArgs, block_on};
use crate::exit::{self, Failure};
use crate::io::interrupts::Interrupts;

const EXAMPLES: &str = "\
Examples:
    raftmap top
  Updated four times a second:
    raftmap top --every-ms 250
  Without a terminal:
    raftmap status --json";

/// Watch the servers, request rates and events of the cluster
///
/// Asks every server at a fixed interval, over one connection to each. Servers that join are included. Press q to quit.
#[derive(Args)]
#[command(after_help = exit::codes_and(EXAMPLES))]
pub(crate) struct Top {
    /// Interval between updates, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(50..=60_000))]
    every_ms: u64,

    #[command(flatten)]
    connect: ConnectArgs,
}

/// How often the screen is redrawn.
const FRAME_INTERVAL: Duration = Duration::from_millis(250);

const SUMMARY_INTERVAL: Duration = Duration::from_secs(5);

const KEYS: [(&str, &str); 1] = [("q", "quit")];

impl Top {
    pub(crate) fn run(self) -> Result<(), Failure> {
        self.connect.refuse_map()?;
        let (endpoints, security) = (self.connect.endpoints()?.to_vec(), self.connect.security()?);
        if !Terminal::is_available() {
            let message = "`raftmap top` needs a terminal: without one, use `raftmap status --json`";
            return Err(Failure::Usage(message.to_owned()));
        }
        let interval = Duration::from_millis(self.every_ms);
        block_on(async {
            let mut interrupts = Interrupts::all()?;
            let watch = Watch::with_timeout(&endpoints, security, interval, self.connect.given_timeout());
            // A signal drops the view's future, which restores the terminal.
            interrupts.end(watch_until_quit(watch, Terminal::take()?)).await
        })
    }
}

async fn watch_until_quit(mut watch: Watch, mut terminal: Terminal) -> Result<(), Failure> {
    let (mut history, last_action) = (History::new(Instant::now()), BTreeMap::new());
    let mut frames = tokio::time::interval(FRAME_INTERVAL);
    frames.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let summarize = async |survey: Survey, pause| {
        tokio::time::sleep(pause).await;
        Summary::of(&survey.summaries().await, survey.view.leader).text()
    };
    let mut is_first = true;
    let (mut summary, mut summarizing) = (None, Box::pin(summarize(Survey::default(), FRAME_INTERVAL)));
    loop {
        tokio::select! {
            _ = frames.tick() => {}
            text = &mut summarizing => {
                let survey = watch.survey();
                let pause = if std::mem::replace(&mut is_first, survey.view.members.is_empty()) { FRAME_INTERVAL } else { SUMMARY_INTERVAL };
                (summary, summarizing) = (text, Box::pin(summarize(survey, pause)));
            }
            input = terminal.next() => match input {
                None | Some(Input::Key(KeyCode::Char('q') | KeyCode::Esc)) => return Ok(()),
                Some(Input::Interrupt) => return Err(Failure::Interrupted),
                Some(Input::Key(_) | Input::Resized) => {}
            },
        }
        let now = Instant::now();
        history.update(now, watch.view());
        let screen = Screen {
            title: "raftmap top",
            age: history.age(now),
            summary: summary.clone(),
            history: &history,
            selected: None,
            last_action: &last_action,
            write_counts: None,
            latency: None,
            keys: &KEYS,
            overlay: None,
        };
        terminal.show(|frame| screen.draw(frame))?;
    }
}
