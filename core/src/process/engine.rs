//! The engine: one thread and one Tokio runtime per process, started on first use and again after a
//! fork. All background work runs on it, whatever executor the caller uses: signals, waiting,
//! renewal and cleanup.
//!
//! The runtime lasts as long as the process, but has a thread only while it has tasks, of which each
//! client in use is one. An idle thread would keep a process alive after `pthread_exit` in `main`.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::task::{Context, Waker};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use crate::base::error::{Error, ErrorKind, Result};
use crate::process::interrupt::{INTERRUPT_CHECK, Interrupt, interrupted};
use crate::process::oneshot::oneshot;
use crate::process::per_process::PerProcess;
use crate::process::threads::spawn_thread;
use crate::process::{exit, fork, system};

static ENGINE: PerProcess<Engine> = PerProcess::new();

/// The bit of [`Engine::state`] that is set while a thread runs the runtime.
const HAS_THREAD: usize = 1;
/// What each [`EngineHandle`] adds to [`Engine::state`].
const ONE_HANDLE: usize = 2;

#[derive(Debug)]
struct Engine {
    /// Never dropped, as Tokio panics at that inside another runtime. Only the loser of a race to
    /// create the engine would be.
    runtime: &'static Runtime,
    /// No mutex, which `exit` in a signal handler could find locked by its own thread.
    state: AtomicUsize,
    last_handle_dropped: Notify,
}

/// Starts tasks on the engine. The engine keeps its thread while a handle or such a task exists.
#[derive(Debug)]
pub(crate) struct EngineHandle(Arc<Engine>);

impl EngineHandle {
    fn new(engine: Arc<Engine>) -> Self {
        engine.state.fetch_add(ONE_HANDLE, Ordering::AcqRel);
        Self(engine)
    }

    pub(crate) fn spawn<T: Send + 'static>(
        self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.0.runtime.spawn(async move {
            let _handle = self;
            task.await
        })
    }
}

impl Drop for EngineHandle {
    fn drop(&mut self) {
        if self.0.state.fetch_sub(ONE_HANDLE, Ordering::AcqRel) == ONE_HANDLE + HAS_THREAD {
            self.0.last_handle_dropped.notify_one();
        }
    }
}

/// Returns the engine of this process, and starts it if necessary.
pub(crate) fn handle() -> Result<EngineHandle> {
    let failed = |error: io::Error| {
        Error::new(
            ErrorKind::Internal,
            format!("the engine thread could not be started: {error}"),
            "check the process's limits for threads and descriptors",
        )
    };
    fork::watch();
    fork::detect_closed_descriptors();
    let handle = EngineHandle::new(ENGINE.get_or_try(Engine::new).map_err(failed)?);
    if !handle.0.has_thread() {
        handle.0.start_thread().map_err(failed)?;
    }
    Ok(handle)
}

impl Engine {
    fn new() -> io::Result<Self> {
        system::stay_loaded();
        fork::open_sentinel()?;
        let generation = fork::generation();
        // If the program has closed the engine's descriptors, their numbers may belong to other
        // files by now: the engine must never use them again.
        let stop_if_stripped = move || {
            while fork::are_descriptors_closed() || generation != fork::generation() {
                std::thread::park();
            }
        };
        let runtime = Builder::new_current_thread()
            .enable_all()
            // By default, a busy runtime polls its sockets only after 61 passes. If passes are slow,
            // a request would time out although its response has arrived.
            .event_interval(1)
            .on_thread_park(stop_if_stripped)
            .on_thread_unpark(stop_if_stripped)
            .build()?;
        #[cfg(target_os = "linux")]
        drop(runtime.spawn(crate::process::suspend::watch()));
        Ok(Self {
            runtime: Box::leak(Box::new(runtime)),
            state: AtomicUsize::new(0),
            last_handle_dropped: Notify::new(),
        })
    }

    fn has_thread(&self) -> bool {
        self.state.load(Ordering::Acquire) & HAS_THREAD != 0
    }

    /// The bit is set only once the thread exists, so that no other caller relies on a start that
    /// fails. If callers race, the threads of the losers end at once.
    fn start_thread(self: &Arc<Self>) -> io::Result<()> {
        let engine = self.clone();
        let (verdict, has_won) = oneshot();
        spawn_thread("fencelock", move || {
            if has_won.recv() == Ok(true) {
                exit::run_as_engine(|| engine.runtime.block_on(engine.wait_until_unused()));
            }
        })?;
        verdict.send(self.state.fetch_or(HAS_THREAD, Ordering::AcqRel) & HAS_THREAD == 0);
        Ok(())
    }

    /// Waits until no handle is left, and in the same step notes that the thread ends.
    async fn wait_until_unused(&self) {
        while self
            .state
            .compare_exchange(HAS_THREAD, 0, Ordering::AcqRel, Ordering::Acquire)
            .is_err()
        {
            self.last_handle_dropped.notified().await;
        }
    }
}

/// Whether the engine has a thread. Without one, no client of this process is in use.
#[cfg(target_os = "linux")]
pub(super) fn is_running() -> bool {
    ENGINE.get().is_some_and(|engine| engine.has_thread())
}

/// Whether this is the engine's thread.
pub(crate) fn is_here() -> bool {
    let here = Handle::try_current().map(|handle| handle.id());
    here.is_ok_and(|here| ENGINE.get().is_some_and(|engine| engine.runtime.handle().id() == here))
}

/// Starts a task in the background. Without an engine, the task is dropped, and an error logged.
pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    match handle() {
        Ok(engine) => drop(engine.spawn(task)),
        Err(error) => tracing::error!("a background task could not be started: {error}"),
    }
}

/// Like [`spawn`], but polls the task once on this thread first, so that what it sends immediately
/// precedes the caller's next request. The task must not block.
pub(crate) fn begin(task: impl Future<Output = ()> + Send + 'static) {
    let Ok(engine) = handle() else { return spawn(task) };
    let mut task = Box::pin(task);
    // During thread exit, the thread-local variable for a runtime's context is already destroyed.
    let can_begin = !Handle::try_current().is_err_and(|error| error.is_thread_local_destroyed());
    if can_begin {
        let _context = engine.0.runtime.enter();
        if task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
            return;
        }
    }
    drop(engine.spawn(task));
}

/// Runs a future on the engine for a caller on another executor. Dropping the wait aborts the future.
pub(crate) async fn run<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> Result<T> {
    let mut task = AbortOnDrop(handle()?.spawn(future));
    (&mut task.0).await.map_err(|error| aborted(&error))
}

/// Runs a future on the engine, and blocks the calling thread until it is done. The thread must not
/// be inside a runtime. `interrupt` is called about every 50 ms; if it returns true, the future is
/// dropped.
pub(crate) fn block_on_with<T: Send + 'static>(
    future: impl Future<Output = Result<T>> + Send + 'static,
    interrupt: Option<Interrupt<'_>>,
) -> Result<T> {
    match interrupt {
        Some(interrupt) => {
            block_on_unless(future, interrupt)?.unwrap_or_else(|| Err(interrupted()))
        }
        None => block_on(future)?,
    }
}

/// As [`block_on_with`], for a caller that can't be interrupted.
pub(crate) fn block_on<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> Result<T> {
    let (send, receive) = oneshot();
    handle()?.spawn(async move { send.send(future.await) });
    receive.recv().map_err(|error| aborted(&error))
}

/// As [`block_on_with`], but returns `None` if the caller was interrupted.
pub(crate) fn block_on_unless<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
    interrupt: Interrupt<'_>,
) -> Result<Option<T>> {
    let (send, receive) = oneshot();
    let task = handle()?.spawn(async move { send.send(future.await) });
    loop {
        match receive.recv_timeout(INTERRUPT_CHECK) {
            Ok(output) => return Ok(Some(output)),
            Err(RecvTimeoutError::Timeout) if !interrupt() => {}
            Err(RecvTimeoutError::Timeout) => {
                task.abort();
                return Ok(None);
            }
            Err(error @ RecvTimeoutError::Disconnected) => return Err(aborted(&error)),
        }
    }
}

/// The error of a thread that has waited past its time limit for the engine.
pub(crate) fn engine_stalled_error() -> Error {
    Error::new(
        ErrorKind::Unavailable,
        "no response came in time, as fencelock's own thread is blocked",
        "look for a callback (on_lost, logging) that blocks, or for a machine without a free core",
    )
}

/// The error of a task that was aborted, and so has no outcome.
pub(crate) fn aborted(why: &dyn std::fmt::Display) -> Error {
    Error::new(
        ErrorKind::Internal,
        format!("the engine aborted an operation: {why}"),
        "report this as a bug of fencelock",
    )
}

/// A task that ends when this is dropped.
#[derive(Debug)]
pub(super) struct AbortOnDrop<T>(pub(super) JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::future::poll_fn;
    use std::io::Write;
    use std::os::unix::net::UnixStream;
    use std::task::Poll;

    #[tokio::test]
    async fn a_task_that_never_sleeps_sees_new_bytes_in_its_next_pass() {
        let (socket, mut peer) = UnixStream::pair().unwrap();
        socket.set_nonblocking(true).unwrap();
        let task = super::handle().unwrap().spawn(async move {
            let (socket, mut passes) = (tokio::net::UnixStream::from_std(socket).unwrap(), 0);
            peer.write_all(b"x").unwrap();
            poll_fn(|cx| {
                passes += 1;
                cx.waker().wake_by_ref();
                if socket.poll_read_ready(cx).is_ready() {
                    Poll::Ready(passes)
                } else {
                    Poll::Pending
                }
            })
            .await
        });
        assert_eq!(task.await.unwrap(), 2);
    }
}
