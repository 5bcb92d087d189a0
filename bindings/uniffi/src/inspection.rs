//! Inspection of a lock's holders and waiters.

use std::time::Duration;

use fencelock::{Holder, Inspection, blocking};
use fencelock_c::shared;
use tokio::sync::oneshot;

use crate::error::CallFailed;

/// The holders and the number of waiters of a lock, at one moment.
#[derive(Debug, uniffi::Record)]
pub struct Inspected {
    /// The lock's name.
    pub name: String,
    /// The holders; empty if the lock was free.
    pub holders: Vec<HolderDetails>,
    /// The number of waiters in the queue.
    pub waiters: i64,
}

/// A holder of a lock. Times are in ms.
#[derive(Debug, uniffi::Record)]
pub struct HolderDetails {
    /// An ID that differs between holders. It is not a secret.
    pub id: String,
    /// The label that the holder set.
    pub label: String,
    /// The lease's fencing token; a client of another library has none.
    pub fence: Option<i64>,
    /// The lease's TTL; for a client of another library it is not known.
    pub ttl: Option<i64>,
    /// The time until the lease ends if it is not renewed, if it has an end.
    pub remaining: Option<i64>,
    /// Whether the holder is a client of another library.
    pub foreign: bool,
    /// The holder's slot.
    pub slot: i32,
}

fn number(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the holders of a lock and the number of its waiters, without joining the queue.
#[uniffi::export]
pub async fn inspect(client: i64, name: String) -> Result<Inspected, CallFailed> {
    Ok(inspected(shared::client_of(client)?.inspect(&name).await?))
}

/// Returns the first `limit` locks in use whose names match a pattern with `*` and `?`.
#[uniffi::export]
pub async fn list_locks(
    client: i64,
    pattern: String,
    limit: i64,
) -> Result<Vec<Inspected>, CallFailed> {
    let limit = usize::try_from(limit)
        .map_err(|_| shared::invalid(format!("limit is {limit}; give a whole number from 0 on")))?;
    let locks = shared::client_of(client)?.list(&pattern, limit).await?;
    Ok(locks.into_iter().map(inspected).collect())
}

/// Waits until the ID of the lock's first holder differs from `known`, which is empty for a free
/// lock. Without `known`, it returns the present state. Dropping the future cancels the wait.
#[uniffi::export]
pub async fn await_change(
    client: i64,
    name: String,
    known: Option<String>,
) -> Result<Inspected, CallFailed> {
    let (client, (sender, receiver)) =
        (blocking::Client::from(shared::client_of(client)?), oneshot::channel());
    let done = |seen| drop(sender.send(seen));
    let _operation = client.begin_await_change(&name, known.as_deref(), done)?;
    let seen = receiver.await.map_err(|_| shared::closed("the client's engine has stopped"))?;
    Ok(inspected(seen?))
}

impl From<Holder> for HolderDetails {
    fn from(holder: Holder) -> Self {
        Self {
            id: holder.id,
            label: holder.label,
            fence: holder.fence.map(number),
            ttl: holder.ttl.map(millis),
            remaining: holder.remaining.map(millis),
            foreign: holder.foreign,
            slot: holder.slot.into(),
        }
    }
}

fn inspected(seen: Inspection) -> Inspected {
    let holders = seen.holders.into_iter().map(HolderDetails::from);
    Inspected { name: seen.name, holders: holders.collect(), waiters: number(seen.waiters) }
}
