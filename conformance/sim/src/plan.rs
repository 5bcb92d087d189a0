//! What a seed chooses before its run: the backend, the clients, the features and the faults.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use crate::defect::Defect;
use crate::deployment::Deployment;
use crate::faults::{
    AIMING_TIME, CLOSE_IDLE_LANES, CUT_AFTER_REQUEST, LOSSY_LINKS, LOST_PACKETS, STRANDED_REQUESTS,
};
use crate::kubernetes::Kubernetes;
use crate::pile_up::Overload;
use crate::postgres::Postgres;
use crate::redis::{Redis, Topology};
use crate::rng::Rng;
use crate::zookeeper::Ensemble;
use crate::{faults, ms};

/// How long the clients work, and faults happen.
pub(crate) const WORK_TIME: Duration = ms(60_000);

/// The faults that sometimes last for most of a run.
const LONG_FAULTS: [&str; 6] =
    ["partition", "fail-over-split", "cut-replica", "move-slot", "cut-leader", "cut-follower"];

/// A kind of deployment.
#[derive(Clone, Copy, Debug)]
pub struct Backend {
    /// The name for `--backend`.
    pub name: &'static str,
    /// Creates the deployment, and chooses its settings.
    pub create: fn(&mut Rng) -> Box<dyn Deployment>,
}

/// All backends. A seed chooses one of them, unless the caller does.
pub const BACKENDS: &[Backend] = &[
    Backend { name: "redis", create: |rng| Box::new(Redis::new(Topology::Single, rng)) },
    Backend { name: "sentinel", create: |rng| Box::new(Redis::new(Topology::Sentinel, rng)) },
    Backend { name: "cluster", create: |rng| Box::new(Redis::new(Topology::Cluster, rng)) },
    Backend { name: "proxy", create: |rng| Box::new(Redis::new(Topology::Proxy, rng)) },
    Backend { name: "zookeeper", create: |rng| Box::new(Ensemble::new(rng)) },
    Backend { name: "postgres", create: |rng| Box::new(Postgres::new(false, rng)) },
    Backend { name: "pooler", create: |rng| Box::new(Postgres::new(true, rng)) },
    Backend { name: "kubernetes", create: |rng| Box::new(Kubernetes::new(rng)) },
];

impl Backend {
    /// Finds a backend by its name.
    pub fn named(name: &str) -> Option<Self> {
        BACKENDS.iter().copied().find(|backend| backend.name == name)
    }

    pub(crate) fn deploy(&self, seed: u64) -> Box<dyn Deployment> {
        (self.create)(&mut Rng::new(seed, 3))
    }
}

/// A feature of the client that a run may use, beside plain exclusive locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// A read-write lock.
    Readers,
    /// A semaphore.
    Slots,
    /// Several locks in one acquire.
    SeveralLocks,
    /// Many such acquires, of locks in one slot of a cluster, and also with a fixed expiry.
    Sets,
    /// Locks with a fixed expiry, which their token extends and releases.
    FixedExpiry,
    /// Such locks with a token that the caller chose.
    ChosenToken,
    /// Jobs that run once for each tick.
    Once,
    /// A lock that is held for long, and waited for without a limit.
    Election,
    /// Locks that a client keeps for its own callers.
    Linger,
    /// Many acquires and releases at once, which make bundles.
    Bursts,
    /// Releases that nobody waits for.
    UnconfirmedRelease,
    /// Callers that give up their acquire.
    Cancel,
    /// Leases that end after `max_hold`.
    MaxHold,
    /// Leases without background renewal, which their holder may renew.
    ManualRenewal,
    /// Clients that are closed in the middle of their work.
    Close,
    /// Callers with connections of their own.
    Lanes,
    /// Clients that connect at their first acquire.
    Lazy,
    /// Uncontended leases that are renewed for most of the run.
    LongHolds,
    /// Leases that their holders drop without a release.
    Abandon,
    /// Leases that are detached, and adopted by any client.
    Passing,
    /// Passwords that rotate, and come from a function.
    Credentials,
    /// Callers that watch the election's leader.
    Watch,
    /// Campaigns with and without `outlast_outage`, in an outage of more than 30 s.
    OutlastOutage,
    /// A job that each client's timer calls, and that runs once in each period.
    Periodic,
    /// Callers that try their lock once more, right after they have given up their acquire.
    TryAfterCancel,
    /// Clients of Redis with `recovery_pause=10s`, in place of the default pause.
    RecoveryPause,
    /// A further client without that option, whose cancels hand locks over in the pause.
    OlderClient,
    /// Clients of Redis with `recovery_pause=0`.
    NoPause,
    /// Servers of Redis that have yet to make their first pause.
    FirstPause,
    /// A user of Redis who may not run `INFO`.
    NoInfo,
    /// A user of Redis who may use no channel, so that waiters poll.
    NoChannels,
    /// After the run, Redis restarts, and then clients that live for a second follow each other.
    BriefClients,
    /// After the run, the host of Redis vanishes under an idle holder.
    SilentHost,
    /// After the run, Redis refuses an idle client for a minute.
    RefusedClient,
    /// Servers of Redis with the policy `volatile-lru`, which the fault `evict` needs.
    Eviction,
    /// Clients with a window of one request; see [`Load::SmallWindow`].
    SmallWindow,
}

/// How a run puts flow control to the test.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Load {
    /// The callers seldom fill a window.
    #[default]
    Usual,
    /// The usual callers and faults, with a window of one request. Calls then take longer than the
    /// rules expect, so only those about safety count.
    SmallWindow,
    /// An [`Overload`] on slow servers, in place of the usual callers and faults.
    PileUp,
}

const FEATURES: [Feature; 17] = {
    use Feature::{
        Bursts, Cancel, ChosenToken, Close, Election, FixedExpiry, Lanes, Lazy, Linger, LongHolds,
        ManualRenewal, MaxHold, Once, Readers, SeveralLocks, Slots, UnconfirmedRelease,
    };
    [
        Readers,
        Slots,
        SeveralLocks,
        FixedExpiry,
        ChosenToken,
        Once,
        Election,
        Linger,
        Bursts,
        UnconfirmedRelease,
        Cancel,
        MaxHold,
        ManualRenewal,
        Close,
        Lanes,
        Lazy,
        LongHolds,
    ]
};

/// A planned fault.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// One of the simulator's general faults, or of the deployment's own.
    pub name: &'static str,
    /// When the fault begins, since the start of the run.
    pub at: Duration,
    /// How long it lasts, if it lasts.
    pub length: Duration,
    /// The seed for the fault's own choices, such as its victim.
    pub seed: u64,
}

impl Fault {
    /// The generator for the fault's own choices.
    pub fn rng(&self) -> Rng {
        Rng::new(self.seed, 0)
    }
}

/// Everything that decides a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed of all choices during the run.
    pub seed: u64,
    /// The servers.
    pub backend: Backend,
    /// The number of clients.
    pub clients: usize,
    /// Whether the callers wait patiently for one lock, so that its queue is long.
    pub has_long_queue: bool,
    /// The features that the clients use.
    pub features: Vec<Feature>,
    /// The faults, in the order of their start.
    pub faults: Vec<Fault>,
    /// A bug that a test has planted outside the client.
    pub defect: Option<Defect>,
    /// Set for a [`Load::PileUp`].
    pub overload: Option<Overload>,
}

impl Plan {
    /// Makes the plan of a seed. Without a `backend`, the seed chooses one.
    pub fn new(seed: u64, backend: Option<Backend>) -> Self {
        let mut rng = Rng::new(seed, 0);
        let chosen = rng.pick(BACKENDS);
        let backend = backend.unwrap_or(chosen);
        let deployment = backend.deploy(seed);
        let profile = deployment.profile();
        let features = FEATURES.into_iter().filter(|_| rng.one_in(2));
        let features = features.filter(|feature| !profile.unsupported.contains(feature)).collect();
        // A few kinds of faults in each run reach deeper states than a little of everything.
        let kinds: Vec<&str> = (0..rng.number(1..5))
            .map(|_| {
                let names = rng.pick(&[faults::NAMES, profile.faults]);
                rng.pick(names)
            })
            .collect();
        let mut faults: Vec<Fault> = (0..rng.number(5..12))
            .map(|_| {
                let longest = rng.pick(&[300, 2_000, 2_000, 6_000, 15_000]);
                let length = rng.millis(longest / 4..longest);
                let at = rng.millis(0..60_000).min(WORK_TIME.saturating_sub(length));
                Fault { name: rng.pick(&kinds), at, length, seed: rng.bits() }
            })
            .collect();
        faults.sort_by_key(|fault| fault.at);
        Self {
            seed,
            backend,
            clients: 2 + rng.index(3),
            has_long_queue: rng.one_in(4),
            features,
            faults,
            defect: None,
            overload: None,
        }
        .with_long_fault()
        .with_lagging_replicas(profile.faults)
        .with_aimed_faults(profile.ttls)
        .with_extras(deployment.extras())
        .with_periodic_job(profile.unsupported)
        .with_connection_faults()
        .with_recovery_pause()
        .with_eviction()
        .with_sets()
        .with_outages()
    }

    /// Gives sets to a sixth of the plans for Redis and PostgreSQL.
    fn with_sets(mut self) -> Self {
        let is_supported = !matches!(self.backend.name, "zookeeper" | "kubernetes");
        if is_supported && self.has(Feature::SeveralLocks) && Rng::new(self.seed, 12).one_in(3) {
            self.features.push(Feature::Sets);
        }
        self
    }

    /// Changes a seed's plan for this load.
    #[must_use]
    pub fn under(mut self, load: Load) -> Self {
        match load {
            Load::Usual => {}
            Load::SmallWindow => self.features.push(Feature::SmallWindow),
            Load::PileUp => {
                (self.overload, self.clients) = (Some(Overload::of(&self)), 1);
                (self.features, self.faults) = (Vec::new(), Vec::new());
            }
        }
        self
    }

    /// Adds a fault at a random time, and returns it.
    pub(crate) fn add_fault(
        &mut self,
        name: &'static str,
        lengths: Range<u64>,
        rng: &mut Rng,
    ) -> Fault {
        let length = rng.millis(lengths);
        let at = rng.millis(0..60_000).min(WORK_TIME.saturating_sub(length));
        let fault = Fault { name, at, length, seed: rng.bits() };
        self.insert_fault(fault);
        fault
    }

    pub(crate) fn insert_fault(&mut self, fault: Fault) {
        self.faults.insert(self.faults.partition_point(|other| other.at <= fault.at), fault);
    }

    /// Lets some plans lose packets, break idle lanes, move an address, or overtake cancels.
    fn with_connection_faults(mut self) -> Self {
        let mut rng = Rng::new(self.seed, 10);
        self.features.extend(rng.one_in(2).then_some(Feature::TryAfterCancel));
        for _ in 0..rng.pick(&[0, 0, 0, 3]) {
            self.add_fault(LOST_PACKETS, 1_000..9_000, &mut rng);
        }
        if rng.one_in(3) && self.has(Feature::Lanes) {
            self.add_fault(CLOSE_IDLE_LANES, 20_000..60_000, &mut rng);
        }
        if rng.one_in(5) && self.backend.name == "redis" {
            self.add_fault("move-address", 1_000..15_000, &mut rng);
        }
        self
    }

    /// Lets a quarter of the plans for Redis evict keys.
    fn with_eviction(mut self) -> Self {
        let mut rng = Rng::new(self.seed, 14);
        if matches!(self.backend.name, "redis" | "sentinel" | "cluster" | "proxy") && rng.one_in(4)
        {
            self.features.push(Feature::Eviction);
            for _ in 0..rng.pick(&[3, 10, 40]) {
                self.add_fault("evict", 0..1, &mut rng);
            }
        }
        self
    }

    /// Chooses the recovery pause of a plan for Redis, and gives half of the plans further faults that
    /// lose leases.
    fn with_recovery_pause(mut self) -> Self {
        let names: &[&str] = match self.backend.name {
            "redis" => &["restart-empty", "restart-stale"],
            "sentinel" => &["restart-empty", "restart-stale", "fail-over-crashed", "fail-back"],
            "cluster" => &["restart-empty", "restart-stale", "fail-over-crashed"],
            "proxy" => &[],
            _ => return self,
        };
        let (mut rng, mut settings) = (Rng::new(self.seed, 11), Rng::new(self.seed, 13));
        let (may_be_fixed, has_older_client) = (rng.one_in(3) && !names.is_empty(), rng.one_in(3));
        if may_be_fixed && settings.one_in(2) {
            self.features.push(Feature::RecoveryPause);
            self.features.extend(has_older_client.then_some(Feature::OlderClient));
        } else {
            self.features.extend(settings.one_in(10).then_some(Feature::NoPause));
            self.features.extend(settings.one_in(3).then_some(Feature::FirstPause));
            self.features.extend(settings.one_in(5).then_some(Feature::NoInfo));
        }
        if names.is_empty() || !may_be_fixed && !settings.one_in(4) {
            return self;
        }
        for _ in 0..rng.number(1..4) {
            let fault = self.add_fault(rng.pick(names), 20..rng.pick(&[300, 3_000]), &mut rng);
            let name = if fault.name.starts_with("restart") { "snapshot" } else { "cut-replica" };
            let at = fault.at.saturating_sub(rng.millis(500..4_000));
            // A fault with the same seed has the same victim.
            let length = fault.at.saturating_sub(at);
            self.insert_fault(Fault { name, at, length, seed: fault.seed });
        }
        self
    }

    /// Lets some plans have a split or a move of a slot that outlasts the TTLs, and dropped leases.
    /// These choices have a stream of their own, so that a seed's other choices don't depend on them.
    fn with_long_fault(mut self) -> Self {
        let mut rng = Rng::new(self.seed, 6);
        self.features.extend(rng.one_in(4).then_some(Feature::Abandon));
        let long = self.faults.iter_mut().find(|fault| LONG_FAULTS.contains(&fault.name));
        if let Some(fault) = long.filter(|_| rng.one_in(3)) {
            fault.length = rng.millis(20_000..45_000);
            fault.at = fault.at.min(WORK_TIME.saturating_sub(fault.length));
        }
        self.faults.sort_by_key(|fault| fault.at);
        self
    }

    /// Lets a replica fall behind before half of the fail-overs, so that these lose many writes.
    fn with_lagging_replicas(mut self, names: &[&str]) -> Self {
        let (name, mut rng) = ("cut-replica", Rng::new(self.seed, 8));
        let fail_overs = self.faults.iter().filter(|fault| fault.name.starts_with("fail-over"));
        // A fault with the same seed has the same victim.
        let lag_before = |fault: &Fault| {
            let length = rng.millis(500..3_000).min(fault.at);
            let at = fault.at.saturating_sub(length);
            rng.one_in(2).then_some(Fault { name, at, length, seed: fault.seed })
        };
        let lags: Vec<_> = fail_overs.filter_map(lag_before).collect();
        self.faults.extend(lags.into_iter().filter(|_| names.contains(&name)));
        self.faults.sort_by_key(|fault| fault.at);
        self
    }

    /// Adds one kind of the faults that hit single packets to half of the plans.
    fn with_aimed_faults(mut self, ttls: &[u64]) -> Self {
        let mut rng = Rng::new(self.seed, 7);
        let name = rng.pick(&[LOSSY_LINKS, STRANDED_REQUESTS, CUT_AFTER_REQUEST]);
        let count = if name == CUT_AFTER_REQUEST { 3 } else { 1 };
        for _ in 0..count * rng.index(2) {
            // The most can go wrong if an outage ends at about the same time as a lease.
            let ttl = rng.pick(ttls).max(rng.pick(ttls));
            let lengths = if name == CUT_AFTER_REQUEST { ttl / 2..ttl } else { 20_000..50_000 };
            let length = rng.millis(lengths);
            let at = rng.millis(0..60_000).min(WORK_TIME.saturating_sub(length + AIMING_TIME));
            self.faults.push(Fault { name, at, length, seed: 0 });
        }
        self.faults.sort_by_key(|fault| fault.at);
        self
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url = self.backend.deploy(self.seed).url();
        writeln!(f, "seed {}: {} clients of {url}", self.seed, self.clients)?;
        if let Some(overload) = self.overload {
            return write!(f, "a pile-up: {overload:?}");
        }
        write!(f, "features: {:?}", self.features)?;
        for Fault { name, at, length, .. } in &self.faults {
            write!(f, "\nfault at {:.3} s: {name}, {length:.0?}", at.as_secs_f64())?;
        }
        Ok(())
    }
}
