//! A run: drivers, workers and the nemesis together, for so long.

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
use fencelock_conformance::groups::Group;
use fencelock_conformance::proxy::Proxy;
use fencelock_conformance::stage::Stage;
use fencelock_conformance::stall;
use fencelock_testserver::report::{self, TIMING};

use crate::check::{Bounds, Verdict, check};
use crate::ending;
use crate::event::What;
use crate::log::{self, Log};
use crate::nemesis::{self, Field, Plan};
use crate::observer;
use crate::records::Records;
use crate::seat::{LANGUAGES, Seat};
use crate::store::Stores;
use crate::worker::{Common, LINGERED, LONGEST_LEASE, READ, SLOTTED, Worker};

/// How many callers each driver has.
const CALLERS: usize = 2;
/// How many locks there are.
const LOCKS: usize = 6;
/// How long all drivers may take to start, and all workers to end.
const LIMIT: Duration = Duration::from_secs(180);

/// What to run.
#[derive(Clone, Debug)]
pub struct Config {
    /// For how long, once all drivers are there.
    pub time: Duration,
    /// What all random numbers come from. The same seed plans the same faults and requests; how they
    /// meet is the machine's doing.
    pub seed: u64,
    /// What locks are kept in.
    pub backend: Backend,
    /// How many processes each language has.
    pub processes: usize,
    /// The languages.
    pub languages: &'static [Language],
    /// The faults.
    pub plan: Plan,
    /// Where the log is written.
    pub log: PathBuf,
    /// A negative control: workers believe a lease for ever.
    pub credulous: bool,
    /// A negative control unless it is set: the fenced store does not look at fences, and writers
    /// in `PostgreSQL` do not check theirs.
    pub store_looks: bool,
    /// Set for a run with a planted bug, whose violations are not reported as broken promises.
    pub expects_violations: bool,
}

impl Config {
    /// The usual run.
    pub fn new(backend: Backend, time: Duration, seed: u64, log: PathBuf) -> Self {
        // Those that can't serve a backend are at the end, and so are two more runtimes for JavaScript.
        let playing = LANGUAGES.iter().take(11).take_while(|language| language.serves(backend));
        Self {
            time,
            seed,
            backend,
            processes: 2,
            languages: &LANGUAGES[..playing.count()],
            plan: Plan::all(backend),
            log,
            credulous: false,
            store_looks: true,
            expects_violations: false,
        }
    }
}

/// What came of it.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// What the checker says.
    pub verdict: Verdict,
    /// The server's or store's name and version.
    pub server: String,
}

/// The bounds that runs are judged by.
pub const BOUNDS: Bounds =
    Bounds { lease: LONGEST_LEASE * 1_000_000, heartbeat: 1_000_000_000, slack: 2_000_000_000 };

/// Sets a flag when it goes, so that threads end where their run panics.
struct Flag<'a>(&'a AtomicBool);

impl Drop for Flag<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs the torture and judges its log. A broken promise is reported on standard error at once.
///
/// # Errors
///
/// A text that says why the run did not reach its end.
pub fn run(config: &Config) -> Result<Outcome, String> {
    let log = Log::create(&config.log).map_err(|error| format!("no log: {error}"))?;
    let stage = match config.backend {
        Backend::Redis => Stage::open_durable(Vec::new()),
        Backend::File => Stage::open(Vec::new(), Backend::File),
        Backend::ZooKeeper => Stage::open_ensemble(Vec::new()),
        Backend::Postgres => Stage::open_replicated_postgres(Vec::new()),
        backend @ (Backend::Sentinel | Backend::Cluster) => Stage::open(Vec::new(), backend),
    };
    let server = version(&stage);
    // The log of a run that ends early is judged too, so that no overlap hides behind a timeout.
    let ended = catch_unwind(AssertUnwindSafe(|| play(config, &stage, &log)));
    log.finish().map_err(|error| format!("no log: {error}"))?;
    let events = log::read(&config.log)?;
    let verdict = check(events, &BOUNDS);
    let replay = format!("FENCELOCK_SEED={}", config.seed);
    if let Some(broken) = verdict.broken_promise.as_ref().filter(|_| !config.expects_violations) {
        let summary = format!("torture on {}: {broken}", config.backend.name());
        report::broken_promise(&summary, &replay, &config.log);
    }
    let ended = ended.unwrap_or_else(|_| Err("the run panicked".to_owned()));
    ended.map_err(|why| format!("{why} ({replay}; log: {})", config.log.display()))?;
    Ok(Outcome { verdict, server })
}

fn play(config: &Config, stage: &Stage, log: &Log) -> Result<(), String> {
    stall::watch();
    let begun = fencelock_conformance::kit::boot_nanos();
    let proxy = proxied(stage).map(Proxy::start);
    let seats = seats(config, stage, proxy.as_ref());
    let locks = locks(config.backend);
    let records =
        stage.tables().map(|tables| Records::new(tables, &locks, log, config.store_looks));
    let stores = Stores::new(log, config.store_looks);
    let (over, calm) = (AtomicBool::new(false), AtomicBool::new(false));
    let common = Common {
        log,
        stores: &stores,
        records: records.as_ref(),
        locks: &locks,
        over: &over,
        credulous: config.credulous,
    };
    let observer = observer::client(&stage.url)?;
    let field = Field::new(stage, proxy.as_ref(), &seats, &locks, log);
    // Drivers end with the thread that started them, so workers stay until the curtain falls.
    let (curtain, parked) = (RwLock::new(()), AtomicUsize::new(0));
    let mut rng = Rng::with_seed(config.seed);
    thread::scope(|threads| {
        let stage_is_set = curtain.write().unwrap_or_else(PoisonError::into_inner);
        let (at_end, calm_at_end) = (Flag(&over), Flag(&calm));
        for (number, seat) in seats.iter().enumerate() {
            for caller in 0..CALLERS {
                let name = format!("w{number}-{caller}");
                let worker = Worker::new(&common, seat, name, caller == 0, rng.fork());
                threads.spawn(|| {
                    worker.work();
                    parked.fetch_add(1, Ordering::Relaxed);
                    drop(curtain.read());
                });
            }
        }
        await_all(|| seats.iter().all(|seat| seat.present().is_some()), "start")?;
        let faults = rng.fork();
        let nemesis = threads.spawn(|| nemesis::run(&field, &config.plan, faults, &calm));
        let observing = threads.spawn(|| observer::observe(&observer, &locks, log, &over));
        let quarter = config.time / 4;
        thread::sleep(quarter);
        ending::measure(&seats, false, log);
        thread::sleep(config.time.saturating_sub(quarter));
        drop(calm_at_end);
        nemesis.join().map_err(|_| "the nemesis panicked".to_owned())?;
        drop(at_end);
        observing.join().map_err(|_| "the observer panicked".to_owned())?;
        observer.close();
        let workers = seats.len() * CALLERS;
        await_all(|| parked.load(Ordering::Relaxed) == workers, "end")?;
        ending::settle(stage, &seats, &locks, log);
        drop(stage_is_set);
        Ok::<(), String>(())
    })?;
    for (at, took) in stall::all_since(begun) {
        let took = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        log.note_at(at, What::Stall { took });
    }
    Ok(())
}

/// The port of the server that half the drivers reach through the proxy.
fn proxied(stage: &Stage) -> Option<u16> {
    match stage.backend {
        Backend::Redis => Some(stage.server.port()),
        Backend::File => None,
        Backend::ZooKeeper => stage.nodes().map(|nodes| nodes.ensemble.port(0)),
        Backend::Sentinel | Backend::Cluster => stage.group().map(Group::port),
        Backend::Postgres => stage.tables().map(|tables| tables.primary().port()),
    }
}

/// The locks' names, by which workers know how to ask for each.
fn locks(backend: Backend) -> Vec<String> {
    let mut locks: Vec<String> = (0..LOCKS).map(|number| format!("lock-{number}")).collect();
    if backend != Backend::Postgres {
        LINGERED.clone_into(&mut locks[LOCKS - 3]);
    }
    if backend != Backend::ZooKeeper {
        READ.clone_into(&mut locks[LOCKS - 2]);
        SLOTTED.clone_into(&mut locks[LOCKS - 1]);
    }
    locks
}

fn seats(config: &Config, stage: &Stage, proxy: Option<&Proxy>) -> Vec<Seat> {
    let mut seats = Vec::new();
    for process in 0..config.processes {
        for (number, language) in config.languages.iter().enumerate() {
            // One half goes through the proxy, another half is never killed.
            let by_proxy = proxy.filter(|_| (process + number / 2).is_multiple_of(2));
            let url = match (by_proxy, stage.nodes(), stage.group(), stage.tables()) {
                (None, ..) => stage.url.clone(),
                (Some(proxy), Some(nodes), ..) => nodes.url_by(proxy.port()),
                (Some(proxy), _, Some(group), _) => group.url_by(proxy.port()),
                (Some(proxy), .., Some(tables)) => tables.url_by([proxy.port()]),
                (Some(proxy), None, None, None) => proxy.url(),
            };
            let spared = (process + number).is_multiple_of(2);
            seats.push(Seat::new(seats.len(), language, &url, spared));
        }
    }
    seats
}

fn await_all(mut done: impl FnMut() -> bool, what: &str) -> Result<(), String> {
    let give_up = Instant::now() + LIMIT;
    while !done() {
        if Instant::now() > give_up {
            return Err(format!("{TIMING} not all of it did {what} in time"));
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

fn version(stage: &Stage) -> String {
    if stage.kept_in().is_some() {
        return "embedded store".to_owned();
    }
    if let Some(nodes) = stage.nodes() {
        let (version, size) = (nodes.ensemble.version(), nodes.ensemble.size());
        return format!("ZooKeeper {version}, {size} servers");
    }
    if let Some(tables) = stage.tables() {
        let version = tables.text("SELECT split_part(current_setting('server_version'), ' ', 1)");
        return format!("PostgreSQL {}, 1 replica", version.unwrap_or_default());
    }
    let info: String = match stage.group() {
        Some(group) => group.ask("x", &["INFO", "server"]),
        None => stage.redis_patiently(&["INFO", "server"]),
    };
    let value = |key: &str| info.lines().find_map(|line| line.strip_prefix(key));
    let mut said = String::new();
    match (value("valkey_version:"), value("redis_version:")) {
        // Writing to a String cannot fail.
        (Some(valkey), _) => drop(write!(said, "Valkey {}", valkey.trim())),
        (None, redis) => drop(write!(said, "Redis {}", redis.unwrap_or("?").trim())),
    }
    if let Some(group) = stage.group() {
        said += group.shape();
    }
    said
}
