//! The client.

use std::time::Duration;

use fencelock::{Client, resolve_url};
use fencelock_c::shared;

use crate::error::CallFailed;
use crate::options::ClientSettings;

/// Connects to a server. Without a URL, the environment variable `FENCELOCK_URL` names the server.
/// The result is freed with `fencelock_client_free`.
#[uniffi::export]
pub async fn connect(url: Option<String>, settings: ClientSettings) -> Result<i64, CallFailed> {
    let url = resolve_url(url.as_deref())?;
    let is_lazy = settings.lazy;
    let options = settings.options()?;
    let client = if is_lazy {
        Client::lazy(&url, options)?
    } else {
        Client::connect_with(&url, options).await?
    };
    Ok(shared::client(client)?)
}

/// Returns the TTL in ms of a lock that sets none, which depends on the backend.
#[uniffi::export]
pub fn default_ttl(client: i64) -> Result<i64, CallFailed> {
    Ok(i64::try_from(shared::client_of(client)?.default_ttl().as_millis()).unwrap_or(i64::MAX))
}

/// Ends every wait, releases every lease and closes the connections. Before that, holders may
/// release their leases themselves for `grace` ms; without a number, there is no limit.
#[uniffi::export]
pub async fn close(client: i64, grace: Option<i64>) -> Result<(), CallFailed> {
    let closing = shared::Closing::of(client)?;
    let grace = grace.map_or(u64::MAX, |grace| u64::try_from(grace).unwrap_or(0));
    closing.client().close_within(Duration::from_millis(grace)).await;
    Ok(())
}

/// Closes every client as the end of the process does, within 1.2 s, and stops all callbacks.
#[uniffi::export]
pub fn close_at_end() {
    fencelock::close_at_end();
}

/// Takes a lock away from its holder, and hands it to the first waiter. Returns whether anybody
/// held the lock.
#[uniffi::export]
pub async fn force_release(client: i64, name: String) -> Result<bool, CallFailed> {
    Ok(shared::client_of(client)?.force_release(&name).await?)
}
