//! Chooses what a caller does next.

use std::rc::Rc;
use std::time::Duration;

use fencelock::Expiry;
use fencelock::portable::LockSettings;

use crate::deployment::Profile;
use crate::history::{Access, CallerId};
use crate::ms;
use crate::plan::{Feature, Plan};
use crate::rng::Rng;
use crate::timers::{JOB, Timer};

pub(crate) const EXCLUSIVE_LOCKS: [&str; 3] = ["alpha", "beta", "gamma"];
/// The locks of [`Feature::Sets`], which share a slot. Faults aim at `alpha`, the second by name.
pub(crate) const SET_LOCKS: [&str; 5] =
    ["alpha", "aisle{alpha}", "box{alpha}", "row{alpha}", "seat{alpha}"];
pub(crate) const ELECTION: &str = "leader";
/// How the names of all locks begin.
pub(crate) const LOCK_NAMES: [&str; 11] = [
    "alpha", "beta", "gamma", "catalog", "pool", "report", "leader", "order-", "probe-", "shard-",
    JOB,
];
pub(crate) const SLOTS: u16 = 2;
/// The callers of a burst start at the same multiple of this time.
const BURST_PERIOD: Duration = ms(7_000);

/// How long an idle holder keeps its lock.
pub(crate) const IDLE_HOLD: Duration = ms(40_000);

/// All adopters look for texts at the multiples of this time, so that they race.
const ADOPTION_PERIOD: Duration = ms(250);

/// What kind of work a caller does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Contends for the shared locks, with all features of the plan.
    Worker,
    /// Takes a lock of its own, at the same time as the client's other such callers.
    Burst,
    /// Holds a lock of its own through many renewals.
    LongHolder,
    /// Campaigns in the election.
    Candidate,
    /// Takes a lock of its own after the last fault.
    Probe,
    /// Takes the [`visited_lock`] with this number, after the run.
    Visitor(u32),
    /// As a visitor, and holds its lease with this TTL for a while.
    IdleHolder(u32, Duration),
    /// Waits briefly for that holder's lock.
    Rival(u32),
    /// Runs one tick of a job after the run, unless that is done.
    LastJob,
    /// Contends for the exclusive locks, and detaches its leases.
    Passer,
    /// Adopts the leases whose text it receives.
    Adopter,
    /// Watches the election's leader.
    Watcher,
    /// Campaigns once, from a moment in the long outage on.
    Campaigner { at: Duration, outlasts: bool },
    /// Calls the periodic job whenever its timer fires.
    Timer(Timer),
}

/// How long an acquire waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    Try,
    For(Duration),
    Forever,
}

/// One acquire, and what the caller does with its lease.
#[derive(Clone, Debug)]
pub(crate) struct Task {
    pub(crate) names: Vec<Rc<str>>,
    pub(crate) settings: LockSettings,
    pub(crate) ttl: Duration,
    /// The tick, if the lock is that of a job that runs once.
    pub(crate) tick: Option<String>,
    pub(crate) wait: Wait,
    /// When the caller gives the acquire up, counted from its start.
    pub(crate) cancel_after: Option<Duration>,
    pub(crate) hold: Duration,
    /// Whether the holder renews or extends its lock in the middle of the hold.
    pub(crate) extends: bool,
    /// Whether the holder drops its lease in place of releasing it.
    pub(crate) abandons: bool,
}

/// The name of a visitor's lock.
pub(crate) fn visited_lock(number: u32) -> String {
    format!("probe-{number}.")
}

impl Role {
    /// Whether the caller takes a free lock after the last fault, and so must succeed.
    pub(crate) fn is_probe(self) -> bool {
        matches!(self, Self::Probe | Self::Visitor(_) | Self::IdleHolder(..) | Self::LastJob)
    }

    /// Whether the caller acquires only once, after the work of the others.
    pub(crate) fn acts_once(self) -> bool {
        self.is_probe() || matches!(self, Self::Rival(_))
    }

    /// When a caller that is idle from `now` on starts its next task.
    pub(crate) fn next_start(self, rng: &mut Rng, now: Duration) -> Duration {
        match self {
            Self::Burst | Self::Adopter => {
                let period = if self == Self::Burst { BURST_PERIOD } else { ADOPTION_PERIOD };
                let periods = now.as_nanos() / period.as_nanos() + 1;
                period * u32::try_from(periods).unwrap_or(u32::MAX)
            }
            Self::Campaigner { at, .. } if now < at => at,
            Self::Campaigner { .. } => Duration::MAX,
            Self::Timer(timer) => timer.next(rng, now),
            _ if rng.one_in(4) => now,
            _ => now + rng.millis(0..2_500),
        }
    }
}

impl Task {
    pub(crate) fn choose(
        (role, caller): (Role, CallerId),
        (plan, profile): (&Plan, &Profile),
        rng: &mut Rng,
        now: Duration,
    ) -> Self {
        let ttl = ms(rng.pick(profile.ttls));
        let own = |prefix: &str| format!("{prefix}{}-{}.", caller.client, caller.index);
        match role {
            Role::Worker => Self::of_worker(caller, plan, ttl, rng, now),
            Role::Burst => Self::plain(&own("order-"), ms(10_000), Wait::For(ms(3_000)), ms(0)),
            Role::LongHolder => {
                Self::plain(&own("shard-"), ttl, Wait::Forever, rng.millis(10_000..30_000))
            }
            Role::Candidate => Self::plain(ELECTION, ttl, Wait::Forever, rng.millis(2_000..20_000)),
            Role::Passer => {
                Self::plain(rng.pick(&EXCLUSIVE_LOCKS), ttl, Wait::Forever, rng.millis(0..700))
            }
            // The text names the lock.
            Role::Adopter => Self::plain("", ttl, Wait::Try, rng.millis(0..1_000)),
            Role::Watcher => unreachable!("a watcher acquires nothing"),
            Role::Campaigner { .. } => Self::plain(ELECTION, ttl, Wait::Forever, ms(500)),
            Role::Timer(Timer { period, .. }) => {
                let is_slow = rng.one_in(10);
                let hold = if is_slow { period * rng.pick(&[3, 7, 12, 25]) / 10 } else { ms(0) };
                let mut task = Self::plain(JOB, ttl, Wait::Try, hold + rng.millis(0..50));
                task.settings.every = Some(period);
                task
            }
            Role::Probe => {
                Self::plain(&own("probe-"), ms(10_000), Wait::For(profile.recovery), ms(0))
            }
            Role::Visitor(number) => {
                Self::plain(&visited_lock(number), ms(10_000), Wait::For(profile.recovery), ms(0))
            }
            Role::IdleHolder(number, ttl) => {
                Self::plain(&visited_lock(number), ttl, Wait::For(profile.recovery), IDLE_HOLD)
            }
            Role::Rival(number) => {
                Self::plain(&visited_lock(number), ttl, Wait::For(ms(5_000)), ms(0))
            }
            Role::LastJob => {
                let task = Self::plain("report", ms(10_000), Wait::For(profile.recovery), ms(0));
                Self { tick: Some("last".to_owned()), ..task }
            }
        }
    }

    fn plain(name: &str, ttl: Duration, wait: Wait, hold: Duration) -> Self {
        let settings = LockSettings { ttl: Some(ttl), ..LockSettings::default() };
        let (names, tick, cancel_after) = (vec![name.into()], None, None);
        Self {
            names,
            settings,
            ttl,
            tick,
            wait,
            cancel_after,
            hold,
            extends: false,
            abandons: false,
        }
    }

    fn of_worker(id: CallerId, plan: &Plan, ttl: Duration, rng: &mut Rng, now: Duration) -> Self {
        let limits = [rng.millis(1..300), rng.millis(300..5_000), ms(20_000)].map(Wait::For);
        let wait = rng.pick(&[Wait::Try, limits[0], limits[1], limits[2], Wait::Forever]);
        let longest_hold = rng.pick(&[2, 100, 1_000, 1_000, 6_000]);
        let hold = rng.millis(0..longest_hold);
        let mut task = Self::plain(rng.pick(&EXCLUSIVE_LOCKS), ttl, wait, hold);
        if plan.has_long_queue && !rng.one_in(4) {
            task.names[0] = EXCLUSIVE_LOCKS[0].into();
            (task.wait, task.hold) = (Wait::Forever, rng.millis(200..1_500));
        }
        if plan.has(Feature::RecoveryPause) && rng.one_in(8) {
            // Only a lease that outlasts the pause shows whether it was restored correctly.
            task.hold = rng.millis(12_000..20_000);
        }
        let uses = |rng: &mut Rng, feature, one_in| rng.one_in(one_in) && plan.has(feature);
        if uses(rng, Feature::Cancel, 5) {
            let longest = rng.pick(&[2, 20, 2_000]);
            task.cancel_after = Some(rng.millis(0..longest));
        }
        let is_set = plan.has(Feature::Sets) && !rng.one_in(3);
        if is_set {
            task.choose_set(rng);
        }
        if uses(rng, Feature::FixedExpiry, 4) {
            task.settings = LockSettings { expiry: Some(Expiry::After(ttl)), ..Default::default() };
            task.extends = rng.one_in(2);
            task.settings.poll_interval = id.index.is_multiple_of(3).then_some(ms(40));
            if uses(rng, Feature::ChosenToken, 2) {
                task.settings.token = Some(format!("chosen-{id}-{now:?}").as_bytes().into());
            }
            return task;
        }
        // A stale queue gives a holder another slot only if the semaphore has a long queue.
        let slots_one_in =
            if plan.has_long_queue && plan.has(Feature::OlderClient) { 1 } else { 4 };
        if is_set {
            // Short holds leave the locks of a set free often enough.
            task.hold /= 4;
            task.settings.shared = plan.has(Feature::Readers) && rng.one_in(2);
        } else if uses(rng, Feature::Readers, 4) {
            (task.names[0], task.settings.shared) = ("catalog".into(), !rng.one_in(3));
        } else if uses(rng, Feature::Slots, slots_one_in) {
            (task.names[0], task.settings.slots) = ("pool".into(), Some(SLOTS.into()));
        } else if uses(rng, Feature::Once, 5) {
            (task.names[0], task.tick) = ("report".into(), Some((now.as_secs() / 8).to_string()));
            return task;
        } else if uses(rng, Feature::SeveralLocks, 4) {
            let others = EXCLUSIVE_LOCKS.iter().filter(|other| ***other != *task.names[0]);
            let others: Vec<Rc<str>> = others.map(|&other| other.into()).collect();
            task.names.extend_from_slice(&others[rng.index(2)..]);
        } else if uses(rng, Feature::Linger, 2) {
            task.settings.linger = Some(ms(rng.pick(&[20, 1_000])));
        }
        if uses(rng, Feature::UnconfirmedRelease, 3) {
            task.settings.confirm_release = Some(false);
        }
        if uses(rng, Feature::MaxHold, 4) {
            task.settings.max_hold = Some(rng.millis(200..3_000));
        }
        if task.settings.linger.is_none() && uses(rng, Feature::ManualRenewal, 4) {
            (task.settings.renew, task.extends) = (Some(false), rng.one_in(2));
        }
        task.abandons = plan.has(Feature::Abandon) && rng.one_in(10);
        task
    }

    /// Makes the task take one or more of the [`SET_LOCKS`].
    fn choose_set(&mut self, rng: &mut Rng) {
        self.names = SET_LOCKS.map(Rc::from).into();
        for _ in 0..rng.index(SET_LOCKS.len()) {
            self.names.remove(rng.index(self.names.len()));
        }
        if rng.one_in(3) {
            self.wait = Wait::Try;
        }
    }

    /// How the task holds its lock, if a semaphore gives it this slot.
    pub(crate) fn access(&self, slot: u16) -> Access {
        match (self.settings.shared, self.settings.slots) {
            (true, _) => Access::Read,
            (_, Some(_)) => Access::Slot(slot),
            _ => Access::Exclusive,
        }
    }

    /// Whether the acquire is one request, and a wait in one queue.
    pub(crate) fn is_simple(&self) -> bool {
        let LockSettings { expiry, linger, .. } = &self.settings;
        self.names.len() == 1 && !self.is_job() && expiry.is_none() && linger.is_none()
    }

    /// Whether the lock is that of a job with a done marker.
    pub(crate) fn is_job(&self) -> bool {
        self.tick.is_some() || self.settings.every.is_some()
    }

    pub(crate) fn has_requests_after_wait(&self, profile: &Profile) -> bool {
        !self.is_simple() || profile.waits_for_replicas
    }

    pub(crate) fn is_renewed(&self) -> bool {
        self.settings.expiry.is_none() && self.settings.renew != Some(false)
    }
}
