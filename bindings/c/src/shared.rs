//! The C handles as a Rust API, for `bindings/uniffi`, whose languages also call the C functions.
#![expect(
    clippy::missing_errors_doc,
    reason = "a handle that is none is InvalidArgument everywhere"
)]

use std::fmt;
use std::ptr::without_provenance_mut;
use std::sync::Arc;

use arc_swap::ArcSwap;
use fencelock::{ClientOptions, blocking};

use crate::client::Client;
use crate::client_options::ClientSettings;
use crate::credential_source::use_source;
use crate::error::{ErrorState, Failure};
use crate::events::Events;
use crate::handle::{self, Kind};
use crate::lease::Lease;
use crate::options::Settings;

fn number<T: Kind>(value: T) -> Result<i64, Failure> {
    Ok(handle::hand_out(value)?.addr().cast_signed() as i64)
}

fn pointer<T>(number: i64) -> *mut T {
    without_provenance_mut(usize::try_from(number.cast_unsigned()).unwrap_or(0))
}

/// Registers a client, and returns its `fencelock_client` handle.
pub fn client(inner: fencelock::Client) -> Result<i64, Failure> {
    number(Arc::new(Client { inner: blocking::Client::from(inner), events: Events::new() }))
}

/// Returns the client behind a handle.
pub fn client_of(handle: i64) -> Result<fencelock::Client, Failure> {
    Ok(fencelock::Client::clone(handle::find::<Arc<Client>>(pointer(handle))?.inner.as_ref()))
}

/// Returns the lock that an acquire with these handles would take.
pub fn lock_of(client: i64, name: &str, options: i64) -> Result<blocking::Lock, Failure> {
    let lock = handle::find::<Arc<Client>>(pointer(client))?.inner.lock(name);
    Ok(Settings::of(pointer(options))?.apply_to(lock))
}

/// Returns the lease behind a handle. After an acquire of several locks, that is only the first
/// lock's lease.
pub fn lease_of(handle: i64) -> Result<Arc<blocking::Lease>, Failure> {
    Ok(Lease::find(pointer(handle))?.inner.clone())
}

/// A client that is being closed. When this is dropped, threads that wait for its events are woken.
pub struct Closing(Arc<Client>);

impl fmt::Debug for Closing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.inner.fmt(f)
    }
}

impl Closing {
    /// Resolves the handle of the client to close.
    pub fn of(handle: i64) -> Result<Self, Failure> {
        Ok(Self(Arc::clone(&*handle::find::<Arc<Client>>(pointer(handle))?)))
    }

    /// Returns the client to close.
    pub fn client(&self) -> &fencelock::Client {
        self.0.inner.as_ref()
    }
}

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.events.end();
    }
}

/// Registers the options that `set` fills in, and returns their `fencelock_options` handle.
pub fn options(set: impl FnOnce(&mut Settings)) -> Result<i64, Failure> {
    let mut settings = Settings::default();
    set(&mut settings);
    number(ArcSwap::from_pointee(settings))
}

/// Copies the options behind a `fencelock_client_options` handle; 0 gives the defaults.
pub fn client_options_of(handle: i64) -> Result<ClientOptions, Failure> {
    Ok(ClientSettings::of(pointer(handle))?.options)
}

/// Adds the `fencelock_credential_source` behind a handle to a client's options.
pub fn with_credential_source(
    options: ClientOptions,
    source: i64,
) -> Result<ClientOptions, Failure> {
    use_source(options, pointer(source))
}

/// Builds an error for an invalid argument.
pub fn invalid(message: String) -> Failure {
    Failure::invalid(message)
}

/// Builds the error for a call that its client can no longer finish.
pub fn closed(message: &'static str) -> Failure {
    Failure::closed(message)
}

/// Reads the error behind a handle, and frees the handle.
pub fn take_error(handle: i64) -> Result<Failure, Failure> {
    let failure = handle::find::<ErrorState>(pointer(handle))?.failure.clone();
    handle::free::<ErrorState>(pointer(handle))?;
    Ok(failure)
}
