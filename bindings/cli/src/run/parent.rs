//! The command's parent: a process that starts the command, tells what becomes of it, and kills it if `fencelock
//! run` is killed, or stands still for so long that the lock would be lost.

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

use super::family::{self, Reach};
use super::protocol::VARIABLES;
use super::signals;
use super::system::{ENDS_WITH_PARENT, SIGNALLED, adopt_orphans, has_terminal};
use crate::exit::{Failure, NOT_EXECUTABLE, NOT_FOUND};

enum Event {
    /// The command and its variables, as `command` reads them.
    Run(Vec<OsString>),
    /// For so long the command may go on.
    GoOn(Duration),
    /// `fencelock run` was killed.
    Left,
    /// The command itself has ended, with this code; its family may live on.
    Ended(u8),
    /// No child is left.
    Nobody,
}

/// What the process does.
pub(crate) fn guard(socket: RawFd) -> Result<u8, Failure> {
    // If the connection is broken, the process can only end.
    let lost = |error: std::io::Error| Failure::new(NOT_EXECUTABLE, error.to_string());
    let socket = own(socket).map_err(lost)?;
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_name(c"command-guard");
    adopt_orphans();
    let heard = Arc::new(AtomicUsize::new(0));
    // First, as it must not be set after the signal was reported.
    for signal in signals::PASSED_ON.into_iter().filter(|&signal| !signals::is_ignored(signal)) {
        let number = usize::try_from(signal).unwrap_or(0);
        let _ = signal_hook::flag::register_usize(signal, heard.clone(), number);
    }
    let (told, untold) = (socket.try_clone().map_err(lost)?, heard.clone());
    // Ctrl-Z stops the job, but must not stop the process that watches the time.
    signals::listen(&[SIGTSTP, SIGTTIN, SIGTTOU], move |signal| {
        if signals::PASSED_ON.contains(&signal) {
            tell(&told, &format!("heard {signal}"));
            untold.store(0, Ordering::Release);
        }
    })?;
    let (sender, events) = channel();
    let inbox = Inbox { socket: socket.try_clone().map_err(lost)?, heard };
    let read = sender.clone();
    thread::spawn(move || inbox.read_all(&read));
    let Ok(Event::Run(words)) = events.recv() else {
        // It has ended without a command.
        return Ok(0);
    };
    let mut command = command(words);
    let leader = match start(&mut command) {
        Ok(leader) => leader,
        Err(error) => {
            let code = if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE };
            let program = command.get_program().to_string_lossy().replace('\n', " ");
            tell(&socket, &format!("failed {code} {program}: {error}"));
            return Ok(0);
        }
    };
    // The reader of the command's output must not wait for us.
    if let Ok(nothing) = File::options().read(true).write(true).open("/dev/null") {
        let _ = rustix::stdio::dup2_stdin(&nothing);
        let _ = rustix::stdio::dup2_stdout(&nothing);
        let _ = rustix::stdio::dup2_stderr(&nothing);
    }
    thread::spawn(move || wait_for_all(leader, &sender));
    Parent { leader, events, socket }.mind();
    Ok(0)
}

#[expect(unsafe_code, reason = "a descriptor's number says nothing of who owns it")]
fn own(socket: RawFd) -> std::io::Result<UnixStream> {
    // SAFETY: this process was started with it, and nobody else knows it.
    let socket = unsafe { UnixStream::from_raw_fd(socket) };
    fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
    Ok(socket)
}

/// What `fencelock run` says.
struct Inbox {
    socket: UnixStream,
    /// A signal that was received and not reported yet, or 0.
    heard: Arc<AtomicUsize>,
}

/// Files that come with what is read are inherited: the command has them, too, for as long as it lives.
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
                    // Words that are not whole are none: we are alone.
                    let words = (0..number).map_while(|_| word(&mut text)).collect::<Vec<_>>();
                    if words.len() as u64 == number {
                        let _ = events.send(Event::Run(words));
                    }
                }
                "go" => drop(events.send(Event::GoOn(Duration::from_millis(number)))),
                "heard" => {
                    let is_untold =
                        || self.heard.load(Ordering::Acquire) != 0 || signals::is_pending(number);
                    let end = Instant::now() + Duration::from_secs(1);
                    while is_untold() && Instant::now() < end {
                        thread::sleep(Duration::from_millis(1));
                    }
                    tell(&self.socket, &format!("told {number}"));
                }
                _ => {}
            }
            line.clear();
        }
        let _ = events.send(Event::Left);
    }
}

fn word(text: &mut impl BufRead) -> Option<OsString> {
    let mut word = Vec::new();
    text.read_until(0, &mut word).ok()?;
    word.pop().filter(|&end| end == 0).map(|_| OsString::from_vec(word))
}

/// The values of its variables come first.
fn command(words: Vec<OsString>) -> Command {
    let mut words = words.into_iter();
    let variables: Vec<_> = VARIABLES.into_iter().zip(words.by_ref()).collect();
    let mut command = Command::new(words.next().unwrap_or_default());
    command.envs(variables).args(words).env_remove(ENDS_WITH_PARENT);
    command
}

/// Called on the main thread: by the end of that the kernel knows our own.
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
            // We may have been killed before.
            if rustix::process::getppid() == Some(us) { Ok(()) } else { Err(Errno::SRCH.into()) }
        };
        // SAFETY: it calls prctl and getppid, and allocates nothing.
        unsafe { command.pre_exec(end_with_us) };
    }
    command.spawn().map(|child| Pid::from_child(&child))
}

/// An orphan becomes our child, so that we notice its end.
fn wait_for_all(leader: Pid, events: &Sender<Event>) {
    loop {
        match wait(WaitOptions::empty()) {
            Ok(Some((process, status))) if process == leader => {
                let _ = events.send(Event::Ended(code(status)));
            }
            Ok(_) | Err(Errno::INTR) => {}
            Err(_) => return drop(events.send(Event::Nobody)),
        }
    }
}

fn code(status: WaitStatus) -> u8 {
    let signalled = status.terminating_signal().map(|signal| signal + i32::from(SIGNALLED));
    let code = status.exit_status().or(signalled).unwrap_or_default();
    u8::try_from(code).unwrap_or(u8::MAX)
}

fn tell(mut socket: &UnixStream, what: &str) {
    // In one piece, as others write there, too. An event reports its end.
    let _ = socket.write_all(format!("{what}\n").as_bytes());
}

/// What has been killed, or left behind, is looked for so often.
const OFTEN: Duration = Duration::from_millis(50);

/// Looks again and again, and ever more seldom.
struct Pace {
    pause: Duration,
    most: Duration,
}

impl Pace {
    fn new(most: Duration) -> Self {
        Self { pause: Duration::from_millis(1), most }
    }

    /// A look may take long where there are many processes.
    fn next(&mut self, look: Duration) {
        self.pause = (self.pause * 2).min(self.most).max(look * 20);
    }
}

struct Parent {
    leader: Pid,
    events: Receiver<Event>,
    socket: UnixStream,
}

impl Parent {
    /// Returns when nobody is left.
    fn mind(&self) {
        let mut until = None::<Instant>;
        let (mut is_left, mut has_ended) = (false, false);
        // In a terminal the command may leave us by itself, as it leads no group.
        let mut leaves = has_terminal();
        let mut pace = Pace::new(Duration::from_secs(1));
        loop {
            let left = until.map(|until| until.saturating_duration_since(Instant::now()));
            let is_over = is_left || left.is_some_and(|left| left.is_zero());
            let looks = is_over || has_ended || leaves;
            let most = if is_over { OFTEN } else { Duration::MAX };
            let pause = looks.then(|| pace.pause.min(most));
            let pause = [pause, left.filter(|left| !left.is_zero())].into_iter().flatten().min();
            if is_over {
                family::signal(Signal::KILL, Reach::All, None);
            }
            match self.events.recv_timeout(pause.unwrap_or(Duration::MAX)) {
                Ok(Event::GoOn(time)) => until = Instant::now().checked_add(time),
                Ok(Event::Left) => is_left = true,
                Ok(Event::Run(_)) => {}
                Ok(Event::Ended(code)) => {
                    tell(&self.socket, &format!("ended {code}"));
                    (has_ended, leaves) = (true, false);
                    pace = Pace::new(OFTEN);
                }
                Ok(Event::Nobody) | Err(RecvTimeoutError::Disconnected) => {
                    return self.end(is_left);
                }
                Err(RecvTimeoutError::Timeout) => {
                    let begun = Instant::now();
                    // Somebody may have become our child while we looked.
                    if has_ended && !family::has_children() && !family::has_children() {
                        return self.end(is_left);
                    }
                    if leaves && family::has_left(self.leader) {
                        tell(&self.socket, "detached");
                        tell(&self.socket, "ended 0");
                        tell(&self.socket, "gone");
                        return self.outlive();
                    }
                    pace.next(begun.elapsed());
                }
            }
        }
    }

    /// Nobody is left. The signal that has ended them may be for all, and reach us last: we still listen.
    fn end(&self, is_left: bool) {
        tell(&self.socket, "gone");
        while !is_left && !matches!(self.events.recv(), Ok(Event::Left) | Err(_)) {}
    }

    /// The kernel kills the command if we end: so we don't, as long as it is a daemon.
    fn outlive(&self) {
        while !matches!(self.events.recv(), Ok(Event::Ended(_) | Event::Nobody) | Err(_)) {}
    }
}
