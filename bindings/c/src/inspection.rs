//! Inspection of a lock, and release by force.

use std::ffi::c_char;
use std::sync::Arc;

use fencelock::{Holder, Inspection};

use crate::boundary::{Out, name_text, run_export};
use crate::callbacks::refuse_in_callback;
use crate::client::{Client, fencelock_client};
use crate::codes::FENCELOCK_FOREVER;
use crate::error::{Failure, fencelock_error};
use crate::handle::{self, HandleRef, Kind, Registry};

/// The holders and the number of waiters of a lock, at one moment.
#[derive(Debug)]
pub struct fencelock_inspection {
    _opaque: [u8; 0],
}

impl Kind for Inspection {
    type Opaque = fencelock_inspection;
    const NUMBER: u64 = 8;
    const NAME: &'static str = "fencelock_inspection";

    fn registry() -> &'static Registry<Self> {
        static INSPECTIONS: Registry<Inspection> = Registry::new();
        &INSPECTIONS
    }
}

/// The arguments that every getter of a holder has: the inspection, the index, and `error`.
struct HolderQuery {
    inspection: *const fencelock_inspection,
    index: usize,
    error: *mut *mut fencelock_error,
}

impl HolderQuery {
    /// Runs an export that reads one field of a holder into `out`. `name` is for error messages.
    fn read_field<T>(
        self,
        export: &str,
        (out, name): (*mut T, &str),
        read: impl FnOnce(&Holder) -> T,
    ) -> i32 {
        run_export(export, self.error, || {
            let out = Out::new(out, name)?;
            out.set(read(holder(&handle::find(self.inspection)?, self.index)?));
            Ok(())
        })
    }

    /// Runs an export that reads one string of a holder. The inspection keeps owning the string.
    fn read_text(
        self,
        export: &str,
        (out, length, name): (*mut *const c_char, *mut usize, &str),
        read: impl FnOnce(&Holder) -> &str,
    ) -> i32 {
        run_export(export, self.error, || {
            let out = Out::new(out, name)?;
            let length = Out::new(length, &format!("{name}_len"))?;
            let seen = handle::find(self.inspection)?;
            let text = read(holder(&seen, self.index)?);
            out.set(text.as_ptr().cast());
            length.set(text.len());
            Ok(())
        })
    }
}

fn holder(seen: &HandleRef<Inspection>, index: usize) -> Result<&Holder, Failure> {
    let holders = &seen.holders;
    holders.get(index).ok_or_else(|| {
        let nobody = if holders.is_empty() { "nobody held the lock: " } else { "" };
        let count = holders.len();
        Failure::invalid(format!(
            "{nobody}there is no holder with index {index}: the lock had {count}"
        ))
    })
}

fn ms(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Gets the holders of a lock and the number of its waiters, without joining the queue. Blocks for
/// the response timeout at most (5 s by default). `name` is as with `fencelock_acquire`. On
/// success, free `*inspection` with `fencelock_inspection_free`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, `FENCELOCK_UNAVAILABLE`, `FENCELOCK_DENIED`,
/// `FENCELOCK_CLOSED`, `FENCELOCK_BACKEND`; `FENCELOCK_WOULD_DEADLOCK` from a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspect(
    client: *mut fencelock_client,
    name: *const c_char,
    name_len: usize,
    inspection: *mut *mut fencelock_inspection,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_inspect", error, || {
        let inspection = Out::new(inspection, "inspection")?;
        let client = Arc::clone(&*handle::find::<Arc<Client>>(client)?);
        let name = name_text(name, name_len, "name")?;
        refuse_in_callback()?;
        inspection.set(handle::hand_out(client.inner.inspect(name)?)?);
        Ok(())
    })
}

/// Takes a lock away from its holder, and hands it to the first waiter. `*was_held` is 1 if anybody
/// held the lock, which may also be a client of another library. Otherwise it is 0. Use it if a
/// holder hangs, and in tests that need a lost lease.
///
/// The holder's lease is lost at once, with the reason `FENCELOCK_LOSS_REFUSED`. Its work is not
/// stopped: only the fencing token lets the resource reject its late writes. Blocks for the
/// response timeout at most (5 s by default). `name` is as with `fencelock_acquire`. Any thread.
///
/// Errors: as `fencelock_inspect`. After an error that `fencelock_error_ambiguous` marks, the
/// holder may have lost the lock. Inspect the lock before you call again, or the next holder loses
/// it, too.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_force_release(
    client: *mut fencelock_client,
    name: *const c_char,
    name_len: usize,
    was_held: *mut i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_force_release", error, || {
        let was_held = Out::new(was_held, "was_held")?;
        let client = Arc::clone(&*handle::find::<Arc<Client>>(client)?);
        let name = name_text(name, name_len, "name")?;
        refuse_in_callback()?;
        was_held.set(i32::from(client.inner.force_release(name)?));
        Ok(())
    })
}

/// The lock's name, without the client's prefix: UTF-8 of this length, without a NUL at its end.
/// The inspection owns the text, which is valid until the inspection is freed. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_name(
    inspection: *const fencelock_inspection,
    name: *mut *const c_char,
    name_len: *mut usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_inspection_name", error, || {
        let (name, name_len) = (Out::new(name, "name")?, Out::new(name_len, "name_len")?);
        let seen = handle::find::<Inspection>(inspection)?;
        name.set(seen.name.as_ptr().cast());
        name_len.set(seen.name.len());
        Ok(())
    })
}

/// The number of holders: 0 if the lock was free, at most 1 for an exclusive lock. Functions about
/// one holder take its index, from 0 on. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_holders(
    inspection: *const fencelock_inspection,
    count: *mut usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_inspection_holders", error, || {
        let count = Out::new(count, "count")?;
        count.set(handle::find::<Inspection>(inspection)?.holders.len());
        Ok(())
    })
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

/// The number of waiters in the queue. Dead waiters count until they are noticed. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_waiters(
    inspection: *const fencelock_inspection,
    waiters: *mut u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_inspection_waiters", error, || {
        let waiters = Out::new(waiters, "waiters")?;
        waiters.set(handle::find::<Inspection>(inspection)?.waiters);
        Ok(())
    })
}

/// The fencing token of this holder's lease; 0 for a client of another library, which has none. Any
/// thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_holder_fence(
    inspection: *const fencelock_inspection,
    index: usize,
    fence: *mut u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    HolderQuery { inspection, index, error }.read_field(
        "fencelock_inspection_holder_fence",
        (fence, "fence"),
        |holder| holder.fence.unwrap_or(0),
    )
}

/// Whether this holder is a client of another library: 1 or 0. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_holder_foreign(
    inspection: *const fencelock_inspection,
    index: usize,
    foreign: *mut i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    HolderQuery { inspection, index, error }.read_field(
        "fencelock_inspection_holder_foreign",
        (foreign, "foreign"),
        |holder| i32::from(holder.foreign),
    )
}

/// The TTL of this holder's lease in ms; 0 for a client of another library, whose TTL is not known.
/// Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_holder_ttl_ms(
    inspection: *const fencelock_inspection,
    index: usize,
    ttl_ms: *mut u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    HolderQuery { inspection, index, error }.read_field(
        "fencelock_inspection_holder_ttl_ms",
        (ttl_ms, "ttl_ms"),
        |holder| holder.ttl.map_or(0, ms),
    )
}

/// The time in ms until this holder's lease ends if it is not renewed; `FENCELOCK_FOREVER` if it
/// has no end. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_holder_remaining_ms(
    inspection: *const fencelock_inspection,
    index: usize,
    remaining_ms: *mut u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    HolderQuery { inspection, index, error }.read_field(
        "fencelock_inspection_holder_remaining_ms",
        (remaining_ms, "remaining_ms"),
        |holder| holder.remaining.map_or(FENCELOCK_FOREVER, ms),
    )
}

/// This holder's slot; 0 for a lock without slots. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_holder_slot(
    inspection: *const fencelock_inspection,
    index: usize,
    slot: *mut u32,
    error: *mut *mut fencelock_error,
) -> i32 {
    HolderQuery { inspection, index, error }.read_field(
        "fencelock_inspection_holder_slot",
        (slot, "slot"),
        |holder| holder.slot.into(),
    )
}

/// The label that this holder gave: UTF-8 of this length, without a NUL at its end. The inspection
/// owns the text, which is valid until the inspection is freed. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_holder_label(
    inspection: *const fencelock_inspection,
    index: usize,
    label: *mut *const c_char,
    label_len: *mut usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    let text = (label, label_len, "label");
    HolderQuery { inspection, index, error }.read_text(
        "fencelock_inspection_holder_label",
        text,
        |holder| &holder.label,
    )
}

/// A short text that tells holders apart, and is the same for the whole lease. It is not the owner
/// token. Otherwise as `fencelock_inspection_holder_label`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also if no holder has this index.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_holder_id(
    inspection: *const fencelock_inspection,
    index: usize,
    id: *mut *const c_char,
    id_len: *mut usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    let text = (id, id_len, "id");
    HolderQuery { inspection, index, error }.read_text(
        "fencelock_inspection_holder_id",
        text,
        |holder| &holder.id,
    )
}

/// Frees an inspection; NULL does nothing. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_inspection_free(inspection: *mut fencelock_inspection) -> i32 {
    run_export("fencelock_inspection_free", std::ptr::null_mut(), || {
        handle::free::<Inspection>(inspection)
    })
}
