//! The status line shown during a wait: the holder, its hold time, and the number of waiters.

use std::io::{IsTerminal, stderr};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use fencelock::Inspection;
use fencelock::blocking::Client;

use crate::output::write;
use crate::wording::describe_hold;

/// The delay before the line first appears, so that a short wait shows nothing.
const INITIAL_DELAY: Duration = Duration::from_millis(500);
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Shows the status line. Dropping it erases the line at once, before the command's output starts.
#[derive(Debug)]
pub(super) struct Status(Arc<Mutex<Line>>);

#[derive(Debug, Default)]
struct Line {
    is_shown: bool,
    is_over: bool,
}

impl Status {
    pub(super) fn show(client: &Client, name: &str) -> Self {
        let shared = Arc::new(Mutex::new(Line::default()));
        if !stderr().is_terminal() || !super::system::has_escapes() {
            return Self(shared);
        }
        let (client, name, status) = (client.clone(), name.to_owned(), shared.clone());
        thread::spawn(move || {
            let mut pause = INITIAL_DELAY;
            loop {
                thread::sleep(pause);
                pause = REFRESH_INTERVAL;
                let seen = client.inspect(&name);
                let mut status = status.lock().unwrap_or_else(PoisonError::into_inner);
                if status.is_over {
                    return;
                }
                if let Ok(seen) = seen {
                    line(&text(&seen));
                    status.is_shown = true;
                }
            }
        });
        Self(shared)
    }
}

impl Drop for Status {
    fn drop(&mut self) {
        let mut status = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        status.is_over = true;
        if status.is_shown {
            line("");
        }
    }
}

fn line(text: &str) {
    write(format!("\r\x1b[K{text}"));
}

fn text(seen: &Inspection) -> String {
    let Some(holder) = seen.holders.first() else {
        return format!("waiting for {:?}", seen.name);
    };
    let others = match seen.waiters {
        0 | 1 => String::new(),
        waiters => format!(", {waiters} in the queue"),
    };
    format!("waiting for {:?}: {}{others}", seen.name, describe_hold(holder))
}
