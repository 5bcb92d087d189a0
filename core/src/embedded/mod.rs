//! The file store: locks on one machine, without a server. They are in an `SQLite` file that every
//! process opens. `docs/stores/file.md` describes its guarantees.
//!
//! The rules are those of the [`ledger`], over the SQL in `tables.rs`. A transaction takes some
//! 15 µs, so each caller runs its own, on its own thread. A file in `windows/` takes the place of
//! the one with its name.
//!
//! Waiters are served in the order in which they reach the file. If one process makes thousands of
//! acquire calls at once, a later call can join the queue before an earlier call.
//!
//! Some calls get slower as a lock gets more holders. To acquire a semaphore slot, fencelock reads
//! the numbers of all taken slots. These calls read every holder's record: an inspection, a
//! timeout, an acquire that finds no room for another holder, and a request by one of the first
//! four waiters.
//!
//! Setting the clock doesn't affect leases, because they measure the time since boot. After the
//! system clock is changed, a job scheduled with `every` may run early once. If a lease ends while
//! the machine sleeps, its holder is notified when the machine wakes. If a process is stopped
//! (`SIGSTOP`) or calls `exec`, its leases end after their TTL. If the disk is full, an acquire
//! fails with `Unavailable`, and held leases expire because they can't be renewed.
//!
//! All processes must see the same system uptime, so fencelock refuses a process whose time
//! namespace (`unshare --time`) gives it a different uptime from the other processes. Closing all
//! descriptors without a fork makes `file:` stores fail with an error in that process.
//!
//! On Windows, a path has at most 240 characters. Network shares and mapped drives are refused. A
//! store in use can't be deleted or renamed.

#[cfg_attr(windows, path = "windows/blocking_process.rs")]
mod blocking_process;
mod boot_clock;
#[cfg(test)]
#[cfg(unix)]
mod closing_tests;
mod connection;
mod conversion;
mod fault;
#[cfg_attr(windows, path = "windows/file_locks.rs")]
mod file_locks;
mod fork_safe_mutex;
#[cfg_attr(windows, path = "windows/grant_socket.rs")]
mod grant_socket;
#[cfg(test)]
mod growth_tests;
#[cfg(unix)]
pub(crate) mod lifetime_lock;
mod location;
#[cfg(feature = "model")]
pub(crate) mod manual_clock;
mod message;
mod open_store;
#[cfg_attr(windows, path = "windows/process.rs")]
mod process;
#[cfg(unix)]
mod process_stat;
mod process_watcher;
mod registry;
mod schema;
#[cfg_attr(windows, path = "windows/store_file.rs")]
mod store_file;
#[cfg_attr(windows, path = "windows/system.rs")]
mod system;
mod tables;
#[cfg(test)]
#[cfg(windows)]
#[path = "windows/tests.rs"]
mod tests;
mod tidying;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use self::fault::Fault;
pub(crate) use self::location::StoreLocation;
use self::open_store::OpenStore;
use self::registry::Registry;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::options::ClientOptions;
use crate::base::sync::{Mutex, MutexGuard};
use crate::process::interrupt::{INTERRUPT_CHECK, Interrupt, interrupted};
use crate::process::{engine, fork, threads};
use crate::protocol::ledger::{self, Client, HolderRecord, Ledger, Transactions};
use crate::protocol::{Capabilities, Inspection, Request, Response, SignalSink};

/// How long a thread that must not block waits for other transactions at most.
const SHORT_WAIT: Duration = Duration::from_micros(300);
/// The initial backoff of a thread that must not block. It doubles up to `MAX_BACKOFF`.
const INITIAL_BACKOFF: Duration = Duration::from_millis(1);
const MAX_BACKOFF: Duration = Duration::from_millis(16);
/// How long the close of a store's last client waits for the requests of other threads.
const CLOSE_WAIT: Duration = Duration::from_millis(250);
/// How often we check whether older programs have closed a file that has to be converted.
const CONVERSION_RETRY_DELAY: Duration = Duration::from_millis(50);

/// One store, as one client sees it. Its signals go to the sink, on the engine's thread.
#[derive(Debug)]
pub(crate) struct Store {
    core: Arc<StoreClient>,
}

/// One client's state for a store, shared with tasks that outlive the client's calls.
struct StoreClient {
    location: Arc<StoreLocation>,
    connect_timeout: Duration,
    client: Arc<Client>,
    sink: SignalSink,
    store: Mutex<Option<Arc<OpenStore>>>,
    closed: AtomicBool,
    generation: u64,
}

impl std::fmt::Debug for StoreClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Core").field("location", &self.location).finish_non_exhaustive()
    }
}

impl Drop for StoreClient {
    fn drop(&mut self) {
        if self.generation == fork::generation()
            && let Some(store) = self.store().take()
        {
            store.remove_client(&self.client);
        }
    }
}

impl Store {
    /// Makes the store of the client with this id. The first request opens it.
    pub(crate) fn new(
        location: &Arc<StoreLocation>,
        options: &ClientOptions,
        client: String,
        sink: SignalSink,
    ) -> Self {
        let core = StoreClient {
            location: location.clone(),
            connect_timeout: options.connect_timeout,
            client: Arc::new(Client::new(client, options)),
            sink,
            store: Mutex::new(None),
            closed: AtomicBool::new(false),
            generation: fork::generation(),
        };
        Self { core: Arc::new(core) }
    }

    #[expect(clippy::unused_self, reason = "a protocol has the same method")]
    pub(crate) fn capabilities(&self) -> Capabilities {
        ledger::capabilities("file")
    }

    /// Runs a request on the calling thread, and blocks it. That takes no longer than a hop to
    /// another thread would.
    ///
    /// While the store is busy, `interrupt` is called periodically. If it returns true, the
    /// request ends with `Cancelled`, and an attempt or a release has changed nothing.
    pub(crate) fn execute(
        &self,
        request: &Request,
        deadline: Moment,
        interrupt: Interrupt<'_>,
    ) -> Result<Response> {
        if let Some(response) = self.core.respond_unopened(request) {
            return Ok(response);
        }
        loop {
            let try_deadline = deadline.min(Moment::now() + INTERRUPT_CHECK);
            match self.core.serve(request, deadline, try_deadline) {
                Ok(response) => return Ok(response),
                Err(Fault::Busy) if interrupt() => return request.failed(interrupted()),
                Err(Fault::Busy) if Moment::now() < deadline => {}
                Err(fault) => return request.failed(self.core.error(fault)),
            }
        }
    }

    /// Runs a request for a caller that must not block, on any executor.
    ///
    /// A dropped attempt leaves no claim behind: its transaction runs only within the poll that
    /// returns the response.
    pub(crate) fn request(
        &self,
        request: Request,
        deadline: Moment,
    ) -> impl Future<Output = Result<Response>> + Send + use<> {
        let core = self.core.clone();
        async move {
            if let Some(response) = core.respond_unopened(&request) {
                return Ok(response);
            }
            core.run(&request, deadline).await.or_else(|error| request.failed(error))
        }
    }

    /// Detaches this client from the store. Later requests fail with `Closed`.
    pub(crate) fn close(&self) {
        self.core.closed.store(true, Ordering::Release);
        let Some(store) = self.core.store().take() else { return };
        store.remove_client(&self.core.client);
        // The last reference removes this process's files. If a request on another thread had it,
        // an exit right after the close would leave them behind.
        let deadline = Moment::now() + CLOSE_WAIT;
        while Arc::strong_count(&store) > 1 && !store.has_clients() && Moment::now() < deadline {
            std::thread::sleep(INITIAL_BACKOFF);
        }
    }
}

impl StoreClient {
    fn store(&self) -> MutexGuard<'_, Option<Arc<OpenStore>>> {
        self.store.lock()
    }

    /// The store, if it is open.
    fn store_if_open(&self) -> Option<Arc<OpenStore>> {
        self.store().as_ref().filter(|store| store.is_current()).cloned()
    }

    /// Returns the store, and opens it if necessary. Blocks.
    fn open(&self, deadline: Moment) -> Result<Arc<OpenStore>> {
        if self.closed.load(Ordering::Acquire) {
            return Err(Error::closed());
        }
        if let Some(store) = self.store_if_open() {
            return Ok(store);
        }
        let deadline = deadline.min(Moment::now() + self.connect_timeout);
        let store = loop {
            match Registry::current().open(&self.location, deadline) {
                Ok(store) => break store,
                // Retry, as both faults are usually brief: an older program may soon close the
                // file, and a new file's creator soon adds the tables.
                Err(Fault::OlderProgram(_) | Fault::NotCreated)
                    if Moment::now() + CONVERSION_RETRY_DELAY < deadline =>
                {
                    std::thread::sleep(CONVERSION_RETRY_DELAY);
                }
                Err(fault) => return Err(fault.into_error(&self.location.to_string())),
            }
        };
        self.attach(store)
    }

    /// Makes a store that was just opened this client's, unless the client has been closed since.
    fn attach(&self, store: Arc<OpenStore>) -> Result<Arc<OpenStore>> {
        let before = {
            // `close` sets its flag before it takes this mutex, so it can't miss the store.
            let mut current = self.store();
            if self.closed.load(Ordering::Acquire) {
                return Err(Error::closed());
            }
            store.add_client(&self.client, &self.sink);
            current.replace(store.clone())
        };
        if let Some(before) = before.filter(|before| !Arc::ptr_eq(before, &store)) {
            before.remove_client(&self.client);
        }
        Ok(store)
    }

    fn error(&self, fault: Fault) -> Error {
        let store = self.location.to_string();
        let busy = matches!(fault, Fault::Busy);
        match self.store_if_open().filter(|_| busy).and_then(|store| store.blocking_process()) {
            Some(blocking_process) => fault::in_use(&store, &blocking_process),
            None => fault.into_error(&store),
        }
    }

    /// The response to a request for which the store need not be opened. An observer finds no
    /// locks in a file that does not exist yet.
    fn respond_unopened(&self, request: &Request) -> Option<Response> {
        let is_missing = || self.location.is_missing();
        Some(match request {
            Request::Drain => Response::Done,
            Request::Info => Response::Info(Vec::new()),
            Request::Connect if is_missing() => Response::Done,
            Request::Inspect { name } | Request::InspectOwn { name } | Request::Follow { name }
                if is_missing() =>
            {
                Response::Inspection(Inspection::new(name.to_string(), Vec::new(), 0))
            }
            Request::Waiters { .. } if is_missing() => Response::Waiters(Vec::new()),
            Request::Names(_) if is_missing() => Response::Names(Vec::new()),
            _ => return None,
        })
    }

    /// Tries a request once. Blocks.
    fn serve(
        &self,
        request: &Request,
        deadline: Moment,
        try_deadline: Moment,
    ) -> std::result::Result<Response, Fault> {
        if matches!(request, Request::Connect) {
            self.open(deadline)?;
        }
        self.client.serve(&mut Access { core: self, deadline, try_deadline }, request)
    }

    /// Runs a transaction for a caller that must not block. While the store is busy, it retries with
    /// backoff: each attempt is short, and nothing is in flight between attempts. So it needs no thread,
    /// and if the future is dropped, the transaction was either completed or not started.
    async fn run(self: &Arc<Self>, request: &Request, deadline: Moment) -> Result<Response> {
        if matches!(request, Request::Connect) {
            return self.open_without_blocking(deadline).await.map(|()| Response::Done);
        }
        let mut backoff = INITIAL_BACKOFF;
        loop {
            self.open_without_blocking(deadline).await?;
            let now = Moment::now();
            let transaction = || self.serve(request, deadline, deadline.min(now + SHORT_WAIT));
            let done = match self.store_if_open() {
                Some(store) => store.transact_if_free(now, transaction),
                None => transaction(),
            };
            match done {
                Err(Fault::Busy) if now + backoff < deadline => {}
                done => return done.map_err(|fault| self.error(fault)),
            }
            engine::run(tokio::time::sleep(backoff)).await?;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Opens the store, if it is not open yet, on another thread. If none can be started, it blocks
    /// this one.
    async fn open_without_blocking(self: &Arc<Self>, deadline: Moment) -> Result<()> {
        if self.store_if_open().is_some() {
            return Ok(());
        }
        let (send, opened) = tokio::sync::oneshot::channel();
        let core = self.clone();
        let open = move || {
            let result = core.open(deadline).map(drop);
            // Once it has the result, the program may drop its client and exit. This thread's
            // reference would then keep the process's files from being removed.
            drop(core);
            drop(send.send(result));
        };
        if !try_spawn_thread(open) {
            return self.open(deadline).map(drop);
        }
        opened.await.map_err(|error| engine::aborted(&error))?
    }
}

/// Access to the store during one try of a request, with its deadlines.
struct Access<'a> {
    core: &'a StoreClient,
    /// The deadline for opening the store.
    deadline: Moment,
    /// The deadline for this try to get the write lock from other transactions.
    try_deadline: Moment,
}

impl Transactions for Access<'_> {
    type Error = Fault;

    fn now(&self) -> Moment {
        Moment::now()
    }

    /// Runs a transaction. If the store's file was replaced, opens the new file.
    fn transact<T>(
        &mut self,
        work: impl Fn(&mut Ledger<'_, Fault>, &str) -> std::result::Result<T, Fault>,
    ) -> std::result::Result<T, Fault> {
        let mut tries = 0;
        loop {
            let store = self.core.open(self.deadline)?;
            tries += 1;
            match store.transact(self.try_deadline, |ledger| work(ledger, store.process())) {
                Err(Fault::Replaced) if tries < 3 => {}
                done => return done,
            }
        }
    }

    fn notify_ended(&mut self, holder: &HolderRecord) {
        if let Some(store) = self.core.store_if_open() {
            store.send_ended(holder);
        }
    }

    fn watch(&mut self, processes: &[String]) {
        if let Some(store) = self.core.store_if_open() {
            store.watch(processes);
        }
    }

    fn handle_failed_release(&mut self, fault: &Fault) {
        // If the file is merely busy, the release is retried.
        if !matches!(fault, Fault::Busy)
            && let Some(store) = self.core.store_if_open()
        {
            store.record_failed_release();
        }
    }
}

/// Runs something that may wait for the disk on a new thread; false if none could be started.
fn try_spawn_thread(work: impl FnOnce() + Send + 'static) -> bool {
    threads::spawn_thread("fencelock-file", work).is_ok()
}
