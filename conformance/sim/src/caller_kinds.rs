//! Decides whether each caller of a process is a thread, or a task on an event loop.

use fencelock::portable::{CallerKind, Client, Moment};

use crate::rng::Rng;

/// The kinds of a process's callers, which they get in turn.
#[derive(Debug)]
pub(crate) struct CallerKinds {
    kinds: Vec<CallerKind>,
    /// Whether each task has an event loop of its own, which may end between two calls, as in a
    /// program that calls `asyncio.run` for each job.
    ends_loops: bool,
    rng: Rng,
}

impl CallerKinds {
    /// Callers without lanes, as in WebAssembly.
    pub(crate) fn hosted() -> Self {
        Self { kinds: vec![CallerKind::Hosted], ends_loops: false, rng: Rng::new(0, 0) }
    }

    /// A random mix of the callers of a native program.
    pub(crate) fn native(mut rng: Rng) -> Self {
        use CallerKind::{BriefThread, Loop, Thread};
        let mixes: [&[CallerKind]; 6] = [
            &[Thread],
            &[Thread],
            &[BriefThread],
            &[Loop(0)],
            &[Thread, Loop(0)],
            &[Loop(0), Loop(1), BriefThread],
        ];
        Self { kinds: rng.pick(&mixes).to_vec(), ends_loops: rng.one_in(4), rng }
    }

    /// The kind of the caller with this index.
    pub(crate) fn of(&self, caller: usize) -> CallerKind {
        match self.kinds[caller % self.kinds.len()] {
            CallerKind::Loop(_) if self.ends_loops => {
                CallerKind::Loop(u32::try_from(caller).unwrap_or(u32::MAX))
            }
            kind => kind,
        }
    }

    /// May end the event loop of a caller that has no call in progress. A withdrawal or a release
    /// that it did not wait for can still be on the loop's lane.
    pub(crate) fn between_calls(&mut self, caller: usize, client: &mut Client, now: Moment) {
        if let CallerKind::Loop(event_loop) = self.of(caller)
            && self.ends_loops
            && self.rng.one_in(3)
        {
            client.end_loop(event_loop, now);
        }
    }
}
