//! Detects forks. A forked child shares the parent's sockets. It has a copy of the parent's memory,
//! with mutexes in whatever state other threads had left them, but none of those threads. So the
//! child never locks, drops or writes to anything that the parent created ([`ProcessLocal`]); it
//! closes the descriptors that it has inherited ([`Inherited`]), and its clients reconnect.
//!
//! The *generation* of a process counts the forks that it descends from. Everything that a fork
//! invalidates records the generation in which it was created.

#![expect(unsafe_code, reason = "pthread_atfork, close and fstat in its child handler, and mmap")]

use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU64, Ordering};

use super::system::without_cancellation;

static GENERATION: AtomicU64 = AtomicU64::new(1);
/// Points to a non-zero number in a page that the kernel zeroes in a child. This detects forks that
/// run no handlers, such as glibc's `_Fork`. Null if the system has no such pages.
static WIPE_ON_FORK_FLAG: AtomicPtr<AtomicU64> = AtomicPtr::new(std::ptr::null_mut());
static IS_WATCHING_FORKS: AtomicBool = AtomicBool::new(false);

/// The descriptors that a child must close, as (inode, descriptor); inode 0 marks a free entry. The
/// inode reveals whether the number was reused after the program closed every descriptor, as
/// daemons do. Descriptors that don't fit in this table stay open in a child.
static INHERITED: [(AtomicU64, AtomicU64); 1024] =
    [const { (AtomicU64::new(0), AtomicU64::new(0)) }; 1024];

/// A descriptor that is only kept open as a canary: if it is closed, the program has closed every
/// descriptor, including the engine's, as daemons do. Its number is in the upper 24 bits, and its
/// inode in the rest; 0 if there is none.
static SENTINEL: AtomicU64 = AtomicU64::new(0);
const INODE_BITS: u32 = 40;

/// Opens the sentinel descriptor, unless it is open. It reveals when the program closes all
/// descriptors.
pub(crate) fn open_sentinel() -> std::io::Result<()> {
    let (pipe, _) = std::io::pipe()?;
    let number = u64::try_from(pipe.as_raw_fd()).unwrap_or(0);
    let sentinel = (number << INODE_BITS) | (inode_of(pipe.as_raw_fd()) % (1 << INODE_BITS));
    if SENTINEL.compare_exchange(0, sentinel, Ordering::AcqRel, Ordering::Acquire).is_ok() {
        // The sentinel stays open for as long as the process lives.
        std::mem::forget(pipe);
    }
    Ok(())
}

/// The sentinel's descriptor, if it is open.
fn sentinel_fd(sentinel: u64) -> Option<RawFd> {
    let fd = RawFd::try_from(sentinel >> INODE_BITS).ok()?;
    let inode = sentinel % (1 << INODE_BITS);
    (inode_of(fd) % (1 << INODE_BITS) == inode).then_some(fd)
}

/// The clock of [`tick`].
#[cfg(any(target_os = "linux", target_os = "android"))]
const COARSE_CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC_COARSE;
#[cfg(target_vendor = "apple")]
const COARSE_CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC_RAW_APPROX;
#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
const COARSE_CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;

/// Reads a clock that is cheap and advances every few ms.
fn tick() -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is valid for writes.
    unsafe { libc::clock_gettime(COARSE_CLOCK, &raw mut time) };
    // The types of these fields differ between systems.
    let (seconds, nanos) = (u64::try_from(time.tv_sec), u64::try_from(time.tv_nsec));
    seconds.unwrap_or(0) * 1_000_000_000 + nanos.unwrap_or(0)
}

/// Whether the program has closed every descriptor, and [`detect_closed_descriptors`] has not handled that
/// yet. A task calls this after a sleep, before it uses a descriptor.
pub(crate) fn are_descriptors_closed() -> bool {
    let sentinel = SENTINEL.load(Ordering::Acquire);
    sentinel != 0 && sentinel_fd(sentinel).is_none()
}

/// If the program has closed every descriptor, begins a new generation, as after a fork: the
/// numbers of our old descriptors may belong to other files by now, so nothing that has them may be
/// used.
///
/// This has limits. A thread that is waiting for a lock at that moment is not woken. A call that is
/// in progress, or that starts within the next few ms, may miss the change: the engine may then
/// write to a file that has reused one of its descriptor numbers.
pub(crate) fn detect_closed_descriptors() {
    // The check takes a system call, and every lock operation passes here, so check once per tick.
    static LAST: AtomicU64 = AtomicU64::new(0);
    let now = tick();
    // A load is cheaper than a swap.
    if LAST.load(Ordering::Relaxed) == now || LAST.swap(now, Ordering::Relaxed) == now {
        return;
    }
    let generation = GENERATION.load(Ordering::Acquire);
    let sentinel = SENTINEL.load(Ordering::Acquire);
    if sentinel != 0
        && sentinel_fd(sentinel).is_none()
        && GENERATION
            .compare_exchange(generation, generation + 1, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    {
        // The old engine's thread checks the sentinel first, then the generation, so at any moment
        // one of the two stops it.
        let _ = SENTINEL.compare_exchange(sentinel, 0, Ordering::AcqRel, Ordering::Acquire);
        for (inode, _) in &INHERITED {
            inode.store(0, Ordering::Relaxed);
        }
        tracing::warn!("all descriptors were closed: leases are lost, and clients reconnect");
    }
}

/// The generation of this process, which changes in a forked child. Anything that a binding created
/// in another generation belongs to the parent: the child must neither lock nor drop it.
///
/// Forks are detected once the first [`Client`](crate::Client) has been created.
pub fn generation() -> u64 {
    if wipe_on_fork_flag()
        .is_some_and(|wipe_on_fork_flag| wipe_on_fork_flag.load(Ordering::Relaxed) == 0)
    {
        after_fork_in_child();
    }
    GENERATION.load(Ordering::Relaxed)
}

fn wipe_on_fork_flag() -> Option<&'static AtomicU64> {
    // SAFETY: it is null, or points to a page that stays for as long as the process lives.
    unsafe { WIPE_ON_FORK_FLAG.load(Ordering::Acquire).as_ref() }
}

/// Makes the page of [`WIPE_ON_FORK_FLAG`], if the system can clear it in a child (Linux 4.14 and later).
#[cfg(target_os = "linux")]
fn map_wipe_on_fork_flag() {
    const LENGTH: usize = size_of::<AtomicU64>();
    let (access, kind) =
        (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
    // SAFETY: a new mapping at an address of the kernel's choice, of which nobody else knows; it is
    // aligned to a page.
    unsafe {
        let page = libc::mmap(std::ptr::null_mut(), LENGTH, access, kind, -1, 0);
        if page == libc::MAP_FAILED {
            return;
        }
        if libc::madvise(page, LENGTH, libc::MADV_WIPEONFORK) != 0 {
            libc::munmap(page, LENGTH);
            return;
        }
        let page = page.cast::<AtomicU64>();
        (*page).store(1, Ordering::Relaxed);
        // If two threads race, the loser's page is leaked.
        let _ = WIPE_ON_FORK_FLAG.compare_exchange(
            std::ptr::null_mut(),
            page,
            Ordering::AcqRel,
            Ordering::Acquire,
        );
    }
}

#[cfg(not(target_os = "linux"))]
fn map_wipe_on_fork_flag() {}

/// Starts detecting forks. Call this before creating anything that a child must not touch.
pub(crate) fn watch() {
    // We use no `Once`: a fork in the middle would leave it locked in the child. If two threads
    // register the handler, a fork counts twice, which does no harm.
    if IS_WATCHING_FORKS.load(Ordering::Acquire) {
        return;
    }
    map_wipe_on_fork_flag();
    // SAFETY: the handler is a plain function that lives as long as the process, and does only
    // what is safe in a child of a threaded process: atomics, fstat and close.
    let failed = unsafe { libc::pthread_atfork(None, None, Some(after_fork_in_child)) };
    if failed == 0 {
        IS_WATCHING_FORKS.store(true, Ordering::Release);
    } else {
        tracing::error!("fencelock can't notice forks (pthread_atfork: {failed})");
    }
}

extern "C" fn after_fork_in_child() {
    // The child inherits a pending cancellation, and `close` is a cancellation point.
    without_cancellation(begin_generation);
}

fn begin_generation() {
    if let Some(wipe_on_fork_flag) = wipe_on_fork_flag() {
        wipe_on_fork_flag.store(1, Ordering::Relaxed);
    }
    GENERATION.fetch_add(1, Ordering::Relaxed);
    let sentinel = SENTINEL.swap(0, Ordering::Relaxed);
    if let Some(fd) = sentinel_fd(sentinel).filter(|_| sentinel != 0) {
        // SAFETY: the descriptor is our sentinel (same inode), which no other code uses.
        unsafe { libc::close(fd) };
    }
    for (inode, fd) in &INHERITED {
        let inode = inode.swap(0, Ordering::Relaxed);
        let fd = RawFd::try_from(fd.load(Ordering::Relaxed)).unwrap_or(-1);
        if inode != 0 && inode_of(fd) == inode {
            // SAFETY: the descriptor is one of ours (same inode), and its owner, made in an
            // older generation, never uses or closes it again.
            unsafe { libc::close(fd) };
        }
    }
}

/// The inode behind a descriptor, 0 if there is none.
fn inode_of(fd: RawFd) -> u64 {
    let mut stat = std::mem::MaybeUninit::<libc::stat>::uninit();
    // SAFETY: the pointer is valid for writes, and read only when fstat says that it wrote.
    unsafe { if libc::fstat(fd, stat.as_mut_ptr()) == 0 { stat.assume_init().st_ino } else { 0 } }
}

/// Keeps a descriptor on the list of those that a child closes, until dropped.
#[derive(Debug)]
pub(crate) struct Inherited {
    place: Option<usize>,
    generation: u64,
}

impl Inherited {
    pub(crate) fn register(fd: RawFd) -> Self {
        let inode = inode_of(fd);
        let place = INHERITED.iter().position(|(taken, number)| {
            // Reserve the entry with a value that is no inode, until the descriptor's number has been
            // stored.
            let ours =
                taken.compare_exchange(0, u64::MAX, Ordering::Relaxed, Ordering::Relaxed).is_ok();
            if ours {
                number.store(u64::try_from(fd).unwrap_or(0), Ordering::Relaxed);
                taken.store(inode, Ordering::Release);
            }
            ours
        });
        Self { place, generation: generation() }
    }
}

impl Drop for Inherited {
    fn drop(&mut self) {
        if let Some(place) = self.place
            && self.generation == generation()
        {
            INHERITED[place].0.store(0, Ordering::Relaxed);
        }
    }
}

/// A value that belongs to the process that made it. A forked child can't reach it, and does not
/// drop it.
#[derive(Debug)]
pub(crate) struct ProcessLocal<T> {
    value: Option<T>,
    generation: u64,
}

impl<T> ProcessLocal<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: Some(value), generation: generation() }
    }

    /// The contents, unless the process forked since.
    pub(crate) fn get(&self) -> Option<&T> {
        self.value.as_ref().filter(|_| self.generation == generation())
    }

    /// Mutable access to the contents, unless the process has forked since.
    pub(crate) fn get_mut(&mut self) -> Option<&mut T> {
        self.value.as_mut().filter(|_| self.generation == generation())
    }
}

impl<T: Clone> Clone for ProcessLocal<T> {
    fn clone(&self) -> Self {
        Self { value: self.get().cloned(), generation: self.generation }
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        if self.generation != generation() {
            std::mem::forget(self.value.take());
        }
    }
}
