//! The protocol between `fencelock run` and the parent, on all platforms.

use std::io::{self, BufRead, BufReader, Read};
use std::sync::mpsc::Sender;
use std::thread;

use super::Event;
use super::signals::Recipient;

/// The hidden subcommand that starts the parent.
pub(crate) const PARENT_SUBCOMMAND: &str = "guard-of-a-command";
/// The environment variables that are set for the command.
pub(super) const VARIABLES: [&str; 4] =
    ["FENCELOCK_NAME", "FENCELOCK_FENCE", "FENCELOCK_SLOT", super::nested::HELD];

/// Spawns a thread that turns the parent's messages into events.
pub(super) fn spawn_reader(
    responses: impl Read + Send + 'static,
    events: Sender<Event>,
) -> io::Result<()> {
    let read = move || {
        let lines = BufReader::new(responses).lines().map_while(Result::ok);
        // The end of the stream means that the parent has exited.
        let all = lines.filter_map(|line| parse_event(&line)).chain([Event::ParentExited]);
        for event in all {
            if events.send(event).is_err() {
                return;
            }
        }
    };
    thread::Builder::new().spawn(read).map(drop)
}

/// Parses a line that `send_line` in [`super::parent`] wrote.
fn parse_event(line: &str) -> Option<Event> {
    let (what, more) = line.split_once(' ').unwrap_or((line, ""));
    match what {
        "heard" => Some(Event::Signal(more.parse().ok()?, Recipient::Parent)),
        "told" => Some(Event::SignalsReported(more.parse().ok()?)),
        "failed" => {
            let (code, why) = more.split_once(' ')?;
            Some(Event::SpawnFailed(code.parse().ok()?, why.to_owned()))
        }
        #[cfg(unix)]
        "started" => Some(Event::Started(rustix::process::Pid::from_raw(more.parse().ok()?)?)),
        "ended" => Some(Event::CommandExited(more.parse().ok()?)),
        "detached" => Some(Event::Detached),
        "gone" => Some(Event::FamilyExited),
        _ => None,
    }
}
