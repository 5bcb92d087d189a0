//! `fencelock top`: a live view of the busiest locks.
//!
//! Separate threads poll the server (`polling`) and read the terminal (`terminal`), so that neither
//! blocks the other. Their events update the `view`, which `draw` renders.

mod cells;
mod draw;
mod keys;
mod locks;
mod polling;
mod tables;
mod terminal;
#[cfg(test)]
mod tests;
mod view;

use std::io::{self, IsTerminal, stdout};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use clap::Args;
use fencelock::blocking::Client;
use ratatui::crossterm::event::KeyEvent;

use self::keys::Action;
pub(crate) use self::locks::SortOrder;
use self::polling::{Poller, Report};
use self::terminal::Screen;
use self::view::View;
use crate::exit::{self, Failure, USAGE};
use crate::signal::SIGTSTP;
use crate::{Server, duration};

/// The default interval between polls.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// How often the screen is redrawn without an event, as it shows the age of its data.
const REDRAW_INTERVAL: Duration = Duration::from_millis(500);

/// The options of `fencelock top`.
#[derive(Args, Debug)]
pub(crate) struct Top {
    /// Show only locks of such a name: * stands for any text, ? for one letter
    #[arg(default_value = "*")]
    pattern: String,
    /// What comes first
    #[arg(long, value_enum, default_value_t = SortOrder::Wait, value_name = "COLUMN")]
    sort: SortOrder,
    /// The time between two looks, 100ms to 1h [default: 1s]. A server with many locks is asked
    /// less often
    #[arg(long, value_parser = interval, value_name = "TIME")]
    interval: Option<Duration>,
    #[command(flatten)]
    server: Server,
}

fn interval(text: &str) -> Result<Duration, String> {
    let time = duration::parse(text)?;
    let is_allowed = (Duration::from_millis(100)..=Duration::from_secs(3600)).contains(&time);
    is_allowed.then_some(time).ok_or_else(|| "give a time from 100ms to 1h".to_owned())
}

/// Which locks are shown, and how.
#[derive(Clone, Debug)]
pub(crate) struct ViewOptions {
    pub(crate) pattern: String,
    pub(crate) limit: usize,
    pub(crate) order: SortOrder,
    pub(crate) interval: Duration,
}

/// An event from the polling, keyboard or signal threads.
enum UiEvent {
    Server(Report),
    Key(KeyEvent),
    Resized,
    Signal(i32),
    TerminalGone(io::Error),
}

impl Top {
    pub(crate) fn execute(self) -> Result<u8, Failure> {
        let Self { pattern, sort: order, interval, server } = self;
        let interval = interval.unwrap_or(INTERVAL);
        server.check_store()?;
        watch(&server.observe()?, ViewOptions { pattern, limit: usize::MAX, order, interval })
    }
}

/// Shows the locks until the user quits.
pub(crate) fn watch(client: &Client, options: ViewOptions) -> Result<u8, Failure> {
    let no_terminal = |error: io::Error| {
        let what = format!("there is no terminal to show a table in ({error}); use ls --json");
        Failure::new(USAGE, what)
    };
    if !stdout().is_terminal() {
        return Err(no_terminal(io::Error::other("the output is a pipe or a file")));
    }
    let (sender, events) = channel();
    terminal::report_signals(sender.clone()).map_err(no_terminal)?;
    let screen = Screen::enter().map_err(no_terminal)?;
    terminal::report_keys(sender.clone());
    let mut view = View::new(client.server(), options);
    let poller = Poller::begin(client, &view.options, sender);
    let signal = show(screen, &mut view, &poller, &events);
    // Close explicitly: the polling threads keep the client alive, so its files beside a `file:`
    // store would be left behind.
    client.close();
    if let Some(signal) = signal.map_err(no_terminal)? {
        exit::terminate_by_signal(signal);
    }
    Ok(0)
}

/// Runs the event loop. Returns the signal that ended it, if any.
fn show(
    mut screen: Screen,
    view: &mut View,
    poller: &Poller,
    events: &Receiver<UiEvent>,
) -> io::Result<Option<i32>> {
    loop {
        screen.draw(|frame| draw::draw(frame, view))?;
        poller.request_refresh(view.stale_names());
        let action = match events.recv_timeout(REDRAW_INTERVAL) {
            Ok(UiEvent::Server(report)) => {
                view.apply_report(report);
                None
            }
            Ok(UiEvent::Key(key)) => keys::press(view, key),
            Ok(UiEvent::Signal(SIGTSTP)) => Some(Action::Suspend),
            Ok(UiEvent::Signal(signal)) => return Ok(Some(signal)),
            Ok(UiEvent::TerminalGone(error)) => return Err(error),
            Ok(UiEvent::Resized) | Err(_) => None,
        };
        match action {
            Some(Action::Quit) => return Ok(None),
            Some(Action::Suspend) => screen = screen.suspend()?,
            Some(Action::Release(shown)) => poller.release(*shown),
            None => {}
        }
    }
}
