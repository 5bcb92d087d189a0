//! The program's output. A disk may be full, a pipe closed, or a terminal paused (Ctrl-S). So a
//! separate thread writes to standard error, and lock handling never blocks or fails on a message.
//!
//! Names and labels come from other clients, so their control characters are escaped.

use std::borrow::Cow;
use std::io::{self, ErrorKind, IsTerminal, Write, stderr, stdout};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

/// The maximum number of queued messages; further ones are dropped.
const MAX_QUEUED: usize = 10_000;
/// How long [`flush`] waits at most.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

enum Item {
    Text(Vec<u8>),
    /// Dropped by the writer once all earlier messages are written.
    Flush(SyncSender<()>),
}

/// `None` if no thread could be started.
static WRITER: OnceLock<Option<SyncSender<Item>>> = OnceLock::new();

fn writer() -> Option<&'static SyncSender<Item>> {
    let begin = || {
        let (sender, items) = sync_channel(MAX_QUEUED);
        thread::Builder::new().spawn(move || write_all(&items)).ok().map(|_| sender)
    };
    WRITER.get_or_init(begin).as_ref()
}

fn write_all(items: &Receiver<Item>) {
    for item in items {
        match item {
            // If standard error fails, there is nowhere to report that.
            Item::Text(text) => drop(stderr().write_all(&text)),
            Item::Flush(written) => drop(written),
        }
    }
}

/// Why a line could not be written to standard output.
static STDOUT_ERROR: OnceLock<String> = OnceLock::new();

/// Writes a line to standard output. The reader may have closed the pipe, as `head` does.
pub(crate) fn print(line: &str) {
    if let Err(error) = writeln!(stdout(), "{line}")
        && error.kind() != ErrorKind::BrokenPipe
    {
        let _ = STDOUT_ERROR.set(error.to_string());
    }
}

/// Returns the first error in writing to standard output, other than a closed pipe.
pub(crate) fn print_failure() -> Option<&'static str> {
    STDOUT_ERROR.get().map(String::as_str)
}

/// Whether a terminal may interpret the character: move the cursor, colour, or reverse the text.
fn is_terminal_control(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn replace_controls(text: &str, escape: impl Fn(char) -> String) -> Cow<'_, str> {
    if !text.chars().any(is_terminal_control) {
        return text.into();
    }
    let shown = |character| {
        if is_terminal_control(character) { escape(character) } else { character.into() }
    };
    text.chars().map(shown).collect::<String>().into()
}

/// Escapes the control characters in untrusted text, which also makes it a single line.
pub(crate) fn escape_controls(text: &str) -> Cow<'_, str> {
    replace_controls(text, |character| character.escape_default().to_string())
}

/// Prints JSON as one line, with characters that a terminal would interpret escaped.
pub(crate) fn print_json(value: &serde_json::Value) {
    print(&replace_controls(&value.to_string(), |character| {
        format!("\\u{:04x}", u32::from(character))
    }));
}

/// Prints a message to standard error, with the program's name before it.
pub(crate) fn print_notice(message: &str) {
    let message = crate::arguments::hide_urls(message);
    let lines: Vec<_> = message.lines().map(escape_controls).collect();
    write(format!("fencelock: {}\n", lines.join("\n")));
}

/// Queues text for standard error, without escaping.
pub(crate) fn write(text: impl Into<Vec<u8>>) {
    let text = text.into();
    if let Some(held) = &mut *held_messages() {
        return held.extend((held.len() < MAX_QUEUED).then_some(text));
    }
    match writer() {
        Some(writer) => drop(writer.try_send(Item::Text(text))),
        None => drop(stderr().write_all(&text)),
    }
}

/// The messages that wait while a view fills the terminal; `None` at other times.
fn held_messages() -> MutexGuard<'static, Option<Vec<Vec<u8>>>> {
    static HELD: Mutex<Option<Vec<Vec<u8>>>> = Mutex::new(None);
    HELD.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Holds back the messages for a terminal until it is dropped, as they would garble a view.
pub(crate) struct HeldBack(());

impl HeldBack {
    pub(crate) fn begin() -> Self {
        *held_messages() = stderr().is_terminal().then(Vec::new);
        flush();
        Self(())
    }
}

impl Drop for HeldBack {
    fn drop(&mut self) {
        let held = held_messages().take();
        write(held.unwrap_or_default().concat());
        // The process may stop or end by a signal next.
        flush();
    }
}

/// Waits until all queued messages are written, for at most [`FLUSH_TIMEOUT`].
pub(crate) fn flush() {
    let (mark, written) = sync_channel(0);
    if let Some(Some(writer)) = WRITER.get()
        && writer.try_send(Item::Flush(mark)).is_ok()
    {
        // The writer drops the sender, which ends this wait with an error.
        let _ = written.recv_timeout(FLUSH_TIMEOUT);
    }
}

/// Where the engine's log goes.
pub(crate) struct Log;

impl Write for Log {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        write(text);
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(escape_controls("Größe 1"), "Größe 1");
        assert_eq!(escape_controls("a\x1b[2J\n\u{9b}b\u{202e}"), r"a\u{1b}[2J\n\u{9b}b\u{202e}");
    }
}
