//! `fencelock run`: a command runs while a lock is held, and not longer.

mod ending;
#[cfg(unix)]
mod family;
#[cfg_attr(windows, path = "windows/guard.rs")]
mod guard;
mod metrics;
mod nested;
#[cfg_attr(windows, path = "windows/parent.rs")]
mod parent;
mod protocol;
mod signals;
mod status;
#[cfg_attr(windows, path = "windows/system.rs")]
mod system;
#[cfg(unix)]
mod terminal;
mod waiting;
#[cfg(windows)]
mod windows;
mod work;

use std::ffi::OsString;
use std::io::{IsTerminal, stderr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::mpsc::{Receiver, Sender};
use std::thread;
use std::time::Duration;

use clap::{Args, Parser};
use fencelock::blocking::{Client, Lease, Lock};
use fencelock::{Error, ErrorDetail, ErrorKind};

use self::ending::{Ending, Way};
use self::metrics::Metrics;
pub(crate) use self::parent::guard;
pub(crate) use self::protocol::GUARD;
use self::signals::Heard;
use crate::exit::{self, BUSY, Failure, WRONG_USE};
use crate::output::{flush, say};
use crate::words::{held_for, who};
use crate::{Program, Server, duration};

#[derive(Args, Debug)]
#[command(after_help = format!("\
Exit codes: the command's own; {}; 126 or 127 if it can't be \
run; 75 if another client holds the lock; 76 if the lock was lost; 69 if there is no server; 77 if the server \
refuses the user; 74 if the file of --metrics can't be written; 64 for wrong use.

The command finds FENCELOCK_NAME, FENCELOCK_FENCE and FENCELOCK_SLOT in its environment.

Example: fencelock run deploy -- {}", system::CODES_OF_SIGNALS, system::EXAMPLE))]
pub(crate) struct Run {
    /// The lock's name
    name: String,
    /// The command, which runs without a shell
    #[arg(trailing_var_arg = true, required = true, num_args = 1.., value_name = "COMMAND")]
    command: Vec<OsString>,
    /// Don't wait: end if another client holds the lock
    #[arg(short = 'n', long)]
    nonblock: bool,
    /// Limit the wait for the lock; by default there is no limit
    #[arg(short = 'w', long, value_name = "TIME", value_parser = duration::parse, conflicts_with = "nonblock")]
    wait: Option<Duration>,
    /// Share the lock with other clients that also set --shared
    #[arg(short = 's', long)]
    shared: bool,
    /// How many clients may hold the lock at the same time; by default one
    #[arg(long, value_name = "COUNT", conflicts_with = "shared")]
    slots: Option<u32>,
    /// End with this code if another client holds the lock
    #[arg(short = 'E', long, value_name = "CODE", default_value_t = BUSY)]
    conflict_exit_code: u8,
    /// How long a host that dies blocks the lock for the others
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "30s")]
    ttl: Duration,
    /// How long the command may take to end when the lock is lost, before it is killed. By default 5s, or a
    /// third of the TTL, which is also the most
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    grace: Option<Duration>,
    /// End the command when it has held the lock for this time
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    max_hold: Option<Duration>,
    /// Run the command once in each such period, on one host of many: for the same crontab on all hosts
    #[arg(long, value_name = "TIME", value_parser = duration::parse, conflicts_with_all = ["shared", "slots"])]
    once_every: Option<Duration>,
    /// What `fencelock show` and `ls` show of the holder; by default the host's name
    #[arg(long)]
    label: Option<String>,
    /// Keep the state and outcome of the job's runs in this file, for the textfile collector of
    /// Prometheus' node exporter. Its name must end in .prom
    #[arg(long, value_name = "FILE", value_parser = metrics::file_name())]
    metrics: Option<PathBuf>,
    #[command(flatten)]
    server: Server,
}

/// The signal that asks the program to end while it waits; 0 for none.
static ASKED_TO_END: AtomicI32 = AtomicI32::new(0);

fn asked_to_end() -> Option<i32> {
    Some(ASKED_TO_END.load(Ordering::Relaxed)).filter(|&signal| signal != 0)
}

/// What may happen while a command runs.
#[derive(Debug)]
enum Event {
    /// This program or the command's parent was sent a signal.
    Signal(i32, Heard),
    /// The command's parent has reported all such signals that it got.
    AllTold(i32),
    /// The command can't be started: the exit code, and why.
    Failed(u8, String),
    /// The command itself has ended, with this code; others of its family may live on.
    Ended(u32),
    /// The command has become a daemon, which would be killed at its parent's end.
    Detached,
    /// Nobody is left.
    Gone,
    /// The command's parent has ended; without a word before it was killed.
    Alone,
    /// The lock.
    Lost,
}

impl Run {
    /// Whether the name stands before `--`. `run $NAME -- sudo job` would take `sudo` for it if the variable is
    /// empty, and run the job without. A name that begins with - has to stand behind.
    pub(crate) fn is_named_by(&self, mut words: Vec<OsString>) -> bool {
        let Some(end) = words.iter().position(|word| word == "--") else { return true };
        words.truncate(end);
        words.push("command".into());
        self.name.starts_with('-') || Program::try_parse_from(words).is_ok()
    }

    pub(crate) fn carry_out(self) -> Result<u8, Failure> {
        #[cfg(target_os = "linux")]
        if std::env::var_os(system::ENDS_WITH_PARENT).is_some() {
            system::end_with_parent();
        }
        // From here on, a signal leaves time to note the end.
        let (sender, events) = signals::events()?;
        let begin = |file| Metrics::begin(file, &self.name);
        let mut metrics = self.metrics.as_deref().map(begin).transpose()?;
        let ending = self.attempt(sender, &events, metrics.as_mut()).unwrap_or_else(Ending::tell);
        if let Some(metrics) = metrics {
            metrics.end(ending);
        }
        if let Some(signal) = ending.signal {
            // A script that it is a step of ends, too, and systemd takes that for a good end.
            exit::by_signal(signal);
        }
        Ok(system::exit_with(ending.code))
    }

    fn limits(&self) -> Result<work::Limits, Failure> {
        let (ttl, max_hold) = (self.ttl, self.max_hold);
        let grace = self.grace.unwrap_or_else(|| (ttl / 3).min(Duration::from_secs(5)));
        if grace > ttl / 3 {
            let what = format!(
                "the grace time is {grace:?} and the TTL {ttl:?}; give a third of the TTL at most \
                 as --grace"
            );
            return Err(Failure::new(WRONG_USE, what));
        }
        Ok(work::Limits { grace, ttl, max_hold })
    }

    /// Acquires the lock, and runs the command.
    fn attempt(
        &self,
        sender: Sender<Event>,
        events: &Receiver<Event>,
        metrics: Option<&mut Metrics>,
    ) -> Result<Ending, Failure> {
        let limits = self.limits()?;
        system::adopt_orphans();
        // Begun before anything that takes time.
        let guard = guard::Guard::start(sender.clone())?;
        let acquired = self.acquire();
        if let (Err(_), Some(signal)) = (&acquired, asked_to_end()) {
            // A script ends, too. What somebody has typed behind it in a line goes on, as nothing was begun.
            let is_for_all =
                !system::is_job() && signals::Signals::new(&guard).is_for_all(signal, events);
            let code = system::code_after(signal);
            return Ok(Ending { way: Way::Signal, code, signal: is_for_all.then_some(signal) });
        }
        let (client, lease) = match acquired {
            Ok(acquired) => acquired,
            // With `-n`, a taken lock is expected, as with `flock`; for a message, cron would send
            // a mail.
            Err(Refusal::Error(error)) if error.kind() == ErrorKind::AcquireTimeout => {
                if error.detail() == Some(ErrorDetail::OpenTransaction) {
                    // `show` would find no holder.
                    say(&error.to_string());
                } else if self.tells() || !self.nonblock {
                    say(&format!(
                        "another client holds the lock {0:?}; to see which: fencelock show {0:?}",
                        self.name
                    ));
                }
                let way = if self.nonblock { Way::Busy } else { Way::Timeout };
                return Ok(Ending::new(way, self.conflict_exit_code));
            }
            Err(Refusal::Error(error)) => return Err(error.into()),
            Err(Refusal::Nested) => return Err(self.nested()),
        };
        if self.server.verbose {
            say(&format!("acquired the lock {:?} with fencing token {}", self.name, lease.fence()));
        }
        if lease.is_done() {
            self.tell_of_done(&client);
            client.close();
            return Ok(Ending::new(Way::Done, 0));
        }
        let outcome = thread::scope(|scope| {
            if let Some(metrics) = metrics {
                // A slow disk must not delay the command's start, or the watch over its lease.
                let fence = lease.fence();
                let _ = thread::Builder::new().spawn_scoped(scope, move || metrics.running(fence));
            }
            self.work(&lease, sender, events, &guard, limits)
        });
        client.close();
        let outcome = outcome?;
        let way = if outcome.was_ended { Way::Lost } else { Way::of_command(outcome.code()) };
        Ok(Ending { way, code: outcome.code(), signal: outcome.signal() })
    }

    fn nested(&self) -> Failure {
        let code = if self.wait.is_some() { self.conflict_exit_code } else { WRONG_USE };
        let what = format!(
            "the lock {:?} is held by the fencelock run around this one, which would wait for \
             itself; take the lock once, or use two names",
            self.name
        );
        Failure::new(code, what)
    }

    /// Whether somebody reads what is not an error.
    fn tells(&self) -> bool {
        self.server.verbose || stderr().is_terminal()
    }

    fn tell_of_done(&self, client: &Client) {
        let seen = client.inspect(&fencelock::mark_of(&self.name));
        if self.tells()
            && let Some(holder) = seen.ok().and_then(|seen| seen.holders.into_iter().next())
        {
            let ago = held_for(&holder).unwrap_or_default();
            say(&format!("{:?} was done by {} {ago} ago", self.name, who(&holder)));
        }
    }

    fn lock(&self, client: &Client) -> Result<Lock, Error> {
        let label = self.label.clone().unwrap_or_else(system::host);
        let mut lock = client.lock(&self.name).ttl(self.ttl).label(label).shared(self.shared);
        if let Some(count) = self.slots {
            lock = lock.slots(count);
        }
        if let Some(every) = self.once_every {
            // Cron does not start all hosts at the same time, nor after the same time again.
            lock = lock.once_in(every / 2);
        }
        lock.check()?;
        Ok(lock)
    }

    fn acquire(&self) -> Result<(Client, Lease), Refusal> {
        let waiting =
            waiting::Waiting::new(if self.nonblock { Some(Duration::ZERO) } else { self.wait });
        // From now on it can be had.
        drop(system::life());
        let client = waiting.insist(|left| self.server.connect_within(left))?;
        let lock = self.lock(&client)?;
        if !self.nonblock && self.is_nested(&client)? {
            return Err(Refusal::Nested);
        }
        let _status = (!self.nonblock).then(|| status::Status::show(&client, lock.name()));
        let mut interrupt = || asked_to_end().is_some();
        match waiting.insist(|left| lock.acquire_with(left, Some(&mut interrupt))) {
            Ok(lease) => Ok((client, lease)),
            Err(error) => {
                // After a signal there is no time to leave the queue.
                client.close();
                Err(error.into())
            }
        }
    }

    fn work(
        &self,
        lease: &Lease,
        sender: Sender<Event>,
        events: &Receiver<Event>,
        guard: &guard::Guard,
        limits: work::Limits,
    ) -> Result<work::Outcome, Failure> {
        let (fence, slot) = (lease.fence().to_string(), lease.slot().to_string());
        let environment = [self.name.clone(), fence, slot, self.held(lease)];
        // What was said before comes before what the command says.
        flush();
        let foreground = system::Foreground::ours();
        // If we are killed, a file: store keeps the lock until the command is gone.
        let life = system::life();
        guard.begin(&environment, &self.command, &life)?;
        let work = work::Work { lease, guard, limits, tells: self.tells() };
        let outcome = work.supervise(sender, events)?;
        if let Some(foreground) = foreground {
            foreground.restore();
        }
        // If the command was killed, another host runs it. If it has failed, the readers of its
        // output decide.
        if self.once_every.is_some() && system::is_own(outcome.code()) && !outcome.was_ended {
            lease.mark_done_with(None)?;
        }
        match lease.release() {
            // The command has ended, but may have run without the lock at the end.
            Err(error) if error.loss().is_some() && !outcome.was_ended => Err(error.into()),
            _ => Ok(outcome),
        }
    }
}

/// Why there is no lease.
enum Refusal {
    Error(Error),
    /// A run around this one has it.
    Nested,
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}
