//! Schedules the faults, in rounds that have every kind once in random order. Sometimes two run at
//! a time, and some pauses between them are long enough to see the locks recover.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::proxy::Proxy;
use fencelock_conformance::stage::Stage;

use crate::kind::FaultKind;
use crate::log::Log;
use crate::seat::{RESPONSE_TIMEOUT, Seat};
use crate::worker::LONGEST_TTL;

/// Everything that faults can act on.
#[derive(Debug)]
pub struct Injector<'a> {
    /// The server or file.
    pub stage: &'a Stage,
    /// The proxy through which half of the drivers reach the server.
    pub proxy: Option<&'a Proxy>,
    /// The seats of all drivers.
    pub seats: &'a [Seat],
    /// The locks' names.
    pub locks: &'a [String],
    /// The log in which faults are recorded.
    pub log: &'a Log,
    clock: Mutex<Clock>,
    last: AtomicU64,
}

/// The server's clock, as the nemesis has set it.
#[derive(Debug)]
pub(crate) struct Clock {
    /// The offset from the real time, in ms.
    pub(crate) ahead: i64,
    /// When the clock regains the time that it had before it was set back. Fencing tokens are not
    /// designed to survive a loss of the last fence before then.
    pub(crate) catches_up_at: Instant,
    /// When the server last lost its fences. The clock must not be set back to before that time.
    pub(crate) fences_lost_at: Option<Instant>,
}

impl<'a> Injector<'a> {
    /// Creates the injector, with the server's clock at the real time.
    pub fn new(
        stage: &'a Stage,
        proxy: Option<&'a Proxy>,
        seats: &'a [Seat],
        locks: &'a [String],
        log: &'a Log,
    ) -> Self {
        let clock =
            Mutex::new(Clock { ahead: 0, catches_up_at: Instant::now(), fences_lost_at: None });
        Self { stage, proxy, seats, locks, log, clock, last: AtomicU64::new(0) }
    }

    pub(crate) fn clock(&self) -> MutexGuard<'_, Clock> {
        self.clock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn next_fault_id(&self) -> u64 {
        self.last.fetch_add(1, Ordering::Relaxed)
    }

    fn allows(&self, kind: FaultKind) -> bool {
        let (clock, now) = (self.clock(), Instant::now());
        match kind {
            FaultKind::ClockBack => {
                let longest = Duration::from_millis(LONGEST_STEP_BACK);
                clock.fences_lost_at.is_none_or(|lost_at| lost_at + longest < now)
            }
            kind => !kind.forgets_fences() || clock.catches_up_at < now,
        }
    }
}

/// The largest backward step of the server's clock, in ms.
pub(crate) const LONGEST_STEP_BACK: u64 = 4_000;

/// How long the default recovery pause lasts on Redis, in ms, with the time that holders add.
pub(crate) const SHORT_PAUSE: u64 = 1_400;
/// How long that pause can last on a server that has lost the pause's memo, in ms.
pub(crate) const LONGEST_PAUSE: u64 = 10_000;

/// How much longer a lock may take to recover after a fault of this kind, in ns.
pub(crate) const fn extra_recovery_time(kind: FaultKind) -> u64 {
    let ms = match kind {
        // A dead waiter's last heartbeat now looks recent, so the server waits longer for it.
        FaultKind::ClockBack => 4_000,
        FaultKind::ClientStop
        | FaultKind::ClientStopLong
        | FaultKind::ClientKill
        | FaultKind::ClientBlock
        | FaultKind::ClientFork
        | FaultKind::Delete
        | FaultKind::ScriptFlush
        | FaultKind::ClockForward
        | FaultKind::Locked
        | FaultKind::ReadStore
        | FaultKind::DiskFull => 0,
        // The other servers must notice the partition, elect a leader and restart the session
        // timeouts.
        FaultKind::Partition => 4_000 + RESPONSE_TIMEOUT,
        // After a crash, the server grants nothing for the longest TTL.
        FaultKind::Crash | FaultKind::CrashInPlace | FaultKind::Promotion => {
            LONGEST_TTL + RESPONSE_TIMEOUT
        }
        // A request may have been lost, and must time out.
        _ => RESPONSE_TIMEOUT,
    };
    ms * 1_000_000
}

/// Which faults a run injects, and how often.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The kinds of faults.
    pub kinds: Vec<FaultKind>,
    /// The ranges of the pauses between faults, in ms: the usual one, and the long one.
    pub pauses: [std::ops::RangeInclusive<u64>; 2],
    /// Whether the run continues until every kind has had an effect, or has used up its tries.
    pub requires_every_kind: bool,
}

impl Plan {
    /// Returns a plan with every fault that the backend supports, one every few seconds.
    pub fn all(backend: Backend) -> Self {
        let kinds =
            FaultKind::ALL.into_iter().filter(|kind| kind.is_supported_on(backend)).collect();
        Self { kinds, pauses: [300..=2500, 5000..=8000], requires_every_kind: false }
    }
}

const fn targets_client(kind: FaultKind) -> bool {
    matches!(
        kind,
        FaultKind::ClientStop
            | FaultKind::ClientStopLong
            | FaultKind::ClientKill
            | FaultKind::ClientBlock
            | FaultKind::ClientFork
            | FaultKind::DiskFull
            | FaultKind::ReadStore
    )
}

/// How often a kind is tried without effect, as when messages are to be dropped but none are sent.
const TRIES: usize = 8;

/// Injects faults until `stop` is set and no kind is still due.
pub fn run(injector: &Injector<'_>, plan: &Plan, mut rng: Rng, stop: &AtomicBool) {
    let mut deck = Vec::new();
    let mut due = if plan.requires_every_kind { plan.kinds.repeat(TRIES) } else { Vec::new() };
    while !stop.load(Ordering::Relaxed) || !due.is_empty() {
        if deck.is_empty() {
            deck.clone_from(&plan.kinds);
            if stop.load(Ordering::Relaxed) {
                deck.retain(|kind| due.contains(kind));
            }
            rng.shuffle(&mut deck);
        }
        let Some(kind) = deck.pop() else { return };
        if !injector.allows(kind) {
            // Try this kind again later.
            deck.insert(0, kind);
            thread::sleep(Duration::from_millis(200));
            continue;
        }
        let other = |second: &FaultKind| targets_client(*second) != targets_client(kind);
        let second = deck.iter().position(other).filter(|_| rng.u32(..100) < 25);
        let second = second.filter(|&index| injector.allows(deck[index]));
        let second = second.map(|index| deck.remove(index));
        let mut of_second = rng.fork();
        let results = thread::scope(|both| {
            let other =
                second.map(|kind| both.spawn(move || injector.inject(kind, &mut of_second)));
            let had_effect = injector.inject(kind, &mut rng);
            [Some((kind, had_effect)), second.zip(other.map(|other| other.join().unwrap_or(false)))]
        });
        for (kind, had_effect) in results.into_iter().flatten() {
            let first = due.iter().position(|due| *due == kind);
            match first {
                Some(_) if had_effect => due.retain(|due| *due != kind),
                Some(first) => drop(due.swap_remove(first)),
                None => {}
            }
        }
        let pause = &plan.pauses[usize::from(rng.u32(..100) < 25)];
        let until = Instant::now() + Duration::from_millis(rng.u64(pause.clone()));
        // Pause even after the run's time is up, so that the faults still due hit working clients.
        let is_over = |due: &[FaultKind]| stop.load(Ordering::Relaxed) && due.is_empty();
        while Instant::now() < until && !is_over(&due) {
            thread::sleep(Duration::from_millis(20));
        }
    }
}
