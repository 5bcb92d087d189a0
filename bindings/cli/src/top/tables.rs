//! The lines of the list of locks, and of one lock's holders and waiters.

use ratatui::style::Stylize;
use ratatui::text::Line;

use super::cells::{fit, left, right, width};
use super::locks::{SortOrder, TrackedLock};
use super::view::View;
use crate::output::escape_controls;
use crate::wording::{
    self, CHANGED, FENCE, FOR, HOLDER, LONGEST, NAME, NOBODY_HOLDS, REMAINING, WAIT, WAITER,
};

/// A column of numbers.
struct Column {
    heading: &'static str,
    order: Option<SortOrder>,
    cells: usize,
    /// The minimum terminal width at which the column is shown.
    min_width: usize,
}

const fn column(
    heading: &'static str,
    order: Option<SortOrder>,
    cells: usize,
    min_width: usize,
) -> Column {
    Column { heading, order, cells, min_width }
}

/// The columns after a lock's name and holder.
const LOCK_COLUMNS: [Column; 5] = [
    column(FOR, Some(SortOrder::For), 9, 32),
    column(FENCE, None, 18, 110),
    column(WAIT, Some(SortOrder::Wait), 7, 0),
    column(LONGEST, Some(SortOrder::Longest), 10, 40),
    column(CHANGED, Some(SortOrder::Changed), 10, 76),
];
/// The columns after a holder or a waiter.
const CLIENT_COLUMNS: [Column; 3] =
    [column(FOR, None, 9, 0), column(REMAINING, None, 11, 36), column(FENCE, None, 18, 54)];
/// The minimum terminal width at which the holder column is shown.
const HOLDER_MIN_WIDTH: usize = 56;

/// Formats the columns that fit into a terminal that is `cells` wide.
fn numbers(columns: &[Column], texts: &[String], cells: usize) -> String {
    let shown = columns.iter().zip(texts).filter(|(column, _)| cells >= column.min_width);
    shown.map(|(column, text)| right(text, column.cells)).collect()
}

/// The headings, and the locks that are on the screen.
pub(super) fn list(view: &View, cells: usize) -> Vec<Line<'static>> {
    let marked = |heading: &str, order| {
        format!("{}{heading}", if order == Some(view.options.order) { "▼" } else { "" })
    };
    let headings = LOCK_COLUMNS.map(|column| marked(column.heading, column.order));
    let room = cells.saturating_sub(width(&numbers(&LOCK_COLUMNS, &headings, cells)));
    let for_holder = if cells >= HOLDER_MIN_WIDTH { room * 9 / 20 } else { 0 };
    let line = |name: &str, holder: &str, texts: &[String]| {
        let name = left(name, (room - for_holder).saturating_sub(2));
        format!("{name}  {}{}", left(holder, for_holder), numbers(&LOCK_COLUMNS, texts, cells))
    };
    let selected = view.selected().map(|tracked| &tracked.lock().name);
    let row = |tracked: &TrackedLock| {
        let [name, holder, held, fence, waiters] =
            wording::row(tracked.lock(), tracked.keeper.as_ref());
        let changes = match tracked.changes() {
            (0, _) => String::new(),
            (changes, snapshots) => format!("{changes}/{snapshots}"),
        };
        let holder = if holder.is_empty() { "nobody" } else { &holder };
        let texts = [held, fence, waiters, wording::time(tracked.longest_wait()), changes];
        let line = Line::from(line(&name, holder, &texts));
        match tracked.lock() {
            lock if selected == Some(&lock.name) => line.reversed(),
            lock if lock.waiters > 0 => line.yellow(),
            _ => line,
        }
    };
    let mut lines = vec![heading(line(&marked(NAME, Some(SortOrder::Name)), HOLDER, &headings))];
    lines.extend(view.on_screen().map(row));
    if view.row_count() == 0 && view.listed.is_some() {
        let is_all = view.filter.is_empty() && view.options.pattern == "*";
        lines.push(
            format!("no {}lock is held or waited for", if is_all { "" } else { "such " }).into(),
        );
    }
    lines
}

fn heading(text: String) -> Line<'static> {
    Line::from(text).black().on_cyan()
}

/// Returns the selected lock's name, and its holders and waiters, scrolled for `height` lines.
pub(super) fn details(view: &mut View, cells: usize, height: usize) -> Vec<Line<'static>> {
    let Some(tracked) = view.selected() else { return Vec::new() };
    let name = Line::from(fit(&escape_controls(&tracked.lock().name), cells)).bold();
    let lines = clients(tracked, cells);
    let scrolled = view.details.unwrap_or(0).min((lines.len() + 1).saturating_sub(height));
    view.details = Some(scrolled);
    [name].into_iter().chain(lines.into_iter().skip(scrolled)).collect()
}

fn clients(tracked: &TrackedLock, cells: usize) -> Vec<Line<'static>> {
    let headings = CLIENT_COLUMNS.map(|column| column.heading.to_owned());
    let room = cells.saturating_sub(width(&numbers(&CLIENT_COLUMNS, &headings, cells)));
    let line = |who: &str, texts: &[String]| {
        left(&(left(who, room) + &numbers(&CLIENT_COLUMNS, texts, cells)), cells)
    };
    let (lock, queue) = (tracked.lock(), tracked.queue());
    let mut lines = vec![heading(line(HOLDER, &headings))];
    lines.extend(lock.holders.is_empty().then(|| NOBODY_HOLDS.into()));
    for holder in &lock.holders {
        let texts =
            [wording::time(holder.held), wording::time(holder.remaining), wording::fence(holder)];
        lines.push(line(&wording::holder_name(holder), &texts).into());
    }
    lines.extend(wording::describe_unlisted_holders(&lock.holders).map(Line::from));
    lines
        .extend(tracked.keeper.iter().map(|keeper| fit(&keeper.describe_blocking(), cells).into()));
    if lock.waiters > 0 {
        lines.extend([Line::default(), heading(line(WAITER, &headings[..1]))]);
    }
    for (place, waiter) in (1..).zip(queue) {
        let who = format!("{place:>2}. {}", wording::waiter_name(waiter));
        lines.push(line(&who, &[wording::time(waiter.waited)]).into());
    }
    let others = lock.waiters.saturating_sub(queue.len() as u64);
    lines.extend((others > 0).then(|| wording::and_more(others).into()));
    lines
}
