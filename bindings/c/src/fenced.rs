//! The parts of a fenced write to Redis, which the program's own Redis client sends.

use std::ffi::c_char;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use fencelock::Error;
use fencelock::fenced::{self, ScriptCall};

use crate::boundary::{Out, data, name_text, run_export, run_value_export};
use crate::buffer::{Buffer, fencelock_buffer};
use crate::error::{Failure, fencelock_error};
use crate::lease::{Lease, fencelock_lease};
use crate::lease_set::Holding;

/// What a fenced call runs under: a lease or a set, or a lock's name with its prefix and a fencing token.
pub(crate) enum Authority<'a> {
    Holding(Holding),
    Fence(&'a str, u64),
}

impl Authority<'_> {
    pub(crate) fn read(
        lease: *const fencelock_lease,
        (name, name_len): (*const c_char, usize),
        fence: u64,
    ) -> Result<Self, Failure> {
        match (!lease.is_null()).then(|| Holding::find(lease)).transpose()? {
            None => Ok(Self::Fence(name_text(name, name_len, "name")?, fence)),
            Some(lease) if name_len == 0 && fence == 0 => Ok(Self::Holding(lease)),
            Some(_) => Err(Failure::invalid("pass a lease, or a name and a fence, but not both")),
        }
    }

    /// Checks the lease, if there is one, and builds the call. A `mark` that is NULL is none.
    pub(crate) fn script_call(
        &self,
        (mark, mark_len): (*const c_char, usize),
        commands: &[Vec<&[u8]>],
    ) -> Result<ScriptCall, Failure> {
        let has_mark = !mark.is_null() || mark_len != 0;
        let mark = has_mark.then(|| data(mark, mark_len, "mark")).transpose()?;
        Ok(match self {
            Self::Holding(Holding::Lease(lease)) => call_under(lease, mark, commands),
            Self::Holding(Holding::Joined(joined)) => joined.set.inner.fenced_call(mark, commands),
            Self::Fence(name, fence) => fenced::script_call(name, *fence, mark, commands),
        }?)
    }
}

/// Builds the fenced script's call for a lease and the other leases of its acquire that it still
/// carries.
fn call_under(
    lease: &Lease,
    mark: Option<&[u8]>,
    commands: &[Vec<&[u8]>],
) -> Result<ScriptCall, Error> {
    if let Some(set) = lease.carried_set() {
        return set.inner.fenced_call(mark, commands);
    }
    let name = lease.inner.fenced_name(mark.is_some())?;
    fenced::script_call(&name, lease.inner.fence(), mark, commands)
}

/// Interprets the reply to a call from [`call_under`].
fn check_status_under(lease: &Lease, status: i64, failure: &str) -> Result<(), Error> {
    let Some(set) = (status == 0).then(|| lease.carried_set()).flatten() else {
        return lease.inner.fenced().check_status(status, failure);
    };
    // An empty `failure` doesn't say which lock was refused, so have the server confirm each lease.
    if failure.is_empty() {
        lease.with_carried().for_each(|each| each.confirm());
    }
    set.inner.fenced_status(status, failure)
}

/// Returns a copy of a constant text with a NUL at its end, which lasts as long as the process.
fn constant(cell: &'static ArcSwapOption<Vec<u8>>, text: &str) -> *const c_char {
    // Not a `OnceLock`, which a fork during its initialization would leave locked in the child.
    if cell.load().is_none() {
        let copy = Arc::new([text.as_bytes(), &[0]].concat());
        cell.compare_and_swap(std::ptr::null::<Vec<u8>>(), Some(copy));
    }
    cell.load().as_ref().map_or(c"".as_ptr(), |copy| copy.as_ptr().cast())
}

/// The script of fenced writes, for `EVAL`. The text ends in NUL, and is always valid. Any thread.
#[unsafe(no_mangle)]
pub extern "C" fn fencelock_fenced_source() -> *const c_char {
    static SOURCE: ArcSwapOption<Vec<u8>> = ArcSwapOption::const_empty();
    run_value_export("fencelock_fenced_source", c"".as_ptr(), || constant(&SOURCE, fenced::SOURCE))
}

/// The hash of that script, for `EVALSHA`. The text ends in NUL, and is always valid. Any thread.
#[unsafe(no_mangle)]
pub extern "C" fn fencelock_fenced_sha1() -> *const c_char {
    static SHA1: ArcSwapOption<Vec<u8>> = ArcSwapOption::const_empty();
    run_value_export("fencelock_fenced_sha1", c"".as_ptr(), || constant(&SHA1, fenced::sha1()))
}

/// Interprets the script's reply, which is an array: a status, and then each command's reply. For a
/// negative status, `failure` is the text at the index `-status`. For the status 0, it is the text
/// at the index 1, if the reply has one: that tells which lock of a set was refused. Otherwise it
/// may be empty. `lease` or `name` are those of `fencelock_fenced_call`. A positive status is always
/// a success. Does not block. Any thread.
///
/// Errors: `FENCELOCK_LOST` if the token was refused, and no command has run. The client then asks
/// the server whether the lease has ended. `FENCELOCK_BACKEND` if a command has failed; the others
/// have run. `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_fenced_check(
    lease: *const fencelock_lease,
    name: *const c_char,
    name_len: usize,
    status: i64,
    failure: *const c_char,
    failure_len: usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_fenced_check", error, || {
        let failure = String::from_utf8_lossy(data(failure, failure_len, "failure")?);
        Ok(match Authority::read(lease, (name, name_len), 0)? {
            Authority::Holding(Holding::Lease(lease)) => {
                check_status_under(&lease, status, &failure)
            }
            Authority::Holding(Holding::Joined(joined)) => {
                joined.set.inner.fenced_status(status, &failure)
            }
            Authority::Fence(name, _) => fenced::check_status(name, status, &failure),
        }?)
    })
}

/// Checks the lease for a fenced write, and gives the lock's name with the client's prefix. This is
/// for a program that builds the script's call elsewhere. `has_mark` is 0 or not 0. Free `*name` with
/// `fencelock_buffer_free`. Does not block. Any thread.
///
/// Errors: as `fencelock_fenced_call`; `FENCELOCK_UNSUPPORTED` for a lease of several locks.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_fenced_name(
    lease: *const fencelock_lease,
    has_mark: i32,
    name: *mut *mut fencelock_buffer,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_fenced_name", error, || {
        let name = Out::new(name, "name")?;
        let lease = Lease::find(lease)?;
        lease.check_for_one_token()?;
        name.set(Buffer::hand_out(lease.inner.fenced_name(has_mark != 0)?)?);
        Ok(())
    })
}

/// Asks the server in the background whether the lease still holds. Call it when a resource has
/// refused the fencing token; `fencelock_fenced_check` does so itself. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_lease_confirm(
    lease: *const fencelock_lease,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_lease_confirm", error, || {
        Lease::find(lease)?.with_carried().for_each(|each| each.confirm());
        Ok(())
    })
}
