//! Closes the clients as late in the exit as Linux allows, and decides whether that releases the
//! leases that the program still holds.
//!
//! `exit` runs the exit handlers and C++ destructors, then the destructors of the libraries, and
//! then flushes stdio. Ours is one of those libraries. glibc also runs a handler that is registered
//! by then, after the last library. If that handler finds no other thread and no child process, and
//! flushes stdio itself, no write of the program can follow.

#![expect(unsafe_code, reason = "destructors, exit handlers and stdio have no safe interface")]

use std::sync::Arc;

use rustix::thread::{Pid, gettid};

use super::per_process::PerProcess;
use super::{engine, exit};
use crate::base::sync::Mutex;

/// The low number puts it behind the program's own destructors, if we are linked into the program.
#[used]
#[unsafe(link_section = ".fini_array.00099")]
static DESTRUCTOR: extern "C" fn() = run_destructor;

static OWN_THREADS: PerProcess<Mutex<Vec<Pid>>> = PerProcess::new();

/// Makes the linker take the destructor from a static library.
pub(super) fn link() {
    std::hint::black_box(&raw const DESTRUCTOR);
}

/// Lists the calling thread as one that runs no code of the program, until it is dropped.
pub(super) struct OwnThread(Arc<Mutex<Vec<Pid>>>);

impl OwnThread {
    pub(super) fn list() -> Self {
        let threads = OWN_THREADS.get_or_init(Mutex::default);
        threads.lock().push(gettid());
        Self(threads)
    }
}

impl Drop for OwnThread {
    fn drop(&mut self) {
        let own = gettid();
        self.0.lock().retain(|thread| *thread != own);
    }
}

extern "C" fn run_destructor() {
    // Without a running engine, no client has work, and this library may be about to be unloaded.
    if !engine::is_running() {
        return;
    }
    #[cfg(target_env = "gnu")]
    if glibc::close_after_all_libraries() {
        return;
    }
    exit::close_at_end();
}

#[cfg(target_env = "gnu")]
mod glibc {
    use std::ffi::{c_int, c_void};
    use std::panic::catch_unwind;
    use std::path::Path;
    use std::ptr::null_mut;
    use std::time::{Duration, Instant};
    use std::{fs, io, thread};

    use rustix::thread::gettid;

    use super::OWN_THREADS;
    use crate::process::exit::{self, HeldLeases};
    use crate::process::system::{process_has_children, without_cancellation};

    /// The kernel's flag for a thread that has ended, and is still listed for a moment.
    const PF_EXITING: u64 = 0x4;
    /// The kernel's flag for a worker of `io_uring`. libuv gets one now and then, which idles for 5 s.
    const PF_IO_WORKER: u64 = 0x10;
    /// The function in which such a worker sleeps between requests. It can also sleep within one.
    const IDLE_IO_WORKER: &[u8] = b"io_wq_worker";
    /// How long the exit waits for such a worker to finish its request.
    const IO_WORKER_TIMEOUT: Duration = Duration::from_millis(100);
    /// The one thread that Node doesn't stop at its exit. It only waits for the debugger's signal.
    const NODE_INSPECTOR: &str = "(SignalInspector";

    /// What the other threads may still write. The later variants outweigh the earlier ones.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    enum Writes {
        Nothing,
        /// The request that a worker of `io_uring` may be running.
        OneRequest,
        Anything,
    }

    unsafe extern "C" {
        fn __cxa_atexit(
            handler: extern "C" fn(*mut c_void),
            argument: *mut c_void,
            library: *mut c_void,
        ) -> c_int;
    }

    /// Registers the last exit handler. Returns false on failure.
    pub(super) fn close_after_all_libraries() -> bool {
        // `atexit` would name our library, whose own destructors would then run the handler.
        // SAFETY: the handler is a plain function, and the engine's thread keeps its library loaded.
        unsafe { __cxa_atexit(close_last, null_mut(), null_mut()) == 0 }
    }

    extern "C" fn close_last(_: *mut c_void) {
        without_cancellation(|| {
            let is_alone = || !process_has_children() && wait_until_no_thread_writes();
            if catch_unwind(is_alone).unwrap_or(false) {
                // SAFETY: NULL stands for all streams, and no other thread can have locked one.
                unsafe { libc::fflush(null_mut()) };
                exit::close_clients(HeldLeases::Release);
            } else {
                exit::close_at_end();
            }
        });
    }

    /// Returns false if a thread besides this one may still write data of the program.
    fn wait_until_no_thread_writes() -> bool {
        let began = Instant::now();
        loop {
            match writes_of_other_threads() {
                // The kernel has no event for a worker that becomes idle.
                Ok(Writes::OneRequest) if began.elapsed() < IO_WORKER_TIMEOUT => {
                    thread::sleep(Duration::from_millis(1));
                }
                writes => return matches!(writes, Ok(Writes::Nothing)),
            }
        }
    }

    fn writes_of_other_threads() -> io::Result<Writes> {
        let mut writes = Writes::Nothing;
        let mut own = OWN_THREADS.get().map_or_default(|threads| threads.lock().clone());
        own.push(gettid());
        for thread in fs::read_dir("/proc/self/task")? {
            let thread = thread?;
            let id = thread.file_name().to_str().and_then(|id| id.parse().ok());
            if own.iter().any(|own| Some(own.as_raw_nonzero()) == id) {
                continue;
            }
            match writes_of(&thread.path()) {
                Ok(of_thread) => writes = writes.max(of_thread),
                // The thread has ended since it was listed.
                Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESRCH)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(writes)
    }

    /// Reads a thread's folder. Its `stat` has its id, its name in parentheses, six other fields,
    /// and its flags.
    fn writes_of(thread: &Path) -> io::Result<Writes> {
        let stat = String::from_utf8_lossy_owned(fs::read(thread.join("stat"))?);
        let Some((name, fields)) = stat.rsplit_once(") ") else { return Ok(Writes::Anything) };
        let flags = fields.split(' ').nth(6).and_then(|flags| flags.parse::<u64>().ok());
        let has = |flag| flags.is_some_and(|flags| flags & flag != 0);
        Ok(if has(PF_EXITING) || name.ends_with(NODE_INSPECTOR) {
            Writes::Nothing
        } else if !has(PF_IO_WORKER) {
            Writes::Anything
        } else if fs::read(thread.join("wchan")).is_ok_and(|place| place == IDLE_IO_WORKER) {
            Writes::Nothing
        } else {
            Writes::OneRequest
        })
    }
}
