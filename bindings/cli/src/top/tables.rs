//! The lines of the list of locks, and of one lock's holders and waiters.

use ratatui::style::Stylize;
use ratatui::text::Line;

use super::cells::{fit, left, right, width};
use super::locks::{Known, Order};
use super::view::View;
use crate::output::visible;
use crate::words::{
    self, CHANGED, FENCE, FOR, HOLDER, LONGEST, NAME, NOBODY_HOLDS, REMAINING, WAIT, WAITER,
};

/// A column of numbers.
struct Column {
    heading: &'static str,
    order: Option<Order>,
    cells: usize,
    /// A narrower terminal does without it.
    from: usize,
}

const fn column(heading: &'static str, order: Option<Order>, cells: usize, from: usize) -> Column {
    Column { heading, order, cells, from }
}

/// The columns behind a lock's name and holder.
const OF_LOCKS: [Column; 5] = [
    column(FOR, Some(Order::For), 9, 32),
    column(FENCE, None, 18, 110),
    column(WAIT, Some(Order::Wait), 7, 0),
    column(LONGEST, Some(Order::Longest), 10, 40),
    column(CHANGED, Some(Order::Changed), 10, 76),
];
/// The columns behind a holder or a waiter.
const OF_CLIENTS: [Column; 3] =
    [column(FOR, None, 9, 0), column(REMAINING, None, 11, 36), column(FENCE, None, 18, 54)];
/// A narrower terminal has no column of holders.
const HOLDERS_FROM: usize = 56;

/// The texts of those columns that a terminal of so many cells has.
fn numbers(columns: &[Column], texts: &[String], cells: usize) -> String {
    let shown = columns.iter().zip(texts).filter(|(column, _)| cells >= column.from);
    shown.map(|(column, text)| right(text, column.cells)).collect()
}

/// The headings, and the locks that are on the screen.
pub(super) fn list(view: &View, cells: usize) -> Vec<Line<'static>> {
    let marked = |heading: &str, order| {
        format!("{}{heading}", if order == Some(view.subject.order) { "▼" } else { "" })
    };
    let headings = OF_LOCKS.map(|column| marked(column.heading, column.order));
    let room = cells.saturating_sub(width(&numbers(&OF_LOCKS, &headings, cells)));
    let for_holder = if cells >= HOLDERS_FROM { room * 9 / 20 } else { 0 };
    let line = |name: &str, holder: &str, texts: &[String]| {
        let name = left(name, (room - for_holder).saturating_sub(2));
        format!("{name}  {}{}", left(holder, for_holder), numbers(&OF_LOCKS, texts, cells))
    };
    let selected = view.selected().map(|known| &known.lock().name);
    let row = |known: &Known| {
        let [name, holder, held, fence, waiters] = words::row(known.lock(), known.keeper.as_ref());
        let changes = match known.changes() {
            (0, _) => String::new(),
            (changes, looks) => format!("{changes}/{looks}"),
        };
        let holder = if holder.is_empty() { "nobody" } else { &holder };
        let texts = [held, fence, waiters, words::time(known.longest_wait()), changes];
        let line = Line::from(line(&name, holder, &texts));
        match known.lock() {
            lock if selected == Some(&lock.name) => line.reversed(),
            lock if lock.waiters > 0 => line.yellow(),
            _ => line,
        }
    };
    let mut lines = vec![heading(line(&marked(NAME, Some(Order::Name)), HOLDER, &headings))];
    lines.extend(view.on_screen().map(row));
    if view.row_count() == 0 && view.listed.is_some() {
        let is_all = view.filter.is_empty() && view.subject.pattern == "*";
        lines.push(
            format!("no {}lock is held or waited for", if is_all { "" } else { "such " }).into(),
        );
    }
    lines
}

fn heading(text: String) -> Line<'static> {
    Line::from(text).black().on_cyan()
}

/// The selected lock's name, and as many of its holders and waiters as `height` lines have.
pub(super) fn details(view: &mut View, cells: usize, height: usize) -> Vec<Line<'static>> {
    let Some(known) = view.selected() else { return Vec::new() };
    let name = Line::from(fit(&visible(&known.lock().name), cells)).bold();
    let lines = clients(known, cells);
    let scrolled = view.details.unwrap_or(0).min((lines.len() + 1).saturating_sub(height));
    view.details = Some(scrolled);
    [name].into_iter().chain(lines.into_iter().skip(scrolled)).collect()
}

fn clients(known: &Known, cells: usize) -> Vec<Line<'static>> {
    let headings = OF_CLIENTS.map(|column| column.heading.to_owned());
    let room = cells.saturating_sub(width(&numbers(&OF_CLIENTS, &headings, cells)));
    let line = |who: &str, texts: &[String]| {
        left(&(left(who, room) + &numbers(&OF_CLIENTS, texts, cells)), cells)
    };
    let (lock, queue) = (known.lock(), known.queue());
    let mut lines = vec![heading(line(HOLDER, &headings))];
    lines.extend(lock.holders.is_empty().then(|| NOBODY_HOLDS.into()));
    for holder in &lock.holders {
        let texts = [words::time(holder.held), words::time(holder.remaining), words::fence(holder)];
        lines.push(line(&words::who(holder), &texts).into());
    }
    lines.extend(known.keeper.iter().map(|keeper| fit(&keeper.keeps(), cells).into()));
    if lock.waiters > 0 {
        lines.extend([Line::default(), heading(line(WAITER, &headings[..1]))]);
    }
    for (place, waiter) in (1..).zip(queue) {
        let who = format!("{place:>2}. {}", words::who_waits(waiter));
        lines.push(line(&who, &[words::time(waiter.waited)]).into());
    }
    let others = lock.waiters.saturating_sub(queue.len() as u64);
    lines.extend((others > 0).then(|| words::and_more(others).into()));
    lines
}
