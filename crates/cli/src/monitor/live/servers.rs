//! The table of servers. On a narrow terminal, the least important columns are left out.

use std::collections::BTreeMap;

use raftmap_node::survey::{ClusterView, MemberView};
use ratatui::Frame;
use ratatui::layout::{Constraint, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::widgets::{Cell, Row, Table};

use super::format::{framed, grouped, micros};
use crate::client::explain;
use crate::monitor::status;

/// The minimum width of the notes, and their maximum number of lines.
const NOTE_COLUMNS: u16 = 24;
const NOTE_LINES: usize = 3;

/// The columns before the notes, with their widths.
const COLUMNS: [(&str, u16); 11] = [
    ("", 1),
    ("ID", 3),
    ("ROLE", 16),
    ("TERM", 5),
    ("LOG", 10),
    ("COMMIT", 10),
    ("APPLIED", 10),
    ("LAG", 6),
    ("SYNC P99", 9),
    ("MEMORY", 8),
    ("UP", 6),
];

/// Columns to leave out on a narrow terminal, in this order.
const OPTIONAL_COLUMNS: [&str; 8] = ["APPLIED", "COMMIT", "MEMORY", "LOG", "UP", "TERM", "SYNC P99", "LAG"];

/// The contents of the table.
pub(super) struct Servers<'a> {
    pub(super) view: &'a ClusterView,
    pub(super) selected: Option<u64>,
    pub(super) last_action: &'a BTreeMap<u64, &'static str>,
}

impl Servers<'_> {
    /// The height of the table in a terminal of this width.
    pub(super) fn height(&self, width: u16) -> u16 {
        let (_, room) = layout(width);
        let rows = self.view.members.iter().map(|member| self.notes(member, room).len().max(1));
        u16::try_from(rows.sum::<usize>().max(1) + 3).unwrap_or(u16::MAX)
    }

    pub(super) fn draw(&self, frame: &mut Frame, area: Rect) {
        let (columns, room) = layout(area.width);
        let head = columns.iter().map(|column| COLUMNS[*column].0).chain([""]);
        let widths = columns.iter().map(|column| Constraint::Length(COLUMNS[*column].1));
        let rows = self.view.members.iter().map(|member| self.row(member, &columns, room));
        let table = Table::new(rows, widths.chain([Constraint::Fill(1)]))
            .header(Row::new(head).style(Style::new().add_modifier(Modifier::DIM)))
            .block(framed(" servers "));
        frame.render_widget(table, area);
    }

    fn notes(&self, member: &MemberView, room: usize) -> Vec<String> {
        let text = match (&member.own, self.last_action.get(&member.id.0)) {
            (Some(_), Some(action)) => (*action).to_owned(),
            // Leave out the address in brackets: it is the known address of the server.
            (None, _) => member
                .silence
                .as_deref()
                .unwrap_or_default()
                .split(" (")
                .next()
                .unwrap_or_default()
                .to_owned(),
            _ => status::notes(member, self.view).join("; "),
        };
        let mut lines = Vec::from_iter(textwrap::wrap(&text, room).into_iter().map(String::from));
        if lines.len() > NOTE_LINES {
            lines.truncate(NOTE_LINES);
            lines[NOTE_LINES - 1].push_str(" …");
        }
        lines
    }

    fn row(&self, member: &MemberView, columns: &[usize], room: usize) -> Row<'static> {
        let last_action = self.last_action.get(&member.id.0).copied();
        let is_selected = self.selected == Some(member.id.0);
        let number = |number: Option<u64>| number.map_or_else(|| "–".to_owned(), grouped);
        let own = member.own.as_ref();
        let leads = self.view.leader == Some(member.id);
        let (sign, role, colour) = match own {
            None => ("✖", last_action.unwrap_or("no answer"), Color::Red),
            Some(_) if leads => ("●", "leader", Color::Green),
            Some(own) => ("○", explain::role(own), Color::Cyan),
        };
        let lag = self.view.apply_lag(member).or(member.lag());
        let texts = [
            if is_selected { "▶".to_owned() } else { String::new() },
            member.id.to_string(),
            format!("{sign} {role}"),
            number(own.map(|own| own.term)),
            number(member.last_log_index()),
            number(own.map(|own| own.commit_index)),
            number(own.map(|own| own.applied_index)),
            number(lag),
            own.filter(|own| own.log_write_p99_us > 0)
                .map_or_else(|| "–".to_owned(), |own| micros(own.log_write_p99_us)),
            own.filter(|own| own.memory_bytes > 0)
                .map_or_else(|| "–".to_owned(), |own| format!("{} MiB", own.memory_bytes >> 20)),
            own.map_or_else(|| "–".to_owned(), |own| explain::uptime(own.uptime_ms)),
        ];
        let cells = columns.iter().map(|column| {
            let is_role = COLUMNS[*column].0 == "ROLE";
            let style = Style::new().fg(colour).add_modifier(Modifier::BOLD);
            Cell::new(texts[*column].clone()).style(if is_role { style } else { Style::new() })
        });
        let notes = self.notes(member, room);
        let height = u16::try_from(notes.len().max(1)).unwrap_or(1);
        let notes_cell = Cell::new(notes.join("\n")).style(Style::new().fg(Color::Yellow));
        let style = if is_selected { Style::new().add_modifier(Modifier::BOLD) } else { Style::new() };
        Row::new(cells.chain([notes_cell]).collect::<Vec<_>>()).height(height).style(style)
    }
}

/// The columns for this width, and the remaining width for the notes.
fn layout(width: u16) -> (Vec<usize>, usize) {
    let inside = width.saturating_sub(2);
    let mut columns: Vec<usize> = (0..COLUMNS.len()).collect();
    let taken = |columns: &[usize]| columns.iter().map(|column| COLUMNS[*column].1 + 1).sum::<u16>();
    for optional in OPTIONAL_COLUMNS {
        if taken(&columns) + NOTE_COLUMNS <= inside {
            break;
        }
        columns.retain(|column| COLUMNS[*column].0 != optional);
    }
    let room = inside.saturating_sub(taken(&columns)).max(1);
    (columns, room.into())
}
