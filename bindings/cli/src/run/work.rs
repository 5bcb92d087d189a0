//! What happens between the command's start and its end: signals are passed on, and the command is gone before
//! anybody else can get the lock.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use fencelock::LossReason;
use fencelock::blocking::Lease;

use super::Event;
use super::guard::Guard;
use super::signals::Signals;
use super::system;
use crate::exit::{Failure, INTERNAL_FAILURE, LOST};
use crate::output::say;
use crate::signal::{SIGINT, SIGQUIT, SIGTERM};

/// What a command leaves behind mostly ends sooner.
const LONG: Duration = Duration::from_secs(2);
/// So often it is killed until it is gone: somebody may just have been started.
const AGAIN: Duration = Duration::from_millis(50);

/// How long things may take.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// From the signal to end until the command is killed.
    pub(super) grace: Duration,
    pub(super) ttl: Duration,
    pub(super) max_hold: Option<Duration>,
}

impl Limits {
    /// From the command's last moment to the end of the lease.
    fn reserve(self) -> Duration {
        (self.ttl / 10).min(Duration::from_secs(1))
    }

    /// This long before the end of the lease, the command gets SIGTERM.
    fn needed(self) -> Duration {
        self.grace + self.reserve()
    }
}

/// A command that runs under a lease.
pub(super) struct Work<'a> {
    pub(super) lease: &'a Lease,
    pub(super) guard: &'a Guard,
    pub(super) limits: Limits,
    /// Whether somebody reads what is no error.
    pub(super) tells: bool,
}

/// How it went.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    code: Option<u32>,
    /// Whether the command had to end for the lock.
    pub(super) was_ended: bool,
    /// A signal that all processes of a terminal or a service have got.
    for_all: Option<i32>,
}

impl Outcome {
    pub(super) fn code(&self) -> u32 {
        if self.was_ended { LOST.into() } else { self.code.unwrap_or(INTERNAL_FAILURE.into()) }
    }

    /// The signal that has ended the command and was meant for us as well.
    pub(super) fn signal(&self) -> Option<i32> {
        self.for_all.filter(|&signal| system::signal_in(self.code()) == Some(signal))
    }
}

impl Work<'_> {
    /// Ends the command for the lock; `in_time` if that is for its own time limit.
    fn end(&self, in_time: bool) {
        // First what matters: nobody may read what is said.
        let is_heard = self.guard.ask_to_end();
        self.tell_why(in_time);
        if !is_heard {
            self.tell_refused();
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
        let (mut outcome, mut signals) = (Outcome::default(), Signals::new(self.guard));
        // Set when the command has ended and left others behind, until the message about them.
        let mut left_behind = None::<Instant>;
        // When to kill the command after its SIGTERM, and how long after that again.
        let (mut kill_at, mut again) = (None::<Instant>, AGAIN);
        loop {
            let over = self.limits.max_hold.map(|most| most.saturating_sub(begun.elapsed()));
            let left = self.lease.remaining().saturating_sub(self.limits.needed());
            if kill_at.is_none() && (left.is_zero() || over.is_some_and(|over| over.is_zero())) {
                self.end(!left.is_zero());
                kill_at = Some(Instant::now() + self.limits.grace);
                outcome.was_ended = true;
            }
            if !left.is_zero() {
                // It is the second to act.
                let time = self.lease.remaining().saturating_sub(self.limits.reserve() / 2);
                self.guard.may_go_on_for(time);
            }
            // The lease is renewed at each third of its TTL, and the guard gets the new time.
            let mut pause = if left_behind.is_some() { LONG } else { self.limits.ttl / 6 };
            pause = pause.min(match kill_at {
                Some(at) => at.saturating_duration_since(Instant::now()),
                None => left.min(over.unwrap_or(left)),
            });
            match events.recv_timeout(signals.next().map_or(pause, |next| next.min(pause))) {
                Ok(Event::Failed(code, why)) => return Err(Failure::new(code, why)),
                Ok(Event::Ended(with)) => {
                    outcome.code = Some(with);
                    left_behind = Some(Instant::now()).filter(|_| self.tells);
                }
                Ok(Event::Detached) => self.guard.detach(),
                Ok(Event::Gone) | Err(RecvTimeoutError::Disconnected) => {
                    // The signal that has ended the command may have been for all, of which we hear just now.
                    if let Some(signal) = system::signal_in(outcome.code())
                        && signals.is_for_all(signal, events)
                    {
                        outcome.for_all = Some(signal);
                    }
                    return Ok(outcome);
                }
                Ok(Event::Alone) => {
                    self.guard.end_alone();
                    outcome.code.get_or_insert(system::KILLED);
                    return Ok(outcome);
                }
                Ok(Event::Signal(signal, by)) => {
                    if signals.hear(signal, by) {
                        outcome.for_all = Some(signal);
                        if outcome.code.is_some() && matches!(signal, SIGINT | SIGQUIT) {
                            // What is left in the background is deaf to Ctrl-C.
                            self.guard.pass_on(SIGTERM);
                        }
                    }
                }
                Ok(Event::AllTold(signal)) => {
                    if let Some(signal) = signals.all_told(signal) {
                        self.pass_on(signal, outcome.code.is_some());
                    }
                }
                Ok(Event::Lost) | Err(RecvTimeoutError::Timeout) => {}
            }
            if let Some(signal) = signals.take_due() {
                self.pass_on(signal, outcome.code.is_some());
            }
            if kill_at.is_some_and(|at| at <= Instant::now()) {
                self.guard.kill_family();
                kill_at = Some(Instant::now() + again);
                again = (again * 2).min(Duration::from_secs(1));
            }
            if left_behind.is_some_and(|since| since.elapsed() >= LONG) {
                left_behind = None;
                tell_of_background();
            }
        }
    }

    fn pass_on(&self, signal: i32, has_ended: bool) {
        let is_deaf = has_ended && matches!(signal, SIGINT | SIGQUIT);
        if !self.guard.pass_on(if is_deaf { SIGTERM } else { signal }) {
            self.tell_refused();
        }
    }

    fn tell_refused(&self) {
        say(&format!(
            "the command runs as another user and gets no signals, so {:?} is kept until the \
             command ends. Write sudo fencelock run …, not fencelock run … sudo",
            self.lease.name()
        ));
    }

    fn tell_why(&self, is_over: bool) {
        let name = self.lease.name();
        let what = match self.lease.loss() {
            None if is_over => format!("{name:?} was held for --max-hold"),
            None | Some(LossReason::Expired) => format!("{name:?} could not be renewed"),
            Some(LossReason::FailedOver) => {
                format!("another server took over, and does not know of {name:?}")
            }
            Some(_) => format!("{name:?} was released by force, or the server forgot it"),
        };
        say(&format!("the lock {what}: the command is ended"));
    }
}

fn tell_of_background() {
    say(&format!(
        "the command has ended; the lock is kept until its background processes end ({})",
        system::HOW_TO_LEAVE
    ));
}
