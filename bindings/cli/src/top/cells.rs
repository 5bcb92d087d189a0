//! Fits text into terminal cells. A character is zero, one or two cells wide.

use ratatui::style::Style;
use ratatui::text::Span;

pub(super) fn width(text: &str) -> usize {
    Span::raw(text).width()
}

/// Cuts out the middle of a text that is wider than `max_width`, as names often differ only at the
/// end.
pub(super) fn fit(text: &str, max_width: usize) -> String {
    if width(text) <= max_width {
        return text.to_owned();
    }
    let Some(room) = max_width.checked_sub(1) else { return String::new() };
    let span = Span::raw(text);
    let letters: Vec<_> = span.styled_graphemes(Style::new()).map(|letter| letter.symbol).collect();
    let head = letters[..fitting(letters.iter(), room.div_ceil(2))].concat();
    let tail = fitting(letters.iter().rev(), room.saturating_sub(width(&head)));
    format!("{head}…{}", letters[letters.len() - tail..].concat())
}

/// Returns how many of the characters fit into `room` cells.
fn fitting<'a>(letters: impl Iterator<Item = &'a &'a str>, room: usize) -> usize {
    let mut used = 0;
    letters
        .take_while(|letter| {
            used += width(letter);
            used <= room
        })
        .count()
}

/// Left-aligns the text in exactly `cells` cells.
pub(super) fn left(text: &str, cells: usize) -> String {
    let text = fit(text, cells);
    let blank = " ".repeat(cells.saturating_sub(width(&text)));
    text + &blank
}

/// Right-aligns the text in exactly `cells` cells.
pub(super) fn right(text: &str, cells: usize) -> String {
    let text = fit(text, cells);
    " ".repeat(cells.saturating_sub(width(&text))) + &text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_keeps_both_ends_and_takes_exactly_its_cells() {
        assert_eq!(fit("tenant/orders/4711", 10), "tenan…4711");
        for text in ["", "a", "注文の錠前です", "e\u{301}👩‍🚀🇩🇪 x❤️y"] {
            for cells in 0..20 {
                assert_eq!(
                    [left(text, cells), right(text, cells)].map(|it| width(&it)),
                    [cells; 2]
                );
            }
        }
    }
}
