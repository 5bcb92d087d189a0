//! `make sim`: runs random seeds, or repeats one.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "this is a command")]

use std::hash::{BuildHasher, RandomState};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use fencelock_reference::planted::{HAS_MUTATIONS, PlantedBug, with_planted_bug};
use fencelock_sim::{
    BACKENDS, Backend, Failure, Feature, Load, Plan, Search, Tally, check_early_ends,
    run_with_timeline, shrink,
};

// The system's allocator would take a large part of each run, as Lua also allocates through it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "\
sim [--seconds N] [--from SEED] [--backend NAME] [--keep-going]    runs seeds on all cores
sim --seed SEED [--backend NAME] [--timeline]                      repeats one run
--keep-going  does not shrink a failure, and continues the search
--extras      runs only the seeds with adoptions, credentials, watches or a long outage
--periodic    runs only the seeds with a periodic job
--pause       runs only the seeds with recovery_pause=10s
--eviction    runs only the seeds whose Redis evicts keys
--outages     runs only the seeds whose Redis may refuse writes, fill up or vanish
--sets        runs only the seeds in which most acquires have several locks
--load NAME   tests flow control: PileUp overloads slow servers, SmallWindow a window of 1
--threads N   searches on this many threads
--bug NAME    plants a bug in the client, if run by `scripts/test/planted_bugs.py sim`";

/// The choices for `--bug`.
const BUGS: [PlantedBug; 21] = [
    PlantedBug::NoFastStart,
    PlantedBug::NoSpare,
    PlantedBug::OldestFirst,
    PlantedBug::NewestFirst,
    PlantedBug::OpenedDespiteLoading,
    PlantedBug::UnsubscribedInStall,
    PlantedBug::SilentNodeBlocksAll,
    PlantedBug::EndedLeaseAccepted,
    PlantedBug::AttemptAfterWithdrawal,
    PlantedBug::WatermarkOmitted,
    PlantedBug::WithdrawnAttemptLeased,
    PlantedBug::DueTimeFromStart,
    PlantedBug::ResetOmitted,
    PlantedBug::CancelOvertaken,
    PlantedBug::GraceEndsEarly,
    PlantedBug::StaleClock,
    PlantedBug::LaneNotChecked,
    PlantedBug::LaneOnOtherServer,
    PlantedBug::ReleaseGivenUp,
    PlantedBug::ReleaseNotRepeated,
    PlantedBug::GrantInPause,
];

#[derive(Default)]
struct Options {
    seed: Option<u64>,
    from: Option<u64>,
    seconds: Option<u64>,
    threads: Option<u64>,
    backend: Option<Backend>,
    bug: Option<PlantedBug>,
    load: Load,
    /// Whether to print every event of the run.
    timeline: bool,
    /// Whether to list failing seeds without shrinking them, until the time is over.
    keep_going: bool,
    needs_extras: bool,
    needed_feature: Option<Feature>,
}

fn parse() -> Result<Options, String> {
    let (mut options, mut words) = (Options::default(), std::env::args().skip(1));
    while let Some(word) = words.next() {
        let number = |text: &str| text.parse().ok();
        let bug = |name: &str| BUGS.into_iter().find(|bug| format!("{bug:?}") == name);
        let loads = [Load::Usual, Load::SmallWindow, Load::PileUp];
        let load = |name: &str| loads.into_iter().find(|load| format!("{load:?}") == name);
        match word.as_str() {
            "--load" => options.load = value(&word, words.next(), load)?,
            "--seed" => options.seed = Some(value(&word, words.next(), number)?),
            "--from" => options.from = Some(value(&word, words.next(), number)?),
            "--seconds" => options.seconds = Some(value(&word, words.next(), number)?),
            "--threads" => options.threads = Some(value(&word, words.next(), number)?),
            "--backend" => options.backend = Some(value(&word, words.next(), Backend::named)?),
            "--bug" => options.bug = Some(value(&word, words.next(), bug)?),
            "--timeline" => options.timeline = true,
            "--keep-going" => options.keep_going = true,
            "--extras" => options.needs_extras = true,
            "--periodic" => options.needed_feature = Some(Feature::Periodic),
            "--pause" => options.needed_feature = Some(Feature::RecoveryPause),
            "--eviction" => options.needed_feature = Some(Feature::Eviction),
            "--outages" => options.needed_feature = Some(Feature::BriefClients),
            "--sets" => options.needed_feature = Some(Feature::Sets),
            "--help" => return Err("Runs fencelock's client under simulated faults.".to_owned()),
            _ => return Err(format!("unknown option {word}")),
        }
    }
    if options.timeline && options.seed.is_none() {
        return Err("--timeline needs --seed".to_owned());
    }
    if let (Some(bug), false) = (options.bug, HAS_MUTATIONS) {
        let script = "scripts/test/planted_bugs.py";
        return Err(format!("this build has no bugs to plant: use `{script} sim --bug {bug:?}`"));
    }
    Ok(options)
}

/// Parses the value of an option.
fn value<T>(
    option: &str,
    text: Option<String>,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<T, String> {
    let text = text.ok_or_else(|| format!("{option} needs a value"))?;
    parse(&text).ok_or_else(|| format!("invalid value {text:?} for {option}"))
}

impl Options {
    /// Prints a failure. Its last line is the command that repeats it, which needs the planted bug.
    fn print(&self, failure: &Failure) {
        let bug = self.bug.map_or_default(|bug| format!(" BUG={bug:?}"));
        let load = (self.load != Load::Usual).then(|| format!(" LOAD={:?}", self.load));
        let load = load.unwrap_or_default();
        println!("{failure}{load}{bug}\n");
    }
}

fn main() -> ExitCode {
    let options = match parse() {
        Ok(options) => options,
        Err(problem) => {
            let names: Vec<_> = BACKENDS.iter().map(|backend| backend.name).collect();
            eprintln!("{problem}\n\n{USAGE}\nbackends: {}\nbugs: {BUGS:?}", names.join(", "));
            return ExitCode::from(2);
        }
    };
    let has_passed = match options.seed {
        Some(seed) => with_planted_bug(options.bug, || {
            repeat(Plan::new(seed, options.backend).under(options.load), &options)
        }),
        None => search(&options),
    };
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn repeat(plan: Plan, options: &Options) -> bool {
    let outcome = run_with_timeline(&plan);
    println!("{plan}");
    println!(
        "digest {:016x}: {} events, {} leases",
        outcome.digest, outcome.events, outcome.leases
    );
    let Some(violation) = outcome.violation else {
        outcome.timeline.iter().filter(|_| options.timeline).for_each(|line| println!("{line}"));
        return true;
    };
    if options.keep_going {
        outcome.timeline.iter().filter(|_| options.timeline).for_each(|line| println!("{line}"));
        println!("{violation}");
        return false;
    }
    println!("{violation}\n\nAfter shrinking:");
    let failure = shrink(plan, violation);
    if options.timeline {
        println!("{}\n{}", failure.plan, failure.timeline.join("\n"));
    } else {
        options.print(&failure);
    }
    false
}

fn search(options: &Options) -> bool {
    let from = options.from.unwrap_or_else(|| {
        // A search covers many consecutive seeds, so two searches must begin far apart.
        fencelock_testserver::report::seed_or(RandomState::new().hash_one(0) >> 34)
    });
    let (began, limit) = (Instant::now(), Duration::from_secs(options.seconds.unwrap_or(60)));
    let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    let threads = options.threads.unwrap_or(cores).max(1);
    println!("seeds from {from}, on {threads} threads, for {limit:?}");
    let work = |offset| {
        let mut search = Search { step: threads, ..Search::new(from + offset, options.backend) };
        search.needs_extras = options.needs_extras;
        search.needed_feature = options.needed_feature;
        search.load = options.load;
        let mut failures = 0_u64;
        while let Some((plan, violation)) = search.next_failure(|_| began.elapsed() < limit) {
            failures += 1;
            if !options.keep_going {
                options.print(&shrink(plan, violation));
                break;
            }
            let overload = plan.overload.map_or_default(|overload| format!(" {overload:?}"));
            println!("{} {}{overload}: {violation}", plan.backend.name, plan.seed);
        }
        ([search.runs, search.leases, failures], search.tally)
    };
    let mut tally = Tally::default();
    let [runs, leases, failures] = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads)
            .map(|offset| scope.spawn(move || with_planted_bug(options.bug, || work(offset))))
            .collect();
        let counts = workers.into_iter().map(|worker| {
            let (counts, cases) = worker.join().unwrap_or(([0, 0, 1], Tally::default()));
            tally.add(&cases);
            counts
        });
        counts.fold([0; 3], |sum, counts| [0, 1, 2].map(|at| sum[at] + counts[at]))
    });
    println!("{runs} runs with {leases} leases in {:.0?}; {failures} failed", began.elapsed());
    print!("{tally}");
    let early_ends = check_early_ends(&tally, runs).inspect_err(|problem| println!("{problem}"));
    failures == 0 && early_ends.is_ok()
}
