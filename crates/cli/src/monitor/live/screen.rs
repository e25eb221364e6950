//! Draws a screen with servers, request rates, latency and events.
//!
//! Uses only the 16 colours of the terminal, so that the user's theme applies. No information depends on colour alone.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ratatui::Frame;
use ratatui::layout::{Alignment, Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Clear, Paragraph, Sparkline};

use super::format::{framed, grouped, micros};
use super::history::{Event, History, Kind};
use super::servers::Servers;
use crate::client::explain;

/// The columns that the title of a rate needs, including its frame.
const RATE_COLUMNS: usize = 20;

/// The contents of a screen.
pub(crate) struct Screen<'a> {
    pub(crate) title: &'a str,
    pub(crate) age: Duration,
    /// What the cluster stores.
    pub(crate) summary: Option<String>,
    pub(crate) history: &'a History,
    /// The server that keyboard commands apply to.
    pub(crate) selected: Option<u64>,
    /// The last action on each server, in a word.
    pub(crate) last_action: &'a BTreeMap<u64, &'static str>,
    pub(crate) write_counts: Option<WriteCounts>,
    pub(crate) latency: Option<Latency<'a>>,
    /// The available keys and their actions.
    pub(crate) keys: &'a [(&'a str, &'a str)],
    pub(crate) overlay: Option<Overlay<'a>>,
}

/// The results of the demo's writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WriteCounts {
    pub(crate) acked: u64,
    pub(crate) verified: u64,
    pub(crate) lost: u64,
}

/// The latency of writes, as measured by the client.
pub(crate) struct Latency<'a> {
    /// Percentiles of the last second, in microseconds.
    pub(crate) p50_us: u64,
    pub(crate) p99_us: u64,
    /// The longest time without an acknowledged write.
    pub(crate) longest_gap: Duration,
    /// The p99 of each second, the latest one last.
    pub(crate) p99s: &'a VecDeque<u64>,
}

/// A window in front of the rest.
pub(crate) struct Overlay<'a> {
    pub(crate) title: String,
    pub(crate) lines: Vec<String>,
    /// How many lines the text is scrolled up from its end. Drawing limits this to the length of the text.
    pub(crate) scrolled_up: &'a Cell<usize>,
    pub(crate) hint: &'a str,
}

impl Screen<'_> {
    pub(crate) fn draw(&self, frame: &mut Frame) {
        let width = frame.area().width;
        let servers =
            Servers { view: self.history.view(), selected: self.selected, last_action: self.last_action };
        let (title, write_counts) = (self.title_line(), self.write_counts.map(WriteCounts::line));
        let is_wide = write_counts
            .as_ref()
            .is_none_or(|write_counts| title.width() + write_counts.width() < width.into());
        let [head, table, graphs, events, foot] = Layout::vertical([
            Constraint::Length(if is_wide { 1 } else { 2 }),
            Constraint::Length(servers.height(width)),
            Constraint::Length(6),
            Constraint::Min(3),
            Constraint::Length(1),
        ])
        .areas(frame.area());
        frame.render_widget(title, head);
        if let Some(write_counts) = write_counts {
            let below =
                Rect { y: head.y + head.height.saturating_sub(1), height: head.height.min(1), ..head };
            frame.render_widget(write_counts.alignment(Alignment::Right), below);
        }
        servers.draw(frame, table);
        self.draw_graphs(frame, graphs);
        self.draw_events(frame, events);
        frame.render_widget(keys(self.keys), foot);
        if let Some(overlay) = &self.overlay {
            overlay.draw(frame);
        }
    }

    fn title_line(&self) -> Line<'_> {
        let view = self.history.view();
        let leads = match view.leader {
            Some(leader) => format!("server {leader} leads in term {}", view.leader_term()),
            None => explain::without_leader(view),
        };
        let age = explain::uptime(u64::try_from(self.age.as_millis()).unwrap_or(u64::MAX));
        Line::from(vec![
            Span::styled(
                format!(" {} ", self.title),
                Style::new().add_modifier(Modifier::REVERSED | Modifier::BOLD),
            ),
            Span::raw(format!("  {leads} · {age}")),
            Span::raw(self.summary.as_ref().map_or_else(String::new, |summary| format!(" · {summary}"))),
        ])
    }

    fn draw_graphs(&self, frame: &mut Frame, area: Rect) {
        let latest = |rates: &VecDeque<u64>| rates.back().copied().unwrap_or_default();
        let writes = format!(" {} writes/s ", grouped(latest(&self.history.writes)));
        let reads = format!(" {} reads/s ", grouped(latest(&self.history.reads)));
        let mut graphs =
            vec![(writes, &self.history.writes, Color::Green), (reads, &self.history.reads, Color::Blue)];
        let mut widths = vec![Constraint::Fill(1); 2];
        if let Some(latency) = &self.latency {
            // The rates only need room for their titles. On a narrow terminal, the latencies get the rest.
            let title = latency.title(usize::from(area.width).saturating_sub(2 * RATE_COLUMNS + 2));
            let rates = (3 * usize::from(area.width) / 11)
                .min(usize::from(area.width).saturating_sub(title.chars().count() + 2) / 2);
            widths = vec![Constraint::Length(u16::try_from(rates).unwrap_or(u16::MAX)); 2];
            widths.push(Constraint::Fill(1));
            graphs.push((title, latency.p99s, Color::Magenta));
        }
        let areas = Layout::horizontal(widths).split(area);
        for ((title, data, colour), area) in graphs.into_iter().zip(areas.iter()) {
            let block = framed(title);
            let inner = block.inner(*area);
            frame.render_widget(block, *area);
            let shown = data.len().saturating_sub(usize::from(inner.width));
            let line = Sparkline::default().data(data.iter().skip(shown)).style(Style::new().fg(colour));
            frame.render_widget(line, inner);
        }
    }

    fn draw_events(&self, frame: &mut Frame, area: Rect) {
        let block = framed(" events ");
        let room = usize::from(block.inner(area).height);
        let width = usize::from(block.inner(area).width);
        // If not all events fit, the latest ones are shown.
        let mut lines: Vec<Line> =
            self.history.events.iter().rev().flat_map(|it| event(it, width)).take(room).collect();
        lines.reverse();
        frame.render_widget(Paragraph::new(lines).block(block), area);
    }
}

impl Latency<'_> {
    /// The longest title that fits.
    fn title(&self, room: usize) -> String {
        let gap = micros(u64::try_from(self.longest_gap.as_micros()).unwrap_or(u64::MAX));
        let (p50, p99) = (micros(self.p50_us), micros(self.p99_us));
        let titles = [
            format!(" write latency: p50 {p50} · p99 {p99} · longest gap {gap} "),
            format!(" p50 {p50} · p99 {p99} · longest gap {gap} "),
            format!(" p99 {p99} · longest gap {gap} "),
        ];
        let last = format!(" p99 {p99} · gap {gap} ");
        titles.into_iter().find(|title| title.chars().count() <= room).unwrap_or(last)
    }
}

impl WriteCounts {
    fn line(self) -> Line<'static> {
        let bold = Style::new().add_modifier(Modifier::BOLD);
        let lost = match self.lost {
            0 => bold.fg(Color::Green),
            _ => bold.fg(Color::Red).add_modifier(Modifier::REVERSED),
        };
        Line::from(vec![
            Span::styled(format!("acked {}", grouped(self.acked)), bold),
            Span::raw(" · "),
            Span::styled(format!("verified {}", grouped(self.verified)), bold),
            Span::raw(" · "),
            Span::styled(format!("LOST {} ", grouped(self.lost)), lost),
        ])
    }
}

impl Overlay<'_> {
    fn draw(&self, frame: &mut Frame) {
        let whole = frame.area();
        let longest = self.lines.iter().map(|line| line.chars().count()).max().unwrap_or_default();
        let width =
            u16::try_from(longest + 4).unwrap_or(u16::MAX).clamp(40, whole.width.saturating_sub(4).max(40));
        let inner = usize::from(width.saturating_sub(4)).max(1);
        let rows: Vec<String> =
            self.lines.iter().flat_map(|line| textwrap::wrap(line, inner)).map(String::from).collect();
        let height = u16::try_from(rows.len() + 2).unwrap_or(u16::MAX).min(whole.height.saturating_sub(2));
        let area = whole.centered(Constraint::Length(width), Constraint::Length(height));
        let block = framed(format!(" {} ", self.title))
            .title_bottom(Line::from(format!(" {} ", self.hint)).right_aligned());
        let room = usize::from(block.inner(area).height).min(rows.len());
        self.scrolled_up.set(self.scrolled_up.get().min(rows.len() - room));
        let end = rows.len() - self.scrolled_up.get();
        let lines: Vec<Line> =
            rows[end - room..end].iter().map(|line| Line::from(format!(" {line}"))).collect();
        frame.render_widget(Clear, area);
        frame.render_widget(Paragraph::new(lines).block(block), area);
    }
}

/// An event in wrapped lines, the last line first.
fn event(event: &Event, width: usize) -> Vec<Line<'static>> {
    let (sign, colour) = match event.kind {
        Kind::Good => ("+", Color::Green),
        Kind::Done => ("·", Color::Yellow),
        Kind::Bad => ("!", Color::Red),
    };
    let time = format!(" {:8.2} s  ", event.at.as_secs_f64());
    let indent = " ".repeat(time.len() + 2);
    let texts = Vec::from_iter(
        textwrap::wrap(&event.text, width.saturating_sub(indent.len())).into_iter().map(String::from),
    );
    let line = |(index, text): (usize, String)| match index {
        0 => Line::from(vec![
            Span::styled(time.clone(), Style::new().add_modifier(Modifier::DIM)),
            Span::styled(format!("{sign} "), Style::new().fg(colour).add_modifier(Modifier::BOLD)),
            Span::raw(text),
        ]),
        _ => Line::from(format!("{indent}{text}")),
    };
    texts.into_iter().enumerate().map(line).rev().collect()
}

fn keys<'a>(keys: &'a [(&'a str, &'a str)]) -> Line<'a> {
    let key = Style::new().add_modifier(Modifier::REVERSED);
    let spans =
        keys.iter().flat_map(|(name, action)| [Span::styled(*name, key), Span::raw(format!(" {action}  "))]);
    Line::from(spans.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use raftmap_client::MemberStatus;
    use raftmap_node::survey::{ClusterView, MemberView};
    use raftmap_proto::v1::member_status::State;
    use raftmap_raft::NodeId;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;

    fn history() -> History {
        let began = Instant::now();
        let mut history = History::new(began);
        let member = |id, state: State| MemberView {
            own: Some(MemberStatus {
                id,
                state: state.into(),
                term: 7,
                last_log_index: 12_345,
                memory_bytes: 34 << 20,
                log_write_p99_us: 1_234,
                ..MemberStatus::default()
            }),
            ..MemberView::unknown(NodeId(id), format!("h{id}:1"))
        };
        let mut members =
            vec![member(1, State::LEADER), member(2, State::FOLLOWER), member(3, State::FOLLOWER)];
        members[2].own = None;
        members[2].silence = Some("connect: Connection refused (os error 111) (server h3:1)".to_owned());
        history.update(began, ClusterView { leader: Some(NodeId(1)), term: 7, members, silent: Vec::new() });
        history.note(began, Kind::Done, "server 3 is stalled (disk)".to_owned());
        let long = "server 1 leads in term 7, after the server that led before it, with the votes of 1, 2";
        history.note(began, Kind::Good, long.to_owned());
        history
    }

    fn drawn(width: u16, height: u16, overlay: Option<Overlay<'_>>) -> String {
        let history = history();
        let (last_action, p99s) = (BTreeMap::from([(3, "stalled (disk)")]), VecDeque::from([1, 2, 3]));
        let screen = Screen {
            summary: None,
            title: "raftmap demo",
            age: Duration::from_secs(61),
            history: &history,
            selected: Some(2),
            last_action: &last_action,
            write_counts: Some(WriteCounts { acked: 1_234_567, verified: 1_234_000, lost: 0 }),
            latency: Some(Latency {
                p50_us: 800,
                p99_us: 4_100,
                longest_gap: Duration::from_millis(23),
                p99s: &p99s,
            }),
            keys: &crate::demo::KEYS,
            overlay,
        };
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| screen.draw(frame)).unwrap();
        terminal.backend().to_string()
    }

    #[test]
    fn all_important_values_are_visible() {
        let text = drawn(140, 30, None);
        for part in [
            "raftmap demo",
            "server 1 leads in term 7 · 1m01s",
            "acked 1,234,567 · verified 1,234,000 · LOST 0",
            "● leader",
            "▶ 2   ○ follower",
            "12,345",
            "1.2 ms",
            "34 MiB",
            "✖ stalled (disk)",
            "connect: Connection refused",
            "write latency: p50 800 µs · p99 4.1 ms · longest gap 23 ms",
            "server 3 is stalled (disk)",
            "k kill",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    /// 80 by 24 is the default size of most terminals.
    #[test]
    fn nothing_important_is_cut_off_in_a_small_window() {
        let text = drawn(80, 24, None);
        for part in [
            "raftmap demo",
            "server 1 leads in term 7 · 1m01s",
            "acked 1,234,567 · verified 1,234,000 · LOST 0",
            "● leader",
            "▶ 2   ○ follower",
            "✖ stalled (disk)",
            "connect: Connection",
            "refused",
            "0 writes/s",
            "0 reads/s",
            "p99 4.1 ms · longest gap 23 ms",
            "with the votes of 1, 2",
            "k kill",
            "q quit",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!text.contains('…'), "{text}");
    }

    #[test]
    fn very_small_terminals_do_not_cause_a_panic() {
        for (width, height) in [(80, 24), (40, 10), (10, 3), (1, 1)] {
            drawn(width, height, None);
            let lines = (0..50).map(|n| format!("line {n}")).collect();
            drawn(
                width,
                height,
                Some(Overlay {
                    title: "log".to_owned(),
                    lines,
                    scrolled_up: &Cell::new(3),
                    hint: "esc: close",
                }),
            );
        }
    }

    #[test]
    fn an_overlay_can_be_scrolled_up_from_its_end() {
        let overlay = |scrolled_up: &Cell<usize>| {
            let lines = (0..50).map(|n| format!("line {n}.")).collect();
            drawn(
                100,
                20,
                Some(Overlay { title: "log of server 2".to_owned(), lines, scrolled_up, hint: "esc: close" }),
            )
        };
        let text = overlay(&Cell::new(0));
        assert!(
            text.contains("log of server 2") && text.contains("line 49.") && !text.contains("line 3."),
            "{text}"
        );
        let scrolled_up = Cell::new(1000);
        let text = overlay(&scrolled_up);
        assert!(text.contains("line 0.") && !text.contains("line 49."), "{text}");
        assert!(scrolled_up.get() < 50, "drawing must limit the scroll position: {}", scrolled_up.get());
    }

    #[test]
    fn numbers_are_easy_to_read() {
        assert_eq!([0, 999, 1000, 1_234_567].map(grouped), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!([5, 1_500, 15_000, 12_000_000].map(micros), ["5 µs", "1.5 ms", "15 ms", "12 s"]);
    }
}
