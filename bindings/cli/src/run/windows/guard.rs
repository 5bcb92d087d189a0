//! The command's parent, as `fencelock run` sees it: a process of its own (`parent.rs`) in a job
//! object. Windows kills that job if this process is killed.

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
use super::protocol::{self, GUARD, VARIABLES};
use super::windows::job::Job;
use super::windows::program;
use crate::exit::{Failure, NOT_EXECUTABLE};
use crate::signal::SIGTERM;

/// How long the guard has to end by itself, before its job is closed.
const END_TIME: Duration = Duration::from_secs(5);

/// The guard reads lines: the handle to answer to, the command to run, and then for how many ms the
/// command may go on.
pub(super) struct Guard {
    // They are dropped in this order: the guard's input ends, then the guard, and then its job.
    orders: PipeWriter,
    _end: End,
    job: Job,
}

/// Waits for the guard's end when it is dropped. A guard that is killed at its start may be making
/// a console. The console's host would stay half made, and keep our output open for good.
struct End(Receiver<()>);

impl Drop for End {
    fn drop(&mut self) {
        // It ends with an error, as the sender is dropped.
        let _ = self.0.recv_timeout(END_TIME);
    }
}

impl Guard {
    pub(super) fn start(events: Sender<Event>) -> Result<Self, Failure> {
        Self::try_start(events).map_err(|error| {
            Failure::new(NOT_EXECUTABLE, format!("can't start a process: {error}"))
        })
    }

    fn try_start(events: Sender<Event>) -> io::Result<Self> {
        let ((its_orders, orders), (answers, its_answers)) = (pipe()?, pipe()?);
        set_inherited(&its_orders, true)?;
        set_inherited(&its_answers, true)?;
        // Ctrl-Break needs a console, and Windows would show a window for a new one.
        let has_console = File::options().write(true).open("CONOUT$").is_ok();
        let mut child = Command::new(std::env::current_exe()?)
            .args([GUARD, &its_orders.as_raw_handle().addr().to_string()])
            .creation_flags(
                CREATE_NEW_PROCESS_GROUP | if has_console { 0 } else { CREATE_NO_WINDOW },
            )
            .spawn()?;
        // It starts nothing before its orders, so the command is in the job from its beginning.
        let job = Job::of(&child)?;
        let (lives, end) = channel();
        let guard = Self { orders, _end: End(end), job };
        guard.tell(&its_answers.as_raw_handle().addr().to_string())?;
        protocol::report(answers, events.clone())?;
        // The pipe outlives the guard if the host of its console has inherited it.
        thread::Builder::new().spawn(move || {
            let _ = child.wait();
            drop((child, lives));
            events.send(Event::Alone)
        })?;
        Ok(guard)
    }

    /// Has the guard start the command, which are the last words of our own command line.
    pub(super) fn begin(
        &self,
        environment: &[String; VARIABLES.len()],
        command: &[OsString],
        _files: &[File],
    ) -> Result<(), Failure> {
        let written = program::as_written(command.get(1..).unwrap_or_default());
        let words = environment.iter().map(OsStr::new).chain([written.as_os_str()]);
        let words = words.chain(command.iter().map(OsString::as_os_str));
        // A text of Windows need not be Unicode, so it goes as numbers.
        let words: Value = words.map(|word| word.encode_wide().collect::<Value>()).collect();
        self.tell(&format!("run {words}")).map_err(|error| {
            let what = format!("the process that guards the command was killed: {error}");
            Failure::new(NOT_EXECUTABLE, what)
        })
    }

    /// No command leaves its job object, so no guard has to stay for one.
    #[expect(clippy::unused_self, reason = "Unix needs it")]
    pub(super) fn detach(&self) {}

    pub(super) fn may_go_on_for(&self, time: Duration) {
        // An event reports the guard's end, here and below.
        let _ = self.tell(&format!("go {}", time.as_millis()));
    }

    /// Has it tell whether it has got a signal, and then [`Event::AllTold`].
    pub(super) fn ask_for(&self, signal: i32) {
        let _ = self.tell(&format!("heard {signal}"));
    }

    /// Sends Ctrl-Break to the command's family. No process can refuse it.
    pub(super) fn ask_to_end(&self) -> bool {
        self.pass_on(SIGTERM)
    }

    /// Passes Ctrl-C or Ctrl-Break on. No program can send the other events.
    pub(super) fn pass_on(&self, signal: i32) -> bool {
        let _ = self.tell(&format!("send {signal}"));
        true
    }

    /// This kills the guard, too, so [`Event::Alone`] follows.
    pub(super) fn kill_family(&self) {
        self.job.kill();
    }

    /// The guard was killed. Returns when the command's family is gone, too.
    pub(super) fn end_alone(&self) {
        self.job.kill();
        while self.job.processes().is_ok_and(|count| count > 0) {
            thread::sleep(Duration::from_millis(5));
        }
    }

    fn tell(&self, what: &str) -> io::Result<()> {
        (&self.orders).write_all(format!("{what}\n").as_bytes())
    }
}
