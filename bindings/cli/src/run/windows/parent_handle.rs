//! The handle of `fencelock run` to the parent: a separate process (`parent.rs`) that starts the
//! command in a job object. Windows kills that job if this process is killed.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, PipeWriter, Write, pipe};
use std::os::windows::ffi::OsStrExt;
use std::os::windows::io::AsRawHandle;
use std::os::windows::process::CommandExt;
use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use serde_json::Value;
use windows_sys::Win32::System::Threading::{CREATE_NEW_PROCESS_GROUP, CREATE_NO_WINDOW};

use super::Event;
use super::parent::set_inherited;
use super::protocol::{self, PARENT_SUBCOMMAND, VARIABLES};
use super::windows::job::Job;
use super::windows::program;
use crate::exit::{Failure, NOT_EXECUTABLE};
use crate::signal::SIGTERM;

/// How long the parent has to end by itself, before its job is closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The connection to the parent. The parent reads lines: the handle for its responses, the command to
/// run, and then repeatedly for how many ms the command may continue.
pub(super) struct ParentHandle {
    // The drop order matters: close the parent's input, wait for its exit, and then close its job.
    requests: PipeWriter,
    _end: ExitWaiter,
    job: Job,
}

/// Waits for the parent's exit when dropped. A parent that is killed during startup may be creating a
/// console, whose half-initialised host process would keep our output open forever.
struct ExitWaiter(Receiver<()>);

impl Drop for ExitWaiter {
    fn drop(&mut self) {
        // The parent's exit drops the sender, which ends this wait with an error.
        let _ = self.0.recv_timeout(EXIT_TIMEOUT);
    }
}

impl ParentHandle {
    pub(super) fn start(events: Sender<Event>) -> Result<Self, Failure> {
        Self::try_start(events).map_err(|error| {
            Failure::new(NOT_EXECUTABLE, format!("can't start a process: {error}"))
        })
    }

    fn try_start(events: Sender<Event>) -> io::Result<Self> {
        let ((parent_requests, requests), (responses, parent_responses)) = (pipe()?, pipe()?);
        set_inherited(&parent_requests, true)?;
        set_inherited(&parent_responses, true)?;
        // Ctrl-Break needs a console, and Windows would show a window for a new one.
        let has_console = File::options().write(true).open("CONOUT$").is_ok();
        let mut child = Command::new(std::env::current_exe()?)
            .args([PARENT_SUBCOMMAND, &parent_requests.as_raw_handle().addr().to_string()])
            .creation_flags(
                CREATE_NEW_PROCESS_GROUP | if has_console { 0 } else { CREATE_NO_WINDOW },
            )
            .spawn()?;
        // The parent starts nothing before its first request, so the command is always in the job.
        let job = Job::of(&child)?;
        let (lives, end) = channel();
        let parent = Self { requests, _end: ExitWaiter(end), job };
        parent.send_line(&parent_responses.as_raw_handle().addr().to_string())?;
        protocol::spawn_reader(responses, events.clone())?;
        // The pipe outlives the parent if the host of its console has inherited it.
        thread::Builder::new().spawn(move || {
            let _ = child.wait();
            drop((child, lives));
            events.send(Event::ParentExited)
        })?;
        Ok(parent)
    }

    /// Makes the parent start the command, which must be the last words of our own command line.
    pub(super) fn begin(
        &self,
        environment: &[String; VARIABLES.len()],
        command: &[OsString],
        _files: &[File],
        time_limit: Duration,
    ) -> Result<(), Failure> {
        let written = program::as_written(command.get(1..).unwrap_or_default());
        let words = environment.iter().map(OsStr::new).chain([written.as_os_str()]);
        let words = words.chain(command.iter().map(OsString::as_os_str));
        // A Windows string need not be valid Unicode, so it is sent as UTF-16 code units.
        let words: Value = words.map(|word| word.encode_wide().collect::<Value>()).collect();
        // The first time limit is in the same write, as this process may stall right after it.
        self.send_line(&format!("run {words}\ngo {}", time_limit.as_millis())).map_err(|error| {
            let what = format!("the process that guards the command was killed: {error}");
            Failure::new(NOT_EXECUTABLE, what)
        })
    }

    /// Does nothing: a command can't leave its job object, so the parent never has to outlive us.
    #[expect(clippy::unused_self, reason = "Unix needs it")]
    pub(super) fn detach(&self) {}

    pub(super) fn set_time_limit(&self, time: Duration) {
        // Write errors are ignored here and below, as the parent's exit is reported as an event.
        let _ = self.send_line(&format!("go {}", time.as_millis()));
    }

    /// Makes the parent report any pending signal, followed by [`Event::SignalsReported`].
    pub(super) fn query_signal(&self, signal: i32) {
        let _ = self.send_line(&format!("heard {signal}"));
    }

    /// Sends Ctrl-Break to the command's family. No process can refuse it.
    pub(super) fn terminate_family(&self) -> bool {
        self.forward_signal(SIGTERM)
    }

    /// Forwards Ctrl-C or Ctrl-Break. No program can send the other events.
    pub(super) fn forward_signal(&self, signal: i32) -> bool {
        let _ = self.send_line(&format!("send {signal}"));
        true
    }

    /// Kills the whole job. That includes the parent, so [`Event::ParentExited`] follows.
    pub(super) fn kill_family(&self) {
        self.job.kill();
    }

    /// Kills the command's family after the parent was killed, and waits until it has exited.
    pub(super) fn kill_orphans(&self) {
        self.job.kill();
        while self.job.processes().is_ok_and(|count| count > 0) {
            thread::sleep(Duration::from_millis(5));
        }
    }

    fn send_line(&self, what: &str) -> io::Result<()> {
        (&self.requests).write_all(format!("{what}\n").as_bytes())
    }
}
