//! The terminal while a live view uses it. Dropping [`Terminal`] restores it, even after a panic.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use ratatui::crossterm::execute;
use ratatui::crossterm::terminal::{Clear, ClearType};
use ratatui::{DefaultTerminal, Frame};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::exit::Failure;

/// How soon the thread that reads keys notices that it should stop.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An input event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    /// A key was pressed.
    Key(KeyCode),
    /// Ctrl-C.
    Interrupt,
    /// The size of the terminal has changed.
    Resized,
}

/// A terminal in use by a live view.
pub(crate) struct Terminal {
    screen: DefaultTerminal,
    inputs: UnboundedReceiver<Input>,
    stop: Arc<AtomicBool>,
    reader: Option<JoinHandle<()>>,
}

impl Terminal {
    /// Whether standard input and output are a terminal that can show a view.
    pub(crate) fn is_available() -> bool {
        use std::io::IsTerminal as _;
        io::stdout().is_terminal()
            && io::stdin().is_terminal()
            && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
    }

    /// Takes over the terminal.
    pub(crate) fn take() -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::Failed(format!("cannot use this terminal: {error}"));
        let screen = ratatui::try_init().map_err(|error| {
            // The initialization may have succeeded partly.
            let _result = ratatui::try_restore();
            failed(error)
        })?;
        let (sender, inputs) = unbounded_channel();
        let stop = Arc::new(AtomicBool::new(false));
        let mut this = Self { screen, inputs, stop: Arc::clone(&stop), reader: None };
        // Some terminals have no alternate screen, so the screen may not be empty.
        execute!(io::stdout(), Clear(ClearType::All)).map_err(failed)?;
        let read = move || {
            while !stop.load(Ordering::Acquire) {
                // Fails if the terminal is gone. Returning closes the channel, which the receiving task notices.
                let Ok(has_event) = event::poll(POLL_INTERVAL) else { return };
                if has_event
                    && event::read()
                        .is_ok_and(|event| input(&event).is_some_and(|input| sender.send(input).is_err()))
                {
                    return;
                }
            }
        };
        let reader = std::thread::Builder::new().name("keys".to_owned()).spawn(read);
        this.reader = Some(reader.map_err(failed)?);
        Ok(this)
    }

    /// Draws a screen.
    pub(crate) fn show(&mut self, draw: impl FnOnce(&mut Frame)) -> Result<(), Failure> {
        let shown = self.screen.draw(draw).map(drop);
        shown.map_err(|error| Failure::Failed(format!("the terminal was closed: {error}")))
    }

    /// The next input event; `None` if the terminal is gone.
    pub(crate) async fn next(&mut self) -> Option<Input> {
        self.inputs.recv().await
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        // Wait for the thread, so that it takes no input from the next program. The wait is limited, because the thread
        // may hang if the terminal is gone.
        let deadline = Instant::now() + 3 * POLL_INTERVAL;
        while self.reader.as_ref().is_some_and(|reader| !reader.is_finished()) && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL / 20);
        }
        // Fails only if the terminal is gone, which then needs no restoring.
        let _result = ratatui::try_restore();
    }
}

fn input(event: &Event) -> Option<Input> {
    match event {
        Event::Key(key) if key.kind == KeyEventKind::Release => None,
        Event::Key(key) if key.modifiers.contains(KeyModifiers::CONTROL) => {
            (key.code == KeyCode::Char('c')).then_some(Input::Interrupt)
        }
        Event::Key(key) => Some(Input::Key(key.code)),
        Event::Resize(..) => Some(Input::Resized),
        _ => None,
    }
}
