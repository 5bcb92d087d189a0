//! `fencelock top`: a live view of the busiest locks.
//!
//! Threads look at the server (`looking`) and listen to the terminal (`terminal`), so that neither
//! holds up the other. What they report changes the `view`, which `draw` shows.

mod cells;
mod draw;
mod keys;
mod locks;
mod looking;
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

use self::keys::Wish;
pub(crate) use self::locks::Order;
use self::looking::{Lookout, Report};
use self::terminal::Screen;
use self::view::View;
use crate::exit::{self, Failure, WRONG_USE};
use crate::signal::SIGTSTP;
use crate::{Server, duration};

/// The time between two looks, unless the user gives another.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// So often the screen is drawn without news, as it tells its age.
const TICK: Duration = Duration::from_millis(500);

/// The options of `fencelock top`.
#[derive(Args, Debug)]
pub(crate) struct Top {
    /// Show only locks of such a name: * stands for any text, ? for one letter
    #[arg(default_value = "*")]
    pattern: String,
    /// What comes first
    #[arg(long, value_enum, default_value_t = Order::Wait, value_name = "COLUMN")]
    sort: Order,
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
pub(crate) struct Subject {
    pub(crate) pattern: String,
    pub(crate) limit: usize,
    pub(crate) order: Order,
    pub(crate) interval: Duration,
}

/// What the threads report.
enum News {
    Server(Report),
    Key(KeyEvent),
    Resized,
    Signal(i32),
    TerminalGone(io::Error),
}

impl Top {
    pub(crate) fn carry_out(self) -> Result<u8, Failure> {
        let Self { pattern, sort: order, interval, server } = self;
        let interval = interval.unwrap_or(INTERVAL);
        server.check_store()?;
        watch(&server.observe()?, Subject { pattern, limit: usize::MAX, order, interval })
    }
}

/// Shows the locks until somebody quits.
pub(crate) fn watch(client: &Client, subject: Subject) -> Result<u8, Failure> {
    let no_terminal = |error: io::Error| {
        let what = format!("there is no terminal to show a table in ({error}); use ls --json");
        Failure::new(WRONG_USE, what)
    };
    if !stdout().is_terminal() {
        return Err(no_terminal(io::Error::other("the output is a pipe or a file")));
    }
    let (sender, news) = channel();
    terminal::report_signals(sender.clone()).map_err(no_terminal)?;
    let screen = Screen::enter().map_err(no_terminal)?;
    terminal::report_keys(sender.clone());
    let mut view = View::new(client.server(), subject);
    let lookout = Lookout::begin(client, &view.subject, sender);
    let signal = show(screen, &mut view, &lookout, &news);
    // The threads that look keep the client, whose files beside a `file:` store would stay.
    client.close();
    if let Some(signal) = signal.map_err(no_terminal)? {
        exit::by_signal(signal);
    }
    Ok(0)
}

/// Returns the signal that has ended the view, if one has.
fn show(
    mut screen: Screen,
    view: &mut View,
    lookout: &Lookout,
    news: &Receiver<News>,
) -> io::Result<Option<i32>> {
    loop {
        screen.draw(|frame| draw::draw(frame, view))?;
        lookout.focus_on(view.in_sight());
        let wish = match news.recv_timeout(TICK) {
            Ok(News::Server(report)) => {
                view.note(report);
                None
            }
            Ok(News::Key(key)) => keys::press(view, key),
            Ok(News::Signal(SIGTSTP)) => Some(Wish::Suspend),
            Ok(News::Signal(signal)) => return Ok(Some(signal)),
            Ok(News::TerminalGone(error)) => return Err(error),
            Ok(News::Resized) | Err(_) => None,
        };
        match wish {
            Some(Wish::Quit) => return Ok(None),
            Some(Wish::Suspend) => screen = screen.suspend()?,
            Some(Wish::Release(shown)) => lookout.release(*shown),
            None => {}
        }
    }
}
