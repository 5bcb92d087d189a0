//! An open store, which all clients of this process share. It runs their transactions, tells
//! waiters of their grants, and cleans up behind processes that have ended.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, SystemTime};

use tokio::task::AbortHandle;

use super::blocking_process::{self, BlockingProcess};
use super::boot_clock::BootClock;
use super::connection::{LOG_BYTES, StoreConnection};
use super::fault::{self, Fault};
use super::fork_safe_mutex::ForkSafeMutex;
use super::grant_socket::{GrantSender, receive_grants};
use super::ledger::{Grant, HolderRecord, Ledger};
use super::message::{self, Delivery, Message};
use super::on_new_thread;
use super::process::Process;
use super::process_watcher::{Life, ProcessWatcher};
use super::registry::{Key, Registry};
use super::store_file::StoreFile;
use crate::backend::{Scope, Signal, SignalSink};
use crate::base::clock::Moment;
use crate::base::error::{LossReason, Result};
use crate::base::sync::{Mutex, MutexGuard};
use crate::base::token::Token;
use crate::process::engine;
use crate::process::fork;

/// If `SQLite`'s log is longer than this, it is copied into the store's file. A log that begins
/// anew is not: its file is cut to this length first.
const LONG_LOG: u64 = LOG_BYTES;
/// If the log is longer than this, it is also emptied, for which every transaction waits a moment.
const LONGEST_LOG: u64 = 4 << 20;
/// We look at the log's length once in this many transactions.
const LOG_CHECK: u64 = 512;
/// How long the store remembers a free lock's last fence. By then the clock, which gives the next
/// one, has passed it.
const FENCE_LIFE: Duration = Duration::from_secs(7 * 24 * 3600);
/// When a thread that must not block finds the store in use, no such thread tries again for this
/// time.
const BUSY_PAUSE: Duration = Duration::from_millis(1);
/// How long clean-up waits for other transactions.
const CLEANUP_TIME: Duration = Duration::from_secs(1);

/// An open store, which all clients of this process share.
pub(super) struct Store {
    /// The store's name for people: its path, or `memory:`.
    pub(super) shown: String,
    connection: ForkSafeMutex<StoreConnection>,
    /// `None` for a store in memory.
    file: Option<SharedFile>,
    /// Where the signals of each client go, by its id.
    sinks: Mutex<HashMap<String, SignalSink>>,
    pub(super) process_watcher: ProcessWatcher,
    transactions: AtomicU64,
    /// Whether the store's file was deleted or replaced.
    replaced: AtomicBool,
    /// Whether a lock could not be released, as on a full disk.
    keeps_locks: AtomicBool,
    /// Until when threads that must not block don't try, as one of them has found it in use; in ns.
    busy_until: AtomicU64,
    receive_task: OnceLock<AbortHandle>,
    generation: u64,
    myself: Weak<Store>,
}

/// What we need to share a store's file with other processes.
struct SharedFile {
    store_file: StoreFile,
    log: PathBuf,
    process: Process,
    sender: GrantSender,
    /// Locked while a thread copies the log into the file.
    log_mutex: ForkSafeMutex<()>,
}

impl SharedFile {
    /// The process that is in the middle of a transaction.
    fn blocking_process(&self) -> Option<BlockingProcess> {
        let mut index = self.store_file.path.clone().into_os_string();
        index.push("-shm");
        blocking_process::find(index.as_ref(), self.process.visible_pids())
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("shown", &self.shown).finish_non_exhaustive()
    }
}

/// What came of a transaction.
struct Done<T> {
    value: T,
    /// The waiters that were granted a lock, to be notified now.
    granted: Vec<Grant>,
    /// The processes that were taken to be alive, see [`Ledger::trusted`].
    trusted: HashSet<String>,
}

fn micros() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

impl Store {
    fn new(shown: String, connection: StoreConnection, file: Option<SharedFile>) -> Arc<Self> {
        Arc::new_cyclic(|myself| Self {
            shown,
            connection: ForkSafeMutex::new(Some(connection)),
            file,
            sinks: Mutex::default(),
            process_watcher: ProcessWatcher::default(),
            transactions: AtomicU64::new(1),
            replaced: AtomicBool::new(false),
            keeps_locks: AtomicBool::new(false),
            busy_until: AtomicU64::new(0),
            receive_task: OnceLock::new(),
            generation: fork::generation(),
            myself: myself.clone(),
        })
    }

    pub(super) fn in_memory() -> Result<Arc<Self>> {
        let shown = "memory:".to_owned();
        let open = StoreConnection::in_memory(&BootClock::read())
            .map_err(|fault| fault.into_error(&shown))?;
        Ok(Self::new(shown, open, None))
    }

    pub(super) fn in_file(
        store_file: StoreFile,
        is_observed: bool,
        deadline: Moment,
    ) -> std::result::Result<Arc<Self>, Fault> {
        let shown = store_file.path.display().to_string();
        let process = Process::register(&store_file.dir, store_file.mode)?;
        let (sender, receiver) =
            GrantSender::open(&store_file.dir, &process.name, store_file.mode)?;
        let mut log = store_file.path.clone().into_os_string();
        log.push("-wal");
        let file = SharedFile {
            log: log.into(),
            process,
            sender,
            log_mutex: ForkSafeMutex::new(Some(())),
            store_file,
        };
        let path = &file.store_file.path;
        let connect =
            if is_observed { StoreConnection::observe_file } else { StoreConnection::in_file };
        let open = || connect(path, &shown, &BootClock::read(), deadline);
        let older_program = || file.process.find_older(path, &file.sender);
        let opened = match open() {
            Err(Fault::OlderFormat) => {
                StoreConnection::convert_file(path, &shown, deadline, older_program)
                    .and_then(|()| open())
            }
            opened => opened,
        };
        let open = opened.map_err(|fault| {
            let busy = matches!(fault, Fault::Busy);
            let blocking_process = busy.then(|| file.blocking_process()).flatten();
            file.process.remove_own_files();
            blocking_process.map_or(fault, |process| fault::in_use(&shown, &process).into())
        })?;
        #[cfg(windows)]
        file.store_file.make_private();
        let store = Self::new(shown, open, Some(file));
        let receive_task =
            engine::handle()?.spawn(receive_grants(Arc::downgrade(&store), receiver));
        // This can't fail, as the task is set only here.
        let _ = store.receive_task.set(receive_task.abort_handle());
        if is_observed {
            return Ok(store);
        }
        store.clean_up();
        // A short program would not live long enough to copy the log in the background.
        if store.has_long_log() {
            store.copy_log();
        }
        Ok(store)
    }

    pub(super) fn key(&self) -> Key {
        match &self.file {
            Some(file) => Key::File(file.store_file.identity()),
            None => Key::Memory(String::new()),
        }
    }

    /// Whether the store's file is still there, and the same.
    pub(super) fn is_current(&self) -> bool {
        !self.replaced.load(Ordering::Acquire)
    }

    /// The name of this process in the store.
    pub(super) fn process(&self) -> &str {
        self.file.as_ref().map_or("", |file| &file.process.name)
    }

    fn sinks(&self) -> MutexGuard<'_, HashMap<String, SignalSink>> {
        self.sinks.lock()
    }

    /// Sends the signals of a client's waiters to `sink` from here on.
    pub(super) fn add_client(&self, client: &str, sink: &SignalSink) {
        self.sinks().insert(client.to_owned(), sink.clone());
    }

    pub(super) fn remove_client(&self, client: &str) {
        self.sinks().remove(client);
    }

    pub(super) fn life(&self, process: &str) -> Life {
        match &self.file {
            Some(file) => file.process.life(process, &file.sender),
            None => Life::Alive(None),
        }
    }

    /// The process that is in the middle of a transaction.
    pub(super) fn blocking_process(&self) -> Option<BlockingProcess> {
        self.file.as_ref()?.blocking_process()
    }

    /// Fails if the file was deleted or replaced: other processes would use the new one.
    fn check_file(&self) -> std::result::Result<(), Fault> {
        let Some(file) = &self.file else { return Ok(()) };
        if !file.store_file.is_in_place() {
            self.replaced.store(true, Ordering::Release);
        }
        if self.is_current() { Ok(()) } else { Err(Fault::Replaced) }
    }

    /// Runs a transaction, and notifies the waiters that were granted a lock in it. Blocks until
    /// `deadline` at most. After that it fails with `Busy`, and nothing was done.
    ///
    /// If it took a process for alive that has ended, it is repeated. So `work` must do no harm
    /// when it is done twice.
    pub(super) fn transact<T>(
        &self,
        deadline: Moment,
        work: impl Fn(&mut Ledger<'_>) -> std::result::Result<T, Fault>,
    ) -> std::result::Result<T, Fault> {
        let mut dead = HashSet::new();
        let mut done = self.transact_once(deadline, &dead, &work)?;
        self.copy_long_log();
        loop {
            self.send_grants(done.granted);
            let trusted = done.trusted.into_iter();
            let ended: Vec<_> =
                trusted.filter(|process| self.life(process) == Life::Dead).collect();
            if ended.is_empty() {
                return Ok(done.value);
            }
            dead.extend(ended);
            done = match self.transact_once(deadline, &dead, &work) {
                Ok(done) => done,
                // The first transaction stands. Our waiters find out about the ended process at
                // their next poll.
                Err(_) => return Ok(done.value),
            };
        }
    }

    /// Runs a transaction for a thread that must not block. If the store is in use, one try finds
    /// that out for all such threads, and they fail at once for a while.
    pub(super) fn transact_if_free<T>(
        &self,
        now: Moment,
        transaction: impl FnOnce() -> std::result::Result<T, Fault>,
    ) -> std::result::Result<T, Fault> {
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

    /// Runs a transaction once, without telling anybody of grants. `dead` are processes that have
    /// ended.
    fn transact_once<T>(
        &self,
        deadline: Moment,
        dead: &HashSet<String>,
        work: impl FnOnce(&mut Ledger<'_>) -> std::result::Result<T, Fault>,
    ) -> std::result::Result<Done<T>, Fault> {
        let mut guard = self.connection.lock(deadline).ok_or(Fault::Busy)?;
        self.check_file()?;
        let open = match guard.value.take() {
            Some(open) => open,
            None => self.reopen(deadline)?,
        };
        let open = guard.value.insert(open);
        open.transact(deadline, |connection| {
            // We read the clock inside the transaction: no other one can come between the two.
            let now = Moment::now();
            let mut ledger = Ledger::new(connection, now.nanos(), micros(), dead);
            let value = work(&mut ledger)?;
            Ok(Done { value, granted: ledger.granted, trusted: ledger.trusted })
        })
    }

    /// Opens the file again after a fork, for which its connection was closed.
    fn reopen(&self, deadline: Moment) -> std::result::Result<StoreConnection, Fault> {
        match &self.file {
            Some(file) => StoreConnection::in_file(
                &file.store_file.path,
                &self.shown,
                &BootClock::read(),
                deadline,
            ),
            None => Err(Fault::Busy),
        }
    }

    /// Tells waiters that they were granted a lock. If a waiter's process has ended, the lock goes
    /// to the next.
    fn send_grants(&self, mut grants: Vec<Grant>) {
        let mut refused = HashSet::new();
        while let Some(grant) = grants.pop() {
            if self.send_grant(&grant) {
                continue;
            }
            refused.insert(grant.process.clone());
            let deadline = Moment::now() + CLEANUP_TIME;
            match self.transact_once(deadline, &refused, |ledger| ledger.revoke(&grant)) {
                Ok(done) => grants.extend(done.granted),
                Err(fault) => {
                    let error = fault.into_error(&self.shown);
                    tracing::warn!(
                        lock = grant.name,
                        "a lock was granted to a dead waiter, and stays taken for its TTL: {error}"
                    );
                }
            }
        }
    }

    /// Notifies one waiter of its grant; false if its process has ended.
    fn send_grant(&self, grant: &Grant) -> bool {
        if let Some(file) = self.file.as_ref().filter(|file| grant.process != file.process.name) {
            return file.sender.send(grant) != Delivery::Refused;
        }
        let (store, grant) = (self.myself.clone(), grant.clone());
        // The engine expects signals on its own thread.
        engine::spawn(async move {
            if let Some(store) = store.upgrade() {
                store.signal(grant);
            }
        });
        true
    }

    /// Acts on a message from another process. Call it on the engine's thread.
    pub(super) fn receive(&self, message: &[u8]) {
        match message::read(message) {
            Some(Message::Granted(grant)) => self.signal(grant),
            Some(Message::Ended(token)) => self.ended(token),
            None => {}
        }
    }

    /// Passes a grant on to its client. Call it on the engine's thread.
    fn signal(&self, grant: Grant) {
        let Grant { name, token, granted: grant, client, .. } = grant;
        let sink = self.sinks().get(&client).cloned();
        if let Some(sink) = sink {
            sink(Signal::Granted { name, token, grant });
        }
    }

    /// Notifies a holder that its lease was ended by force. If the message does not arrive, the
    /// holder's next renewal is refused.
    pub(super) fn send_ended(&self, holder: &HolderRecord) {
        if let Some(file) = self.file.as_ref().filter(|file| holder.process != file.process.name) {
            file.sender.send_ended(&holder.process, &holder.token);
            return;
        }
        let (store, token) = (self.myself.clone(), holder.token);
        engine::spawn(async move {
            if let Some(store) = store.upgrade() {
                store.ended(token);
            }
        });
    }

    /// Notifies all clients of this process that a lease was ended by force. Only the holder's
    /// knows the token. Call it on the engine's thread.
    fn ended(&self, token: Token) {
        self.signal_all(&Signal::Ended { token, reason: LossReason::Refused });
    }

    /// Has every waiter of this process poll now. Call it on the engine's thread.
    pub(super) fn look_all(&self) {
        self.signal_all(&Signal::Look(Scope::All));
    }

    fn signal_all(&self, signal: &Signal) {
        let sinks: Vec<SignalSink> = self.sinks().values().cloned().collect();
        for sink in sinks {
            sink(signal.clone());
        }
    }

    /// Has our waiters poll at once when one of these processes ends.
    pub(super) fn watch(&self, processes: &[String]) {
        if let Some(store) = self.myself.upgrade() {
            self.process_watcher.watch(&store, processes);
        }
    }

    /// Remembers that a lock could not be released. Then the files of this process stay when the
    /// store is closed: by them, others see its end and free the lock.
    pub(super) fn keep_lock(&self) {
        self.keeps_locks.store(true, Ordering::Release);
    }

    /// Removes what ended processes left behind, and locks that nobody has used for long.
    fn clean_up(&self) {
        let Some(file) = &self.file else { return };
        let dead: Vec<String> =
            file.process.all().filter(|process| self.life(process) == Life::Dead).collect();
        let deadline = Moment::now() + CLEANUP_TIME;
        let week = u64::try_from(FENCE_LIFE.as_micros()).unwrap_or(u64::MAX);
        let cleaned = self.transact(deadline, |ledger| {
            for process in &dead {
                ledger.remove_process(process)?;
            }
            ledger.forget(week)
        });
        match cleaned {
            Ok(()) => dead.iter().for_each(|process| file.process.remove_files(process)),
            // The next process that opens the store does it.
            Err(fault) => {
                let error = fault.into_error(&self.shown);
                tracing::debug!("locks of dead processes could not be cleaned up: {error}");
            }
        }
    }

    fn has_long_log(&self) -> bool {
        let log = self.file.as_ref().and_then(|file| std::fs::metadata(&file.log).ok());
        log.is_some_and(|log| log.len() > LONG_LOG)
    }

    /// Copies the log into the file if it is long. That waits for the disk, so it is done in the
    /// background.
    fn copy_long_log(&self) {
        let count = self.transactions.fetch_add(1, Ordering::Relaxed);
        if !count.is_multiple_of(LOG_CHECK) || !self.has_long_log() {
            return;
        }
        if let Some(store) = self.myself.upgrade() {
            // If no thread can be started, the next check of the log tries again.
            on_new_thread(move || store.copy_log());
        }
    }

    fn copy_log(&self) {
        let Some(file) = &self.file else { return };
        let Some(_turn) = file.log_mutex.lock(Moment::now()) else { return };
        let deadline = Moment::now() + CLEANUP_TIME;
        let length = std::fs::metadata(&file.log).map_or(0, |log| log.len());
        let done = StoreConnection::in_file(
            &file.store_file.path,
            &self.shown,
            &BootClock::read(),
            deadline,
        )
        .and_then(|open| open.copy_log(length > LONGEST_LOG, deadline));
        if let Err(fault) = done {
            tracing::debug!(
                "the log could not be copied into the store: {}",
                fault.into_error(&self.shown)
            );
        }
    }

    /// Waits until no thread is inside `SQLite`, closes its files, and lets no thread in until
    /// [`after_fork`](Self::after_fork).
    pub(super) fn before_fork(&self, deadline: Moment) {
        let to_file = self.file.is_some();
        // Dropping the connection closes it.
        drop(self.connection.lock_for_fork(deadline, to_file));
        if let Some(file) = &self.file {
            file.log_mutex.lock_for_fork(deadline, false);
        }
    }

    pub(super) fn after_fork(&self) {
        if let Some(file) = &self.file {
            file.log_mutex.unlock_after_fork();
        }
        self.connection.unlock_after_fork();
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        let Some(file) = self.file.as_ref() else { return };
        if self.generation == fork::generation() {
            if let Some(receive_task) = self.receive_task.get() {
                receive_task.abort();
            }
            let registry = Registry::current();
            // Others see our end by these files, and take at once the locks that we could not
            // release.
            if !self.keeps_locks.load(Ordering::Acquire) {
                file.process.remove_own_files();
            }
            // A fork in the middle of this would leave the connection open in the child.
            let _closing = registry.opening.lock(Moment::now() + CLEANUP_TIME);
            if let Some(mut guard) = self.connection.lock(Moment::now()) {
                drop(guard.value.take());
            }
        }
    }
}
