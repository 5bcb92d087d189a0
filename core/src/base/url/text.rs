//! Strips the whitespace and quotes that variables, files and secrets add around a URL.

use crate::base::error::{Error, Result};

/// The longest URL, in bytes: room for a hundred hosts and as many addresses that they announce.
const MAX_BYTES: usize = 64 * 1024;
/// The quotes that people and programs put around a value.
const QUOTES: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('`', '`'), ('“', '”'), ('‘', '’')];

/// Strips whitespace, a byte order mark and quotes from around a URL. If they stayed, a path would
/// name a different file, whose locks would exclude no other client.
pub(super) fn strip_and_check(text: &str) -> Result<&str> {
    if text.len() > MAX_BYTES {
        return Err(Error::invalid(
            format!("the URL has {} bytes", text.len()),
            "give a URL of at most 65,536 bytes",
        ));
    }
    let url = strip_wrapping(text);
    if url.is_empty() {
        return Err(Error::invalid(
            "the URL is empty",
            "give a URL such as redis://localhost:6379/0 or file:PATH",
        ));
    }
    if url.starts_with(is_quote) || url.ends_with(is_quote) {
        return Err(Error::invalid(
            "the URL has a quotation mark that does not enclose the whole URL",
            "remove it (in the URL, write it as %22 or %27)",
        ));
    }
    let (_, query) = url.split_once('?').unwrap_or((url, ""));
    let mut values = query.split('&').filter_map(|pair| pair.split_once('='));
    if values.any(|(_, value)| unquote(value).is_some()) {
        return Err(Error::invalid(
            "a parameter of the URL is in quotes",
            "remove the quotes, as they would belong to the value",
        ));
    }
    if let Some(letter) = url.chars().find(|&letter| letter != ' ' && is_blank(letter)) {
        return Err(Error::invalid(
            format!(
                "the URL has a control character or an invisible character ({})",
                letter.escape_unicode()
            ),
            "remove it: it may have been copied with the text",
        ));
    }
    Ok(url)
}

/// Whether a variable is as good as unset: empty, or only blanks and quotes.
pub(super) fn is_empty(text: &str) -> bool {
    text.len() <= MAX_BYTES && strip_wrapping(text).is_empty()
}

fn strip_wrapping(text: &str) -> &str {
    let mut url = text.trim_matches(is_blank);
    while let Some(inner) = unquote(url) {
        url = inner.trim_matches(is_blank);
    }
    url
}

fn unquote(url: &str) -> Option<&str> {
    QUOTES.iter().find_map(|&(open, close)| url.strip_prefix(open)?.strip_suffix(close))
}

fn is_quote(letter: char) -> bool {
    QUOTES.iter().any(|&(open, close)| letter == open || letter == close)
}

/// Whether a character is invisible: whitespace, a control character, or a byte order or direction
/// mark.
fn is_blank(letter: char) -> bool {
    letter.is_whitespace()
        || letter.is_control()
        || matches!(
            letter,
            '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2060}' | '\u{feff}'
        )
        || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Whether a part of a URL has a variable that no shell has replaced. Cron, systemd and files of
/// variables leave them as they are.
pub(super) fn has_variable(part: &str) -> bool {
    part.split('$').skip(1).any(|rest| {
        rest.starts_with(|next: char| next.is_ascii_alphabetic() || matches!(next, '{' | '(' | '_'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::error::ErrorKind;

    #[test]
    fn surrounding_whitespace_and_quotes_are_stripped() {
        for text in [
            "redis://h/0",
            " redis://h/0",
            "redis://h/0\t ",
            "redis://h/0\r\n",
            "\u{feff}redis://h/0\n",
            "\"redis://h/0\"",
            "'redis://h/0'\n",
            " \" redis://h/0 \" ",
            "'\"redis://h/0\"'",
            "“redis://h/0”",
            "redis://h/0\u{a0}\u{200b}\0",
        ] {
            assert_eq!(strip_and_check(text).unwrap(), "redis://h/0", "{text:?}");
        }
        assert_eq!(strip_and_check("file:/a b.db").unwrap(), "file:/a b.db");
    }

    #[test]
    fn ambiguous_or_empty_urls_are_rejected() {
        let half = ["\"redis://h/0", "redis://h/0'", "'redis://h/0\""];
        let within = [
            "file:/a?prefix='b:'&mode=group",
            "file:/a\nb",
            "file:/a\u{200b}b",
            "redis://\u{feff}h",
            "file:/a\tb",
        ];
        let empty = ["", " ", "\"\"", "'\r\n'"];
        for text in half.iter().chain(&within).chain(&empty) {
            assert_eq!(
                strip_and_check(text).unwrap_err().kind(),
                ErrorKind::InvalidArgument,
                "{text:?}"
            );
        }
        let long = format!("redis://{}", "h".repeat(MAX_BYTES));
        assert!(strip_and_check(&long).unwrap_err().to_string().len() < 200);
    }

    #[test]
    fn a_literal_dollar_is_not_a_variable() {
        assert!(["$HOME/a", "/a/${B}", "$(pwd)/a", "a$_b"].iter().all(|part| has_variable(part)));
        assert!(["a$", "$1", "a$/b", "$$"].iter().all(|part| !has_variable(part)));
    }
}
