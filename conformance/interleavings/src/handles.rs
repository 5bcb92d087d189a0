//! The C library's handle registry, with threads that create, use and free handles concurrently.

use std::ptr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use loom::sync::atomic;
use loom::thread;

use crate::handle::{self, Kind, Registry};
use crate::{every_interleaving, join};

struct Opaque;

/// A numbered test object that counts drops in a shared counter.
struct Tracked {
    number: usize,
    dropped: Arc<AtomicUsize>,
}

impl Kind for Tracked {
    type Opaque = Opaque;
    const NUMBER: u64 = 15;
    const NAME: &'static str = "thing";

    fn registry() -> &'static Registry<Self> {
        loom::lazy_static! {
            static ref REGISTRY: Registry<Tracked> = Registry::new();
        }
        &REGISTRY
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        self.dropped.fetch_add(1, Ordering::Relaxed);
    }
}

/// A handle as a C program stores it.
type Handle = usize;

/// The state that the threads of one run share.
#[derive(Clone, Default)]
struct Run {
    dropped: Arc<AtomicUsize>,
}

impl Run {
    fn hand_out(&self, number: usize) -> Handle {
        let object = Tracked { number, dropped: self.dropped.clone() };
        match handle::hand_out(object) {
            Ok(handle) => handle.addr(),
            Err(failure) => unreachable!("{failure:?}"),
        }
    }

    fn dropped(&self) -> usize {
        self.dropped.load(Ordering::Relaxed)
    }
}

fn free(handle: Handle) -> bool {
    handle::free::<Tracked>(ptr::without_provenance_mut(handle)).is_ok()
}

/// Returns the number of the handle's object, and checks that it stays the same during use. Returns
/// `None` if the handle is rejected.
fn resolve(handle: Handle) -> Option<usize> {
    let used = handle::find::<Tracked>(ptr::without_provenance_mut(handle)).ok()?;
    let number = used.number;
    thread::yield_now();
    assert_eq!(used.number, number, "it was changed while in use");
    Some(number)
}

/// One thread uses a handle while two free it. Exactly one free succeeds, and the object is dropped
/// once.
pub fn a_handle_is_freed_once_and_dropped_by_its_last_user() {
    every_interleaving(|| {
        let run = Run::default();
        let handle = run.hand_out(1);
        let threads = [(); 2].map(|()| thread::spawn(move || free(handle)));
        assert!(resolve(handle).is_none_or(|number| number == 1));
        let freed = threads.map(join);
        assert_eq!(freed.iter().filter(|&&freed| freed).count(), 1);
        assert_eq!(run.dropped(), 1);
        assert!(resolve(handle).is_none() && !free(handle));
    });
}

/// A slot is reused while threads use its old handle. That handle never resolves to the new object.
pub fn a_stale_handle_never_resolves_to_a_new_object() {
    every_interleaving(|| {
        let run = Run::default();
        let old = run.hand_out(1);
        // Touch the next slot, so that loom first sees its atomic in this thread.
        assert_eq!(resolve(old + 1), None);
        // A program may pass a handle to another thread without any memory ordering.
        let passed = Arc::new(atomic::AtomicUsize::new(0));
        let reusing = thread::spawn({
            let (run, passed) = (run.clone(), passed.clone());
            move || {
                assert!(free(old));
                let new = run.hand_out(2);
                passed.store(new, Ordering::Relaxed);
                new
            }
        });
        let resolving = thread::spawn(move || resolve(old));
        assert!(resolve(old).is_none_or(|number| number == 1));
        let new = passed.load(Ordering::Relaxed);
        assert!(new == 0 || resolve(new).is_none_or(|number| number == 2));
        assert!(join(resolving).is_none_or(|number| number == 1));
        let new = join(reusing);
        assert_ne!(old, new);
        assert_eq!((resolve(old), resolve(new), run.dropped()), (None, Some(2), 1));
        assert!(free(new) && run.dropped() == 2);
    });
}

/// Threads allocate and free slots of one free list, and no slot is allocated twice.
pub fn no_slot_is_allocated_twice() {
    every_interleaving(|| {
        let run = Run::default();
        let vacant = [run.hand_out(1), run.hand_out(2)];
        assert!(vacant.map(free).iter().all(|&freed| freed));
        let other = thread::spawn({
            let run = run.clone();
            move || {
                let (first, second) = (run.hand_out(3), run.hand_out(4));
                assert!(free(first));
                (second, run.hand_out(5))
            }
        });
        let here = run.hand_out(6);
        let (second, third) = join(other);
        assert_eq!([here, second, third].map(resolve), [Some(6), Some(4), Some(5)]);
    });
}

/// Threads run out of slots at the same time, and each allocates a chunk. Only one chunk is kept.
pub fn only_one_new_chunk_of_slots_is_kept() {
    every_interleaving(|| {
        let run = Run::default();
        let full: Vec<Handle> = (0..64).map(|number| run.hand_out(number)).collect();
        // loom must first see an atomic in the parent thread, so touch a handle in the chunk that
        // does not exist yet.
        assert_eq!(resolve(full[0] + 64), None);
        let threads = [1, 2].map(|number| {
            let run = run.clone();
            thread::spawn(move || run.hand_out(number))
        });
        let here = run.hand_out(3);
        let [one, two] = threads.map(join);
        assert_eq!([one, two, here].map(resolve), [Some(1), Some(2), Some(3)]);
    });
}
