//! `fencelock run`: runs a command while a lock is held, and never longer.

mod ending;
#[cfg(unix)]
mod family;
mod limits;
mod metrics;
mod nested;
#[cfg_attr(windows, path = "windows/parent.rs")]
mod parent;
#[cfg_attr(windows, path = "windows/parent_handle.rs")]
mod parent_handle;
#[cfg(unix)]
mod processes;
mod protocol;
mod signals;
mod status;
mod supervisor;
#[cfg_attr(windows, path = "windows/system.rs")]
mod system;
#[cfg(unix)]
mod terminal;
mod waiting;
#[cfg(windows)]
mod windows;

use std::ffi::OsString;
use std::io::{IsTerminal, stderr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::mpsc::{Receiver, Sender};
use std::thread;
use std::time::Duration;

use clap::{Args, Parser};
use fencelock::blocking::{Client, Lease, Lock};
use fencelock::{Error, ErrorDetail, ErrorKind, LockSettings, MIN_TTL};

use self::ending::{EndReason, Ending};
use self::limits::Limits;
use self::metrics::Metrics;
pub(crate) use self::parent::run_parent;
pub(crate) use self::protocol::PARENT_SUBCOMMAND;
use self::signals::Recipient;
use crate::exit::{self, BUSY, Failure, USAGE};
use crate::logging::Shown;
use crate::output::{flush, print_notice};
use crate::wording::{describe_taken, held_for, holder_name};
use crate::{Program, Server, duration};

#[derive(Args, Debug)]
#[command(after_help = format!("\
Exit codes: the command's own; {}; 126 or 127 if it can't be \
run; 75 if another client holds the lock; 76 if the lock was lost; 69 if the server is unavailable, \
or rejects a request; 77 if it refuses the user; 74 if the file of --metrics can't be written; 64 for wrong use.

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
    /// Limit the wait for the lock and the server; by default there is no limit, but with
    /// --once-every an outage of 30s ends the wait
    #[arg(short = 'w', long, value_name = "TIME", value_parser = duration::parse, conflicts_with = "nonblock")]
    wait: Option<Duration>,
    /// Share the lock with other clients that also set --shared
    #[arg(short = 's', long)]
    shared: bool,
    /// How many clients may hold the lock at the same time; by default one
    #[arg(long, value_name = "COUNT", conflicts_with = "shared")]
    slots: Option<u32>,
    /// End with this code if another client holds the lock, or --every skips the job. By default
    /// 75, and with --every 0
    #[arg(short = 'E', long, value_name = "CODE")]
    conflict_exit_code: Option<u8>,
    /// How long a host that dies blocks the lock for the others: 50ms to 1h. It is raised to
    /// at least 1s, or 3s on ZooKeeper and Kubernetes
    #[expect(clippy::doc_markdown, reason = "this is the text of --help")]
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "30s")]
    ttl: Duration,
    /// How long the command may take to end when the lock is lost, before it is killed. By default 5s, or a
    /// third of the TTL, which is also the most; on ZooKeeper a sixth
    #[expect(clippy::doc_markdown, reason = "this is the text of --help")]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    grace: Option<Duration>,
    /// End the command when it has held the lock for this time
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    max_hold: Option<Duration>,
    /// Run the command on one host of many, once in each such period: for the same crontab on all
    /// hosts. Skip it at once if it is not due, or still runs. After a failure, the next run repeats it
    #[arg(long, value_name = "TIME", value_parser = duration::parse, conflicts_with_all = ["shared", "slots", "wait", "once_every"])]
    every: Option<Duration>,
    /// Like --every, but wait for a run that is in progress, and take it over if it fails or its host
    /// dies. For hosts whose schedules are aligned
    #[arg(long, value_name = "TIME", value_parser = duration::parse_once_every, conflicts_with_all = ["shared", "slots"])]
    once_every: Option<Duration>,
    /// With --once-every, count the job as done only if the command exits with 0. That is the default
    #[arg(long, requires = "once_every", conflicts_with_all = ["shared", "slots"])]
    done_on_success: bool,
    /// What `fencelock show` and `ls` show of the holder; by default the host and the process id
    #[arg(long)]
    label: Option<String>,
    /// Keep the state and outcome of the job's runs in this file, for the textfile collector of
    /// Prometheus' node exporter. Its name must end in .prom
    #[arg(long, value_name = "FILE", value_parser = metrics::file_name())]
    metrics: Option<PathBuf>,
    #[command(flatten)]
    server: Server,
}

/// With a shorter TTL, the usual delay of a renewal on a healthy server would end the command.
const SHORTEST_TTL: Duration = Duration::from_secs(1);
/// The same for `ZooKeeper` and Kubernetes, where a renewal waits for the servers' disks.
const SHORTEST_TTL_ON_DISK: Duration = Duration::from_secs(3);

/// The terminating signal that was received, which cancels the wait for the lock; 0 for none.
static TERMINATION_SIGNAL: AtomicI32 = AtomicI32::new(0);

fn termination_signal() -> Option<i32> {
    Some(TERMINATION_SIGNAL.load(Ordering::Relaxed)).filter(|&signal| signal != 0)
}

/// The events that are handled while a command runs.
#[derive(Debug)]
enum Event {
    /// The parent has started the command as this process.
    #[cfg(unix)]
    Started(rustix::process::Pid),
    /// This process or the parent received a signal.
    Signal(i32, Recipient),
    /// The parent has reported every signal of this number that it received.
    SignalsReported(i32),
    /// The command could not be started: the exit code, and the reason.
    SpawnFailed(u8, String),
    /// The command itself exited with this code; its descendants may still be running.
    CommandExited(u32),
    /// The command has become a daemon, so the parent must stay: its exit would kill the command.
    Detached,
    /// The command and all its descendants have exited.
    FamilyExited,
    /// The parent has exited. Unless [`Event::FamilyExited`] came first, it was killed.
    ParentExited,
    /// The lease was lost.
    Lost,
}

impl Run {
    /// Refuses a call without a name before `--`. With an empty variable, `run $NAME -- sudo job` is
    /// `run -- sudo job`, which would run `job` under the lock `sudo`.
    fn check_name_before_separator() -> Result<(), Failure> {
        let mut words: Vec<_> = std::env::args_os().collect();
        let Some(end) = words.iter().position(|word| word == "--") else { return Ok(()) };
        words.truncate(end);
        words.push("command".into());
        Program::try_parse_from(words).map(drop).map_err(|_| {
            let what = "no lock's name comes before --; write fencelock run NAME -- COMMAND, and a \
                        variable for the name in quotes";
            Failure::new(USAGE, what)
        })
    }

    pub(crate) fn execute(self) -> Result<u8, Failure> {
        #[cfg(target_os = "linux")]
        if std::env::var_os(system::ENDS_WITH_PARENT).is_some() {
            system::end_with_parent();
        }
        // Install the signal handlers first, so that a signalled run still records its outcome.
        let (sender, events) = signals::events()?;
        Self::check_name_before_separator()?;
        if fencelock::has_password(&self.name) {
            let what = "the lock's name is a URL with a password, which every client would see; \
                        write fencelock run --url URL NAME -- COMMAND, or set FENCELOCK_URL";
            return Err(Failure::new(USAGE, what));
        }
        let begin = |file| Metrics::begin(file, &self.name);
        let mut metrics = self.metrics.as_deref().map(begin).transpose()?;
        let ending =
            self.attempt(sender, &events, metrics.as_mut()).unwrap_or_else(Ending::from_failure);
        if let Some(metrics) = metrics {
            metrics.end(ending);
        }
        if let Some(signal) = ending.signal {
            // Dying by the signal also stops an enclosing script, and systemd counts it as a clean
            // exit.
            exit::terminate_by_signal(signal);
        }
        Ok(system::exit_with(ending.code))
    }

    fn check_grace(&self) -> Result<(), Failure> {
        let (ttl, grace) = (self.ttl, self.grace.unwrap_or_default());
        if grace > ttl / 3 {
            let what = format!(
                "the grace time is {grace:?} and the TTL {ttl:?}; give a third of the TTL at most \
                 as --grace"
            );
            return Err(Failure::new(USAGE, what));
        }
        Ok(())
    }

    fn limits(&self, lease: &Lease) -> Limits {
        let limits = Limits::new(lease.term(), self.grace, self.max_hold);
        if self.grace.is_some_and(|grace| grace > limits.grace) {
            print_notice(&format!(
                "the grace time is cut to {:.1} s, as a lease on this server lasts only {:.1} s \
                 without a renewal; give a longer --ttl or a shorter --grace",
                limits.grace.as_secs_f64(),
                limits.term.as_secs_f64()
            ));
        }
        limits
    }

    /// Acquires the lock, and runs the command.
    fn attempt(
        &self,
        sender: Sender<Event>,
        events: &Receiver<Event>,
        metrics: Option<&mut Metrics>,
    ) -> Result<Ending, Failure> {
        self.check_grace()?;
        system::adopt_orphans();
        // Start the parent before any step that can block.
        let parent = parent_handle::ParentHandle::start(sender.clone())?;
        let acquired = self.acquire();
        if let (Err(_), Some(signal)) = (&acquired, termination_signal()) {
            // If the whole process group got the signal, die by it, so that an enclosing script
            // stops. An interactive shell continues with the rest of its line, as no command was
            // started.
            let is_for_all = !system::is_interactive_job()
                && signals::SignalRouter::new(&parent).is_for_all(signal, events);
            let code = system::code_after(signal);
            return Ok(Ending {
                reason: EndReason::Signal,
                code,
                signal: is_for_all.then_some(signal),
            });
        }
        let (client, lease) = match acquired {
            Ok(acquired) => acquired,
            Err(AcquireError::Error(error))
                if error.kind() == ErrorKind::AcquireTimeout && self.every.is_some() =>
            {
                return Ok(self.skip());
            }
            // With `-n`, a taken lock is expected, as with `flock`. A message would make cron send
            // a mail.
            Err(AcquireError::Error(error)) if error.kind() == ErrorKind::AcquireTimeout => {
                if error.detail() == Some(ErrorDetail::OpenTransaction) {
                    // `fencelock show` would list no holder, so print the error itself.
                    print_notice(&error.to_string());
                } else if self.prints_notices() || !self.nonblock {
                    print_notice(&describe_taken(&self.name, error.inspection()));
                }
                let reason = if self.nonblock { EndReason::Busy } else { EndReason::Timeout };
                return Ok(Ending::new(reason, self.busy_code()));
            }
            Err(AcquireError::Error(error)) => return Err(error.into()),
            Err(AcquireError::Nested) => return Err(self.nested_error()),
        };
        if self.server.verbose {
            print_notice(&format!(
                "acquired the lock {:?} with fencing token {}",
                self.name,
                lease.fence()
            ));
        }
        if lease.is_done() {
            self.report_already_done(&client);
            client.close();
            return Ok(Ending::new(EndReason::Done, 0));
        }
        let outcome = thread::scope(|scope| {
            if let Some(metrics) = metrics {
                // A slow disk must not delay the command's start, or the supervision of its lease.
                let fence = lease.fence();
                let _ =
                    thread::Builder::new().spawn_scoped(scope, move || metrics.record_start(fence));
            }
            self.run_command(&lease, sender, events, &parent)
        });
        client.close();
        let outcome = outcome?;
        let reason = if outcome.was_terminated {
            EndReason::Lost
        } else {
            EndReason::of_command(outcome.code())
        };
        Ok(Ending { reason, code: outcome.code(), signal: outcome.signal() })
    }

    fn busy_code(&self) -> u8 {
        self.conflict_exit_code.unwrap_or(BUSY)
    }

    /// Ends a run of `--every` whose job is not due, or is still running.
    fn skip(&self) -> Ending {
        if self.prints_notices() {
            print_notice(&format!(
                "the job {0:?} is not due, or still runs; to see which: fencelock show {0:?}",
                self.name
            ));
        }
        Ending::new(EndReason::Done, self.conflict_exit_code.unwrap_or(0))
    }

    fn nested_error(&self) -> Failure {
        let code = if self.wait.is_some() { self.busy_code() } else { USAGE };
        let what = format!(
            "the lock {:?} is held by the fencelock run around this one, which would wait for \
             itself; take the lock once, or use two names",
            self.name
        );
        Failure::new(code, what)
    }

    /// Whether to print informational messages: with `--verbose`, or on a terminal.
    fn prints_notices(&self) -> bool {
        self.server.verbose || stderr().is_terminal()
    }

    fn report_already_done(&self, client: &Client) {
        let seen = client.inspect(&fencelock::mark_of(&self.name));
        if self.prints_notices()
            && let Some(holder) = seen.ok().and_then(|seen| seen.holders.into_iter().next())
        {
            let ago = held_for(&holder).unwrap_or_default();
            print_notice(&format!(
                "{:?} was done by {} {ago} ago",
                self.name,
                holder_name(&holder)
            ));
        }
    }

    fn lock(&self, client: &Client) -> Result<Lock, Error> {
        let label = self.label.as_deref().unwrap_or_default();
        let is_on_disk =
            ["zookeeper", "kubernetes"].iter().any(|store| client.server().starts_with(store));
        let shortest = if is_on_disk { SHORTEST_TTL_ON_DISK } else { SHORTEST_TTL };
        // A TTL that no lock may have stays as it is, so that it is refused.
        let ttl = if self.ttl < MIN_TTL { self.ttl } else { self.ttl.max(shortest) };
        let mut lock = client.lock(&self.name).ttl(ttl).label(label).shared(self.shared);
        if let Some(count) = self.slots {
            lock = lock.slots(count);
        }
        lock = match self.once_every {
            // Cron's start times vary between hosts and between periods, so allow half a period.
            Some(every) => lock.once_in(every / 2),
            // A standby waits through any outage. Scheduled runs would pile up unnoticed.
            None => lock.outlast_outage(true),
        };
        lock = lock.settings(&LockSettings { every: self.every, ..LockSettings::default() });
        lock.check()?;
        Ok(lock)
    }

    fn acquire(&self) -> Result<(Client, Lease), AcquireError> {
        let waits = !self.nonblock && self.every.is_none();
        let waiting = waiting::WaitLimit::new(if waits { self.wait } else { Some(Duration::ZERO) });
        // Call this before connecting, so that the liveness files of a `file:` store can be
        // inherited.
        drop(system::liveness_files());
        self.server.log(Shown::Outages);
        let client = waiting.connect(&self.server)?;
        let lock = self.lock(&client)?;
        if waits && self.is_nested(&client)? {
            return Err(AcquireError::Nested);
        }
        let _status = waits.then(|| status::Status::show(&client, lock.name()));
        let mut interrupt = || termination_signal().is_some();
        match lock.acquire_with(waiting.left(), Some(&mut interrupt)) {
            Ok(lease) => Ok((client, lease)),
            Err(error) => {
                // Leave the queue now: dying by a signal skips the normal cleanup.
                client.close();
                Err(error.into())
            }
        }
    }

    fn run_command(
        &self,
        lease: &Lease,
        sender: Sender<Event>,
        events: &Receiver<Event>,
        parent: &parent_handle::ParentHandle,
    ) -> Result<supervisor::Outcome, Failure> {
        let limits = self.limits(lease);
        // After a wait, the lease counts from the last heartbeat, so its renewal may be overdue. If this
        // one fails, the supervisor acts on that.
        if lease.remaining() < limits.term * 2 / 3 {
            drop(lease.renew());
        }
        let (fence, slot) = (lease.fence().to_string(), lease.slot().to_string());
        let environment = [self.name.clone(), fence, slot, self.held(lease)];
        // Our messages must precede the command's output.
        flush();
        let foreground = system::Foreground::ours();
        // If we are killed, these files make a `file:` store keep the lock until the command exits.
        let liveness_files = system::liveness_files();
        parent.begin(
            &environment,
            &self.command,
            &liveness_files,
            limits.time_for_parent(lease),
        )?;
        let supervisor =
            supervisor::Supervisor { lease, parent, limits, prints_notices: self.prints_notices() };
        let outcome = supervisor.supervise(sender, events)?;
        if let Some(foreground) = foreground {
            foreground.restore();
        }
        // Mark the job as done only after a success, so that the next run repeats a failed one.
        if self.once_every.or(self.every).is_some()
            && outcome.code() == 0
            && !outcome.was_terminated
        {
            lease.mark_done_with(None)?;
        }
        match lease.release() {
            // The command finished, but its last moments may have run without the lock.
            Err(error) if error.loss().is_some() && !outcome.was_terminated => Err(error.into()),
            Err(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Denied) => {
                print_notice(&format!(
                    "the release has failed, so the lock may stay taken for its TTL: {error}"
                ));
                Ok(outcome)
            }
            _ => Ok(outcome),
        }
    }
}

/// Why the lock was not acquired.
enum AcquireError {
    Error(Error),
    /// An enclosing `fencelock run` holds the lock.
    Nested,
}

impl From<Error> for AcquireError {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}
