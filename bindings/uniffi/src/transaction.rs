//! Holds locks until a database transaction ends. A lease that the program releases inside a
//! transaction is *kept*: it stays held until the commit or rollback, so that the next holder sees
//! the transaction's writes. `fencelock::Transaction` has the rules.
//!
//! The language refers to transactions by number. A function that takes several numbers gets all
//! transactions that are open around the program's call.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use fencelock::{PerProcess, blocking};
use fencelock_c::shared;

use crate::error::CallFailed;

type Transaction = fencelock::Transaction<KeptLease>;

/// A lease that a transaction keeps, and the handle by which Kotlin or Ruby refers to it.
struct KeptLease {
    handle: i64,
    lease: Arc<blocking::Lease>,
}

impl AsRef<blocking::Lease> for KeptLease {
    fn as_ref(&self) -> &blocking::Lease {
        &self.lease
    }
}

/// What an acquire inside a transaction has to do.
#[derive(Debug, uniffi::Record)]
pub struct TransactionAcquire {
    /// The handle of a lease of this lock that a transaction still holds. If there is one, use it
    /// instead of acquiring the lock.
    pub lease: Option<i64>,
    /// The timeout of the wait in ms, if the program gives none.
    pub default_timeout: Option<i64>,
}

/// Runs `change` on the open transactions of this process, by their numbers.
fn with_transactions<T>(change: impl FnOnce(&mut HashMap<i64, Arc<Transaction>>) -> T) -> T {
    static OPEN: PerProcess<Mutex<HashMap<i64, Arc<Transaction>>>> = PerProcess::new();
    let Ok(open) = OPEN.get_or_try(|| Ok::<_, Infallible>(Mutex::default()));
    change(&mut open.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Runs `call` on those of these transactions that have not ended.
fn with_open<T>(numbers: &[i64], call: impl FnOnce(&[&Transaction]) -> T) -> T {
    let open: Vec<_> =
        with_transactions(|all| numbers.iter().filter_map(|it| all.get(it).cloned()).collect());
    call(&open.iter().map(|it| &**it).collect::<Vec<_>>())
}

/// Returns the number of a new transaction, which lasts until `end_transaction`.
#[uniffi::export]
pub fn begin_transaction() -> i64 {
    static NEXT_NUMBER: AtomicI64 = AtomicI64::new(1);
    let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
    with_transactions(|all| all.insert(number, Arc::default()));
    number
}

/// Takes the place of a lease's release inside these transactions. Returns whether the lease stays
/// held: its handle must then not be freed. Otherwise release it as usual.
#[uniffi::export]
pub fn keep_lease(transactions: Vec<i64>, lease: i64) -> Result<bool, CallFailed> {
    let kept = Arc::new(KeptLease { handle: lease, lease: shared::lease_of(lease)? });
    Ok(with_open(&transactions, |open| Transaction::keep(open, &kept))?)
}

/// Prepares the acquire of a single lock inside these transactions.
#[uniffi::export]
pub fn acquire_in_transaction(
    transactions: Vec<i64>,
    client: i64,
    name: String,
    options: i64,
) -> Result<TransactionAcquire, CallFailed> {
    let lock = shared::lock_of(client, &name, options)?;
    let lent = with_open(&transactions, |open| Transaction::lend(open, &lock))?;
    let timeout = lock.timeout_in_transaction().and_then(|time| time.as_millis().try_into().ok());
    Ok(TransactionAcquire { lease: lent.map(|kept| kept.handle), default_timeout: timeout })
}

/// Returns the advice to append to the message of a timeout error, if the wait was inside these
/// transactions.
#[uniffi::export]
pub fn transaction_timeout_note(transactions: Vec<i64>) -> String {
    with_open(&transactions, Transaction::timeout_note)
}

/// Reports that a lock's block has ended by an exception, after `keep_lease`. If these transactions are
/// then idle for 30 s, their leases are left to expire.
#[uniffi::export]
pub fn note_failed_block(transactions: Vec<i64>) {
    with_open(&transactions, |open| open.iter().for_each(|it| it.note_failure()));
}

/// Reports that a statement begins, or that the transaction is idle from now on. It is only needed
/// after `note_failed_block`.
#[uniffi::export]
pub fn note_transaction_activity(transaction: i64, is_busy: bool) {
    let note = if is_busy { Transaction::note_busy } else { Transaction::note_idle };
    with_open(&[transaction], |open| open.iter().copied().for_each(note));
}

/// Fails unless the transaction may commit. It asks the servers to confirm the kept leases.
#[uniffi::export]
pub async fn check_transaction(transaction: i64) -> Result<(), CallFailed> {
    match with_open(&[transaction], |open| open.first().map(|it| it.check())) {
        Some(check) => Ok(check.await?),
        None => Ok(()),
    }
}

/// Ends a transaction. Returns the handles of the leases that the caller has to release, as a set.
#[uniffi::export]
pub fn end_transaction(transaction: i64) -> Vec<i64> {
    let ended = with_transactions(|all| all.remove(&transaction));
    ended.iter().flat_map(|it| it.end()).map(|kept| kept.handle).collect()
}

/// Whether the client has a lease. A close inside a transaction then has to wait for its end.
#[uniffi::export]
pub fn has_leases(client: i64) -> Result<bool, CallFailed> {
    Ok(shared::client_of(client)?.has_leases())
}
