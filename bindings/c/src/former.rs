//! Former names and signatures, kept so that programs built against them keep working.
//!
//! An early build of 0.1.0 supported one holder, and its inspection functions had no index. Later
//! functions of the same names have one. Both kinds of programs load this library, so each function
//! serves both: a small second argument is an index, and an address is the old out-parameter. For
//! newly compiled code, the header has a macro for each function that counts its arguments.

use std::ffi::c_char;

use fencelock::Inspection;

use crate::boundary::{Out, run_export};
use crate::error::fencelock_error;
use crate::handle;
use crate::inspection::{
    HolderQuery, fence_of, fencelock_inspection, foreign_of, id_of, label_of, remaining_of,
    slot_of, ttl_of,
};

/// Linux maps nothing below this address (`vm.mmap_min_addr`), and no lock has this many holders.
#[cfg(unix)]
const FIRST_ADDRESS: usize = 1 << 16;

/// Whether the argument is a mapped address, as opposed to an index, even one that is out of range.
#[cfg(unix)]
fn is_address(number: usize) -> bool {
    if number < FIRST_ADDRESS {
        return false;
    }
    // SAFETY: `sysconf` takes no pointers, and has no side effects.
    let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    let Ok(page) = usize::try_from(page) else { return false };
    let start = std::ptr::without_provenance_mut(number - number % page);
    // SAFETY: `msync` neither dereferences nor changes the page; it fails if that is unmapped.
    unsafe { libc::msync(start, 1, libc::MS_ASYNC) == 0 }
}

/// Always false: no program with the old signatures was ever built for Windows.
#[cfg(windows)]
fn is_address(_: usize) -> bool {
    false
}

/// Decodes the arguments of either signature. Returns the requested holder, and the out-parameter.
fn decode_arguments<T>(
    inspection: *const fencelock_inspection,
    second: usize,
    third: *mut T,
    fourth: *mut *mut fencelock_error,
) -> (HolderQuery, *mut T) {
    if is_address(second) {
        let out = std::ptr::with_exposed_provenance_mut(second);
        return (HolderQuery { inspection, index: 0, error: third.cast() }, out);
    }
    (HolderQuery { inspection, index: second, error: fourth }, third)
}

/// Whether the lock was held: 1 or 0. `fencelock_inspection_holders` counts the holders. Any
/// thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_held(
    inspection: *const fencelock_inspection,
    held: *mut i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_inspection_held", error, || {
        let held = Out::new(held, "held")?;
        held.set(i32::from(!handle::find::<Inspection>(inspection)?.holders.is_empty()));
        Ok(())
    })
}

/// The former name of `fencelock_inspection_holder_id`, for the first holder. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if the lock was free.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_holder(
    inspection: *const fencelock_inspection,
    id: *mut *const c_char,
    id_len: *mut usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    let query = HolderQuery { inspection, index: 0, error };
    query.read_text("fencelock_inspection_holder", (id, id_len, "id"), id_of)
}

/// The former name of `fencelock_inspection_holder_slot`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_slot(
    inspection: *const fencelock_inspection,
    index: usize,
    slot: *mut u32,
    error: *mut *mut fencelock_error,
) -> i32 {
    HolderQuery { inspection, index, error }.read_field(
        "fencelock_inspection_slot",
        (slot, "slot"),
        slot_of,
    )
}

/// The former name of `fencelock_inspection_holder_fence`. Without `index` it reads the first
/// holder. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_fence(
    inspection: *const fencelock_inspection,
    index: usize,
    fence: *mut u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    let (query, fence) = decode_arguments(inspection, index, fence, error);
    query.read_field("fencelock_inspection_fence", (fence, "fence"), fence_of)
}

/// The former name of `fencelock_inspection_holder_foreign`. Without `index` it reads the first
/// holder. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_foreign(
    inspection: *const fencelock_inspection,
    index: usize,
    foreign: *mut i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    let (query, foreign) = decode_arguments(inspection, index, foreign, error);
    query.read_field("fencelock_inspection_foreign", (foreign, "foreign"), foreign_of)
}

/// The former name of `fencelock_inspection_holder_ttl_ms`. Without `index` it reads the first
/// holder. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_ttl_ms(
    inspection: *const fencelock_inspection,
    index: usize,
    ttl_ms: *mut u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    let (query, ttl_ms) = decode_arguments(inspection, index, ttl_ms, error);
    query.read_field("fencelock_inspection_ttl_ms", (ttl_ms, "ttl_ms"), ttl_of)
}

/// The former name of `fencelock_inspection_holder_remaining_ms`. Without `index` it reads the
/// first holder. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_remaining_ms(
    inspection: *const fencelock_inspection,
    index: usize,
    remaining_ms: *mut u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    let (query, remaining_ms) = decode_arguments(inspection, index, remaining_ms, error);
    query.read_field(
        "fencelock_inspection_remaining_ms",
        (remaining_ms, "remaining_ms"),
        remaining_of,
    )
}

/// The former name of `fencelock_inspection_holder_label`. Without `index` it reads the first
/// holder. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_label(
    inspection: *const fencelock_inspection,
    index: usize,
    label: *mut *const c_char,
    label_len: *mut usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    let export = "fencelock_inspection_label";
    if is_address(index) {
        let text = std::ptr::with_exposed_provenance_mut(index);
        let query = HolderQuery { inspection, index: 0, error: label_len.cast() };
        return query.read_text(export, (text, label.cast(), "label"), label_of);
    }
    HolderQuery { inspection, index, error }.read_text(
        export,
        (label, label_len, "label"),
        label_of,
    )
}
