//! Draws the view: a header, a table, a line at the bottom, and a dialog above them.

use std::time::Instant;

use fencelock::Inspection;
use ratatui::Frame;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::Stylize;
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Clear, Padding, Paragraph, Wrap};

use super::cells::{fit, left, width};
use super::keys::KEYS;
use super::tables;
use super::view::{Dialog, View};
use crate::duration;
use crate::output::escape_controls;
use crate::wording::{self, CHANGED, FOR, LONGEST, RELEASE_QUESTION, WAIT};

/// What the columns mean, for the help.
const COLUMNS: [(&str, &str); 4] = [
    (FOR, "how long the holder has held the lock"),
    (WAIT, "how many wait"),
    (LONGEST, "how long the first of them has waited"),
    (CHANGED, "3/10: three of the last ten looks found a new holder"),
];

pub(super) fn draw(frame: &mut Frame<'_>, view: &mut View) {
    let area = frame.area();
    let cells = usize::from(area.width);
    // In a short terminal, the table gets the space instead of the header.
    let notes = u16::try_from(view.notes.len()).unwrap_or(u16::MAX).min(area.height / 4);
    let header = if area.height < 8 { 1 } else { 3 + notes };
    let [above, middle, below] = Layout::vertical([Length(header), Fill(1), Length(1)]).areas(area);
    let mut head = vec![title(view, cells), totals(view)];
    head.extend(view.notes.iter().map(|note| fit(note, cells).yellow().bold().into()));
    frame.render_widget(Paragraph::new(head), above);
    let lines = usize::from(middle.height);
    view.scroll(lines.saturating_sub(1));
    let table = match view.details {
        Some(_) => tables::details(view, cells, lines),
        None => tables::list(view, cells),
    };
    frame.render_widget(Paragraph::new(table), middle);
    frame.render_widget(bottom(view, cells), below);
    if let Some(failure) = view.failure() {
        draw_failure(frame, middle, failure);
    }
    match &view.dialog {
        Some(Dialog::Help) => draw_box(frame, help()),
        Some(Dialog::Release(shown)) => draw_box(frame, question(shown, cells.saturating_sub(4))),
        Some(Dialog::Filter) | None => {}
    }
}

/// Returns the title line: the server, and the age of the data. The server's name is cut first.
fn title(view: &View, cells: usize) -> Line<'static> {
    let ago = |at: Instant| match at.elapsed() {
        age if age.as_secs() < 2 => "just now".to_owned(),
        age => format!("{} ago", duration::format_duration(age)),
    };
    let shown = view.details.and(view.selected()).map(|tracked| tracked.snapshot.at);
    let oldest = view.on_screen().map(|tracked| tracked.snapshot.at).min();
    let age = match (view.listed.map(ago), shown.or(oldest).map(ago)) {
        (None, _) if view.failure().is_some() => "no answer".red().bold(),
        (None, _) => "looking …".into(),
        (Some(all), these) if view.failure().is_some() => {
            format!("no answer; seen {}", these.unwrap_or(all)).red().bold()
        }
        (Some(all), Some(these)) if these != all => format!("seen {these}, all locks {all}").into(),
        (Some(all), _) => format!("seen {all}").into(),
    };
    let server = left(&escape_controls(&view.server), cells.saturating_sub(age.width() + 1));
    Line::from(vec![server.bold(), " ".into(), age])
}

fn totals(view: &View) -> Line<'static> {
    if view.listed.is_none() {
        return Line::default();
    }
    let (totals, options) = (view.totals, &view.options);
    let mut parts = vec![format!("{} held", totals.held), wording::wait(totals.waiters)];
    parts.extend(
        totals.longest_wait.map(|time| format!("longest {}", duration::format_duration(time))),
    );
    if totals.in_use >= options.limit {
        parts.push(format!("only the first {} (--limit)", options.limit));
    }
    if options.pattern != "*" {
        parts.push(format!("pattern {}", escape_controls(&options.pattern)));
    }
    if !view.filter.is_empty() {
        parts.push(format!("{} with \"{}\"", view.row_count(), escape_controls(&view.filter)));
    }
    parts.join(" · ").into()
}

fn bottom(view: &View, cells: usize) -> Line<'static> {
    if let Some(Dialog::Filter) = view.dialog {
        let filter = fit(&escape_controls(&view.filter), cells.saturating_sub(9));
        return Line::from(vec!["filter: ".bold(), filter.into(), " ".reversed()]);
    }
    if let Some(message) = &view.message {
        return escape_controls(message).into_owned().yellow().bold().into();
    }
    let keys: &[_] = match view.details {
        Some(_) => &[("Esc", "back"), ("f", "free"), ("↑↓", "scroll")],
        None => {
            &[("↑↓", "select"), ("Enter", "show"), ("f", "free"), ("s", "sort"), ("/", "filter")]
        }
    };
    let mut used = 0;
    let all = [("q", "quit"), ("?", "help")].iter().chain(keys).take_while(|(key, what)| {
        used += width(key) + width(what) + 3;
        used <= cells + 2
    });
    all.flat_map(|&(key, what)| [key.cyan().bold(), Span::from(format!(" {what}  "))]).collect()
}

/// Shows the error at the bottom of the table, covering at most half of it.
fn draw_failure(frame: &mut Frame<'_>, table: Rect, failure: &str) {
    let text = escape_controls(failure);
    let lines = width(&text) / usize::from(table.width.max(1)) + 2;
    let lines = u16::try_from(lines).unwrap_or(u16::MAX).min(table.height / 2);
    let [_, area] = Layout::vertical([Fill(1), Length(lines)]).areas(table);
    frame.render_widget(Clear, area);
    frame.render_widget(Paragraph::new(text).red().wrap(Wrap { trim: true }), area);
}

fn help() -> Vec<Line<'static>> {
    let line =
        |(name, what): (&str, &'static str)| Line::from(vec![left(name, 9).bold(), what.into()]);
    KEYS.map(line).into_iter().chain([Line::default()]).chain(COLUMNS.map(line)).collect()
}

/// Returns the confirmation dialog. The most important lines come first, for short terminals.
fn question(shown: &Inspection, cells: usize) -> Vec<Line<'static>> {
    let mut lines = vec![
        fit(&format!("{RELEASE_QUESTION} [y/N]"), cells).red().bold().into(),
        fit(&escape_controls(&shown.name), cells).bold().into(),
    ];
    if let [first, others @ ..] = &shown.holders[..] {
        let description = wording::describe_holder(first);
        let holder =
            [description, wording::describe_hold(first)].into_iter().find(|it| width(it) <= cells);
        lines.push(holder.unwrap_or_else(|| fit(&wording::holder_name(first), cells)).into());
        lines.extend((!others.is_empty()).then(|| wording::and_more(others.len() as u64).into()));
    }
    lines.extend([Line::default(), "The holder's work may go on.".into()]);
    lines
}

/// Shows lines in the middle of the screen, in a frame if there is room for one.
fn draw_box(frame: &mut Frame<'_>, lines: Vec<Line<'_>>) {
    let size = |count: usize| u16::try_from(count).unwrap_or(u16::MAX);
    let wide = size(lines.iter().map(Line::width).max().unwrap_or(0) + 4);
    let high = size(lines.len() + 2);
    let (mut area, mut text) = (frame.area(), Paragraph::new(lines));
    if high <= area.height {
        // Clear whole lines: a wide character that the border cuts in two would hide the border.
        area = area.centered_vertically(Length(high));
        frame.render_widget(Clear, area);
        area = area.centered_horizontally(Length(wide));
        text = text.block(Block::bordered().padding(Padding::horizontal(1)));
    }
    frame.render_widget(Clear, area);
    frame.render_widget(text, area);
}
