//! Options of a client.

use std::ffi::c_char;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use fencelock::{ClientOptions, Pem, TlsVersion};

use crate::boundary::{self, Out, c_text, name_text, run_export};
use crate::cancel::{Cancel, fencelock_cancel};
use crate::error::{Failure, fencelock_error};
use crate::handle::{self, Kind, Registry};
use crate::options::{find_cancel_token, update_options};

/// Options of a client. An option that is not set has its default.
#[derive(Debug)]
pub struct fencelock_client_options {
    _opaque: [u8; 0],
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ClientSettings {
    pub(crate) options: ClientOptions,
    pub(crate) cancel: Option<Arc<Cancel>>,
    pub(crate) lazy: bool,
}

impl Kind for ArcSwap<ClientSettings> {
    type Opaque = fencelock_client_options;
    const NUMBER: u64 = 7;
    const NAME: &'static str = "fencelock_client_options";

    fn registry() -> &'static Registry<Self> {
        static OPTIONS: Registry<ArcSwap<ClientSettings>> = Registry::new();
        &OPTIONS
    }
}

impl ClientSettings {
    /// Copies the current settings behind a handle; NULL gives the defaults.
    pub(crate) fn of(handle: *const fencelock_client_options) -> Result<Self, Failure> {
        let found = handle::find_or_none::<ArcSwap<Self>>(handle)?;
        Ok(found.map_or_else(Self::default, |options| Self::clone(&options.load())))
    }
}

/// Changes a client's options.
pub(crate) fn update_client_options(
    export: &str,
    options: *mut fencelock_client_options,
    error: *mut *mut fencelock_error,
    how: impl FnOnce(ClientOptions) -> Result<ClientOptions, Failure>,
) -> i32 {
    update_options(export, options, error, |settings: &mut ClientSettings| {
        settings.options = how(settings.options.clone())?;
        Ok(())
    })
}

/// Makes options of a client with nothing set; free them with `fencelock_client_options_free`. Any
/// thread. If two threads change them at once, one change is lost.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if `options` is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_new(
    options: *mut *mut fencelock_client_options,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_client_options_new", error, || {
        let options = Out::new(options, "options")?;
        options.set(handle::hand_out(ArcSwap::from_pointee(ClientSettings::default()))?);
        Ok(())
    })
}

/// Sets the text before every lock's name: UTF-8, copied. Clients with different prefixes don't
/// exclude each other. The URL's `prefix` parameter means the same. Default none. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_prefix(
    options: *mut fencelock_client_options,
    prefix: *const c_char,
    prefix_len: usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options("fencelock_client_options_set_prefix", options, error, |options| {
        Ok(options.prefix(name_text(prefix, prefix_len, "prefix")?))
    })
}

/// Limits how long connecting may take, in ms: 1 to 3,600,000. For a lease, it is never longer than
/// the lease allows. Default 5,000. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_connect_timeout_ms(
    options: *mut fencelock_client_options,
    timeout_ms: u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options(
        "fencelock_client_options_set_connect_timeout_ms",
        options,
        error,
        |options| Ok(options.connect_timeout(Duration::from_millis(timeout_ms))),
    )
}

/// Limits how long a response may take, in ms: 1 to 3,600,000. For a lease, it is never longer than
/// the lease allows. Default 5,000. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_response_timeout_ms(
    options: *mut fencelock_client_options,
    timeout_ms: u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options(
        "fencelock_client_options_set_response_timeout_ms",
        options,
        error,
        |options| Ok(options.response_timeout(Duration::from_millis(timeout_ms))),
    )
}

/// Sets how long Redis grants no lock after a restart or a fail-over, so that holders can restore
/// their leases, in ms: 1,000 to 3,600,000, or 0 for no pause. No TTL may be longer. Connecting
/// fails for any other value, if the URL's `recovery_pause` differs, and for a pause on another
/// store. Default: about 1 s, which limits no TTL. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_recovery_pause_ms(
    options: *mut fencelock_client_options,
    pause_ms: u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options(
        "fencelock_client_options_set_recovery_pause_ms",
        options,
        error,
        |options| Ok(options.recovery_pause(Duration::from_millis(pause_ms))),
    )
}

/// A non-zero value takes locks on a Redis that reports that it can't keep them, such as one with
/// the eviction policy `allkeys-lru`. Two clients can then hold one lock. Default 0: connecting
/// and each acquire fail with `FENCELOCK_UNSUPPORTED`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_danger_accept_unsafe_server(
    options: *mut fencelock_client_options,
    accept: i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options(
        "fencelock_client_options_set_danger_accept_unsafe_server",
        options,
        error,
        |options| Ok(options.danger_accept_unsafe_server(accept != 0)),
    )
}

/// Sets the CA certificates to trust instead of the system's. `path` ends in NUL, and names a PEM
/// file that is read when connecting. Options that begin with `set_tls_` need a `rediss://`,
/// `postgres://`, `kubernetes://` or `zookeeper+tls://` URL, and are refused with others.
/// Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_tls_ca_file(
    options: *mut fencelock_client_options,
    path: *const c_char,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options("fencelock_client_options_set_tls_ca_file", options, error, |options| {
        Ok(options.tls_ca(Pem::file(c_text(path, "path")?)))
    })
}

/// As `fencelock_client_options_set_tls_ca_file`, with the PEM text itself, which is copied. Any
/// thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_tls_ca_pem(
    options: *mut fencelock_client_options,
    pem: *const c_char,
    pem_len: usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options("fencelock_client_options_set_tls_ca_pem", options, error, |options| {
        Ok(options.tls_ca(Pem::text(boundary::pem(pem, pem_len, "pem")?)))
    })
}

/// Sets the client certificate, followed by its chain. It needs a key: `set_tls_key_…`. `path` ends
/// in NUL, and names a PEM file that is read for each connection. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_tls_cert_file(
    options: *mut fencelock_client_options,
    path: *const c_char,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options("fencelock_client_options_set_tls_cert_file", options, error, |options| {
        Ok(options.tls_cert(Pem::file(c_text(path, "path")?)))
    })
}

/// As `fencelock_client_options_set_tls_cert_file`, with the PEM text itself, which is copied. Any
/// thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_tls_cert_pem(
    options: *mut fencelock_client_options,
    pem: *const c_char,
    pem_len: usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options("fencelock_client_options_set_tls_cert_pem", options, error, |options| {
        Ok(options.tls_cert(Pem::text(boundary::pem(pem, pem_len, "pem")?)))
    })
}

/// Sets the private key of the client certificate, not encrypted. `path` ends in NUL, and names a
/// PEM file that is read for each connection. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_tls_key_file(
    options: *mut fencelock_client_options,
    path: *const c_char,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options("fencelock_client_options_set_tls_key_file", options, error, |options| {
        Ok(options.tls_key(Pem::file(c_text(path, "path")?)))
    })
}

/// As `fencelock_client_options_set_tls_key_file`, with the PEM text itself, which is copied. Any
/// thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_tls_key_pem(
    options: *mut fencelock_client_options,
    pem: *const c_char,
    pem_len: usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options("fencelock_client_options_set_tls_key_pem", options, error, |options| {
        Ok(options.tls_key(Pem::text(boundary::pem(pem, pem_len, "pem")?)))
    })
}

/// Sets the name that the server's certificate must be for, which is also sent as SNI. `name` ends
/// in NUL. Default: the URL's host. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_tls_server_name(
    options: *mut fencelock_client_options,
    name: *const c_char,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options(
        "fencelock_client_options_set_tls_server_name",
        options,
        error,
        |options| Ok(options.tls_server_name(c_text(name, "name")?)),
    )
}

/// Sets the oldest version of TLS that the client accepts: "1.2" or "1.3", ending in NUL. Default
/// "1.2". Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_tls_min_version(
    options: *mut fencelock_client_options,
    version: *const c_char,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options(
        "fencelock_client_options_set_tls_min_version",
        options,
        error,
        |options| Ok(options.tls_min_version(TlsVersion::parse(c_text(version, "version")?)?)),
    )
}

/// A non-zero value accepts any server certificate. An attacker on the network path can then read
/// the password and grant locks, so use it only for testing. Default 0. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_danger_accept_invalid_certs(
    options: *mut fencelock_client_options,
    accept: i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options(
        "fencelock_client_options_set_danger_accept_invalid_certs",
        options,
        error,
        |options| Ok(options.danger_accept_invalid_certs(accept != 0)),
    )
}

/// A non-zero value makes `fencelock_connect` only validate the URL and the options; the client
/// connects at its first use. Default 0. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_lazy(
    options: *mut fencelock_client_options,
    lazy: i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options(
        "fencelock_client_options_set_lazy",
        options,
        error,
        |settings: &mut ClientSettings| {
            settings.lazy = lazy != 0;
            Ok(())
        },
    )
}

/// Sets the token that ends `fencelock_connect`; NULL for none. The token may be freed after the
/// call. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_cancel(
    options: *mut fencelock_client_options,
    cancel: *mut fencelock_cancel,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options(
        "fencelock_client_options_set_cancel",
        options,
        error,
        |settings: &mut ClientSettings| {
            settings.cancel = find_cancel_token(cancel)?;
            Ok(())
        },
    )
}

/// Frees options; NULL does nothing. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if they were freed before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_free(
    options: *mut fencelock_client_options,
) -> i32 {
    run_export("fencelock_client_options_free", std::ptr::null_mut(), || {
        handle::free::<ArcSwap<ClientSettings>>(options)
    })
}
