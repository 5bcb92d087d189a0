//! The parent process: it starts the command as its child, and reports the command's exit. It kills
//! the command if `fencelock run` stalls for so long that the lock would be lost.
//!
//! The parent also leads the command's process group. Ctrl-Break can only be sent to a group, and
//! the leader of a new group ignores Ctrl-C until it opts in, which ordinary commands don't do.

#![expect(unsafe_code, reason = "the standard library knows no consoles or inherited handles")]

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::os::windows::ffi::OsStringExt;
use std::os::windows::io::{AsRawHandle, FromRawHandle};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};
use std::{process, ptr, thread};

use windows_sys::Win32::Foundation::{HANDLE_FLAG_INHERIT, SetHandleInformation};
use windows_sys::Win32::System::Console::{
    CTRL_BREAK_EVENT, CTRL_C_EVENT, GenerateConsoleCtrlEvent, SetConsoleCtrlHandler,
};

use super::protocol::VARIABLES;
use super::signals;
use super::system::KILLED;
use super::windows::job::{Job, check};
use super::windows::program;
use crate::exit::{Failure, NOT_EXECUTABLE, NOT_FOUND};
use crate::signal::{SIGHUP, SIGINT, SIGTERM};

/// The interval between checks for processes that the command left behind.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the family has to exit when the console closes. Windows allows 5 s in all, and the lock
/// still has to be released.
const CLOSE_GRACE: Duration = Duration::from_secs(3);
/// Within this time, `fencelock run` forwards a signal that only the parent received. On Windows the
/// whole group already got such a signal, possibly from the parent itself, so it is not sent again.
const ECHO_WINDOW: Duration = Duration::from_secs(1);

enum Event {
    /// A line from `fencelock run`.
    Request(String),
    /// `fencelock run` has ended.
    RunExited,
    Signal(i32),
    /// The command itself exited with this code; its descendants may still be running.
    CommandExited(u32),
}

/// The entry point of the parent process.
pub(crate) fn run_parent(requests: i32) -> Result<u8, Failure> {
    let lost = |error: io::Error| Failure::new(NOT_EXECUTABLE, error.to_string());
    let (sender, events) = channel();
    let (received, read) = (sender.clone(), sender.clone());
    signals::listen(&[], move |signal| drop(received.send(Event::Signal(signal))))?;
    // SAFETY: without a handler, the call only enables Ctrl-C for this process and its children.
    unsafe { SetConsoleCtrlHandler(None, 0) };
    let mut requests =
        BufReader::new(take_ownership(requests).map_err(lost)?).lines().map_while(Result::ok);
    let Some(responses) = requests.next().and_then(|line| line.parse().ok()) else { return Ok(0) };
    let responses = take_ownership(responses).map_err(lost)?;
    let job = Job::of_this_process().map_err(lost)?;
    thread::spawn(move || {
        requests
            .map(Event::Request)
            .chain([Event::RunExited])
            .try_for_each(|event| read.send(event))
    });
    let mut parent =
        Parent { job, responses, sender, until: None, closes_at: None, received: HashMap::new() };
    parent.supervise(&events);
    // Killing the job also ends this process, which `fencelock run` notices.
    parent.job.kill();
    Ok(0)
}

/// Sets whether processes that are started from now on get this handle.
pub(super) fn set_inherited(handle: &impl AsRawHandle, is_inherited: bool) -> io::Result<()> {
    let flags = if is_inherited { HANDLE_FLAG_INHERIT } else { 0 };
    // SAFETY: the call changes one flag, and fails for a handle that is not open.
    check(unsafe { SetHandleInformation(handle.as_raw_handle(), HANDLE_FLAG_INHERIT, flags) })
}

fn take_ownership(handle: i32) -> io::Result<File> {
    let handle = ptr::without_provenance_mut(handle.cast_unsigned() as usize);
    // SAFETY: this process inherited the handle at its start, and nothing else owns it.
    let file = unsafe { File::from_raw_handle(handle) };
    set_inherited(&file, false).map(|()| file)
}

struct Parent {
    /// Contains this process and the family, but not the host of a console that was created for us.
    job: Job,
    responses: File,
    sender: Sender<Event>,
    /// The family is killed at `until` or at `closes_at`, whichever comes first.
    until: Option<Instant>,
    closes_at: Option<Instant>,
    /// When our group last received each signal.
    received: HashMap<i32, Instant>,
}

impl Parent {
    /// Supervises the command. Returns when the family must be killed, or `fencelock run` has
    /// exited.
    fn supervise(&mut self, events: &Receiver<Event>) {
        let mut should_scan = false;
        loop {
            if should_scan && self.job.processes().is_ok_and(|count| count <= 1) {
                self.send_line("gone");
                should_scan = false;
            }
            let end = self.until.into_iter().chain(self.closes_at).min();
            let left =
                end.map_or(Duration::MAX, |end| end.saturating_duration_since(Instant::now()));
            match events.recv_timeout(if should_scan { left.min(POLL_INTERVAL) } else { left }) {
                Ok(Event::Request(line)) => self.handle_request(&line),
                Ok(Event::Signal(signal)) => self.handle_signal(signal),
                Ok(Event::CommandExited(code)) => {
                    self.send_line(&format!("ended {code}"));
                    should_scan = true;
                }
                Err(RecvTimeoutError::Timeout) if !left.is_zero() => {}
                Ok(Event::RunExited) | Err(_) => return,
            }
        }
    }

    fn handle_request(&mut self, line: &str) {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("run", words) => {
                let words: Vec<Vec<u16>> = serde_json::from_str(words).unwrap_or_default();
                self.start(&words.iter().map(|word| OsString::from_wide(word)).collect::<Vec<_>>());
            }
            ("go", time) => {
                let time = Duration::from_millis(time.parse().unwrap_or(0));
                self.until = Instant::now().checked_add(time);
            }
            ("heard", signal) => self.send_line(&format!("told {signal}")),
            ("send", signal) => self.send(signal.parse().unwrap_or(0)),
            _ => {}
        }
    }

    /// Sends Ctrl-C or Ctrl-Break to our group, unless the group has just received it.
    fn send(&self, signal: i32) {
        let event = match signal {
            SIGINT => CTRL_C_EVENT,
            SIGTERM => CTRL_BREAK_EVENT,
            _ => return,
        };
        if self.received.get(&signal).is_none_or(|at| at.elapsed() > ECHO_WINDOW) {
            // SAFETY: the call takes only numbers. If it fails, the family is killed later.
            unsafe { GenerateConsoleCtrlEvent(event, process::id()) };
        }
    }

    fn handle_signal(&mut self, signal: i32) {
        self.received.insert(signal, Instant::now());
        if signal == SIGHUP {
            self.closes_at.get_or_insert(Instant::now() + CLOSE_GRACE);
        }
        self.send_line(&format!("heard {signal}"));
    }

    /// Starts the command. `words` has the variables' values, the raw arguments, and the command
    /// line.
    fn start(&self, words: &[OsString]) {
        let Some((values, [written, name, arguments @ ..])) =
            words.split_at_checked(VARIABLES.len())
        else {
            return self.send_line(&format!("failed {NOT_EXECUTABLE} the command is incomplete"));
        };
        let started = program::command(name, arguments, written)
            .and_then(|mut command| command.envs(VARIABLES.iter().zip(values)).spawn());
        match started {
            Ok(mut child) => {
                let events = self.sender.clone();
                thread::spawn(move || {
                    let code = child.wait().ok().and_then(|status| status.code());
                    drop(child);
                    events.send(Event::CommandExited(code.map_or(KILLED, i32::cast_unsigned)))
                });
            }
            Err(error) => {
                let is_missing = error.kind() == ErrorKind::NotFound;
                let code = if is_missing { NOT_FOUND } else { NOT_EXECUTABLE };
                let why = format!("{}: {error}", name.display()).replace(['\r', '\n'], " ");
                self.send_line(&format!("failed {code} {why}"));
            }
        }
    }

    fn send_line(&self, what: &str) {
        // If the write fails, `fencelock run` has exited, which is reported as an event.
        let _ = (&self.responses).write_all(format!("{what}\n").as_bytes());
    }
}
