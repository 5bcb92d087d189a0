//! What `fencelock run` and the command's parent agree on, on every system.

use std::io::{self, BufRead, BufReader, Read};
use std::sync::mpsc::Sender;
use std::thread;

use super::Event;
use super::signals::Heard;

/// The subcommand that the command's parent is started by.
pub(crate) const GUARD: &str = "guard-of-a-command";
/// What the command finds in its environment.
pub(super) const VARIABLES: [&str; 4] =
    ["FENCELOCK_NAME", "FENCELOCK_FENCE", "FENCELOCK_SLOT", super::nested::HELD];

/// Turns the answers of the command's parent into events, on a new thread.
pub(super) fn report(answers: impl Read + Send + 'static, events: Sender<Event>) -> io::Result<()> {
    let read = move || {
        let lines = BufReader::new(answers).lines().map_while(Result::ok);
        // It tells of the end of all before its own.
        let all = lines.filter_map(|line| understand(&line)).chain([Event::Alone]);
        for event in all {
            if events.send(event).is_err() {
                return;
            }
        }
    };
    thread::Builder::new().spawn(read).map(drop)
}

/// The other side of [`super::parent`]'s `tell`.
fn understand(line: &str) -> Option<Event> {
    let (what, more) = line.split_once(' ').unwrap_or((line, ""));
    match what {
        "heard" => Some(Event::Signal(more.parse().ok()?, Heard::There)),
        "told" => Some(Event::AllTold(more.parse().ok()?)),
        "failed" => {
            let (code, why) = more.split_once(' ')?;
            Some(Event::Failed(code.parse().ok()?, why.to_owned()))
        }
        "ended" => Some(Event::Ended(more.parse().ok()?)),
        "detached" => Some(Event::Detached),
        "gone" => Some(Event::Gone),
        _ => None,
    }
}
