//! What the program does in a pile-up, and when.

use std::time::Duration;

use fencelock::portable::CallerKind;

use super::throttle::name_of;
use crate::deployment::{Deployment, Handover};
use crate::ms;
use crate::plan::{Feature, Plan};
use crate::rng::Rng;

/// When the servers become twenty times slower, and the overload comes.
pub(super) const SLOW_AT: Duration = ms(8_000);
/// How many seconds of the servers' time one request of each caller takes in all. That is more than
/// the response timeout, and than a short lease's TTL.
const OVERLOAD_SECONDS: u32 = 7;
/// How long a call may take that has to pass a backlog.
pub(super) const PROMPT: Duration = ms(3_000);

/// What the callers of a pile-up do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overload {
    /// Each tries a free lock, with a timeout.
    Tries,
    /// Each waits for a lock of its own, and the connections break.
    Waiters,
    /// All wait for one lock.
    Queue,
    /// Each waits, and gives up: at once, or after the connections have broken.
    Leavers,
    /// Each has a long lease, and the connections break.
    Holders,
    /// Each tries a lock on a node of a cluster that is silent.
    AtSilentNode,
    /// All take a free lock at once, on a fast and distant server, with a timeout of three round trips.
    Burst,
    /// Thousands take a free lock, and the server turns slow while the window grows.
    Surge,
    /// As `Surge`, on a server that has refused the client's spare connection before. No seed
    /// chooses it.
    AtFullServer,
    /// Calls with a timeout keep coming faster than the server can serve them.
    Stream,
}

/// What must become of an acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wish {
    /// It gets its lease, and keeps it until a [`Step::Release`].
    Hold { is_shared: bool },
    /// It waits without a limit, and gets the lock in the queue's order.
    Wait,
    /// It gets the free lock within this time, or an error that names the backlog.
    Try(Duration),
    /// It gets the free lock promptly.
    Probe,
    /// It gets the free lock within this timeout.
    Within(Duration),
    /// It has no timeout, and gets the lock within this time although newer calls go first.
    Patient(Duration),
    /// It may fail, by this timeout or by a [`Step::Cancel`]. It may take a `second` lock with the first.
    Impatient { timeout: Option<Duration>, second: Option<u32> },
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Acquire {
        lock: u32,
        ttl: Duration,
        wish: Wish,
    },
    /// The other client takes a lock.
    Block(u32),
    Unblock(u32),
    Release(u32),
    GiveUp(u32),
    /// A timer of the program ends the call for this lock, if that still runs.
    Cancel(u32),
    /// The servers must have no waiter for this lock.
    ExpectNoWaiter(u32),
    SlowDown,
    BreakConnections,
    /// The servers accept no further connection.
    RefuseConnections,
    StallFirstNode(Duration),
}

/// All that a seed chooses for a pile-up.
#[derive(Debug)]
pub(super) struct Script {
    pub(super) overload: Overload,
    /// About how many of the client's requests a node serves in a second.
    pub(super) rate: u32,
    pub(super) time_per_name: Duration,
    /// How many times faster the servers are until [`Step::SlowDown`].
    pub(super) speed_up: u32,
    /// What the distance adds to each round trip.
    pub(super) round_trip: Duration,
    pub(super) caller: CallerKind,
    /// A fixed size for the client's windows.
    pub(super) window: Option<usize>,
    /// The steps with their times, the last one first.
    pub(super) steps: Vec<(Duration, Step)>,
}

impl Overload {
    pub(crate) fn of(plan: &Plan) -> Self {
        use Overload::{AtSilentNode, Holders, Leavers, Queue, Tries, Waiters};
        let mut rng = Rng::new(plan.seed, 22);
        if !matches!(plan.backend.name, "zookeeper" | "kubernetes") && rng.one_in(3) {
            return rng.pick(&[Self::Burst, Self::Surge, Self::Stream, Self::Stream]);
        }
        let all = [Tries, Waiters, Queue, Leavers, Holders, AtSilentNode];
        Rng::new(plan.seed, 20).pick(&all[..5 + usize::from(plan.backend.name == "cluster")])
    }
}

impl Script {
    pub(super) fn new(plan: &Plan, overload: Overload, servers: &dyn Deployment) -> Self {
        let mut rng = Rng::new(plan.seed, 21);
        // Replicas get 1 s for a new lease, which waits for the window in flight and then for its own.
        let least = if servers.profile().waits_for_replicas { 150 } else { 0 };
        let rate = rng.pick(&[50, 50, 100, 150]).max(least);
        let names_per_request = match plan.backend.name {
            "postgres" | "pooler" => 1,
            _ if overload == Overload::Leavers => 7,
            "cluster" | "proxy" if overload == Overload::Burst => 6,
            _ => 4,
        };
        let callers = [CallerKind::Hosted, CallerKind::Loop(1), CallerKind::Thread];
        let mut script = Self {
            overload,
            rate,
            time_per_name: ms(1_000) / (rate * names_per_request),
            speed_up: 20,
            round_trip: Duration::ZERO,
            // Threads have no order among each other.
            caller: rng.pick(
                &callers
                    [..if matches!(overload, Overload::Queue | Overload::Stream) { 2 } else { 3 }],
            ),
            window: rng.pick(&[None, None, Some(8)]),
            steps: vec![(SLOW_AT, Step::SlowDown)],
        };
        let on_shard = |shard, first: u32| {
            let is_there = move |lock: &u32| {
                servers.shard_of_lock(&name_of(*lock)).is_none_or(|its| its == shard)
            };
            (first..).filter(is_there)
        };
        let callers = on_shard(0, 1_000);
        let others = on_shard(usize::from(overload == Overload::AtSilentNode), 0);
        let others: Vec<_> = others.take(15).collect();
        if overload == Overload::AtFullServer {
            script.add_surge_at_full_server(callers, &others);
        } else if matches!(overload, Overload::Burst | Overload::Surge | Overload::Stream) {
            script.add_traffic(plan, callers, &others, servers, &mut rng);
        } else {
            let callers: Vec<_> = callers.take((rate * OVERLOAD_SECONDS) as usize).collect();
            let busy_at = script.add_overload(&callers, servers, &mut rng);
            script.add_bystanders(&others, busy_at, servers, &mut rng);
        }
        script.steps.sort_by_key(|(at, _)| *at);
        script.steps.reverse();
        script
    }

    fn add(&mut self, at: Duration, locks: &[u32], step: impl Fn(u32) -> Step) {
        self.steps.extend(locks.iter().map(|&lock| (at, step(lock))));
    }

    pub(super) fn acquire(&mut self, at: Duration, locks: &[u32], ttl_ms: u64, wish: Wish) {
        self.add(at, locks, |lock| Step::Acquire { lock, ttl: ms(ttl_ms), wish });
    }

    /// Adds the overload's steps, and returns when its longest backlog begins.
    fn add_overload(&mut self, locks: &[u32], servers: &dyn Deployment, rng: &mut Rng) -> Duration {
        let after = |seconds: u64| SLOW_AT + Duration::from_secs(seconds);
        match self.overload {
            Overload::Tries | Overload::AtSilentNode => {
                if self.overload == Overload::AtSilentNode {
                    self.steps.push((SLOW_AT, Step::StallFirstNode(ms(8_000))));
                }
                self.acquire(SLOW_AT, locks, 30_000, Wish::Try(ms(rng.pick(&[1_000, 5_000]))));
            }
            Overload::Waiters => {
                self.add(ms(500), locks, Step::Block);
                self.acquire(SLOW_AT, locks, 30_000, Wish::Wait);
                self.steps.push((after(rng.number(8..14)), Step::BreakConnections));
                self.add(after(20), locks, Step::Unblock);
            }
            Overload::Queue => {
                // On the other backends, each hand-over takes a poll, or reads the whole queue.
                let is_pushed = servers.profile().handover == Handover::Message;
                let (lock, count) = (&locks[..1], if is_pushed { locks.len() } else { 30 });
                self.add(ms(500), lock, Step::Block);
                self.acquire(SLOW_AT, &lock.repeat(count), 30_000, Wish::Wait);
                // These come while the backlog is worked off, and just as it ends.
                for tenths in (0..if is_pushed { 150 } else { 5 }).step_by(2) {
                    self.acquire(SLOW_AT + ms(100 * tenths), lock, 30_000, Wish::Wait);
                }
                self.add(after(20), lock, Step::Unblock);
            }
            Overload::Leavers => {
                let (at_once, later) = locks.split_at(locks.len() / 4);
                self.add(ms(500), locks, Step::Block);
                self.acquire(ms(5_000), later, 30_000, Wish::Wait);
                self.acquire(SLOW_AT, at_once, 30_000, Wish::Wait);
                self.add(SLOW_AT + ms(1), at_once, Step::GiveUp);
                self.steps.push((after(4), Step::BreakConnections));
                self.add(after(5), later, Step::GiveUp);
                self.add(after(35), locks, Step::ExpectNoWaiter);
                self.add(after(36), locks, Step::Unblock);
                return after(5);
            }
            Overload::Burst | Overload::Surge | Overload::AtFullServer | Overload::Stream => {
                unreachable!("see `traffic.rs`")
            }
            Overload::Holders => {
                let is_shared = !servers.profile().unsupported.contains(&Feature::Readers);
                // A session may last only 10 s, and the servers can't renew all leases that often.
                let part = if servers.profile().handover == Handover::Session { 4 } else { 1 };
                self.acquire(
                    ms(500),
                    &locks[..locks.len() / part],
                    120_000,
                    Wish::Hold { is_shared },
                );
                self.steps.push((SLOW_AT, Step::BreakConnections));
            }
        }
        SLOW_AT
    }

    /// Adds the calls that the overload must not hurt.
    fn add_bystanders(
        &mut self,
        locks: &[u32],
        busy_at: Duration,
        servers: &dyn Deployment,
        rng: &mut Rng,
    ) {
        let hold = Wish::Hold { is_shared: false };
        let ttl_ms = if servers.profile().notices_silence_late { 10_000 } else { 5_000 };
        for (round, locks) in (1..).zip(locks.chunks(5)) {
            let [short, spare, waited, free, warm] = [0, 1, 2, 3, 4].map(|at| &locks[at..=at]);
            let at = busy_at + ms(1_000 + 500 * round);
            self.acquire(rng.millis(3_000..5_000), short, ttl_ms, hold);
            self.acquire(ms(4_000), spare, 30_000, hold);
            self.acquire(ms(4_000 + 100 * round), warm, 30_000, Wish::Probe);
            self.add(at, spare, Step::Release);
            // A cancel waits behind the backlog's cancels, and an attempt behind its attempts.
            if matches!(self.overload, Overload::Waiters | Overload::Queue | Overload::Holders) {
                self.add(ms(500), waited, Step::Block);
                self.acquire(ms(4_000), waited, 30_000, Wish::Wait);
                self.add(at, waited, Step::GiveUp);
                self.add(at + PROMPT, waited, Step::ExpectNoWaiter);
            }
            if matches!(
                self.overload,
                Overload::Leavers | Overload::Holders | Overload::AtSilentNode
            ) {
                self.acquire(at, free, 30_000, Wish::Probe);
            }
        }
    }
}
