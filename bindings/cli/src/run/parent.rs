//! The parent process: it starts the command as its child, and reports the command's exit. It kills
//! the command if `fencelock run` is killed, or stalls for so long that the lock would be lost.

use std::ffi::OsString;
use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{FromRawFd, IntoRawFd, RawFd};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, wait};
use signal_hook::consts::{SIGTSTP, SIGTTIN, SIGTTOU};

use super::family::{self, Family, SignalScope};
use super::protocol::VARIABLES;
use super::signals;
use super::system::{ENDS_WITH_PARENT, SIGNALLED, adopt_orphans, has_terminal};
use crate::exit::{Failure, NOT_EXECUTABLE, NOT_FOUND};

enum Event {
    /// The values of the variables, followed by the command line: see `command`.
    Run(Vec<OsString>),
    /// How much longer the command may run.
    TimeLimit(Duration),
    /// A request to signal a tracked family.
    Signal(Signal),
    /// `fencelock run` has exited or was killed.
    RunExited,
    /// The command itself exited with this code; its descendants may still be running.
    CommandExited(u8),
    /// No child is left.
    NoChildren,
}

/// The entry point of the parent process.
pub(crate) fn run_parent(socket: RawFd) -> Result<u8, Failure> {
    // Without a working connection, the parent can only exit.
    let lost = |error: std::io::Error| Failure::new(NOT_EXECUTABLE, error.to_string());
    let socket = take_ownership(socket).map_err(lost)?;
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_name(c"command-guard");
    adopt_orphans();
    let received = Arc::new(AtomicUsize::new(0));
    // Register the flag first: it must be set before the listener reports the signal and clears it.
    for signal in signals::FORWARDED.into_iter().filter(|&signal| !signals::is_ignored(signal)) {
        let number = usize::try_from(signal).unwrap_or(0);
        let _ = signal_hook::flag::register_usize(signal, received.clone(), number);
    }
    let (reporter, unreported) = (socket.try_clone().map_err(lost)?, received.clone());
    // Ctrl-Z stops the job, but must not stop the parent, which enforces the deadline.
    signals::listen(&[SIGTSTP, SIGTTIN, SIGTTOU], move |signal| {
        if signals::FORWARDED.contains(&signal) {
            send_line(&reporter, &format!("heard {signal}"));
            unreported.store(0, Ordering::Release);
        }
    })?;
    let (sender, events) = channel();
    let inbox = Inbox { socket: socket.try_clone().map_err(lost)?, received };
    let read = sender.clone();
    thread::spawn(move || inbox.read_all(&read));
    let Ok(Event::Run(words)) = events.recv() else {
        // `fencelock run` exited without sending a command.
        return Ok(0);
    };
    let mut command = command(words);
    let leader = match start(&mut command) {
        Ok(leader) => leader,
        Err(error) => {
            let code = if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE };
            let program = command.get_program().to_string_lossy().replace('\n', " ");
            send_line(&socket, &format!("failed {code} {program}: {error}"));
            return Ok(0);
        }
    };
    send_line(&socket, &format!("started {}", leader.as_raw_pid()));
    let family = Family::new();
    family.add(leader);
    // Close our standard streams, so that a reader of the command's output doesn't wait for us.
    if let Ok(nothing) = File::options().read(true).write(true).open("/dev/null") {
        let _ = rustix::stdio::dup2_stdin(&nothing);
        let _ = rustix::stdio::dup2_stdout(&nothing);
        let _ = rustix::stdio::dup2_stderr(&nothing);
    }
    // `sender` keeps the channel open, as a tracked family may outlive both threads.
    let reaped = sender.clone();
    thread::spawn(move || wait_for_all(leader, &reaped));
    Parent { leader, family, events, socket }.supervise();
    Ok(0)
}

#[expect(unsafe_code, reason = "a descriptor's number says nothing of who owns it")]
fn take_ownership(socket: RawFd) -> std::io::Result<UnixStream> {
    // SAFETY: this process inherited the descriptor at its start, and nothing else owns it.
    let socket = unsafe { UnixStream::from_raw_fd(socket) };
    fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
    Ok(socket)
}

/// Reads the requests of `fencelock run`.
struct Inbox {
    socket: UnixStream,
    /// A signal that was received and not reported yet, or 0.
    received: Arc<AtomicUsize>,
}

/// Descriptors that arrive with the data are leaked on purpose, so that the command inherits them.
impl Read for &Inbox {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let into = &mut [IoSliceMut::new(into)];
        let received = recvmsg(&self.socket, into, &mut control, RecvFlags::empty())?;
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(files) = message {
                files.map(IntoRawFd::into_raw_fd).for_each(|_| ());
            }
        }
        Ok(received.bytes)
    }
}

impl Inbox {
    fn read_all(&self, events: &Sender<Event>) {
        let mut text = BufReader::new(self);
        let mut line = String::new();
        while text.read_line(&mut line).is_ok_and(|length| length > 0) {
            let (what, number) = line.trim_end().split_once(' ').unwrap_or_default();
            let number: u64 = number.parse().unwrap_or(0);
            match what {
                "run" => {
                    // An incomplete command means that `fencelock run` was killed, so it is not
                    // run.
                    let words = (0..number).map_while(|_| word(&mut text)).collect::<Vec<_>>();
                    if words.len() as u64 == number {
                        let _ = events.send(Event::Run(words));
                    }
                }
                "go" => drop(events.send(Event::TimeLimit(Duration::from_millis(number)))),
                "signal" => {
                    if let Some(signal) = number.try_into().ok().and_then(Signal::from_named_raw) {
                        let _ = events.send(Event::Signal(signal));
                    }
                }
                "heard" => {
                    let is_unreported = || {
                        self.received.load(Ordering::Acquire) != 0 || signals::is_pending(number)
                    };
                    let end = Instant::now() + Duration::from_secs(1);
                    while is_unreported() && Instant::now() < end {
                        thread::sleep(Duration::from_millis(1));
                    }
                    send_line(&self.socket, &format!("told {number}"));
                }
                _ => {}
            }
            line.clear();
        }
        let _ = events.send(Event::RunExited);
    }
}

fn word(text: &mut impl BufRead) -> Option<OsString> {
    let mut word = Vec::new();
    text.read_until(0, &mut word).ok()?;
    word.pop().filter(|&end| end == 0).map(|_| OsString::from_vec(word))
}

/// Builds the command. `words` has the values of [`VARIABLES`], followed by the command line.
fn command(words: Vec<OsString>) -> Command {
    let mut words = words.into_iter();
    let variables: Vec<_> = VARIABLES.into_iter().zip(words.by_ref()).collect();
    let mut command = Command::new(words.next().unwrap_or_default());
    command.envs(variables).args(words).env_remove(ENDS_WITH_PARENT);
    command
}

/// Spawns the command. Call it on the main thread: Linux sends the parent-death signal when the
/// spawning thread exits.
#[cfg_attr(
    target_os = "linux",
    expect(unsafe_code, reason = "there is no safe way to do something between fork and exec")
)]
fn start(command: &mut Command) -> std::io::Result<Pid> {
    if !has_terminal() {
        command.process_group(0);
    }
    #[cfg(target_os = "linux")]
    {
        let us = rustix::process::getpid();
        let end_with_us = move || {
            rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
            // The parent may have been killed before the death signal was set.
            if rustix::process::getppid() == Some(us) { Ok(()) } else { Err(Errno::SRCH.into()) }
        };
        // SAFETY: the closure only calls prctl and getppid, and allocates nothing.
        unsafe { command.pre_exec(end_with_us) };
    }
    command.spawn().map(|child| Pid::from_child(&child))
}

/// Reaps children until none is left. These include the command's orphans, if we adopt them.
fn wait_for_all(leader: Pid, events: &Sender<Event>) {
    loop {
        match wait(WaitOptions::empty()) {
            Ok(Some((process, status))) if process == leader => {
                let _ = events.send(Event::CommandExited(code(status)));
            }
            Ok(_) | Err(Errno::INTR) => {}
            Err(_) => return drop(events.send(Event::NoChildren)),
        }
    }
}

fn code(status: WaitStatus) -> u8 {
    let signalled = status.terminating_signal().map(|signal| signal + i32::from(SIGNALLED));
    let code = status.exit_status().or(signalled).unwrap_or_default();
    u8::try_from(code).unwrap_or(u8::MAX)
}

fn send_line(mut socket: &UnixStream, what: &str) {
    // Use a single write, as several threads share the socket. A closed socket is reported as an
    // event.
    let _ = socket.write_all(format!("{what}\n").as_bytes());
}

/// The longest interval between checks for processes that were killed or left behind.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The interval between scans of the process table, which grows exponentially.
struct Backoff {
    pause: Duration,
    max: Duration,
    /// When the interval began. Events don't restart it, or frequent ones would prevent all scans.
    since: Instant,
}

impl Backoff {
    fn new(max: Duration) -> Self {
        Self { pause: Duration::from_millis(1), max, since: Instant::now() }
    }

    fn remaining(&self) -> Duration {
        self.pause.saturating_sub(self.since.elapsed())
    }

    /// Doubles the interval. It is at least 20 times the scan's duration, as a large table is slow.
    fn next(&mut self, scan_time: Duration) {
        self.pause = (self.pause * 2).min(self.max).max(scan_time * 20);
        self.since = Instant::now();
    }
}

struct Parent {
    leader: Pid,
    family: Family,
    events: Receiver<Event>,
    socket: UnixStream,
}

impl Parent {
    /// Supervises the command, and returns when its whole family has exited.
    fn supervise(&self) {
        let mut until = None::<Instant>;
        let (mut has_run_exited, mut has_ended) = (false, false);
        // In a terminal the command leads no process group, so it can call `setsid` and become a
        // daemon.
        let mut may_detach = has_terminal();
        let mut backoff = Backoff::new(Duration::from_secs(1));
        loop {
            self.family.refresh();
            let left = until.map(|until| until.saturating_duration_since(Instant::now()));
            let is_over = has_run_exited || left.is_some_and(|left| left.is_zero());
            let should_scan = is_over || has_ended || may_detach || self.family.loses_orphans();
            let max = if is_over { POLL_INTERVAL } else { Duration::MAX };
            let pause = should_scan.then(|| backoff.remaining().min(max));
            let pause = [pause, left.filter(|left| !left.is_zero())].into_iter().flatten().min();
            if is_over {
                self.family.signal(Signal::KILL, SignalScope::All, None);
            }
            let event = self.events.recv_timeout(pause.unwrap_or(Duration::MAX));
            let is_timeout = event.is_err();
            match event {
                Ok(Event::TimeLimit(time)) => until = Instant::now().checked_add(time),
                Ok(Event::RunExited) => has_run_exited = true,
                Ok(Event::Signal(signal)) => {
                    let scope = if signal == Signal::KILL {
                        SignalScope::All
                    } else {
                        SignalScope::Session
                    };
                    self.family.signal(signal, scope, None);
                }
                Ok(Event::NoChildren) if self.family.loses_orphans() => {}
                Ok(Event::Run(_)) | Err(RecvTimeoutError::Timeout) => {}
                Ok(Event::CommandExited(code)) => {
                    send_line(&self.socket, &format!("ended {code}"));
                    (has_ended, may_detach) = (true, false);
                    backoff = Backoff::new(POLL_INTERVAL);
                }
                Ok(Event::NoChildren) | Err(RecvTimeoutError::Disconnected) => {
                    return self.end(has_run_exited);
                }
            }
            // Check after an event, too, as a stream of events leaves no timeout.
            if is_timeout || should_scan && backoff.remaining().is_zero() {
                let begun = Instant::now();
                if has_ended && self.family.has_exited() {
                    return self.end(has_run_exited);
                }
                if may_detach && family::is_daemon(self.leader) {
                    send_line(&self.socket, "detached");
                    send_line(&self.socket, "ended 0");
                    send_line(&self.socket, "gone");
                    return self.wait_for_daemon();
                }
                backoff.next(begun.elapsed());
            }
        }
    }

    /// Reports that the family has exited, and waits for `fencelock run` to exit. The signal that
    /// ended the family may have gone to the whole group and reach us last, and must be reported.
    fn end(&self, has_run_exited: bool) {
        send_line(&self.socket, "gone");
        while !has_run_exited && !matches!(self.events.recv(), Ok(Event::RunExited) | Err(_)) {}
    }

    /// Waits for a command that has become a daemon, as the kernel would kill it at our exit.
    fn wait_for_daemon(&self) {
        while !matches!(
            self.events.recv(),
            Ok(Event::CommandExited(_) | Event::NoChildren) | Err(_)
        ) {}
    }
}
