//! The runner's handle to a driver process.
#![expect(
    clippy::panic,
    reason = "a scenario without its driver has nothing better to do than to fail"
)]

use std::collections::HashMap;
use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use fencelock_testserver::report::HANG_LIMIT;
use rustix::process::{Pid, Resource, Rlimit, Signal, WaitOptions, kill_process, prlimit, waitpid};

use crate::backend::Backend;
use crate::line::{DriverError, Fields, Message, Request, Response};

/// How many bytes of a quiet driver's transcript are kept, so that long runs don't exhaust memory.
const QUIET_TRANSCRIPT_BYTES: usize = 16 * 1024;

/// Operations whose effects on the process outlive its client, so that it can't be reused.
const TAINTING_OPS: [&str; 5] = ["drop", "exit", "fork", "measure", "read_files"];

/// A driver that takes longer than this to close its client is not reused.
const CLOSE_LIMIT: Duration = Duration::from_millis(500);

/// Describes a driver: how to start it, and what it supports.
#[derive(Debug)]
pub struct Language {
    /// The name in the driver's response to `hello`.
    pub name: &'static str,
    /// Builds the command that starts the driver.
    pub program: fn() -> Command,
    /// The driver's optional capabilities, sorted, as in its response to `hello`.
    pub capabilities: &'static [&'static str],
    /// The hint shown when the driver fails to start.
    pub setup_hint: &'static str,
    /// Whether the engine runs as a WebAssembly module, which has no files.
    pub is_wasm: bool,
}

impl Language {
    /// Whether this language supports the backend.
    pub fn supports(&self, backend: Backend) -> bool {
        !self.is_wasm || backend != Backend::File
    }
}

/// A driver process. Dropping it kills it.
#[derive(Debug)]
pub struct Driver {
    name: String,
    language: &'static str,
    /// Set once a scenario has affected the process itself, which rules out its reuse.
    is_tainted: AtomicBool,
    /// Set when the process is killed or told to exit, so that its exit does not count as a crash.
    expects_exit: AtomicBool,
    child: Mutex<Child>,
    stdin: Mutex<Option<ChildStdin>>,
    inbox: Arc<Inbox>,
    last_id: AtomicU64,
}

/// A driver's output, which reader threads fill and scenarios wait on.
#[derive(Debug, Default)]
struct Inbox {
    quiet: bool,
    state: Mutex<InboxState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct InboxState {
    responses: HashMap<u64, Response>,
    /// The total number of responses received.
    response_count: u64,
    events: Vec<(String, Fields)>,
    transcript: String,
    ended: bool,
}

impl Inbox {
    fn state(&self) -> MutexGuard<'_, InboxState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until `search` finds something in the output. Returns `None` after `limit`, or if the
    /// output ends first.
    fn find<T>(
        &self,
        limit: Duration,
        mut search: impl FnMut(&mut InboxState) -> Option<T>,
    ) -> Option<T> {
        let give_up = Instant::now() + limit;
        let mut state = self.state();
        loop {
            if let Some(found) = search(&mut state) {
                return Some(found);
            }
            let left = give_up.saturating_duration_since(Instant::now());
            if left.is_zero() || state.ended {
                return None;
            }
            let waited = self.changed.wait_timeout(state, left);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    fn handle_line(&self, line: &str) {
        let mut state = self.state();
        match Message::parse(line) {
            Ok(Message::Response(id, response)) => {
                state.responses.insert(id, response);
                state.response_count += 1;
            }
            Ok(Message::Event(event, fields)) => state.events.push((event, fields)),
            // A malformed line stays in the transcript, and the wait for its response times out.
            Err(_) => {}
        }
        drop(state);
        self.changed.notify_all();
    }

    fn record(&self, mark: &str, line: &str) {
        let mut state = self.state();
        while self.quiet && state.transcript.len() > QUIET_TRANSCRIPT_BYTES {
            let line = state.transcript.find('\n').map_or(usize::MAX, |end| end + 1);
            let line = line.min(state.transcript.len());
            state.transcript.drain(..line);
        }
        // Writing to a String cannot fail.
        let _ = writeln!(state.transcript, "{mark} {line}");
    }

    fn end(&self) {
        self.state().ended = true;
        self.changed.notify_all();
    }
}

impl Driver {
    /// Starts a driver, and checks the name and capabilities that it reports.
    pub fn start(language: &Language, name: &str) -> Self {
        Self::start_as(language, (language.program)(), name, false)
    }

    /// Like [`start`](Self::start), but with logging off for long runs.
    pub fn start_quiet(language: &Language, name: &str) -> Self {
        Self::start_as(language, (language.program)(), name, true)
    }

    /// Like [`start`](Self::start), but wrapped in a tool, such as `env`, that takes a command.
    pub fn start_under(mut tool: Command, language: &Language, name: &str) -> Self {
        let program = (language.program)();
        tool.arg(program.get_program()).args(program.get_args());
        Self::start_as(language, tool, name, false)
    }

    fn start_as(language: &Language, command: Command, name: &str, quiet: bool) -> Self {
        let driver = match Self::spawn(language, command, name, quiet) {
            Ok(driver) => driver,
            Err(error) => {
                panic!("driver {name} can't be started: {error}; {}", language.setup_hint)
            }
        };
        let id = driver.send("hello", &Fields::default());
        let Some(hello) = driver.response_within(id, HANG_LIMIT) else {
            let output = driver.transcript();
            let why = driver.failure_prefix();
            panic!(
                "{why} driver {name} did not start; {}; its output:\n{output}",
                language.setup_hint
            )
        };
        let reported = hello.map(|fields| {
            let field = |key| fields.get(key).unwrap_or_default().to_owned();
            (field("name"), field("can"))
        });
        let expected = (language.name.to_owned(), language.capabilities.join(","));
        assert_eq!(reported, Ok(expected), "hello of driver {name}");
        driver
    }

    fn spawn(
        language: &Language,
        mut command: Command,
        name: &str,
        quiet: bool,
    ) -> io::Result<Self> {
        if quiet {
            command.env("FENCELOCK_DRIVER_QUIET", "1");
        }
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .env_remove("FENCELOCK_URL")
            // Node would spend a third of its start on these certificates, which no scenario uses.
            .env_remove("NODE_EXTRA_CA_CERTS");
        ignore_file_limit(&mut command);
        // Tied to our lifetime, as a stopped driver would not notice that its input was closed.
        let mut child = fencelock_testserver::start_child(command).map_err(io::Error::other)?;
        let inbox = Arc::new(Inbox { quiet, ..Inbox::default() });
        if let (Some(out), Some(err)) = (child.stdout.take(), child.stderr.take()) {
            let stdout_inbox = inbox.clone();
            thread::spawn(move || {
                for line in BufReader::new(out).lines().map_while(Result::ok) {
                    stdout_inbox.record(">", &line);
                    stdout_inbox.handle_line(&line);
                }
                stdout_inbox.end();
            });
            let stderr_inbox = inbox.clone();
            thread::spawn(move || {
                for line in BufReader::new(err).lines().map_while(Result::ok) {
                    stderr_inbox.record("|", &line);
                }
            });
        }
        Ok(Self {
            name: name.to_owned(),
            language: language.name,
            is_tainted: AtomicBool::new(false),
            expects_exit: AtomicBool::new(false),
            stdin: Mutex::new(child.stdin.take()),
            child: Mutex::new(child),
            inbox,
            last_id: AtomicU64::new(0),
        })
    }

    /// The driver's name in this scenario, such as `node#0`.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(crate) const fn language(&self) -> &'static str {
        self.language
    }

    /// Closes the driver's client, and returns whether the process can be reused.
    pub(crate) fn close_for_reuse(&self) -> bool {
        if self.is_tainted.load(Ordering::Relaxed) {
            return false;
        }
        let last = self.send("close", &Fields::default().with("client", "c"));
        let when_idle = |state: &mut InboxState| {
            state.responses.get(&last).filter(|_| state.response_count == last).map(Result::is_ok)
        };
        self.inbox.find(CLOSE_LIMIT, when_idle) == Some(true)
    }

    /// Prepares the process for another scenario: renames it, and clears its output.
    pub(crate) fn reuse_as(mut self, name: &str) -> Self {
        name.clone_into(&mut self.name);
        let mut state = self.inbox.state();
        *state = InboxState {
            response_count: state.response_count,
            ended: state.ended,
            ..InboxState::default()
        };
        drop(state);
        self
    }

    /// Sends a request, and returns its id. If the driver has exited, the wait for the response
    /// fails.
    pub fn send(&self, op: &str, fields: &Fields) -> u64 {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        self.is_tainted.fetch_or(TAINTING_OPS.contains(&op), Ordering::Relaxed);
        self.expects_exit.fetch_or(op == "exit", Ordering::Relaxed);
        let request = Request { id, op: op.to_owned(), fields: fields.clone() };
        let mut stdin = self.stdin.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(stdin) = stdin.as_mut() {
            let _ = writeln!(stdin, "{request}").and_then(|()| stdin.flush());
        }
        id
    }

    /// Waits for the response to a request.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn response(&self, id: u64) -> Response {
        let response = self.response_within(id, HANG_LIMIT);
        response.unwrap_or_else(|| {
            panic!(
                "{} driver {} sent no response to request {id}",
                self.failure_prefix(),
                self.name
            )
        })
    }

    /// Returns the prefix of a failed wait's message: whether the process has ended or hangs.
    pub(crate) fn failure_prefix(&self) -> &'static str {
        if self.has_exited() { "the process has ended:" } else { "a hang:" }
    }

    /// Whether the process has exited without being killed or told to exit.
    pub(crate) fn has_crashed(&self) -> bool {
        self.has_exited() && !self.expects_exit.load(Ordering::Relaxed)
    }

    /// Waits for a response. Returns `None` after `limit`, or if the driver exits first.
    pub fn response_within(&self, id: u64, limit: Duration) -> Option<Response> {
        self.inbox.find(limit, |state| state.responses.remove(&id))
    }

    /// Removes and returns the events received so far.
    pub fn take_events(&self) -> Vec<(String, Fields)> {
        std::mem::take(&mut self.inbox.state().events)
    }

    /// Whether the driver's standard output has closed.
    pub fn has_exited(&self) -> bool {
        self.inbox.state().ended
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.child().id()
    }

    /// Whether the response to a request has arrived, or the driver has exited.
    pub fn has_response(&self, id: u64) -> bool {
        let state = self.inbox.state();
        state.ended || state.responses.contains_key(&id)
    }

    /// Sends a request, and waits for its response.
    ///
    /// # Errors
    ///
    /// Returns the error that the driver reported.
    pub fn call(&self, op: &str, fields: &Fields) -> Response {
        let id = self.send(op, fields);
        self.response(id)
    }

    /// Like [`call`](Self::call), but panics if the request fails.
    pub fn call_ok(&self, op: &str, fields: &Fields) -> Fields {
        match self.call(op, fields) {
            Ok(fields) => fields,
            Err(DriverError { kind, fields }) => {
                panic!("driver {}: {op}: {kind}{fields}", self.name)
            }
        }
    }

    /// Waits for an event of this kind on this lease.
    pub fn await_event(&self, event: &str, lease: &str, limit: Duration) -> Option<Fields> {
        self.await_event_with(event, &[("lease", lease)], limit)
    }

    /// Waits for an event of this kind whose fields have these values.
    pub fn await_event_with(
        &self,
        event: &str,
        wanted: &[(&str, &str)],
        limit: Duration,
    ) -> Option<Fields> {
        let is_match = |(kind, fields): &&(String, Fields)| {
            kind == event && wanted.iter().all(|&(key, value)| fields.get(key) == Some(value))
        };
        let found =
            |state: &mut InboxState| state.events.iter().find(is_match).map(|(_, f)| f.clone());
        self.inbox.find(limit, found)
    }

    /// Everything that the driver wrote so far.
    pub fn transcript(&self) -> String {
        self.inbox.state().transcript.clone()
    }

    /// Kills the process with SIGKILL, and waits for it to exit.
    pub fn kill(&self) {
        self.expects_exit.store(true, Ordering::Relaxed);
        let mut child = self.child();
        // Both fail only if the process is gone, which is what we want.
        let _ = child.kill();
        let _ = child.wait();
    }

    /// Limits the size of the process's files, to simulate a full disk. `u64::MAX` lifts the limit.
    pub fn limit_file_size(&self, bytes: u64) {
        let current = (bytes < u64::MAX).then_some(bytes);
        let limit = Rlimit { current, maximum: None };
        let set = prlimit(Some(Pid::from_child(&self.child())), Resource::Fsize, limit);
        assert!(set.is_ok(), "prlimit: {set:?}");
    }

    /// Suspends the process with SIGSTOP, and waits until it has stopped. Its threads keep running
    /// until the signal reaches them. Returns `false` if the process has exited.
    ///
    /// A scenario calls [`Stage::freeze`](crate::stage::Stage::freeze), which keeps a file store usable.
    pub fn try_stop(&self) -> bool {
        if !self.try_signal(Signal::STOP) {
            return false;
        }
        let pid = Pid::from_child(&self.child());
        matches!(
            waitpid(Some(pid), WaitOptions::UNTRACED),
            Ok(Some((_, status))) if status.stopped()
        )
    }

    /// Resumes the process with SIGCONT.
    pub fn resume(&self) {
        assert!(self.try_resume(), "driver {} can't be resumed", self.name);
    }

    /// Like [`resume`](Self::resume), but returns `false` if the process has exited.
    pub fn try_resume(&self) -> bool {
        self.try_signal(Signal::CONT)
    }

    /// Waits for the process to exit. Returns `None` after `limit`.
    pub fn await_exit(&self, limit: Duration) -> Option<ExitStatus> {
        let give_up = Instant::now() + limit;
        while Instant::now() < give_up {
            if let Ok(Some(status)) = self.child().try_wait() {
                return Some(status);
            }
            thread::sleep(Duration::from_millis(2));
        }
        None
    }

    /// Gives direct access to the process, and so rules out its reuse.
    fn child(&self) -> MutexGuard<'_, Child> {
        self.is_tainted.store(true, Ordering::Relaxed);
        self.child.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a signal. Returns `false` if the process has exited.
    fn try_signal(&self, signal: Signal) -> bool {
        let mut child = self.child();
        // The id of a reaped process may belong to another process by now.
        let runs = matches!(child.try_wait(), Ok(None));
        runs && kill_process(Pid::from_child(&child), signal).is_ok()
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Ignores SIGXFSZ in the child, so that a write past the file size limit fails and doesn't kill
/// it.
#[expect(unsafe_code, reason = "only the child itself can ignore a signal")]
fn ignore_file_limit(command: &mut Command) {
    // SAFETY: the closure runs between fork and exec; it makes one system call and allocates
    // nothing.
    unsafe {
        command.pre_exec(|| {
            libc::signal(libc::SIGXFSZ, libc::SIG_IGN);
            Ok(())
        });
    }
}
