//! The leases that a database transaction keeps. A lock that is released inside a transaction stays
//! held until that transaction ends, so that its next holder sees what was written under it.
//!
//! A binding only reports its framework's transactions. It offers each release to
//! [`keep`](Transaction::keep) and each acquire to [`lend`](Transaction::lend), and calls
//! [`check`](Transaction::check) before the commit and [`end`](Transaction::end) afterwards. It also
//! reports a [failed block](Transaction::note_failure), and from then on the transaction's statements.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::lease_set::LeaseSet;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::sync::{Mutex, MutexGuard};
use crate::blocking::{Lease, Lock};
use crate::client::{Client, released};
use crate::decisions::transactions::{
    DEFAULT_TIMEOUT, check_sharing, commit_refused, timeout_note,
};
use crate::native::Caller;
use crate::native::kept::{self, LockKey, TransactionId};
use crate::process::engine;
use crate::process::fork::ProcessLocal;
use crate::process::interrupt::Interrupt;

/// The leases that one transaction keeps. `L` is a binding's handle of a lease, which the transaction
/// hands back when it lends or ends that lease.
///
/// Dropping a transaction releases its leases without waiting. In a forked child, a transaction of the
/// parent keeps nothing.
#[derive(Debug)]
pub struct Transaction<L: AsRef<Lease>>(ProcessLocal<Mutex<State<L>>>);

#[derive(Debug)]
struct State<L> {
    id: TransactionId,
    /// The leases in the order of their first release, each with its lock.
    leases: Vec<(LockKey, Arc<L>)>,
    /// The indexes of each lock's leases. Only readers and slots have several.
    by_lock: HashMap<LockKey, Vec<usize>>,
    /// The first loss that a release has found.
    loss: Option<Error>,
    has_ended: bool,
}

impl<L: AsRef<Lease>> State<L> {
    fn leases_of(&self, key: &LockKey) -> impl Iterator<Item = &Arc<L>> {
        self.by_lock.get(key).into_iter().flatten().map(|&index| &self.leases[index].1)
    }

    /// Adds a lease, unless the transaction keeps it already. Returns whether it was added.
    fn add(&mut self, key: &LockKey, lease: &Arc<L>) -> bool {
        let id = inner(lease).0.handle.identity();
        if self.leases_of(key).any(|known| inner(known).0.handle.identity() == id) {
            return false;
        }
        self.by_lock.entry(key.clone()).or_default().push(self.leases.len());
        self.leases.push((key.clone(), lease.clone()));
        true
    }
}

fn inner<L: AsRef<Lease>>(lease: &Arc<L>) -> &Lease {
    L::as_ref(lease)
}

impl<L: AsRef<Lease>> Default for Transaction<L> {
    fn default() -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self(ProcessLocal::new(Mutex::new(State {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            leases: Vec::new(),
            by_lock: HashMap::new(),
            loss: None,
            has_ended: false,
        })))
    }
}

impl<L: AsRef<Lease>> Transaction<L> {
    /// Locks the state; `None` if the transaction has ended, or is the parent's in a forked child.
    fn state(&self) -> Option<MutexGuard<'_, State<L>>> {
        self.0.get().map(Mutex::lock).filter(|state| !state.has_ended)
    }

    /// Takes the place of a lease's release by a caller that is inside the `open` transactions. Returns
    /// whether the lease stays held, until the last of them ends. If not, release it as usual.
    ///
    /// A lease that was [lent](Self::lend) goes back to its transactions, even if none is `open`. A lost
    /// lease is not kept, and makes the commits fail. If its TTL or `max_hold` would end a kept lease
    /// within a minute, it is renewed for that minute.
    ///
    /// # Errors
    ///
    /// `NotHeld` if a transaction keeps the lease, and the program has released it before.
    pub fn keep(open: &[&Self], lease: &Arc<L>) -> Result<bool> {
        let handle = &inner(lease).0.handle;
        let Some(key) = LockKey::of_lease(handle) else { return Ok(false) };
        let options = handle.options().filter(|it| it.is_kept_by_transactions());
        let Some(options) = options.filter(|_| !handle.info.is_done) else { return Ok(false) };
        if let Err(error) = inner(lease).check() {
            for mut state in
                open.iter().filter_map(|it| it.state().filter(|_| error.loss().is_some()))
            {
                state.loss.get_or_insert_with(|| error.clone());
            }
            return Ok(false);
        }
        // The table is locked throughout, so that no transaction ends between the two steps.
        let table = kept::table();
        let mut table = table.lock();
        if table.is_lent(&key, handle) == Some(false) {
            return Err(released(handle.name()));
        }
        let mut keepers = Vec::new();
        for mut state in open.iter().filter_map(|it| it.state()) {
            table.note_activity(state.id, false);
            keepers.extend(state.add(&key, lease).then_some(state.id));
        }
        let is_kept = table.keep(&key, handle, keepers);
        drop(table);
        if is_kept && (!options.renew || options.max_hold.is_some()) {
            // This fails only if another thread has ended the transaction, and released the lease.
            drop(handle.update(Caller::Background, Client::prolong_for_commit));
        }
        Ok(is_kept)
    }

    /// Reports that the block of a lock has ended by an error, after [`keep`](Self::keep). The program
    /// may never end the transaction now. Once it has been idle for 30 s, its leases are left to expire,
    /// unless they are lent or another transaction needs them. Activity before that expiry saves them.
    ///
    /// This does nothing if the transaction keeps no lease.
    pub fn note_failure(&self) {
        let table = kept::table();
        let mut table = table.lock();
        if let Some(state) = self.state().filter(|state| !state.leases.is_empty()) {
            table.note_failure(state.id);
        }
    }

    /// Reports the start of a statement. The transaction is not idle until the next
    /// [`note_idle`](Self::note_idle). Neither call is needed before a [failure](Self::note_failure).
    pub fn note_busy(&self) {
        self.note_activity(true);
    }

    /// Reports the end of a statement, or any other use of the transaction. It is idle from now on.
    pub fn note_idle(&self) {
        self.note_activity(false);
    }

    fn note_activity(&self, is_busy: bool) {
        if let Some(id) = self.state().map(|state| state.id) {
            kept::table().lock().note_activity(id, is_busy);
        }
    }

    /// Takes the place of an acquire of a single lock by a caller that is inside the `open` transactions.
    /// Returns a lease that one of them keeps, and that the program is not using. The caller releases it
    /// like any other. Without a lease, acquire the lock as usual, within the
    /// [default timeout](Lock::timeout_in_transaction).
    ///
    /// # Errors
    ///
    /// `WouldDeadlock` if the kept lease can't serve the request, as a reader's can't serve a writer.
    /// `Lost` if the kept lease has ended.
    pub fn lend(open: &[&Self], lock: &Lock) -> Result<Option<Arc<L>>> {
        let description = &lock.0.description;
        let (name, wanted) = (&description.lock.name, &description.lock.options);
        if wanted.is_drop_in() || wanted.adopt.is_some() {
            return Ok(None);
        }
        let key = LockKey::new(&description.shared.settings, name);
        let mut candidates = Vec::new();
        for state in open.iter().filter_map(|it| it.state()) {
            candidates.extend(state.leases_of(&key).cloned());
        }
        let mut refusal = None;
        for lease in candidates {
            let handle = &inner(&lease).0.handle;
            check_kept(inner(&lease))?;
            // Another thread may have ended the transaction since the check.
            let Some(options) = handle.options() else { continue };
            if let Err(error) = check_sharing(&options, wanted) {
                refusal = Some(error.at(name));
            } else if kept::lend(&key, handle) {
                return Ok(Some(lease));
            }
        }
        refusal.map_or(Ok(None), Err)
    }

    /// The text to append to the timeout of a wait inside the `open` transactions. It names the locks
    /// that they keep, and the remedies.
    pub fn timeout_note(open: &[&Self]) -> String {
        let leases: Vec<_> = open.iter().flat_map(|it| it.leases()).collect();
        timeout_note(leases.iter().map(|lease| inner(lease).name()))
    }

    fn leases(&self) -> Vec<Arc<L>> {
        let all = self.state().map(|state| state.leases.iter().map(|it| it.1.clone()).collect());
        all.unwrap_or_default()
    }

    /// Fails unless the transaction may commit. The servers are asked to confirm each lease that is
    /// renewed. If one does not answer, its leases count as held until their deadlines.
    ///
    /// # Errors
    ///
    /// `Lost` if a lease has ended that was released inside the transaction. The message names the
    /// transaction and `until_commit`.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing.
    pub fn check(&self) -> impl Future<Output = Result<()>> + use<L> {
        let (leases, loss) = (self.leases(), self.state().and_then(|state| state.loss.clone()));
        self.note_idle();
        let confirmations = LeaseSet::new(leases.iter().map(inner)).begin_confirming();
        async move {
            loss.map_or(Ok(()), |loss| Err(commit_refused(loss, false)))?;
            for confirmation in confirmations {
                // A refusal ends its lease, which the check below reports.
                drop(confirmation.await);
            }
            leases.iter().map(inner).try_for_each(|lease| {
                check_kept(lease)
                    .map_err(|loss| commit_refused(loss, kept::is_expiring(&lease.0.handle)))
            })
        }
    }

    /// As [`check`](Self::check), on the calling thread.
    ///
    /// # Errors
    ///
    /// As `check`, and `Cancelled` after an interrupt.
    pub fn check_with(&self, interrupt: Option<Interrupt<'_>>) -> Result<()>
    where
        L: Send + Sync + 'static,
    {
        engine::block_on_with(self.check(), interrupt)
    }

    /// Ends the transaction, after its commit or rollback. Returns the leases that the caller has to
    /// release, as a set: those that no other transaction keeps, and that the program is not using.
    #[must_use]
    pub fn end(&self) -> Vec<Arc<L>> {
        let table = kept::table();
        let mut table = table.lock();
        let Some(mut state) = self.state() else { return Vec::new() };
        state.has_ended = true;
        state.by_lock = HashMap::new();
        let leases = std::mem::take(&mut state.leases).into_iter();
        let ended: Vec<_> = leases
            .map(|(key, lease)| (table.end(state.id, &key, &inner(&lease).0.handle), lease))
            .collect();
        // Dropping a binding's handle may run its code, which must not happen under a mutex.
        drop((state, table));
        ended.into_iter().filter_map(|(is_free, lease)| is_free.then_some(lease)).collect()
    }
}

impl<L: AsRef<Lease>> Drop for Transaction<L> {
    fn drop(&mut self) {
        LeaseSet::new(self.end().iter().map(inner)).give_back(None);
    }
}

/// Checks a kept lease. One that was released all the same no longer protects its transaction.
fn check_kept(lease: &Lease) -> Result<()> {
    lease.check().map_err(|error| match error.kind() {
        ErrorKind::NotHeld => Error::lost(LossReason::Refused)
            .with_message("the lease was ended before the commit".into())
            .at(lease.name()),
        _ => error,
    })
}

#[doc(hidden)]
impl Lock {
    /// The timeout of a wait for this single lock inside a transaction, if the program gives none.
    pub fn timeout_in_transaction(&self) -> Option<Duration> {
        self.0.description.lock.options.has_default_timeout().then_some(DEFAULT_TIMEOUT)
    }
}

#[doc(hidden)]
impl crate::Client {
    /// Whether the client has a lease that is not released. A close inside a transaction then has to
    /// wait for that transaction's end.
    pub fn has_leases(&self) -> bool {
        self.shared.session().is_ok_and(|session| session.has_leases())
    }
}
