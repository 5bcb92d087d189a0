//! The client.

use std::ffi::{c_char, c_int};
use std::sync::Arc;
use std::time::Duration;

use fencelock::{blocking, resolve_url};

use crate::boundary::{Out, c_text, run_export};
use crate::callbacks::refuse_in_callback;
use crate::client_options::{ClientSettings, fencelock_client_options};
use crate::error::{Failure, fencelock_error};
use crate::events::Events;
use crate::handle::{self, Kind, Registry};

/// A client of one server or store, through which locks are acquired.
#[derive(Debug)]
pub struct fencelock_client {
    _opaque: [u8; 0],
}

/// The state that a client shares with its leases.
pub(crate) struct Client {
    pub(crate) inner: blocking::Client,
    pub(crate) events: Events,
}

impl Kind for Arc<Client> {
    type Opaque = fencelock_client;
    const NUMBER: u64 = 3;
    const NAME: &'static str = "fencelock_client";

    fn registry() -> &'static Registry<Self> {
        static CLIENTS: Registry<Arc<Client>> = Registry::new();
        &CLIENTS
    }

    fn retire(&self) {
        self.events.close();
    }
}

fn connect(url: &str, settings: ClientSettings) -> Result<blocking::Client, Failure> {
    let (options, cancel) = (settings.options, settings.cancel);
    if settings.lazy {
        return Ok(blocking::Client::lazy(url, options)?);
    }
    Ok(match cancel {
        None => blocking::Client::connect_with(url, options)?,
        Some(cancel) => {
            blocking::Client::connect_interruptible(url, options, &mut || cancel.is_fired())?
        }
    })
}

/// Connects to a server. Blocks for the connect timeout at most (5 s by default).
///
/// `url` ends in NUL, such as `redis://localhost:6379/0`; NULL means the environment variable
/// `FENCELOCK_URL`. `options` may be NULL for the defaults, and may be freed or changed after the
/// call. On success, free `*client` with `fencelock_client_free`. Any thread.
///
/// After a `fork`, the child's copy reconnects at its first use. Leases stay with the parent.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` for a URL that can't be read or options out of range,
/// `FENCELOCK_UNAVAILABLE`, `FENCELOCK_DENIED`, `FENCELOCK_CANCELLED`; `FENCELOCK_WOULD_DEADLOCK`
/// from a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_connect(
    url: *const c_char,
    options: *const fencelock_client_options,
    client: *mut *mut fencelock_client,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_connect", error, || {
        let client = Out::new(client, "client")?;
        let url = if url.is_null() { None } else { Some(c_text(url, "url")?) };
        let settings = ClientSettings::of(options)?;
        refuse_in_callback()?;
        let inner = connect(&resolve_url(url)?, settings)?;
        client.set(handle::hand_out(Arc::new(Client { inner, events: Events::new() }))?);
        Ok(())
    })
}

/// Ends every wait of a client with `FENCELOCK_CLOSED`, releases every lease and closes the
/// connections. Gives up once the server has confirmed no release for about 1 s. The client still
/// has to be freed. Closing again does nothing. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`; `FENCELOCK_WOULD_DEADLOCK` from a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_close(
    client: *mut fencelock_client,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_client_close", error, || {
        let client = Arc::clone(&*handle::find::<Arc<Client>>(client)?);
        refuse_in_callback()?;
        client.inner.close();
        client.events.end();
        Ok(())
    })
}

/// As `fencelock_client_close`, but lets running work finish first. For `grace_ms` at most, leases
/// are renewed, and may be released; `FENCELOCK_FOREVER` is no limit. After that, all leases are
/// released.
///
/// From the call on, an acquire fails with `FENCELOCK_CLOSED`, and so do running waits. Blocks
/// until no lease is held any more, about 1 s longer than the grace time at most.
/// `fencelock_client_close` in another thread ends the grace time. Any thread.
///
/// Errors: as `fencelock_client_close`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_close_within(
    client: *mut fencelock_client,
    grace_ms: u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_client_close_within", error, || {
        let client = Arc::clone(&*handle::find::<Arc<Client>>(client)?);
        refuse_in_callback()?;
        client.inner.close_within(Duration::from_millis(grace_ms));
        client.events.end();
        Ok(())
    })
}

/// Gets the descriptor for an event loop. It is readable (poll, epoll, kqueue) when
/// `fencelock_next_event` has an event. Don't read from it. The client owns the descriptor, and
/// closes it when the client is freed, so remove it from the loop before. A forked child has
/// another descriptor. On Windows it is a `SOCKET`, for `WSAPoll` and `select`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`; `FENCELOCK_INTERNAL` if there are no more descriptors.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_fd(
    client: *mut fencelock_client,
    fd: *mut c_int,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_client_fd", error, || {
        let fd = Out::new(fd, "fd")?;
        fd.set(handle::find::<Arc<Client>>(client)?.events.queue()?.descriptor());
        Ok(())
    })
}

/// Frees a client; NULL does nothing. Waits that were begun in the background are cancelled.
/// Events are dropped, and their leases are released. Running calls of other threads continue to
/// their end. The program's own leases last until they are released, freed or lost;
/// `fencelock_client_close` ends them. Does not block. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_free(client: *mut fencelock_client) -> i32 {
    run_export("fencelock_client_free", std::ptr::null_mut(), || {
        handle::free::<Arc<Client>>(client)
    })
}
