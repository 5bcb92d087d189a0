//! Receives signals, and determines whether the command has received them, too.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use super::parent_handle::ParentHandle;
use super::{Event, TERMINATION_SIGNAL};
use crate::exit::{Failure, INTERNAL_FAILURE};
use crate::signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};

/// The signals that are forwarded to the command.
pub(super) const FORWARDED: [i32; 6] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2];

/// How long a signal may take to reach all processes of a service or a terminal.
const SIGNAL_WINDOW: Duration = Duration::from_millis(100);
/// How long to wait for the parent's response, before it is assumed to be stalled.
const PARENT_TIMEOUT: Duration = Duration::from_secs(2);

/// Invokes `call` for each forwarded signal and for `others`, instead of their default action.
pub(super) fn listen(
    others: &[i32],
    mut call: impl FnMut(i32) + Send + 'static,
) -> Result<(), Failure> {
    let all = FORWARDED.iter().chain(others).copied().filter(|&signal| !is_ignored(signal));
    let mut signals = crate::signal::Signals::new(all)
        .map_err(|error| Failure::new(INTERNAL_FAILURE, format!("no signals: {error}")))?;
    thread::Builder::new()
        .spawn(move || signals.forever().for_each(&mut call))
        .map(drop)
        .map_err(|error| Failure::new(INTERNAL_FAILURE, format!("no thread: {error}")))
}

/// Whether the signal was ignored at startup, as under `nohup`. The command then ignores it, too.
#[cfg(unix)]
#[expect(unsafe_code, reason = "there is no safe way to read a signal's action")]
pub(super) fn is_ignored(signal: i32) -> bool {
    // SAFETY: all zeros are a valid `sigaction`.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    // SAFETY: without a new action, the call only writes the current one to `action`.
    let result = unsafe { libc::sigaction(signal, std::ptr::null(), &raw mut action) };
    result == 0 && action.sa_sigaction == libc::SIG_IGN
}

#[cfg(windows)]
fn is_ignored(_signal: i32) -> bool {
    false
}

/// Whether the signal was sent to this process, but no thread has handled it yet. Only Linux tells.
#[cfg(unix)]
pub(super) fn is_pending(signal: u64) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("ShdPnd:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| (1..=64).contains(&signal) && mask >> (signal - 1) & 1 == 1)
}

/// The process that received a signal: this one, or the parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recipient {
    ThisProcess,
    Parent,
}

/// A signal that so far only one of the two processes has reported.
#[derive(Debug)]
struct PendingSignal {
    signal: i32,
    by: Recipient,
    at: Instant,
    /// Whether the parent was queried for this signal.
    is_queried: bool,
}

/// Distinguishes signals sent to one process from those sent to all, including the command, as by
/// Ctrl-C in a terminal or when systemd stops a service. The command must get each signal once.
pub(super) struct SignalRouter<'a> {
    parent: &'a ParentHandle,
    pending: Vec<PendingSignal>,
    /// The signals of the last [`SIGNAL_WINDOW`], each with its receiver and time.
    received: Vec<(i32, Recipient, Instant)>,
}

impl<'a> SignalRouter<'a> {
    pub(super) fn new(parent: &'a ParentHandle) -> Self {
        Self { parent, pending: Vec::new(), received: Vec::new() }
    }

    /// Records a signal. Returns true if both processes have now received it, and so has the
    /// command.
    pub(super) fn record(&mut self, signal: i32, by: Recipient) -> bool {
        self.received.retain(|(_, _, at)| at.elapsed() < SIGNAL_WINDOW);
        let is_again =
            self.received.iter().any(|received| (received.0, received.1) == (signal, by));
        self.received.push((signal, by, Instant::now()));
        if is_again {
            // Ignore a duplicate: `timeout` and npm signal both a program and its group.
            return false;
        }
        let other = self.pending.iter().position(|one| one.signal == signal && one.by != by);
        if let Some(place) = other {
            self.pending.remove(place);
        } else {
            self.pending.push(PendingSignal { signal, by, at: Instant::now(), is_queried: false });
        }
        other.is_some()
    }

    /// Returns the time until the next signal is due for forwarding.
    pub(super) fn next(&self) -> Option<Duration> {
        self.pending.iter().map(PendingSignal::left).min()
    }

    /// Returns a signal that only one process received, and that is now due for forwarding.
    pub(super) fn take_due(&mut self) -> Option<i32> {
        for one in &mut self.pending {
            if one.by == Recipient::ThisProcess && !one.is_queried && one.left().is_zero() {
                // On a busy machine, the parent may have received the signal without reporting it
                // yet.
                self.parent.query_signal(one.signal);
                one.is_queried = true;
            }
        }
        let place = self.pending.iter().position(|one| one.left().is_zero())?;
        Some(self.pending.remove(place).signal)
    }

    /// Handles the parent's response to a query. Returns the signal if it has to be forwarded.
    pub(super) fn handle_parent_response(&mut self, signal: i32) -> Option<i32> {
        let place = self.pending.iter().position(|one| one.signal == signal && one.is_queried)?;
        Some(self.pending.remove(place).signal)
    }

    /// Whether the signal that ended the command, or this program's wait, was sent to all
    /// processes. Blocks until that is known.
    pub(super) fn is_for_all(&mut self, signal: i32, events: &Receiver<Event>) -> bool {
        if !FORWARDED.contains(&signal) {
            return false;
        }
        let end = Instant::now() + SIGNAL_WINDOW;
        loop {
            let is_ours =
                |one: &PendingSignal| (one.signal, one.by) == (signal, Recipient::ThisProcess);
            let left = end.saturating_duration_since(Instant::now());
            let pause = match self.pending.iter().find(|one| is_ours(one)) {
                Some(ours) => ours.left(),
                None if left.is_zero() => return false,
                None => left,
            };
            match events.recv_timeout(pause) {
                Ok(Event::Signal(received, by))
                    if self.record(received, by) && received == signal =>
                {
                    return true;
                }
                Ok(Event::SignalsReported(received))
                    if self.handle_parent_response(received) == Some(signal) =>
                {
                    return false;
                }
                Ok(Event::ParentExited) | Err(RecvTimeoutError::Disconnected) => return false,
                Ok(_) | Err(RecvTimeoutError::Timeout) => {}
            }
            if self.take_due() == Some(signal) {
                return false;
            }
        }
    }
}

impl PendingSignal {
    fn left(&self) -> Duration {
        (if self.is_queried { PARENT_TIMEOUT } else { SIGNAL_WINDOW })
            .saturating_sub(self.at.elapsed())
    }
}

/// Creates the channel for all events, and starts sending this process's signals to it.
pub(super) fn events() -> Result<(Sender<Event>, Receiver<Event>), Failure> {
    let (sender, events) = channel();
    let signal_sender = sender.clone();
    listen(&[], move |signal| {
        if !matches!(signal, SIGUSR1 | SIGUSR2) {
            TERMINATION_SIGNAL.store(signal, Ordering::Relaxed);
        }
        let _ = signal_sender.send(Event::Signal(signal, Recipient::ThisProcess));
    })?;
    Ok((sender, events))
}
