//! One run: starts the drivers, the workers and the nemesis, and checks the log afterwards.

use std::fmt::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{PoisonError, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::driver::Language;
use fencelock_conformance::proxy::Proxy;
use fencelock_conformance::redis_group::RedisGroup;
use fencelock_conformance::stage::Stage;
use fencelock_conformance::stall;
use fencelock_testserver::report;

use crate::check::{Bounds, Verdict, check};
use crate::event::EventKind;
use crate::final_checks;
use crate::kind::FaultKind;
use crate::log::{self, Log};
use crate::nemesis::{self, Injector, Plan};
use crate::observer;
use crate::records::Records;
use crate::seat::{LANGUAGES, Seat};
use crate::store::Stores;
use crate::worker::{
    LINGERING_LOCK, LONGEST_TTL, SEMAPHORE_LOCK, SHARED_LOCK, Worker, WorkerContext,
};

/// How many callers each driver has.
const WORKERS_PER_DRIVER: usize = 2;
/// How many locks there are.
const LOCKS: usize = 6;
/// The settings of a Redis that evicts keys when a fault lowers its limit.
const EVICTING: [&str; 4] = ["--maxmemory", "1gb", "--maxmemory-policy", "volatile-lru"];
/// How long all drivers may take to start, and all workers to end.
const LIMIT: Duration = Duration::from_secs(180);

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Config {
    /// The run's duration, counted from when all drivers have started.
    pub time: Duration,
    /// The seed of all random numbers. The same seed plans the same faults and requests, but their
    /// interleaving depends on the machine.
    pub seed: u64,
    /// The backend that holds the locks.
    pub backend: Backend,
    /// How many processes each language has.
    pub processes: usize,
    /// The languages of the drivers.
    pub languages: &'static [Language],
    /// The faults to inject.
    pub plan: Plan,
    /// The clients' `recovery_pause` on Redis, in s; 0 for the default pause.
    pub recovery_pause: u64,
    /// Where the log is written.
    pub log: PathBuf,
    /// A negative control: workers assume that a lease never expires.
    pub ignores_expiry: bool,
    /// False only in a negative control, in which the fenced store and the writers in `PostgreSQL`
    /// ignore fences.
    pub checks_fences: bool,
    /// Set for a run with a planted bug, whose violations are not reported as broken promises.
    pub expects_violations: bool,
}

impl Config {
    /// Returns the default settings.
    pub fn new(backend: Backend, time: Duration, seed: u64, log: PathBuf) -> Self {
        // Languages that lack a backend come last in the list, followed by Bun and Deno, which are
        // left out.
        let supported = LANGUAGES.iter().take(11).take_while(|language| language.supports(backend));
        // An even seed gets a Redis that doesn't evict, as clients send it other scripts.
        let mut plan = Plan::all(backend);
        plan.kinds.retain(|kind| *kind != FaultKind::Evict || !seed.is_multiple_of(2));
        Self {
            time,
            seed,
            backend,
            processes: 2,
            languages: &LANGUAGES[..supported.count()],
            plan,
            recovery_pause: 0,
            log,
            ignores_expiry: false,
            checks_fences: true,
            expects_violations: false,
        }
    }
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The checker's findings.
    pub verdict: Verdict,
    /// The server's or store's name and version.
    pub server: String,
}

/// The bounds that a run with this [`Config::recovery_pause`] is judged by.
pub const fn bounds(recovery_pause: u64) -> Bounds {
    const SECOND: u64 = 1_000_000_000;
    Bounds {
        lease: LONGEST_TTL * 1_000_000,
        heartbeat: SECOND,
        slack: 2 * SECOND,
        pause: recovery_pause * SECOND,
    }
}

/// Sets a flag on drop, so that the threads stop even if the run panics.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs the torture and judges its log. A broken promise is reported on standard error at once.
///
/// # Errors
///
/// Describes why the run did not finish.
pub fn run(config: &Config) -> Result<Outcome, String> {
    let log = Log::create(&config.log).map_err(|error| format!("no log: {error}"))?;
    let stage = match config.backend {
        Backend::Redis if config.plan.kinds.contains(&FaultKind::Evict) => {
            Stage::open_durable(Vec::new(), &EVICTING)
        }
        Backend::Redis => Stage::open_durable(Vec::new(), &[]),
        Backend::File => Stage::open(Vec::new(), Backend::File),
        Backend::ZooKeeper => Stage::open_ensemble(Vec::new()),
        Backend::Postgres => Stage::open_replicated_postgres(Vec::new()),
        backend
        @ (Backend::Sentinel | Backend::Cluster | Backend::Memory | Backend::Kubernetes) => {
            Stage::open(Vec::new(), backend)
        }
    };
    let server = version(&stage);
    // The log of a run that ends early is judged too, so that no overlap hides behind a timeout.
    let ended = catch_unwind(AssertUnwindSafe(|| run_workload(config, &stage, &log)));
    log.finish().map_err(|error| format!("no log: {error}"))?;
    let events = log::read(&config.log)?;
    let verdict = check(events, &bounds(config.recovery_pause));
    let replay = format!("FENCELOCK_SEED={}", config.seed);
    if let Some(broken) = verdict.broken_promise.as_ref().filter(|_| !config.expects_violations) {
        let summary = format!("torture on {}: {broken}", config.backend.name());
        report::broken_promise(&summary, &replay, &config.log);
    }
    let ended = ended.unwrap_or_else(|_| Err("the run panicked".to_owned()));
    ended.map_err(|why| format!("{why} ({replay}; log: {})", config.log.display()))?;
    Ok(Outcome { verdict, server })
}

fn run_workload(config: &Config, stage: &Stage, log: &Log) -> Result<(), String> {
    stall::watch();
    let begun = fencelock_conformance::support::boot_nanos();
    let proxy = proxied_port(stage).map(Proxy::start);
    let seats = seats(config, stage, proxy.as_ref());
    let locks = locks(config.backend);
    let records =
        stage.postgres().map(|postgres| Records::new(postgres, &locks, log, config.checks_fences));
    let stores = Stores::new(log, config.checks_fences);
    let (stop, stop_faults) = (AtomicBool::new(false), AtomicBool::new(false));
    let context = WorkerContext {
        log,
        stores: &stores,
        records: records.as_ref(),
        locks: &locks,
        stop: &stop,
        ignores_expiry: config.ignores_expiry,
    };
    let observer = observer::client(&stage.url)?;
    let injector = Injector::new(stage, proxy.as_ref(), &seats, &locks, log);
    // Workers stay parked on this lock until the final checks are done.
    let (parking, parked) = (RwLock::new(()), AtomicUsize::new(0));
    let mut rng = Rng::with_seed(config.seed);
    thread::scope(|threads| {
        let parking_guard = parking.write().unwrap_or_else(PoisonError::into_inner);
        let (stop_guard, stop_faults_guard) = (SetOnDrop(&stop), SetOnDrop(&stop_faults));
        for (number, seat) in seats.iter().enumerate() {
            for caller in 0..WORKERS_PER_DRIVER {
                let name = format!("w{number}-{caller}");
                let worker = Worker::new(&context, seat, name, caller == 0, rng.fork());
                threads.spawn(|| {
                    worker.run();
                    parked.fetch_add(1, Ordering::Relaxed);
                    drop(parking.read());
                });
            }
        }
        await_all(|| seats.iter().all(|seat| seat.current_driver().is_some()), "start")?;
        let faults = rng.fork();
        let nemesis = threads.spawn(|| nemesis::run(&injector, &config.plan, faults, &stop_faults));
        let observing = threads.spawn(|| observer::observe(&observer, &locks, log, &stop));
        let quarter = config.time / 4;
        thread::sleep(quarter);
        final_checks::measure(&seats, false, log);
        thread::sleep(config.time.saturating_sub(quarter));
        drop(stop_faults_guard);
        nemesis.join().map_err(|_| "the nemesis panicked".to_owned())?;
        drop(stop_guard);
        observing.join().map_err(|_| "the observer panicked".to_owned())?;
        observer.close();
        let workers = seats.len() * WORKERS_PER_DRIVER;
        await_all(|| parked.load(Ordering::Relaxed) == workers, "end")?;
        final_checks::settle(stage, &seats, &locks, log);
        drop(parking_guard);
        Ok::<(), String>(())
    })?;
    for (at, took) in stall::all_since(begun) {
        let took = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        log.record_at(at, EventKind::Stall { took });
    }
    Ok(())
}

/// Returns the port of the server that half the drivers reach through the proxy.
fn proxied_port(stage: &Stage) -> Option<u16> {
    match stage.backend {
        Backend::Redis => Some(stage.server.port()),
        Backend::File | Backend::Memory => None,
        Backend::ZooKeeper => stage.zookeeper().map(|zookeeper| zookeeper.ensemble.port(0)),
        Backend::Sentinel | Backend::Cluster => stage.group().map(RedisGroup::port),
        Backend::Postgres => stage.postgres().map(|postgres| postgres.primary().port()),
        Backend::Kubernetes => {
            stage.kubernetes().map(|kubernetes| kubernetes.namespace.cluster.port())
        }
    }
}

/// Returns the locks' names. A name tells the workers which options to use with that lock.
fn locks(backend: Backend) -> Vec<String> {
    let mut locks: Vec<String> = (0..LOCKS).map(|number| format!("lock-{number}")).collect();
    if backend == Backend::Kubernetes {
        return locks;
    }
    if backend != Backend::Postgres {
        LINGERING_LOCK.clone_into(&mut locks[LOCKS - 3]);
    }
    SHARED_LOCK.clone_into(&mut locks[LOCKS - 2]);
    SEMAPHORE_LOCK.clone_into(&mut locks[LOCKS - 1]);
    locks
}

fn seats(config: &Config, stage: &Stage, proxy: Option<&Proxy>) -> Vec<Seat> {
    let mut seats = Vec::new();
    for process in 0..config.processes {
        for (number, language) in config.languages.iter().enumerate() {
            // Half of the drivers use the proxy. An independently chosen half is never killed.
            let by_proxy = proxy.filter(|_| (process + number / 2).is_multiple_of(2));
            let url = match (by_proxy, stage.zookeeper(), stage.group(), stage.postgres()) {
                (None, ..) => stage.url.clone(),
                (Some(proxy), Some(zookeeper), ..) => zookeeper.url_via(proxy.port()),
                (Some(proxy), _, Some(group), _) => group.url_via(proxy.port()),
                (Some(proxy), .., Some(postgres)) => postgres.url_via([proxy.port()]),
                (Some(proxy), None, None, None) => match stage.kubernetes() {
                    Some(kubernetes) => kubernetes.namespace.url_via(proxy.port()),
                    None => proxy.url(),
                },
            };
            let url = match (config.recovery_pause, url.contains('?')) {
                (0, _) => url,
                (seconds, true) => format!("{url}&recovery_pause={seconds}s"),
                (seconds, false) => format!("{url}?recovery_pause={seconds}s"),
            };
            let is_never_killed = (process + number).is_multiple_of(2);
            seats.push(Seat::new(seats.len(), language, &url, is_never_killed));
        }
    }
    seats
}

fn await_all(mut done: impl FnMut() -> bool, what: &str) -> Result<(), String> {
    let give_up = Instant::now() + LIMIT;
    while !done() {
        if Instant::now() > give_up {
            return Err(format!("not all workers did {what} in time"));
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

fn version(stage: &Stage) -> String {
    if stage.file_store().is_some() {
        return "embedded store".to_owned();
    }
    if let Some(zookeeper) = stage.zookeeper() {
        let (version, size) = (zookeeper.ensemble.version(), zookeeper.ensemble.size());
        return format!("ZooKeeper {version}, {size} servers");
    }
    if let Some(postgres) = stage.postgres() {
        let version = postgres.text("SELECT split_part(current_setting('server_version'), ' ', 1)");
        return format!("PostgreSQL {}, 1 replica", version.unwrap_or_default());
    }
    if let Some(kubernetes) = stage.kubernetes() {
        let version =
            kubernetes.namespace.cluster.expect("GET", "/version", &serde_json::Value::Null);
        return format!("Kubernetes {}", version["gitVersion"].as_str().unwrap_or("?"));
    }
    let info: String = match stage.group() {
        Some(group) => group.query("x", &["INFO", "server"]),
        None => stage.redis_with_retry(&["INFO", "server"]),
    };
    let value = |key: &str| info.lines().find_map(|line| line.strip_prefix(key));
    let mut description = String::new();
    match (value("valkey_version:"), value("redis_version:")) {
        // Writing to a String cannot fail.
        (Some(valkey), _) => drop(write!(description, "Valkey {}", valkey.trim())),
        (None, redis) => drop(write!(description, "Redis {}", redis.unwrap_or("?").trim())),
    }
    if let Some(group) = stage.group() {
        description += group.topology();
    }
    description
}
