//! The embedded store: locks on one machine, without a server. They are in an `SQLite` file that
//! every process opens, or in the memory of this process. `docs/embedded.md` tells what it
//! promises.
//!
//! [`ledger`] does in SQL what the Redis scripts do on a server. A transaction takes some 15 µs, so
//! each caller runs its own, on its own thread. A file in `windows/` takes the place of the one
//! with its name.

#[cfg_attr(windows, path = "windows/blocking_process.rs")]
mod blocking_process;
mod boot_clock;
mod connection;
mod conversion;
mod direct;
mod fault;
#[cfg_attr(windows, path = "windows/file_locks.rs")]
mod file_locks;
mod fork_safe_mutex;
#[cfg_attr(windows, path = "windows/grant_socket.rs")]
mod grant_socket;
pub(crate) mod ledger;
#[cfg(unix)]
pub(crate) mod lifetime_lock;
mod location;
#[cfg(feature = "model")]
pub(crate) mod manual_clock;
mod message;
#[cfg_attr(windows, path = "windows/process.rs")]
mod process;
#[cfg(unix)]
mod process_stat;
mod process_watcher;
mod registry;
mod schema;
mod store;
#[cfg_attr(windows, path = "windows/store_file.rs")]
mod store_file;
#[cfg_attr(windows, path = "windows/system.rs")]
mod system;
#[cfg(test)]
#[cfg(windows)]
#[path = "windows/tests.rs"]
mod tests;

use std::cell::Cell;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use self::fault::Fault;
use self::ledger::{AcquireRequest, ClaimStatus, Ledger, QueuePosition, Requester};
pub(crate) use self::location::StoreLocation;
use self::registry::Registry;
use self::store::Store;
use super::poll_times::{at_expiry, heartbeat, window};
use super::{
    Answer, Backend, Boxed, Claim, Direct, Holder, Inspection, Released, SignalSink, Turn, Waiter,
    other_kind, queue_full,
};
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{Error, Result};
use crate::base::options::ClientOptions;
use crate::base::sync::{Mutex, MutexGuard};
use crate::base::token::Token;
use crate::process::engine;
use crate::process::fork;

/// How long a thread that must not block waits for other transactions at most.
const SHORT_WAIT: Duration = Duration::from_micros(300);
/// The pause before such a thread tries again. It doubles up to `PAUSE_MOST`.
const PAUSE: Duration = Duration::from_millis(1);
const PAUSE_MOST: Duration = Duration::from_millis(16);
/// How often we look whether older programs are out of a file that has to be converted.
const OLDER_PAUSE: Duration = Duration::from_millis(50);

/// One store, as one client sees it.
#[derive(Debug)]
struct EmbeddedBackend {
    core: Arc<Core>,
}

/// One client's part in a store. Tasks that outlast the client's calls share it.
struct Core {
    location: Arc<StoreLocation>,
    connect_timeout: Duration,
    prefix: String,
    client: String,
    sink: SignalSink,
    store: Mutex<Option<Arc<Store>>>,
    closed: AtomicBool,
    jitter: AtomicU64,
    generation: u64,
}

impl std::fmt::Debug for Core {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Core").field("location", &self.location).finish_non_exhaustive()
    }
}

impl Drop for Core {
    fn drop(&mut self) {
        if self.generation == fork::generation()
            && let Some(store) = self.store().take()
        {
            store.remove_client(&self.client);
        }
    }
}

/// The backend for one session, of a client with this id. Nothing is opened.
pub(crate) fn backend(
    location: &Arc<StoreLocation>,
    options: &ClientOptions,
    client: String,
    sink: SignalSink,
) -> Box<dyn Backend> {
    let core = Core {
        location: location.clone(),
        connect_timeout: options.connect_timeout,
        prefix: options.prefix.clone().unwrap_or_default(),
        client,
        sink,
        store: Mutex::new(None),
        closed: AtomicBool::new(false),
        jitter: AtomicU64::new(0),
        generation: fork::generation(),
    };
    Box::new(EmbeddedBackend { core: Arc::new(core) })
}

impl Core {
    fn store(&self) -> MutexGuard<'_, Option<Arc<Store>>> {
        self.store.lock()
    }

    /// The store, if it is open.
    fn ready(&self) -> Option<Arc<Store>> {
        self.store().as_ref().filter(|store| store.is_current()).cloned()
    }

    /// The store, opened if it is not. Blocks.
    fn open(&self, deadline: Moment) -> Result<Arc<Store>> {
        if self.closed.load(Ordering::Acquire) {
            return Err(Error::closed());
        }
        if let Some(store) = self.ready() {
            return Ok(store);
        }
        let deadline = deadline.min(Moment::now() + self.connect_timeout);
        let store = loop {
            match Registry::current().open(&self.location.resolved, deadline) {
                Ok(store) => break store,
                // A short program is out of the file soon, and a new file has its tables soon.
                Err(Fault::OlderProgram(_) | Fault::NotCreated)
                    if Moment::now() + OLDER_PAUSE < deadline =>
                {
                    std::thread::sleep(OLDER_PAUSE);
                }
                Err(fault) => return Err(fault.into_error(&self.location.to_string())),
            }
        };
        store.add_client(&self.client, &self.sink);
        let before = self.store().replace(store.clone());
        if let Some(before) = before.filter(|before| !Arc::ptr_eq(before, &store)) {
            before.remove_client(&self.client);
        }
        Ok(store)
    }

    /// Runs a transaction; if the file was replaced, it opens the new one. Blocks. The store may be
    /// opened until `deadline`, but this try waits for other transactions until `try_deadline`
    /// only.
    fn transact<T>(
        &self,
        deadline: Moment,
        try_deadline: Moment,
        work: impl Fn(&mut Ledger<'_>, &Store) -> std::result::Result<T, Fault>,
    ) -> std::result::Result<T, Fault> {
        let mut tries = 0;
        loop {
            let store = self.open(deadline)?;
            tries += 1;
            match store.transact(try_deadline, |ledger| work(ledger, &store)) {
                Err(Fault::Replaced) if tries < 3 => {}
                done => return done,
            }
        }
    }

    fn error(&self, fault: Fault) -> Error {
        let store = self.location.to_string();
        let busy = matches!(fault, Fault::Busy);
        match self.ready().filter(|_| busy).and_then(|store| store.blocking_process()) {
            Some(blocking_process) => fault::in_use(&store, &blocking_process),
            None => fault.into_error(&store),
        }
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn requester<'a>(&'a self, store: &'a Store) -> Requester<'a> {
        Requester { client: &self.client, process: store.process() }
    }

    fn jitter(&self, now: Moment) -> f64 {
        // Steps of the golden ratio are spread evenly, and need no random generator.
        let step = self.jitter.fetch_add(1, Ordering::Relaxed) ^ now.nanos();
        (f64::from(u32::try_from(step & 0xFFFF).unwrap_or(0)) * 0.618_034).fract()
    }

    /// What the store's answer means for a claim that was sent at that time.
    fn answer(&self, claim: &Claim, sent: Moment, status: ClaimStatus) -> Result<Answer> {
        let until = valid_until(sent, claim.ttl());
        Ok(match status {
            ClaimStatus::Held(grant) => Answer::Granted { grant, valid_until: until },
            ClaimStatus::OtherKind(theirs) => return Err(other_kind(theirs)),
            // The next request joins the queue.
            ClaimStatus::Busy { .. } => Answer::Busy { retry_at: Moment::now() },
            ClaimStatus::Gone => Answer::Gone,
            ClaimStatus::Queued(QueuePosition { rank, ticket, remaining, ahead }) => {
                if let Some(store) = self.ready() {
                    store.watch(&ahead);
                }
                let now = Moment::now();
                let remaining = Duration::from_nanos(remaining.unwrap_or(0));
                let after = heartbeat(claim.ttl(), self.jitter(now));
                let after = at_expiry(remaining, rank).map_or(after, |expiry| after.min(expiry));
                Answer::Queued {
                    ticket: Some(ticket),
                    look_at: now + after,
                    granted_until: until,
                    obstacle: super::Obstacle::Lease,
                }
            }
            ClaimStatus::Full => return Err(queue_full()),
        })
    }

    fn attempt(
        &self,
        claim: &Claim,
        queue: bool,
        deadline: Moment,
        try_deadline: Moment,
    ) -> std::result::Result<Answer, Fault> {
        let name = self.key(&claim.name);
        let sent = Moment::now();
        let status = self.transact(deadline, try_deadline, |ledger, store| {
            let request = AcquireRequest {
                name: &name,
                token: claim.token,
                ttl_ms: claim.ttl_ms,
                label: &claim.label,
                ticket: claim.ticket,
            };
            ledger.acquire(request, queue, self.requester(store), nanos(window(claim.ttl())))
        })?;
        Ok(self.answer(claim, sent, status)?)
    }

    fn poll(
        &self,
        claims: &[Arc<Claim>],
        deadline: Moment,
        try_deadline: Moment,
    ) -> std::result::Result<Vec<Answer>, Fault> {
        let Some(first) = claims.first() else { return Ok(Vec::new()) };
        let name = self.key(&first.name);
        let longest = claims.iter().map(|claim| claim.ttl()).max().unwrap_or_default();
        let waiters: Vec<(Token, u64)> =
            claims.iter().map(|claim| (claim.token, claim.ttl_ms)).collect();
        let sent = Moment::now();
        let statuses = self.transact(deadline, try_deadline, |ledger, store| {
            ledger.poll(&name, self.requester(store), nanos(window(longest)), &waiters)
        })?;
        let answers = claims.iter().zip(statuses);
        Ok(answers
            .map(|(claim, status)| self.answer(claim, sent, status))
            .collect::<Result<_>>()?)
    }

    fn withdraw(
        &self,
        claim: &Claim,
        deadline: Moment,
        try_deadline: Moment,
    ) -> std::result::Result<(), Fault> {
        let name = self.key(&claim.name);
        self.transact(deadline, try_deadline, |ledger, _| {
            ledger.cancel(&name, &claim.token).map(drop)
        })
    }

    fn release(
        &self,
        claim: &Claim,
        deadline: Moment,
        try_deadline: Moment,
    ) -> std::result::Result<Released, Fault> {
        self.release_token(&self.key(&claim.name), &claim.token, deadline, try_deadline)
    }

    /// Releases the lock. If the transaction took a holder or waiter for alive that has ended, it
    /// is repeated. The first one has released the token, so its answer counts, and the second one
    /// only grants the lock to further waiters.
    fn release_token(
        &self,
        name: &str,
        token: &Token,
        deadline: Moment,
        try_deadline: Moment,
    ) -> std::result::Result<Released, Fault> {
        let first = Cell::new(None);
        self.transact(deadline, try_deadline, |ledger, _| {
            let released = match first.get() {
                Some(released) => ledger.grant_free(name).map(|()| released)?,
                None => ledger.release(name, token)?,
            };
            first.set(Some(released));
            Ok(released)
        })
        .inspect_err(|fault| {
            // If the file is only in use, the release is tried again.
            if !matches!(fault, Fault::Busy)
                && let Some(store) = self.ready()
            {
                store.keep_lock();
            }
        })
    }

    /// Ends the leases of all holders. They are looked up first, and then released by their tokens:
    /// a transaction that is repeated must not end the next holder's lease.
    /// With an `id`, it ends only the lease that has it.
    fn force_release(
        &self,
        name: &str,
        id: Option<&str>,
        deadline: Moment,
        try_deadline: Moment,
    ) -> std::result::Result<bool, Fault> {
        let name = self.key(name);
        let (mut holders, _) =
            self.transact(deadline, try_deadline, |ledger, _| ledger.inspect(&name))?;
        holders.retain(|holder| id.is_none_or(|id| id == id_of(holder.token.as_bytes())));
        for holder in &holders {
            self.release_token(&name, &holder.token, deadline, try_deadline)?;
            if let Some(store) = self.ready() {
                store.send_ended(holder);
            }
        }
        Ok(!holders.is_empty())
    }

    fn extend(
        &self,
        claims: &[Arc<Claim>],
        deadline: Moment,
        try_deadline: Moment,
    ) -> std::result::Result<Vec<Option<Moment>>, Fault> {
        let sent = Moment::now();
        self.transact(deadline, try_deadline, |ledger, _| {
            let mut extended = Vec::with_capacity(claims.len());
            for claim in claims {
                let name = self.key(&claim.name);
                let held = ledger.extend(&name, &claim.token, claim.ttl_ms)?;
                extended.push(held.then(|| valid_until(sent, claim.ttl())));
            }
            Ok(extended)
        })
    }

    fn inspect(
        &self,
        name: &str,
        deadline: Moment,
        try_deadline: Moment,
    ) -> std::result::Result<Inspection, Fault> {
        let key = self.key(name);
        let (seen, waiters) =
            self.transact(deadline, try_deadline, |ledger, _| ledger.inspect(&key))?;
        let holders = seen.into_iter().map(|seen| Holder {
            id: id_of(seen.token.as_bytes()),
            foreign: false,
            fence: Some(seen.granted.fence),
            ttl: Some(Duration::from_millis(seen.ttl_ms)),
            remaining: Some(Duration::from_nanos(seen.remaining)),
            held: seen.held,
            label: seen.label,
            slot: seen.granted.slot,
        });
        Ok(Inspection::new(name.to_owned(), holders.collect(), waiters))
    }
}

/// The short hash by which observers know an owner token.
fn id_of(token: &[u8]) -> String {
    sha1_smol::Sha1::from(token).digest().to_string()[..8].to_owned()
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Runs something that may wait for the disk on a new thread; false if none could be started.
fn on_new_thread(work: impl FnOnce() + Send + 'static) -> bool {
    let thread = std::thread::Builder::new().name("fencelock-file".to_owned());
    let started = thread.spawn(move || {
        engine::block_signals();
        work();
    });
    started.is_ok()
}

impl Core {
    /// Runs a transaction for a caller that must not block. While the store is in use it tries
    /// again and again: each try is short, and between them nothing is under way. So it needs no
    /// thread, and if it is dropped the transaction was either done in full or not begun.
    async fn run<T>(
        self: &Arc<Self>,
        deadline: Moment,
        work: impl Fn(&Core, Moment) -> std::result::Result<T, Fault>,
    ) -> Result<T> {
        let mut pause = PAUSE;
        loop {
            self.open_without_blocking(deadline).await?;
            let now = Moment::now();
            let transaction = || work(self, deadline.min(now + SHORT_WAIT));
            let done = match self.ready() {
                Some(store) => store.transact_if_free(now, transaction),
                None => transaction(),
            };
            match done {
                Err(Fault::Busy) if now + pause < deadline => {}
                done => return done.map_err(|fault| self.error(fault)),
            }
            engine::run(tokio::time::sleep(pause)).await?;
            pause = (pause * 2).min(PAUSE_MOST);
        }
    }

    /// Opens the store, if it is not open yet, on another thread. If none can be started, it blocks
    /// this one.
    async fn open_without_blocking(self: &Arc<Self>, deadline: Moment) -> Result<()> {
        if self.ready().is_some() {
            return Ok(());
        }
        let (send, opened) = tokio::sync::oneshot::channel();
        let core = self.clone();
        let open = move || drop(send.send(core.open(deadline).map(drop)));
        if !on_new_thread(open) {
            return self.open(deadline).map(drop);
        }
        opened.await.map_err(|error| engine::aborted(&error))?
    }
}

impl Backend for EmbeddedBackend {
    fn listening(&self, _lock: &str) -> bool {
        self.core.ready().is_some()
    }

    fn listen<'a>(&'a self, _lock: Option<&'a str>, deadline: Moment) -> Boxed<'a, Result<()>> {
        if self.core.location.resolved.is_missing() {
            return Box::pin(ready(Ok(())));
        }
        Box::pin(self.core.open_without_blocking(deadline))
    }

    fn attempt<'a>(
        &'a self,
        claim: &'a Arc<Claim>,
        queue: bool,
        deadline: Moment,
    ) -> Boxed<'a, Result<Answer>> {
        let work =
            move |core: &Core, try_deadline| core.attempt(claim, queue, deadline, try_deadline);
        Box::pin(self.core.run(deadline, work))
    }

    fn poll<'a>(
        &'a self,
        claims: &'a [Arc<Claim>],
        deadline: Moment,
    ) -> Boxed<'a, Result<Vec<Answer>>> {
        Box::pin(
            self.core
                .run(deadline, move |core, try_deadline| core.poll(claims, deadline, try_deadline)),
        )
    }

    fn withdraw<'a>(&'a self, claim: &'a Claim, deadline: Moment) -> Boxed<'a, Result<()>> {
        Box::pin(
            self.core.run(deadline, move |core, try_deadline| {
                core.withdraw(claim, deadline, try_deadline)
            }),
        )
    }

    fn release<'a>(
        &'a self,
        claim: &'a Claim,
        _sent: bool,
        deadline: Moment,
    ) -> Boxed<'a, Result<Released>> {
        Box::pin(
            self.core.run(deadline, move |core, try_deadline| {
                core.release(claim, deadline, try_deadline)
            }),
        )
    }

    fn force_release<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<bool>> {
        Box::pin(self.core.run(deadline, move |core, try_deadline| {
            core.force_release(name, None, deadline, try_deadline)
        }))
    }

    fn release_holder<'a>(
        &'a self,
        name: &'a str,
        holder: &'a str,
        deadline: Moment,
    ) -> Boxed<'a, Result<bool>> {
        Box::pin(self.core.run(deadline, move |core, try_deadline| {
            core.force_release(name, Some(holder), deadline, try_deadline)
        }))
    }

    fn extend<'a>(
        &'a self,
        claims: &'a [Arc<Claim>],
        deadline: Moment,
    ) -> Boxed<'a, Vec<Result<Option<Moment>>>> {
        Box::pin(async move {
            match self
                .core
                .run(deadline, |core, try_deadline| core.extend(claims, deadline, try_deadline))
                .await
            {
                Ok(extended) => extended.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error); claims.len()],
            }
        })
    }

    fn let_lapse<'a>(&'a self, claim: &'a Claim, deadline: Moment) -> Boxed<'a, Result<()>> {
        Box::pin(self.core.run(deadline, move |core, try_deadline| {
            let name = core.key(&claim.name);
            core.transact(deadline, try_deadline, |ledger, _| ledger.let_lapse(&name, &claim.token))
        }))
    }

    fn lets_linger(&self) -> bool {
        true
    }

    fn turn<'a>(&'a self, claim: &'a Claim, deadline: Moment) -> Boxed<'a, Result<Option<Turn>>> {
        Box::pin(self.core.run(deadline, move |core, try_deadline| {
            let name = core.key(&claim.name);
            let turn = core.transact(deadline, try_deadline, |ledger, _| {
                ledger.turn(&name, &claim.token, claim.ttl_ms)
            })?;
            // All turns are as if on one connection: a file that is replaced takes its leases with
            // it.
            Ok(turn.map(|(fence, wanted)| Turn { fence, wanted, connection: 1 }))
        }))
    }

    fn inspect<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<Inspection>> {
        if self.core.location.resolved.is_missing() {
            return Box::pin(ready(Ok(Inspection::new(name.to_owned(), Vec::new(), 0))));
        }
        Box::pin(
            self.core.run(deadline, move |core, try_deadline| {
                core.inspect(name, deadline, try_deadline)
            }),
        )
    }

    fn waiters<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<Vec<Waiter>>> {
        if self.core.location.resolved.is_missing() {
            return Box::pin(ready(Ok(Vec::new())));
        }
        Box::pin(self.core.run(deadline, move |core, try_deadline| {
            core.transact(deadline, try_deadline, |ledger, _| ledger.waiters(&core.key(name)))
        }))
    }

    fn names(&self, deadline: Moment) -> Boxed<'_, Result<Vec<String>>> {
        if self.core.location.resolved.is_missing() {
            return Box::pin(ready(Ok(Vec::new())));
        }
        Box::pin(self.core.run(deadline, move |core, try_deadline| {
            core.transact(deadline, try_deadline, |ledger, _| ledger.names())
        }))
    }

    fn direct(&self) -> Option<&dyn Direct> {
        Some(self)
    }

    fn close(&self) {
        self.core.closed.store(true, Ordering::Release);
        let store = self.core.store().take();
        if let Some(store) = store {
            store.remove_client(&self.core.client);
        }
    }
}
