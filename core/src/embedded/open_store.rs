//! An open store, which all clients of this process share. It runs their transactions, notifies
//! waiters of their grants, and cleans up after processes that have ended.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use rustc_hash::FxHashSet;
use tokio::task::AbortHandle;

use super::blocking_process::{self, BlockingProcess};
use super::boot_clock::BootClock;
use super::connection::{LOG_BYTES, StoreConnection};
use super::fault::{self, Fault};
use super::fork_safe_mutex::ForkSafeMutex;
use super::grant_socket::{GrantSender, receive_grants};
use super::message::{self, Delivery, Message};
use super::process::Process;
use super::process_watcher::{Liveness, ProcessWatcher};
use super::registry::Registry;
use super::store_file::{Identity, StoreFile};
use super::tables::SqlTables;
use super::{MAX_BACKOFF, SHORT_WAIT, tidying, try_spawn_thread};
use crate::base::clock::{Moment, unix_time};
use crate::base::error::LossReason;
use crate::base::log::{log, run_logger};
use crate::base::sync::{Mutex, MutexGuard};
use crate::base::token::Token;
use crate::process::engine;
use crate::process::fork;
use crate::protocol::ledger::{Client, Grant, HolderRecord, Ledger, micros};
use crate::protocol::{Scope, Signal, SignalSink};

/// If `SQLite`'s log is longer than this, a checkpoint copies it into the store's file. A restarted
/// log never qualifies, as its file is first truncated to this length.
const CHECKPOINT_LOG_BYTES: u64 = LOG_BYTES;
/// If the log is longer than this, it is also truncated, which briefly blocks all transactions.
const TRUNCATE_LOG_BYTES: u64 = 4 << 20;
/// The log's length is checked once in this many transactions.
const LOG_CHECK_INTERVAL: u64 = 512;
/// The pause between two transactions of a round of tidying, which leaves the store to others.
const TIDY_PAUSE: Duration = Duration::from_millis(1);
/// When a thread that must not block finds the store in use, no such thread tries again for this
/// time.
const BUSY_PAUSE: Duration = Duration::from_millis(1);
/// How long cleanup waits for other transactions.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(1);

/// An open store, which all clients of this process share.
pub(super) struct OpenStore {
    /// The store's path, for messages.
    pub(super) display_path: String,
    connection: ForkSafeMutex<StoreConnection>,
    file: SharedFile,
    /// Where the signals of each client go, by its id.
    sinks: Mutex<HashMap<String, (Arc<Client>, SignalSink)>>,
    pub(super) process_watcher: ProcessWatcher,
    transactions: AtomicU64,
    /// Whether the store's file was deleted or replaced.
    replaced: AtomicBool,
    /// Whether a lock could not be released, as on a full disk.
    has_unreleased_locks: AtomicBool,
    /// Until when threads that must not block fail fast, after one found the store busy; boot clock ns.
    busy_until: AtomicU64,
    receive_task: OnceLock<AbortHandle>,
    tidy_task: OnceLock<AbortHandle>,
    generation: u64,
    weak_self: Weak<OpenStore>,
}

/// What we need to share a store's file with other processes.
struct SharedFile {
    store_file: StoreFile,
    log: PathBuf,
    process: Process,
    sender: GrantSender,
    /// Locked while a thread copies the log into the file.
    checkpoint_mutex: ForkSafeMutex<()>,
}

impl SharedFile {
    /// Returns the process that holds the store's write lock, if it can be found.
    fn blocking_process(&self) -> Option<BlockingProcess> {
        let mut index = self.store_file.path.clone().into_os_string();
        index.push("-shm");
        blocking_process::find(index.as_ref(), self.process.visible_pids())
    }
}

impl std::fmt::Debug for OpenStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenStore").field("shown", &self.display_path).finish_non_exhaustive()
    }
}

/// The result of a transaction.
struct TransactionResult<T> {
    value: T,
    /// The waiters that were granted a lock, to be notified now.
    granted: Vec<Grant>,
    /// The processes that the transaction assumed to be alive, where that affected the result.
    trusted: FxHashSet<String>,
}

impl OpenStore {
    pub(super) fn new(
        store_file: StoreFile,
        is_observed: bool,
        deadline: Moment,
    ) -> Result<Arc<Self>, Fault> {
        let display_path = store_file.path.display().to_string();
        let process = Process::register(&store_file.dir, store_file.mode)?;
        let (sender, receiver) =
            GrantSender::open(&store_file.dir, &process.name, store_file.mode)?;
        let mut log = store_file.path.clone().into_os_string();
        log.push("-wal");
        let file = SharedFile {
            log: log.into(),
            process,
            sender,
            checkpoint_mutex: ForkSafeMutex::new(Some(())),
            store_file,
        };
        let path = &file.store_file.path;
        let connect =
            if is_observed { StoreConnection::open_read_only } else { StoreConnection::open_file };
        let open = || connect(path, &display_path, &BootClock::read(), deadline);
        let older_program = || file.process.find_older(path, &file.sender);
        let opened = match open() {
            Err(Fault::OlderFormat) => {
                StoreConnection::convert_file(path, &display_path, deadline, older_program)
                    .and_then(|()| open())
            }
            opened => opened,
        };
        let open = opened.map_err(|fault| {
            let busy = matches!(fault, Fault::Busy);
            let blocking_process = busy.then(|| file.blocking_process()).flatten();
            file.process.remove_own_files();
            blocking_process.map_or(fault, |process| fault::in_use(&display_path, &process).into())
        })?;
        #[cfg(windows)]
        file.store_file.make_private();
        let store = Arc::new_cyclic(|weak_self| Self {
            display_path,
            connection: ForkSafeMutex::new(Some(open)),
            file,
            sinks: Mutex::default(),
            process_watcher: ProcessWatcher::default(),
            transactions: AtomicU64::new(1),
            replaced: AtomicBool::new(false),
            has_unreleased_locks: AtomicBool::new(false),
            busy_until: AtomicU64::new(0),
            receive_task: OnceLock::new(),
            tidy_task: OnceLock::new(),
            generation: fork::generation(),
            weak_self: weak_self.clone(),
        });
        let receive_task =
            engine::handle()?.spawn(receive_grants(Arc::downgrade(&store), receiver));
        // This can't fail, as the task is set only here.
        let _ = store.receive_task.set(receive_task.abort_handle());
        if is_observed {
            return Ok(store);
        }
        store.clean_up();
        // Tidy here as well, as a short-lived program would exit before its task has run.
        let pause = store.tidy(Moment::now() + CLEANUP_TIMEOUT);
        // A short-lived program would exit before a background checkpoint has finished.
        if store.has_long_log() {
            store.checkpoint();
        }
        let tidy_task = engine::handle()?.spawn(keep_tidying(Arc::downgrade(&store), pause));
        let _ = store.tidy_task.set(tidy_task.abort_handle());
        Ok(store)
    }

    pub(super) fn identity(&self) -> Identity {
        self.file.store_file.identity()
    }

    /// Whether the store's file is still there, and the same.
    pub(super) fn is_current(&self) -> bool {
        !self.replaced.load(Ordering::Acquire)
    }

    /// The name of this process in the store.
    pub(super) fn process(&self) -> &str {
        &self.file.process.name
    }

    fn sinks(&self) -> MutexGuard<'_, HashMap<String, (Arc<Client>, SignalSink)>> {
        self.sinks.lock()
    }

    /// Sends the signals of a client's waiters to `sink` from here on.
    pub(super) fn add_client(&self, client: &Arc<Client>, sink: &SignalSink) {
        self.sinks().insert(client.id.clone(), (client.clone(), sink.clone()));
    }

    pub(super) fn remove_client(&self, client: &Client) {
        self.sinks().remove(&client.id);
    }

    pub(super) fn has_clients(&self) -> bool {
        !self.sinks().is_empty()
    }

    pub(super) fn liveness(&self, process: &str) -> Liveness {
        self.file.process.liveness(process, &self.file.sender)
    }

    /// Returns the process that holds the store's write lock, if it can be found.
    pub(super) fn blocking_process(&self) -> Option<BlockingProcess> {
        self.file.blocking_process()
    }

    /// Fails if the file was deleted or replaced: other processes would use the new one.
    pub(super) fn check_file(&self) -> Result<(), Fault> {
        let file = &self.file;
        if !file.store_file.is_in_place() {
            self.replaced.store(true, Ordering::Release);
        }
        if self.is_current() { Ok(()) } else { Err(Fault::Replaced) }
    }

    /// Runs a transaction, and notifies the waiters that were granted a lock in it. Blocks until
    /// `deadline` at most. After that it fails with `Busy`, and nothing was done.
    ///
    /// If the transaction assumed a process to be alive that has ended, it is repeated. So `work`
    /// must be idempotent.
    pub(super) fn transact<T>(
        &self,
        deadline: Moment,
        work: impl Fn(&mut Ledger<'_, Fault>) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let mut dead = FxHashSet::default();
        let mut done = self.transact_once(deadline, &dead, &work)?;
        self.checkpoint_if_needed();
        loop {
            self.send_grants(done.granted);
            let trusted = done.trusted.into_iter();
            let ended: Vec<_> =
                trusted.filter(|process| self.liveness(process) == Liveness::Dead).collect();
            if ended.is_empty() {
                return Ok(done.value);
            }
            dead.extend(ended);
            done = match self.transact_once(deadline, &dead, &work) {
                Ok(done) => done,
                // Return the result of the earlier transaction, which is committed. Our waiters
                // detect the dead process at their next poll.
                Err(_) => return Ok(done.value),
            };
        }
    }

    /// Runs a transaction for a thread that must not block. Once one attempt finds the store busy,
    /// all such threads fail fast for a short time.
    pub(super) fn transact_if_free<T>(
        &self,
        now: Moment,
        transaction: impl FnOnce() -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        if now.nanos() < self.busy_until.load(Ordering::Relaxed) {
            return Err(Fault::Busy);
        }
        let done = transaction();
        if matches!(done, Err(Fault::Busy)) {
            let until = Moment::now() + BUSY_PAUSE;
            self.busy_until.store(until.nanos(), Ordering::Relaxed);
        }
        done
    }

    /// Runs a transaction once, and sends no grants. `dead` lists processes that are known to have
    /// ended.
    fn transact_once<T>(
        &self,
        deadline: Moment,
        dead: &FxHashSet<String>,
        work: impl FnOnce(&mut Ledger<'_, Fault>) -> Result<T, Fault>,
    ) -> Result<TransactionResult<T>, Fault> {
        self.with_tables(deadline, |tables| {
            // Read the clock inside the transaction, so that no other transaction can come in between.
            let mut ledger = Ledger::new(tables, Moment::now().nanos(), micros(unix_time()), dead);
            let value = work(&mut ledger)?;
            Ok(TransactionResult {
                value,
                granted: ledger.granted,
                trusted: ledger.processes.trusted,
            })
        })
    }

    fn with_tables<T>(
        &self,
        deadline: Moment,
        work: impl FnOnce(&mut SqlTables<'_>) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let mut guard = self.connection.lock(deadline).ok_or(Fault::Busy)?;
        self.check_file()?;
        let open = match guard.value.take() {
            Some(open) => open,
            None => self.connect(deadline)?,
        };
        let open = guard.value.insert(open);
        open.transact(deadline, |connection| work(&mut SqlTables(connection)))
    }

    /// Opens another connection: after a fork, which closed the first one, or for a checkpoint.
    fn connect(&self, deadline: Moment) -> Result<StoreConnection, Fault> {
        StoreConnection::open_file(
            &self.file.store_file.path,
            &self.display_path,
            &BootClock::read(),
            deadline,
        )
    }

    /// Notifies waiters that they were granted a lock. If a waiter's process has ended, the lock goes
    /// to the next waiter.
    fn send_grants(&self, mut grants: Vec<Grant>) {
        let mut refused = FxHashSet::default();
        while let Some(grant) = grants.pop() {
            if self.send_grant(&grant) {
                continue;
            }
            refused.insert(grant.process.clone());
            let deadline = Moment::now() + CLEANUP_TIMEOUT;
            match self.transact_once(deadline, &refused, |ledger| ledger.revoke(&grant)) {
                Ok(done) => grants.extend(done.granted),
                Err(fault) => {
                    let error = fault.into_error(&self.display_path);
                    let text = "a lock was granted to a dead waiter, and stays taken for its TTL";
                    run_logger(|| tracing::warn!(lock = grant.name, "{text}: {error}"));
                }
            }
        }
    }

    /// Notifies one waiter of its grant; false if its process has ended.
    fn send_grant(&self, grant: &Grant) -> bool {
        let file = &self.file;
        if grant.process != file.process.name {
            return file.sender.send(grant) != Delivery::Refused;
        }
        let (store, grant) = (self.weak_self.clone(), grant.clone());
        // The engine expects signals on its own thread.
        engine::spawn(async move {
            if let Some(store) = store.upgrade() {
                store.signal(&grant);
            }
        });
        true
    }

    /// Acts on a message from another process. Call it on the engine's thread.
    pub(super) fn receive(&self, message: &[u8]) {
        match message::read(message) {
            Some(Message::Granted(grant)) => self.signal(&grant),
            Some(Message::Ended(token)) => self.signal_ended(token),
            None => {}
        }
    }

    /// Passes a grant on to its client. Call it on the engine's thread.
    fn signal(&self, grant: &Grant) {
        let receiver = self.sinks().get(&grant.client).cloned();
        if let Some((client, sink)) = receiver {
            sink(client.signal(grant));
        }
    }

    /// Notifies a holder that its lease was ended by force. If the message does not arrive, the
    /// holder's next renewal is refused.
    pub(super) fn send_ended(&self, holder: &HolderRecord) {
        if holder.process != self.process() {
            self.file.sender.send_ended(&holder.process, &holder.token);
            return;
        }
        let (store, token) = (self.weak_self.clone(), holder.token);
        engine::spawn(async move {
            if let Some(store) = store.upgrade() {
                store.signal_ended(token);
            }
        });
    }

    /// Notifies all clients of this process that a lease was ended by force. Only the holder's
    /// client recognizes the token. Call it on the engine's thread.
    fn signal_ended(&self, token: Token) {
        self.signal_all(&Signal::Ended { token, reason: LossReason::Refused });
    }

    /// Makes every waiter of this process poll now. Call it on the engine's thread.
    pub(super) fn poll_all_waiters(&self) {
        self.signal_all(&Signal::Poll(Scope::All));
    }

    fn signal_all(&self, signal: &Signal) {
        let sinks: Vec<SignalSink> = self.sinks().values().map(|(_, sink)| sink.clone()).collect();
        for sink in sinks {
            sink(signal.clone());
        }
    }

    /// Makes our waiters poll as soon as one of these processes ends.
    pub(super) fn watch(&self, processes: &[String]) {
        if let Some(store) = self.weak_self.upgrade() {
            self.process_watcher.watch(&store, processes);
        }
    }

    /// Records that a lock could not be released. The files of this process then stay when the store
    /// is closed, so that other processes can detect its exit and free the lock.
    pub(super) fn record_failed_release(&self) {
        self.has_unreleased_locks.store(true, Ordering::Release);
    }

    /// Removes what dead processes left behind.
    fn clean_up(&self) {
        let file = &self.file;
        let dead: Vec<String> =
            file.process.all().filter(|process| self.liveness(process) == Liveness::Dead).collect();
        if dead.is_empty() {
            return;
        }
        let cleaned = self.with_tables(Moment::now() + CLEANUP_TIMEOUT, |tables| {
            dead.iter().try_for_each(|process| tables.remove_process(process))
        });
        match cleaned {
            Ok(()) => dead.iter().for_each(|process| file.process.remove_files(process)),
            // The next process that opens the store retries the clean-up.
            Err(fault) => {
                let error = fault.into_error(&self.display_path);
                log!(debug, "locks of dead processes could not be cleaned up: {error}");
            }
        }
    }

    /// Deletes some unused locks, if that is due. Returns the pause until the next call.
    fn tidy(&self, deadline: Moment) -> Duration {
        let work = |tables: &mut SqlTables<'_>| {
            tidying::tidy(tables.0, Moment::now().nanos(), unix_time())
        };
        match self.with_tables(deadline, work) {
            Ok(true) => TIDY_PAUSE,
            Ok(false) => tidying::INTERVAL,
            Err(Fault::Busy) => MAX_BACKOFF,
            Err(fault) => {
                let error = fault.into_error(&self.display_path);
                log!(debug, "unused locks could not be deleted: {error}");
                tidying::INTERVAL
            }
        }
    }

    fn has_long_log(&self) -> bool {
        std::fs::metadata(&self.file.log).is_ok_and(|log| log.len() > CHECKPOINT_LOG_BYTES)
    }

    /// Counts a transaction, and checks the log's length now and then.
    fn checkpoint_if_needed(&self) {
        if self.transactions.fetch_add(1, Ordering::Relaxed).is_multiple_of(LOG_CHECK_INTERVAL) {
            self.checkpoint_long_log();
        }
    }

    /// Copies the log into the file if it is long. That waits for the disk, so it is done in the
    /// background.
    fn checkpoint_long_log(&self) {
        if self.has_long_log()
            && let Some(store) = self.weak_self.upgrade()
        {
            // If no thread can be started, the next check of the log tries again.
            try_spawn_thread(move || store.checkpoint());
        }
    }

    fn checkpoint(&self) {
        let file = &self.file;
        let Some(_checkpointing) = file.checkpoint_mutex.lock(Moment::now()) else { return };
        let deadline = Moment::now() + CLEANUP_TIMEOUT;
        let length = std::fs::metadata(&file.log).map_or(0, |log| log.len());
        let done = self
            .connect(deadline)
            .and_then(|open| open.checkpoint(length > TRUNCATE_LOG_BYTES, deadline));
        if let Err(fault) = done {
            log!(
                debug,
                "the log could not be copied into the store: {}",
                fault.into_error(&self.display_path)
            );
        }
    }

    /// Waits until no thread is inside `SQLite`, closes its files, and lets no thread in until
    /// [`after_fork`](Self::after_fork).
    pub(super) fn before_fork(&self, deadline: Moment) {
        // Dropping the connection closes it.
        drop(self.connection.lock_for_fork(deadline, true));
        self.file.checkpoint_mutex.lock_for_fork(deadline, false);
    }

    pub(super) fn after_fork(&self) {
        self.file.checkpoint_mutex.unlock_after_fork();
        self.connection.unlock_after_fork();
    }
}

/// Tidies a store for as long as it is open, the first time after `pause`.
async fn keep_tidying(store: Weak<OpenStore>, mut pause: Duration) {
    loop {
        tokio::time::sleep(pause).await;
        let Some(store) = store.upgrade() else { return };
        // This is the engine's thread, which must not block.
        pause = store.tidy(Moment::now() + SHORT_WAIT);
        store.checkpoint_long_log();
    }
}

impl Drop for OpenStore {
    fn drop(&mut self) {
        let file = &self.file;
        if self.generation == fork::generation() {
            for task in [&self.receive_task, &self.tidy_task].into_iter().filter_map(OnceLock::get)
            {
                task.abort();
            }
            self.process_watcher.stop();
            let registry = Registry::current();
            // Keep the files if a release failed: other processes detect our exit through them, and
            // can then take those locks immediately.
            if !self.has_unreleased_locks.load(Ordering::Acquire) {
                file.process.remove_own_files();
            }
            // Block forks while closing, or a child could inherit the open connection.
            let _closing = registry.opening.lock(Moment::now() + CLEANUP_TIMEOUT);
            if let Some(mut guard) = self.connection.lock(Moment::now()) {
                drop(guard.value.take());
            }
        }
    }
}
