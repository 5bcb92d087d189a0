//! Gives each Tokio runtime, the engine's included, an [`EventLoop`] of its own. A task of the
//! runtime runs the loop's passes, and sends the batched requests once the ready tasks have run.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Weak};

use arc_swap::ArcSwapOption;
use tokio::runtime::{Handle, Id};
use tokio::sync::Notify;
use tokio::task::yield_now;

use crate::base::sync::Mutex;
use crate::process::event_loop::EventLoop;
use crate::process::fork::ProcessLocal;
use crate::process::poller::Watched;

/// The loops of this process, by their runtimes. Only the loop's own task keeps it alive, and that
/// ends with the runtime. A forked child begins with an empty list.
static LOOPS: ArcSwapOption<ProcessLocal<Mutex<Loops>>> = ArcSwapOption::const_empty();

type Loops = HashMap<Id, Weak<EventLoop>>;

fn with_loops<T>(work: impl FnOnce(&mut Loops) -> T) -> Option<T> {
    // No mutex guards `LOOPS`: one that another thread held at a fork would stay locked in the child.
    loop {
        let current = LOOPS.load();
        if let Some(loops) = current.as_ref().and_then(|loops| loops.get()) {
            return Some(work(&mut loops.lock()));
        }
        LOOPS.compare_and_swap(&*current, Some(Arc::new(ProcessLocal::new(Mutex::default()))));
    }
}

/// The current runtime's loop, if it already has one.
pub(crate) fn current_if_exists() -> Option<Arc<EventLoop>> {
    let here = Handle::try_current().ok()?.id();
    with_loops(|loops| loops.get(&here).and_then(Weak::upgrade))?
}

/// The current runtime's loop, created if necessary. `None` outside of a runtime, or if no descriptor
/// is available.
pub(crate) fn here() -> Option<Arc<EventLoop>> {
    let here = Handle::try_current().ok()?.id();
    with_loops(|loops| {
        if let Some(event_loop) = loops.get(&here).and_then(Weak::upgrade) {
            return Some(event_loop);
        }
        let task = LoopTask::new();
        let task = task
            .inspect_err(|error| {
                tracing::debug!("this Tokio runtime has no connection of its own: {error}");
            })
            .ok()?;
        let event_loop = task.event_loop.clone();
        // Removes the entries of runtimes that have ended.
        loops.retain(|_, known| known.strong_count() > 0);
        loops.insert(here, Arc::downgrade(&event_loop));
        tokio::spawn(task.run());
        Some(event_loop)
    })?
}

struct LoopTask {
    /// The first field, so that the runtime stops watching the descriptor before the loop closes
    /// it.
    descriptor: ProcessLocal<Watched>,
    flush_requested: Arc<Notify>,
    event_loop: Arc<EventLoop>,
}

impl LoopTask {
    fn new() -> io::Result<Self> {
        let flush_requested = Arc::new(Notify::new());
        let event_loop = Arc::new(EventLoop::for_current_runtime({
            let flush_requested = flush_requested.clone();
            move || flush_requested.notify_one()
        })?);
        let descriptor = Watched::new(&event_loop)?;
        Ok(Self { descriptor: ProcessLocal::new(descriptor), flush_requested, event_loop })
    }

    async fn run(self) {
        while let Some(descriptor) = self.descriptor.get() {
            tokio::select! {
                wait_for_events = descriptor.wait_for_events() => {
                    if !wait_for_events {
                        return;
                    }
                    self.event_loop.run_pass();
                }
                // Lets the other tasks that are ready run first, as they may have more to send.
                () = self.flush_requested.notified() => yield_now().await,
            }
            if self.event_loop.take_unsent() {
                self.event_loop.flush();
            }
        }
    }
}
