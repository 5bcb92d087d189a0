//! Supervises the running command: forwards signals, and makes sure that the command has exited
//! before another client can acquire the lock.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use fencelock::LossReason;
use fencelock::blocking::Lease;

use super::Event;
use super::limits::Limits;
use super::parent_handle::ParentHandle;
use super::signals::SignalRouter;
use super::system;
use crate::exit::{Failure, INTERNAL_FAILURE, LOST};
use crate::output::print_notice;
use crate::signal::{SIGINT, SIGQUIT, SIGTERM};

/// How long background processes may outlive the command before a notice is printed.
const NOTICE_DELAY: Duration = Duration::from_secs(2);
/// The first interval at which SIGKILL is repeated, as a process may just have been spawned.
const KILL_INTERVAL: Duration = Duration::from_millis(50);

/// A command that runs under a lease.
pub(super) struct Supervisor<'a> {
    pub(super) lease: &'a Lease,
    pub(super) parent: &'a ParentHandle,
    pub(super) limits: Limits,
    /// Whether to print informational messages.
    pub(super) prints_notices: bool,
}

/// How the supervised command ended.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    code: Option<u32>,
    /// Whether the command was terminated because of the lease or `--max-hold`.
    pub(super) was_terminated: bool,
    /// A signal that was sent to all processes of a terminal or a service.
    for_all: Option<i32>,
}

impl Outcome {
    pub(super) fn code(&self) -> u32 {
        if self.was_terminated { LOST.into() } else { self.code.unwrap_or(INTERNAL_FAILURE.into()) }
    }

    /// Returns the signal that ended the command, if it was sent to this process as well.
    pub(super) fn signal(&self) -> Option<i32> {
        self.for_all.filter(|&signal| system::signal_in(self.code()) == Some(signal))
    }
}

impl Supervisor<'_> {
    /// Asks the command to terminate. `is_max_hold` is true if the cause is `--max-hold`, not the
    /// lease.
    fn terminate(&self, is_max_hold: bool) {
        // Signal first: it matters more than the message, which may have no reader.
        let is_delivered = self.parent.terminate_family();
        self.report_termination(is_max_hold);
        if !is_delivered {
            self.report_signal_denied();
        }
    }

    /// Waits until the command's whole family is gone.
    pub(super) fn supervise(
        &self,
        sender: Sender<Event>,
        events: &Receiver<Event>,
    ) -> Result<Outcome, Failure> {
        let begun = Instant::now();
        self.lease.on_lost(move |_| drop(sender.send(Event::Lost)));
        let (mut outcome, mut signals) = (Outcome::default(), SignalRouter::new(self.parent));
        // When the command exited, until the notice about its background processes is printed.
        let mut left_behind = None::<Instant>;
        // When to send the next SIGKILL, and the interval to the one after it.
        let (mut kill_at, mut kill_interval) = (None::<Instant>, KILL_INTERVAL);
        loop {
            let over = self.limits.max_hold.map(|most| most.saturating_sub(begun.elapsed()));
            let left = self.lease.remaining().saturating_sub(self.limits.termination_lead());
            if kill_at.is_none() && (left.is_zero() || over.is_some_and(|over| over.is_zero())) {
                self.terminate(!left.is_zero());
                kill_at = Some(Instant::now() + self.limits.grace);
                outcome.was_terminated = true;
            }
            if !left.is_zero() {
                self.parent.set_time_limit(self.limits.time_for_parent(self.lease));
            }
            // The lease is renewed at each third of its term, and the parent gets the new time.
            let mut pause = if left_behind.is_some() { NOTICE_DELAY } else { self.limits.term / 6 };
            pause = pause.min(match kill_at {
                Some(at) => at.saturating_duration_since(Instant::now()),
                None => left.min(over.unwrap_or(left)),
            });
            match events.recv_timeout(signals.next().map_or(pause, |next| next.min(pause))) {
                #[cfg(unix)]
                Ok(Event::Started(command)) => self.parent.track(command),
                Ok(Event::SpawnFailed(code, why)) => return Err(Failure::new(code, why)),
                Ok(Event::CommandExited(with)) => {
                    outcome.code = Some(with);
                    left_behind = self.prints_notices.then_some(Instant::now());
                }
                Ok(Event::Detached) => self.parent.detach(),
                Ok(Event::FamilyExited) | Err(RecvTimeoutError::Disconnected) => {
                    // The signal that ended the command may have been sent to all, and reach us
                    // only now.
                    if let Some(signal) = system::signal_in(outcome.code())
                        && signals.is_for_all(signal, events)
                    {
                        outcome.for_all = Some(signal);
                    }
                    return Ok(outcome);
                }
                Ok(Event::ParentExited) => {
                    self.parent.kill_orphans();
                    outcome.code.get_or_insert(system::KILLED);
                    return Ok(outcome);
                }
                Ok(Event::Signal(signal, by)) => {
                    if signals.record(signal, by) {
                        outcome.for_all = Some(signal);
                        if outcome.code.is_some() && matches!(signal, SIGINT | SIGQUIT) {
                            // Background processes of a shell ignore Ctrl-C.
                            self.parent.forward_signal(SIGTERM);
                        }
                    }
                }
                Ok(Event::SignalsReported(signal)) => {
                    if let Some(signal) = signals.handle_parent_response(signal) {
                        self.forward_signal(signal, outcome.code.is_some());
                    }
                }
                Ok(Event::Lost) | Err(RecvTimeoutError::Timeout) => {}
            }
            if let Some(signal) = signals.take_due() {
                self.forward_signal(signal, outcome.code.is_some());
            }
            if kill_at.is_some_and(|at| at <= Instant::now()) {
                self.parent.kill_family();
                kill_at = Some(Instant::now() + kill_interval);
                kill_interval = (kill_interval * 2).min(Duration::from_secs(1));
            }
            if left_behind.take_if(|since| since.elapsed() >= NOTICE_DELAY).is_some() {
                report_background();
            }
        }
    }

    fn forward_signal(&self, signal: i32, has_ended: bool) {
        let is_ignored = has_ended && matches!(signal, SIGINT | SIGQUIT);
        if !self.parent.forward_signal(if is_ignored { SIGTERM } else { signal }) {
            self.report_signal_denied();
        }
    }

    fn report_signal_denied(&self) {
        print_notice(&format!(
            "the command runs as another user and gets no signals, so {:?} is kept until the \
             command ends. Write sudo fencelock run …, not fencelock run … sudo",
            self.lease.name()
        ));
    }

    fn report_termination(&self, is_max_hold: bool) {
        let name = self.lease.name();
        let what = match self.lease.loss() {
            None if is_max_hold => format!("{name:?} was held for --max-hold"),
            None | Some(LossReason::Expired) => {
                format!("{name:?} could not be renewed in time (-v shows any errors)")
            }
            Some(LossReason::FailedOver) => {
                format!("another server took over, and does not know of {name:?}")
            }
            Some(_) => {
                format!("{name:?} was released by force, or the server forgot it, as in a restart")
            }
        };
        print_notice(&format!("the lock {what}: the command is ended"));
    }
}

fn report_background() {
    print_notice(&format!(
        "the command has ended; the lock is kept until its background processes end ({})",
        system::DETACH_HINT
    ));
}
