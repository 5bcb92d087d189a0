//! The listing of locks by a pattern.

use std::ffi::c_char;
use std::sync::Arc;

use fencelock::Inspection;

use crate::boundary::{Out, name_text, run_export};
use crate::callbacks::refuse_in_callback;
use crate::client::{Client, fencelock_client};
use crate::error::{Failure, fencelock_error};
use crate::handle::{self, Kind, Registry};
use crate::inspection::fencelock_inspection;

/// The locks that `fencelock_list` has found, sorted by name.
#[derive(Debug)]
pub struct fencelock_listing {
    _opaque: [u8; 0],
}

impl Kind for Vec<Inspection> {
    type Opaque = fencelock_listing;
    const NUMBER: u64 = 15;
    const NAME: &'static str = "fencelock_listing";

    fn registry() -> &'static Registry<Self> {
        static LISTINGS: Registry<Vec<Inspection>> = Registry::new();
        &LISTINGS
    }
}

/// Lists the locks that any client holds or waits for: the first `limit` by name, such as 1000.
/// `*count` is their number. On success, free `*listing` with `fencelock_listing_free`. Any thread.
///
/// In `pattern`, `*` stands for any text, `?` for one character, and nothing else is special. It is
/// compared with names without the client's prefix. NULL with a length of 0 matches all names. The
/// markers of finished jobs are listed only if the pattern ends with `:done`. A pattern of more
/// than 4,096 bytes is `FENCELOCK_INVALID_ARGUMENT`.
///
/// Blocks for many round trips: on Redis it scans all keys, whatever the pattern.
///
/// Errors: as `fencelock_inspect`, also if Redis refuses `SCAN`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_list(
    client: *mut fencelock_client,
    pattern: *const c_char,
    pattern_len: usize,
    limit: usize,
    listing: *mut *mut fencelock_listing,
    count: *mut usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_list", error, || {
        let (listing, count) = (Out::new(listing, "listing")?, Out::new(count, "count")?);
        let client = Arc::clone(&*handle::find::<Arc<Client>>(client)?);
        let text = name_text(pattern, pattern_len, "pattern")?;
        refuse_in_callback()?;
        let locks = client.inner.list(if pattern.is_null() { "*" } else { text }, limit)?;
        let length = locks.len();
        listing.set(handle::hand_out(locks)?);
        count.set(length);
        Ok(())
    })
}

/// Copies the lock with this index, from 0 on. On success, free `*inspection` with
/// `fencelock_inspection_free`; it may outlive the listing. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no lock has this index.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_listing_get(
    listing: *const fencelock_listing,
    index: usize,
    inspection: *mut *mut fencelock_inspection,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_listing_get", error, || {
        let inspection = Out::new(inspection, "inspection")?;
        let locks = handle::find::<Vec<Inspection>>(listing)?;
        let missing = || format!("no lock has index {index}: the listing has {}", locks.len());
        let lock = locks.get(index).ok_or_else(|| Failure::invalid(missing()))?;
        inspection.set(handle::hand_out(lock.clone())?);
        Ok(())
    })
}

/// Frees a listing; NULL does nothing. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_listing_free(listing: *mut fencelock_listing) -> i32 {
    run_export("fencelock_listing_free", std::ptr::null_mut(), || {
        handle::free::<Vec<Inspection>>(listing)
    })
}
