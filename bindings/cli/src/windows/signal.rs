//! Maps console events to Unix signals, so that the rest of the program handles only signals.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, PoisonError};
use std::thread;

use windows_sys::Win32::Foundation::STATUS_CONTROL_C_EXIT;
use windows_sys::Win32::System::Console::{
    CTRL_BREAK_EVENT, CTRL_C_EVENT, CTRL_CLOSE_EVENT, CTRL_SHUTDOWN_EVENT, SetConsoleCtrlHandler,
};
use windows_sys::core::BOOL;

/// The console is being closed, or the system shuts down. Windows kills the process after 5 s.
pub(crate) const SIGHUP: i32 = 1;
/// Ctrl-C.
pub(crate) const SIGINT: i32 = 2;
/// Ctrl-Break, the only event that a program can send to chosen processes.
pub(crate) const SIGTERM: i32 = 15;
// Windows never delivers the following signals.
pub(crate) const SIGQUIT: i32 = 3;
pub(crate) const SIGUSR1: i32 = 10;
pub(crate) const SIGUSR2: i32 = 12;
pub(crate) const SIGTSTP: i32 = 20;

/// The wanted signals, each with its listener.
static LISTENERS: Mutex<Vec<(i32, Sender<i32>)>> = Mutex::new(Vec::new());

/// A subscription to signals, which then no longer end the process.
pub(crate) struct Signals(Receiver<i32>);

impl Signals {
    #[expect(unsafe_code, reason = "the standard library knows no console events")]
    pub(crate) fn new(wanted: impl IntoIterator<Item = i32>) -> io::Result<Self> {
        let (sender, signals) = channel();
        let mut listeners = LISTENERS.lock().unwrap_or_else(PoisonError::into_inner);
        if listeners.is_empty()
            // SAFETY: `handle_console_event` may run on any thread, at any time.
            && unsafe { SetConsoleCtrlHandler(Some(handle_console_event), 1) } == 0
        {
            return Err(io::Error::last_os_error());
        }
        listeners.extend(wanted.into_iter().map(|signal| (signal, sender.clone())));
        Ok(Self(signals))
    }

    pub(crate) fn forever(&mut self) -> impl Iterator<Item = i32> {
        self.0.iter()
    }
}

/// Windows calls this on a new thread. The result says whether the event was handled.
extern "system" fn handle_console_event(event: u32) -> BOOL {
    let signal = match event {
        CTRL_C_EVENT => SIGINT,
        CTRL_BREAK_EVENT => SIGTERM,
        CTRL_CLOSE_EVENT | CTRL_SHUTDOWN_EVENT => SIGHUP,
        // Ignore the rest, such as the logoff events that a service gets for other users.
        _ => return 0,
    };
    let listeners = LISTENERS.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let notified =
        listeners.iter().filter(|(wanted, to)| *wanted == signal && to.send(signal).is_ok());
    let is_handled = notified.count() > 0;
    if is_handled && signal == SIGHUP {
        // Never return: Windows would end the process before it has released its lock.
        loop {
            thread::park();
        }
    }
    is_handled.into()
}

/// Ends the process as Ctrl-C ends any other. Windows has nothing like Ctrl-Z.
#[expect(clippy::unnecessary_wraps, reason = "it can fail on Unix")]
pub(crate) fn emulate_default_handler(signal: i32) -> io::Result<()> {
    if signal != SIGTSTP {
        fencelock::close_at_end();
        std::process::exit(STATUS_CONTROL_C_EXIT);
    }
    Ok(())
}
