//! Takes the terminal over, and restores it.

use std::io::{self, Stdout, stdout};
use std::mem::ManuallyDrop;
use std::sync::mpsc::Sender;
use std::thread;
use std::time::Duration;

use ratatui::backend::CrosstermBackend;
use ratatui::crossterm::cursor::Show;
use ratatui::crossterm::event::{self, Event};
use ratatui::crossterm::execute;
use ratatui::crossterm::terminal::{
    Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode,
};
use ratatui::{Frame, Terminal};

use super::UiEvent;
use crate::output::HeldBack;
use crate::signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, Signals, emulate_default_handler};

/// How long after a signal the process is terminated directly, in case the terminal blocks output.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps the terminal in raw mode on the alternate screen, and restores it when dropped.
pub(super) struct Screen {
    /// Never dropped, as ratatui's `drop` panics if the terminal is gone.
    terminal: ManuallyDrop<Terminal<CrosstermBackend<Stdout>>>,
    /// Dropped after the terminal is restored.
    _messages: HeldBack,
}

impl Screen {
    pub(super) fn enter() -> io::Result<Self> {
        let messages = HeldBack::begin();
        let terminal = ManuallyDrop::new(Terminal::new(CrosstermBackend::new(stdout()))?);
        enable_raw_mode()?;
        let screen = Self { terminal, _messages: messages };
        execute!(stdout(), EnterAlternateScreen, Clear(ClearType::All))?;
        Ok(screen)
    }

    pub(super) fn draw(&mut self, draw: impl FnOnce(&mut Frame<'_>)) -> io::Result<()> {
        self.terminal.draw(draw).map(drop)
    }

    /// Gives the terminal to the shell, and returns after `fg`.
    pub(super) fn suspend(self) -> io::Result<Self> {
        drop(self);
        emulate_default_handler(SIGTSTP)?;
        Self::enter()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // These calls fail only if the terminal is gone.
        let _ = disable_raw_mode();
        let _ = execute!(stdout(), LeaveAlternateScreen, Show);
    }
}

pub(super) fn report_keys(events: Sender<UiEvent>) {
    thread::spawn(move || {
        loop {
            let input = match event::read() {
                // Windows also reports key releases.
                Ok(Event::Key(key)) if !key.is_release() => UiEvent::Key(key),
                Ok(Event::Resize(..)) => UiEvent::Resized,
                Ok(_) => continue,
                Err(error) => return drop(events.send(UiEvent::TerminalGone(error))),
            };
            if events.send(input).is_err() {
                return;
            }
        }
    });
}

pub(super) fn report_signals(events: Sender<UiEvent>) -> io::Result<()> {
    let mut signals = Signals::new([SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP])?;
    thread::spawn(move || {
        for signal in signals.forever() {
            let _ = events.send(UiEvent::Signal(signal));
            if signal != SIGTSTP {
                thread::sleep(SIGNAL_TIMEOUT);
                let _ = disable_raw_mode();
                let _ = emulate_default_handler(signal);
            }
        }
    });
    Ok(())
}
