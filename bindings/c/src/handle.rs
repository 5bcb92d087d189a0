//! Handles. What C sees as a pointer is never an address: it encodes the index of a slot in a
//! registry, the slot's generation, and the kind of value. So a handle that was freed, or is of
//! another kind, is detected.
//!
//! There is no mutex, as a thread that holds one during a fork would leave it locked in the child.
//! A slot that a thread is using at that moment is never reused in the child.

use std::ops::Deref;
use std::ptr;
use std::sync::atomic::Ordering;

use crate::error::Failure;
use crate::sync::{AtomicPtr, AtomicU32, AtomicU64, UnsafeCell};

/// The top bits of every handle. No valid address on x86-64 or arm64 has them, so a dereference
/// faults.
const HANDLE_TAG: u64 = 0b10 << 62;
const KIND_SHIFT: u32 = 58;
const GENERATION_SHIFT: u32 = 26;
/// The maximum number of live handles of one kind: 67 million.
const MAX_SLOTS: u32 = 1 << GENERATION_SHIFT;
/// The number of slots in the first chunk. Each further chunk is twice as large as the one before.
const FIRST_CHUNK_LEN: u32 = 64;
const CHUNKS: usize = 21;
/// The bit of a slot's state that is set until the handle is freed. The lower bits count its users.
const LIVE: u64 = 1 << 31;

const _: () = assert!(usize::BITS == 64, "handles need 64 bits");

/// A type of value that C refers to by handles.
pub(crate) trait Kind: Send + Sync + Sized + 'static {
    /// The opaque type that C sees.
    type Opaque;
    /// The kind's tag in a handle: unique, and below 16.
    const NUMBER: u64;
    /// The C type's name, for error messages.
    const NAME: &'static str;

    /// Returns the registry that stores the values of this kind.
    fn registry() -> &'static Registry<Self>;

    /// Called when the handle is freed, even if other calls are still using the value.
    fn retire(&self) {}
}

/// The slots of one kind.
pub(crate) struct Registry<T> {
    chunks: [AtomicPtr<Slot<T>>; CHUNKS],
    /// The number of slots that have ever been allocated.
    count: AtomicU32,
    /// The head of the free list. The low half is the first slot's index + 1, or 0 for none. The
    /// high half counts changes, against the ABA problem.
    free_list: AtomicU64,
}

struct Slot<T> {
    /// The generation, [`LIVE`], and the number of calls that are using the value.
    state: AtomicU64,
    /// The index + 1 of the next slot in the free list.
    next: AtomicU32,
    value: UnsafeCell<Option<T>>,
}

// SAFETY: a slot's value is written only by the thread that allocated the slot, before it is live,
// and by the thread that found it freed and unused. In between, all access is shared.
unsafe impl<T: Send + Sync> Sync for Registry<T> {}

/// A counted reference to a handle's value. The value is dropped once the handle has been freed and
/// the last reference is gone.
pub(crate) struct HandleRef<T: Kind> {
    slot: &'static Slot<T>,
    index: u32,
}

impl<T: Kind> Registry<T> {
    pub(crate) const fn new() -> Self {
        Self {
            chunks: [const { AtomicPtr::new(ptr::null_mut()) }; CHUNKS],
            count: AtomicU32::new(0),
            free_list: AtomicU64::new(0),
        }
    }

    /// Returns a slot's chunk, and its offset in that chunk.
    fn locate(index: u32) -> (usize, usize) {
        let shifted = index + FIRST_CHUNK_LEN;
        let chunk = shifted.ilog2() - FIRST_CHUNK_LEN.ilog2();
        (chunk as usize, (shifted - (FIRST_CHUNK_LEN << chunk)) as usize)
    }

    fn slot(&'static self, index: u32) -> Option<&'static Slot<T>> {
        let (chunk, offset) = Self::locate(index);
        let chunk = self.chunks.get(chunk)?.load(Ordering::Acquire);
        // SAFETY: a chunk is never freed, and `locate` stays within its length.
        (!chunk.is_null()).then(|| unsafe { &*chunk.add(offset) })
    }

    /// Allocates a slot that was never used, and creates its chunk if needed.
    fn allocate_new(&'static self) -> Option<(u32, &'static Slot<T>)> {
        let take = |count| (count < MAX_SLOTS).then_some(count + 1);
        let index = self.count.try_update(Ordering::AcqRel, Ordering::Acquire, take).ok()?;
        let (number, _) = Self::locate(index);
        let chunk = &self.chunks[number];
        if chunk.load(Ordering::Acquire).is_null() {
            let slots: Box<[Slot<T>]> =
                (0..FIRST_CHUNK_LEN << number).map(|_| Slot::new()).collect();
            let made = Box::into_raw(slots);
            let (none, first) = (ptr::null_mut(), made.cast::<Slot<T>>());
            let set = chunk.compare_exchange(none, first, Ordering::AcqRel, Ordering::Acquire);
            if set.is_err() {
                // SAFETY: another thread installed its chunk first, so ours was never shared.
                drop(unsafe { Box::from_raw(made) });
            }
        }
        Some((index, self.slot(index)?))
    }

    fn pop(&'static self) -> Option<(u32, &'static Slot<T>)> {
        let mut head = self.free_list.load(Ordering::Acquire);
        loop {
            let index = (low_half(head)).checked_sub(1)?;
            let slot = self.slot(index)?;
            let next = next_head(head, slot.next.load(Ordering::Relaxed));
            match self.free_list.compare_exchange_weak(
                head,
                next,
                Ordering::AcqRel,
                Ordering::Acquire,
            ) {
                Ok(_) => return Some((index, slot)),
                Err(now) => head = now,
            }
        }
    }

    fn push(&self, index: u32, slot: &Slot<T>) {
        let mut head = self.free_list.load(Ordering::Acquire);
        loop {
            slot.next.store(low_half(head), Ordering::Relaxed);
            let next = next_head(head, index + 1);
            match self.free_list.compare_exchange_weak(
                head,
                next,
                Ordering::AcqRel,
                Ordering::Acquire,
            ) {
                Ok(_) => return,
                Err(now) => head = now,
            }
        }
    }
}

fn low_half(word: u64) -> u32 {
    u32::try_from(word & u64::from(u32::MAX)).unwrap_or(0)
}

fn next_head(head: u64, index: u32) -> u64 {
    ((head >> 32).wrapping_add(1) << 32) | u64::from(index)
}

impl<T> Slot<T> {
    fn new() -> Self {
        Self { state: AtomicU64::new(0), next: AtomicU32::new(0), value: UnsafeCell::new(None) }
    }
}

/// Registers a value, and returns its handle for C. The value lives until [`free`].
pub(crate) fn hand_out<T: Kind>(value: T) -> Result<*mut T::Opaque, Failure> {
    let registry = T::registry();
    let Some((index, slot)) = registry.pop().or_else(|| registry.allocate_new()) else {
        return Err(Failure::internal(format!("there are too many handles of a {}", T::NAME)));
    };
    // SAFETY: this thread has allocated the slot, which is not live yet, so access is exclusive.
    slot.value.with_mut(|slot| unsafe { *slot = Some(value) });
    let generation = slot.state.load(Ordering::Relaxed) >> 32;
    slot.state.store((generation << 32) | LIVE, Ordering::Release);
    let handle = HANDLE_TAG
        | (T::NUMBER << KIND_SHIFT)
        | (generation << GENERATION_SHIFT)
        | u64::from(index);
    Ok(ptr::without_provenance_mut(usize::try_from(handle).unwrap_or(0)))
}

/// Whether a handle is tagged as a `T`. That doesn't tell whether the handle is still valid.
pub(crate) fn is_of_kind<T: Kind>(handle: *const T::Opaque) -> bool {
    (handle.addr() as u64 ^ HANDLE_TAG) >> KIND_SHIFT == T::NUMBER
}

/// Resolves a handle, and keeps its value alive until the result is dropped.
pub(crate) fn find<T: Kind>(handle: *const T::Opaque) -> Result<HandleRef<T>, Failure> {
    let wrong = |what: &str| Failure::invalid(format!("the handle of a {} {what}", T::NAME));
    if handle.is_null() {
        return Err(wrong("is NULL"));
    }
    if !is_of_kind::<T>(handle) {
        return Err(wrong("is not valid: it is of another kind, or never existed"));
    }
    let handle = handle.addr() as u64;
    let freed = || wrong("was freed before");
    let generation = u64::from(low_half(handle >> GENERATION_SHIFT));
    let index = low_half(handle) & (MAX_SLOTS - 1);
    let slot = T::registry().slot(index).ok_or_else(freed)?;
    let use_it = |state| (state >> 32 == generation && state & LIVE != 0).then_some(state + 1);
    let used = slot.state.try_update(Ordering::Acquire, Ordering::Relaxed, use_it);
    used.map(|_| HandleRef { slot, index }).map_err(|_| freed())
}

/// As [`find`], but returns `None` for NULL.
pub(crate) fn find_or_none<T: Kind>(
    handle: *const T::Opaque,
) -> Result<Option<HandleRef<T>>, Failure> {
    if handle.is_null() { Ok(None) } else { find(handle).map(Some) }
}

/// Invalidates a handle; NULL does nothing. The value is dropped when no call is using it any more.
pub(crate) fn free<T: Kind>(handle: *mut T::Opaque) -> Result<(), Failure> {
    let Some(used) = find_or_none::<T>(handle)? else { return Ok(()) };
    // Another thread may have freed it since.
    if used.slot.state.fetch_and(!LIVE, Ordering::AcqRel) & LIVE == 0 {
        return Err(Failure::invalid(format!("the handle of a {} was freed before", T::NAME)));
    }
    used.retire();
    Ok(())
}

impl<T: Kind> Deref for HandleRef<T> {
    type Target = T;

    #[expect(clippy::panic, reason = "a bug; the boundary catches it")]
    fn deref(&self) -> &T {
        // SAFETY: the value is not written while a reference to the slot exists.
        match self.slot.value.with(|value| unsafe { &*value }) {
            Some(value) => value,
            None => panic!("a live place is empty"),
        }
    }
}

impl<T: Kind> Drop for HandleRef<T> {
    fn drop(&mut self) {
        let before = self.slot.state.fetch_sub(1, Ordering::AcqRel);
        if before & LIVE != 0 || before & (LIVE - 1) != 1 {
            return;
        }
        // SAFETY: the handle was freed and this was its last user, so access is exclusive.
        let value = self.slot.value.with_mut(|value| unsafe { (*value).take() });
        let generation = (before >> 32) + 1;
        // A slot whose generations are exhausted is retired, so that no handle value repeats.
        if u32::try_from(generation).is_ok() {
            self.slot.state.store(generation << 32, Ordering::Release);
            T::registry().push(self.index, self.slot);
        }
        drop(value);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;

    use super::*;

    struct Opaque;
    struct Thing(Arc<AtomicUsize>);

    impl Kind for Thing {
        type Opaque = Opaque;
        const NUMBER: u64 = 15;
        const NAME: &'static str = "thing";

        fn registry() -> &'static Registry<Self> {
            static THINGS: Registry<Thing> = Registry::new();
            &THINGS
        }
    }

    impl Drop for Thing {
        fn drop(&mut self) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn a_freed_value_is_dropped_once_by_its_last_user() {
        let dropped = Arc::new(AtomicUsize::new(0));
        let handle = hand_out(Thing(dropped.clone())).unwrap();
        let used = find::<Thing>(handle).unwrap();
        free::<Thing>(handle).unwrap();
        assert!(find::<Thing>(handle).is_err() && free::<Thing>(handle).is_err());
        assert_eq!(dropped.load(Ordering::SeqCst), 0);
        drop(used);
        assert_eq!(dropped.load(Ordering::SeqCst), 1);
    }

    #[test]
    fn racing_frees_succeed_once_and_stale_handles_stay_invalid() {
        const ROUNDS: usize = 2000;
        let (dropped, freed) = (Arc::new(AtomicUsize::new(0)), AtomicUsize::new(0));
        for _ in 0..ROUNDS {
            let handle = hand_out(Thing(dropped.clone())).unwrap().addr();
            let again = || ptr::without_provenance_mut::<Opaque>(handle);
            std::thread::scope(|scope| {
                for _ in 0..2 {
                    scope.spawn(|| {
                        if let Ok(thing) = find::<Thing>(again()) {
                            assert!(thing.0.load(Ordering::SeqCst) < 2 * ROUNDS);
                        }
                        freed.fetch_add(
                            usize::from(free::<Thing>(again()).is_ok()),
                            Ordering::SeqCst,
                        );
                    });
                }
            });
            let next = hand_out(Thing(dropped.clone())).unwrap();
            assert!(find::<Thing>(again()).is_err(), "the place is used anew");
            free::<Thing>(next).unwrap();
        }
        assert_eq!(freed.load(Ordering::SeqCst), ROUNDS);
        assert_eq!(dropped.load(Ordering::SeqCst), 2 * ROUNDS);
    }

    #[test]
    fn many_handles_are_all_distinct() {
        let dropped = Arc::new(AtomicUsize::new(0));
        let handles: Vec<_> =
            (0..5000).map(|_| hand_out(Thing(dropped.clone())).unwrap()).collect();
        let mut distinct: Vec<_> = handles.iter().map(|handle| handle.addr()).collect();
        distinct.sort_unstable();
        distinct.dedup();
        assert_eq!(distinct.len(), 5000);
        for handle in handles {
            free::<Thing>(handle).unwrap();
        }
        assert_eq!(dropped.load(Ordering::SeqCst), 5000);
    }
}
