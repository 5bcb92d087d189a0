//! Owner tokens: one process acquires a lock, and another one releases it.

use std::ffi::c_char;
use std::sync::Arc;
use std::time::Duration;

use fencelock::TokenAction;

use crate::boundary::{Out, c_text, name_text, run_export, token_bytes};
use crate::callbacks::refuse_in_callback;
use crate::client::{Client, fencelock_client};
use crate::codes::FENCELOCK_FOREVER;
use crate::error::{Failure, fencelock_error};
use crate::handle;
use crate::lease::{Lease, fencelock_lease};

/// The secret by which the server knows a lease. A client that has it can release the lock.
#[repr(C)]
#[expect(missing_debug_implementations, reason = "a token is never shown")]
pub struct fencelock_owner_token {
    /// The token as ASCII, with a NUL at its end.
    pub text: [c_char; 32],
}

/// The owner token of a lease, for `fencelock_release_by_token` in another process. Abandon the
/// lease before you pass the token on: its holder is not notified of that release. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also for a chosen token that is not ASCII of up to 31 bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_owner_token(
    lease: *const fencelock_lease,
    token: *mut fencelock_owner_token,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_owner_token", error, || {
        let token = Out::new(token, "token")?;
        let secret = Lease::find(lease)?.inner.owner_token();
        if secret.len() > 31 || !secret.is_ascii() || secret.contains('\0') {
            return Err(Failure::invalid("the chosen token does not fit; use your own copy of it"));
        }
        let mut text = [0; 32];
        for (place, byte) in text[..31].iter_mut().zip(secret.bytes()) {
            *place = c_char::from_ne_bytes([byte]);
        }
        token.set(fencelock_owner_token { text });
        Ok(())
    })
}

/// Releases the lease that has this owner token, and hands the lock to the first waiter.
/// `*was_held` is 0 if the token does not hold the lock: a later holder is never affected. `token`
/// ends with a NUL, and `name` is as with `fencelock_acquire`. Blocks for the response timeout at
/// most (5 s by default). Any thread.
///
/// Errors: as `fencelock_inspect`. `FENCELOCK_INVALID_ARGUMENT` for another library's token,
/// `FENCELOCK_UNSUPPORTED` on `ZooKeeper`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_release_by_token(
    client: *mut fencelock_client,
    name: *const c_char,
    name_len: usize,
    token: *const c_char,
    was_held: *mut i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_release_by_token", error, || {
        let was_held = Out::new(was_held, "was_held")?;
        let client = Arc::clone(&*handle::find::<Arc<Client>>(client)?);
        let (name, token) = (name_text(name, name_len, "name")?, c_text(token, "token")?);
        refuse_in_callback()?;
        was_held.set(i32::from(client.inner.release_by_token(name, token, None)?));
        Ok(())
    })
}

/// Keeps the lock of the lease that has this owner token taken for `ttl_ms` from now on, or longer
/// if it was before. `ttl_ms` is 50 ms to 24 h. All else is as with `fencelock_release_by_token`.
/// Any thread.
///
/// Errors: as `fencelock_release_by_token`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_renew_by_token(
    client: *mut fencelock_client,
    name: *const c_char,
    name_len: usize,
    token: *const c_char,
    ttl_ms: u64,
    was_held: *mut i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_renew_by_token", error, || {
        let was_held = Out::new(was_held, "was_held")?;
        let client = Arc::clone(&*handle::find::<Arc<Client>>(client)?);
        let (name, token) = (name_text(name, name_len, "name")?, c_text(token, "token")?);
        refuse_in_callback()?;
        let ttl = Duration::from_millis(ttl_ms);
        was_held.set(i32::from(client.inner.renew_by_token(name, token, ttl, None)?));
        Ok(())
    })
}

/// Acts on a lock if this token holds it. `action` is one of `FENCELOCK_TOKEN_…`, and `token` has
/// `token_len` bytes. On Redis, it may be any value of the lock's key. `*was_held` is 0 if the token
/// does not hold the lock. Otherwise the lock is held for `*valid_ms` from the start of this call,
/// or without end for `FENCELOCK_FOREVER`. While the server is unreachable, the call blocks and
/// retries for `outage_ms`; 0 means the response timeout. Any thread.
///
/// Errors: as `fencelock_inspect`. `FENCELOCK_UNSUPPORTED` on `ZooKeeper`. Except for an exclusive
/// lock on Redis, also for an expiry that is shortened, removed or above 24 h.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_token_action(
    client: *mut fencelock_client,
    name: *const c_char,
    name_len: usize,
    token: *const c_char,
    token_len: usize,
    action: i32,
    time_ms: i64,
    outage_ms: u64,
    was_held: *mut i32,
    valid_ms: *mut u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_token_action", error, || {
        let (was_held, valid_ms) =
            (Out::new(was_held, "was_held")?, Out::new(valid_ms, "valid_ms")?);
        let client = Arc::clone(&*handle::find::<Arc<Client>>(client)?);
        let (name, token) = (name_text(name, name_len, "name")?, token_bytes(token, token_len)?);
        #[expect(clippy::cast_precision_loss, reason = "times from 2^53 ms on are refused")]
        let time = if time_ms == i64::MAX { f64::INFINITY } else { time_ms as f64 };
        let action = TokenAction::from_number(action.cast_unsigned(), time)?;
        let outage = (outage_ms != 0).then(|| Duration::from_millis(outage_ms));
        refuse_in_callback()?;
        let valid = client.inner.token_action(name, token, action, outage, None)?;
        was_held.set(i32::from(valid.is_some()));
        valid_ms.set(valid.unwrap_or_default().as_millis().try_into().unwrap_or(FENCELOCK_FOREVER));
        Ok(())
    })
}
