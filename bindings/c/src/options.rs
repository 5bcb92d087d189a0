//! Options of a lock. They are built by setters, so that adding one does not change the ABI.

use std::ffi::c_char;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use fencelock::{Expiry, LockSettings, OptionValue, blocking};

use crate::boundary::{MAX_TEXT_LEN, Out, bytes, c_text, name_text, run_export, text, token_bytes};
use crate::cancel::{Cancel, fencelock_cancel};
use crate::client::{Client, fencelock_client};
use crate::codes::FENCELOCK_FOREVER;
use crate::error::{Failure, fencelock_error};
use crate::handle::{self, Kind, Registry};
use crate::lock_list::LockList;

/// Options of a lock. An option that is not set has its default.
#[derive(Debug)]
pub struct fencelock_options {
    _opaque: [u8; 0],
}

/// The value behind a `fencelock_options` handle: the options of a lock and of its acquire.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The options of the lock itself.
    pub lock: LockSettings,
    /// As [`blocking::Lock::once`]: the tick, and for how long it is remembered.
    pub(crate) once: Option<(String, Option<Duration>)>,
    /// The locks to acquire together with this one: see [`blocking::Lock::and`].
    pub(crate) others: LockList,
    pub(crate) try_within: Option<Duration>,
    pub(crate) cancel: Option<Arc<Cancel>>,
}

impl Kind for ArcSwap<Settings> {
    type Opaque = fencelock_options;
    const NUMBER: u64 = 6;
    const NAME: &'static str = "fencelock_options";

    fn registry() -> &'static Registry<Self> {
        static OPTIONS: Registry<ArcSwap<Settings>> = Registry::new();
        &OPTIONS
    }
}

impl Settings {
    /// Copies the current settings behind a handle; NULL gives the defaults.
    pub(crate) fn of(handle: *const fencelock_options) -> Result<Self, Failure> {
        let found = handle::find_or_none::<ArcSwap<Self>>(handle)?;
        Ok(found.map_or_else(Self::default, |options| Self::clone(&options.load())))
    }

    pub(crate) fn apply_to(&self, mut lock: blocking::Lock) -> blocking::Lock {
        lock = lock.settings(&self.lock);
        if let Some((tick, keep)) = &self.once {
            lock = lock.once(tick, *keep);
        }
        if self.others.is_empty() { lock } else { lock.and(self.others.to_vec()) }
    }
}

/// Runs a setter: copies the options behind a handle, applies `how`, and stores the result.
pub(crate) fn update_options<T: Clone>(
    export: &str,
    options: *mut <ArcSwap<T> as Kind>::Opaque,
    error: *mut *mut fencelock_error,
    how: impl FnOnce(&mut T) -> Result<(), Failure>,
) -> i32
where
    ArcSwap<T>: Kind,
{
    run_export(export, error, || {
        let options = handle::find::<ArcSwap<T>>(options)?;
        let mut changed = T::clone(&options.load());
        how(&mut changed)?;
        options.store(Arc::new(changed));
        Ok(())
    })
}

pub(crate) fn find_cancel_token(
    cancel: *mut fencelock_cancel,
) -> Result<Option<Arc<Cancel>>, Failure> {
    Ok(handle::find_or_none::<Arc<Cancel>>(cancel)?.map(|cancel| Arc::clone(&cancel)))
}

/// Makes options with nothing set; free them with `fencelock_options_free`. They may be used for
/// any number of calls and locks. Any thread. If two threads change them at once, one change is
/// lost.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if `options` is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_new(
    options: *mut *mut fencelock_options,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_options_new", error, || {
        let options = Out::new(options, "options")?;
        options.set(handle::hand_out(ArcSwap::from_pointee(Settings::default()))?);
        Ok(())
    })
}

/// Copies options, so that a change of the copy doesn't affect the original. If `options` is NULL,
/// the copy has the defaults. Free `*copy` with `fencelock_options_free`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_copy(
    options: *const fencelock_options,
    copy: *mut *mut fencelock_options,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_options_copy", error, || {
        let copy = Out::new(copy, "copy")?;
        copy.set(handle::hand_out(ArcSwap::from_pointee(Settings::of(options)?))?);
        Ok(())
    })
}

/// Sets the option of a lock with this `name`, a NUL-terminated text such as "ttl" or "label". The
/// reference lists the options. If `text` is NULL, the value is `number`: a time in ms, a count, or
/// 0 or 1. Otherwise it is the `text_len` bytes of `text`, which are copied. The range is checked
/// when a lock is acquired. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`, also for an unknown name or a value of another type.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set(
    options: *mut fencelock_options,
    name: *const c_char,
    number: f64,
    text: *const c_char,
    text_len: usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set", options, error, |settings: &mut Settings| {
        let name = c_text(name, "name")?;
        let value = if text.is_null() {
            OptionValue::Number(number)
        } else {
            OptionValue::Bytes(bytes(text, text_len, name, MAX_TEXT_LEN)?)
        };
        Ok(settings.lock.set(name, value)?)
    })
}

/// Limits how long the server may take to answer `fencelock_try_acquire`, in ms. After that, the
/// error is `FENCELOCK_UNAVAILABLE`. Default and maximum: the client's response timeout. Any
/// thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_try_within_ms(
    options: *mut fencelock_options,
    within_ms: u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options(
        "fencelock_options_set_try_within_ms",
        options,
        error,
        |settings: &mut Settings| {
            settings.try_within = Some(Duration::from_millis(within_ms));
            Ok(())
        },
    )
}

/// Sets how long a lease lasts without renewal, and so how long a crashed holder blocks the others.
/// In ms: 50 to 3,600,000 (1 h), without renewal to 86,400,000 (24 h). The value is checked when a
/// lock is acquired. Default 10,000, on Kubernetes 30,000. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_ttl_ms(
    options: *mut fencelock_options,
    ttl_ms: u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_ttl_ms", options, error, |settings: &mut Settings| {
        settings.lock.ttl = Some(Duration::from_millis(ttl_ms));
        Ok(())
    })
}

/// Sets whether the lease is renewed in the background at each third of its TTL: 0 or not 0.
/// Without renewal, the lease ends after its TTL. Default 1. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_renew(
    options: *mut fencelock_options,
    renew: i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_renew", options, error, |settings: &mut Settings| {
        settings.lock.renew = Some(renew != 0);
        Ok(())
    })
}

/// Sets the longest time that a lease is held, in ms, at least 50. Then the lease is lost with the
/// reason `FENCELOCK_LOSS_MAX_HOLD`, and the lock is released. `FENCELOCK_FOREVER`, the default, is
/// no limit. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_max_hold_ms(
    options: *mut fencelock_options,
    max_hold_ms: u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options(
        "fencelock_options_set_max_hold_ms",
        options,
        error,
        |settings: &mut Settings| {
            settings.lock.max_hold =
                (max_hold_ms != FENCELOCK_FOREVER).then(|| Duration::from_millis(max_hold_ms));
            Ok(())
        },
    )
}

/// Sets a text that `fencelock_inspect` shows of the holder: UTF-8 of at most 128 bytes, copied.
/// The default, and an empty text, name the host and the process. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_label(
    options: *mut fencelock_options,
    label: *const c_char,
    label_len: usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_label", options, error, |settings: &mut Settings| {
        settings.lock.label = Some(text(label, label_len, "label")?.to_owned());
        Ok(())
    })
}

/// Sets the group under which the lock is measured, such as "orders": UTF-8 of 1 to 64 bytes,
/// copied. It should contain no id, as a process distinguishes only 100 groups. The length is
/// checked when a lock is acquired. Default "default". Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_group(
    options: *mut fencelock_options,
    group: *const c_char,
    group_len: usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_group", options, error, |settings: &mut Settings| {
        settings.lock.group = Some(text(group, group_len, "group")?.to_owned());
        Ok(())
    })
}

/// Sets whether `fencelock_leave` waits for the server's reply: 1, the default, or 0. Without that
/// wait, a critical section takes one round trip instead of two. A loss that only the reply shows
/// is then logged as a warning. `fencelock_release` always waits. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_confirm_release(
    options: *mut fencelock_options,
    confirm: i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options(
        "fencelock_options_set_confirm_release",
        options,
        error,
        |settings: &mut Settings| {
            settings.lock.confirm_release = Some(confirm != 0);
            Ok(())
        },
    )
}

/// Sets how many Redis replicas must have the lock before an acquire returns. If fewer confirm in
/// time, the lock is released, and the error `FENCELOCK_UNAVAILABLE` gives their number. The lease
/// is also renewed only while that many replicas have it. Default 0. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_min_replicas(
    options: *mut fencelock_options,
    count: u32,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options(
        "fencelock_options_set_min_replicas",
        options,
        error,
        |settings: &mut Settings| {
            settings.lock.min_replicas = Some(count);
            Ok(())
        },
    )
}

/// Sets whether others may hold the lock at the same time, if they also set it: 1 or 0. Without it,
/// a lock has one holder, the writer. Default 0. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_shared(
    options: *mut fencelock_options,
    shared: i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_shared", options, error, |settings: &mut Settings| {
        settings.lock.shared = shared != 0;
        Ok(())
    })
}

/// Sets how many may hold the lock at a time, 1 to 1024; `fencelock_lease_slot` gives the slot of a
/// lease. Default: one holder. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_slots(
    options: *mut fencelock_options,
    count: u32,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_slots", options, error, |settings: &mut Settings| {
        settings.lock.slots = Some(count);
        Ok(())
    })
}

/// Sets how long the client may keep the lock for its own callers while another client waits, in
/// ms: 1 to 1000, such as 20. Use it for a lock that many threads of this process want: the client
/// then hands the lock from caller to caller in microseconds. The value is checked when a lock is
/// acquired. Default: off, so each release goes to the server. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_linger_ms(
    options: *mut fencelock_options,
    linger_ms: u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_linger_ms", options, error, |settings: &mut Settings| {
        settings.lock.linger = Some(Duration::from_millis(linger_ms));
        Ok(())
    })
}

/// Sets a fixed expiry in ms, in place of the TTL and its renewal. `FENCELOCK_FOREVER` is none, and
/// less than 50 ms becomes 50 ms. Abandon the lease after the acquire: the server then owns the
/// expiry, and `fencelock_token_action` changes it. No expiry and more than 24 h need an exclusive
/// lock on Redis. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_expiry_ms(
    options: *mut fencelock_options,
    expiry_ms: u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_expiry_ms", options, error, |settings: &mut Settings| {
        settings.lock.expiry = Some(match expiry_ms {
            FENCELOCK_FOREVER => Expiry::Never,
            ms => Expiry::After(Duration::from_millis(ms)),
        });
        Ok(())
    })
}

/// Sets the owner token of an exclusive lock with a fixed expiry on Redis: any bytes that don't
/// begin with "fl1-", copied. A second acquire with the same token waits. Default: a random token.
/// Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_token(
    options: *mut fencelock_options,
    token: *const c_char,
    token_len: usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_token", options, error, |settings: &mut Settings| {
        settings.lock.token = Some(token_bytes(token, token_len)?.into());
        Ok(())
    })
}

/// Sets how long single attempts are retried while the server is unreachable, in ms. An acquire's
/// timeout then limits only the wait for a taken lock: its first attempt has the client's response
/// timeout. Default: off, and 0 with a fixed expiry. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_outage_ms(
    options: *mut fencelock_options,
    outage_ms: u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_outage_ms", options, error, |settings: &mut Settings| {
        settings.lock.outage = Some(Duration::from_millis(outage_ms));
        Ok(())
    })
}

/// Sets the id of a holder, as `fencelock_inspect` shows it; it is copied. The acquire joins the
/// queue, and then releases the lock by force if that holder still has it. So no newcomer gets the
/// lock in between. For one exclusive lock, and not on `ZooKeeper`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_replaces(
    options: *mut fencelock_options,
    holder_id: *const c_char,
    holder_id_len: usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_replaces", options, error, |settings: &mut Settings| {
        settings.lock.replaces = Some(text(holder_id, holder_id_len, "holder_id")?.to_owned());
        Ok(())
    })
}

/// Sets whether an acquire without a timeout keeps waiting through an outage of any length: 0 or not
/// 0. Default 0: it fails with `FENCELOCK_UNAVAILABLE` after 30 s without the server. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_outlast_outage(
    options: *mut fencelock_options,
    outlast: i32,
    error: *mut *mut fencelock_error,
) -> i32 {
    let export = "fencelock_options_set_outlast_outage";
    update_options(export, options, error, |settings: &mut Settings| {
        settings.lock.outlast_outage = Some(outlast != 0);
        Ok(())
    })
}

/// Sets a text of `fencelock_lease_detach`, which is copied. An acquire then acts as
/// `fencelock_adopt`, whatever its timeout, so an event loop can adopt by `fencelock_begin_acquire`.
/// `fencelock_detached_name` gives the name to acquire. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_adopt(
    options: *mut fencelock_options,
    text: *const c_char,
    text_len: usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_adopt", options, error, |settings: &mut Settings| {
        settings.lock.adopt = Some(self::text(text, text_len, "text")?.as_bytes().into());
        Ok(())
    })
}

/// Adds a lock that is acquired together with the one of the call: both or none. Further calls add
/// more, up to 10,000 locks. `other` has the options of this lock, or is NULL for the defaults; both
/// are copied. Two callers can't deadlock, whatever the order in which they name the locks. Any
/// thread.
///
/// The acquire gives one lease, which carries the others until `fencelock_lease_next` takes them.
/// Like a set from `fencelock_lease_join`, it reports the losses of the leases that it carries, and
/// releases them together. It also renews, abandons and frees them. Its fencing token, slot and
/// owner token are those of the first lock.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`; the acquire also fails with it if a lock is named twice.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_add_lock(
    options: *mut fencelock_options,
    client: *mut fencelock_client,
    name: *const c_char,
    name_len: usize,
    other: *const fencelock_options,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_add_lock", options, error, |settings: &mut Settings| {
        let client = handle::find::<Arc<Client>>(client)?;
        let lock = client.inner.lock(name_text(name, name_len, "name")?);
        settings.others.push(Settings::of(other)?.apply_to(lock));
        Ok(())
    })
}

/// Makes the lock that of a job which runs once for each tick, on one host of many. `tick` is a
/// text that is the same on all hosts, such as the time for which the job was planned; it is
/// copied. If `fencelock_lease_is_done` says that the job was done, do nothing. Otherwise do the
/// job, then call `fencelock_lease_mark_done`. Release the lease in both cases. The mark lasts for
/// `keep_ms`, at most 366 days; 0 means 7 days. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_once(
    options: *mut fencelock_options,
    tick: *const c_char,
    tick_len: usize,
    keep_ms: u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_once", options, error, |settings: &mut Settings| {
        let keep = (keep_ms != 0).then(|| Duration::from_millis(keep_ms));
        settings.once = Some((name_text(tick, tick_len, "tick")?.to_owned(), keep));
        Ok(())
    })
}

/// Makes the lock that of a job which runs on one host of many, once in each `period_ms`: 1 s to
/// 366 days. Call `fencelock_try_acquire` on each host at its start, and then from a timer with
/// this period. For a job at a fixed hour, call it only at that hour. The call gives no
/// lease if the job is not due, or runs elsewhere. With a lease, do the job, call
/// `fencelock_lease_mark_done` if it has succeeded, and release the lease. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_every_ms(
    options: *mut fencelock_options,
    period_ms: u64,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_every_ms", options, error, |settings: &mut Settings| {
        settings.lock.every = Some(Duration::from_millis(period_ms));
        Ok(())
    })
}

/// Sets the token that ends waits with these options; NULL for none. The token may be freed after
/// the call. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_set_cancel(
    options: *mut fencelock_options,
    cancel: *mut fencelock_cancel,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_options("fencelock_options_set_cancel", options, error, |settings: &mut Settings| {
        settings.cancel = find_cancel_token(cancel)?;
        Ok(())
    })
}

/// Frees options; NULL does nothing. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if they were freed before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_options_free(options: *mut fencelock_options) -> i32 {
    run_export("fencelock_options_free", std::ptr::null_mut(), || {
        handle::free::<ArcSwap<Settings>>(options)
    })
}
