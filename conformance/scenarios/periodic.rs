//! Jobs that run once in each period. The simulator checks their rate.

use std::time::Instant;

use fencelock::ErrorKind;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::party::{OnceCall, Party};
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};

use crate::bad_input::assert_error;
use crate::time::{RENEWED_TTL, millis};

const HOUR: u64 = 3_600_000;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("a_periodic_job_runs_on_one_host", a_periodic_job_runs_on_one_host)
        .also_in_memory()
        .not_on(Backend::ZooKeeper),
    Scenario::pair("a_periodic_job_runs_again_when_due", a_periodic_job_runs_again_when_due)
        .also_in_memory()
        .not_on(Backend::ZooKeeper),
    Scenario::pair("a_periodic_job_outlives_its_hosts", a_periodic_job_outlives_its_hosts)
        .not_on(Backend::ZooKeeper),
    Scenario::solo("a_periodic_skip_is_one_request", a_periodic_skip_is_one_request)
        .on(Backend::Redis),
    Scenario::solo("a_periodic_job_reports_an_outage", a_periodic_job_reports_an_outage)
        .on(Backend::Redis),
    Scenario::solo("a_period_has_a_range", a_period_has_a_range)
        .also_in_memory()
        .not_on(Backend::ZooKeeper),
];

/// Lets a job that has started succeed, and returns its fencing token.
fn succeed(job: &OnceCall) -> u64 {
    let fence = job.await_start();
    job.finish();
    assert_eq!(job.ran(), Ok(true));
    fence
}

/// Calls the job until it starts.
fn await_run(party: &Party, period: u64) -> OnceCall {
    eventually("the job starts", || party.acquire("x").every(period).started_or_skipped())
}

fn a_periodic_job_runs_on_one_host(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let first = a.acquire("x").every(HOUR);
    let fence = first.await_start();
    for party in [&a, &b] {
        assert!(party.acquire("x").every(HOUR).started_or_skipped().is_none(), "it is running");
    }
    first.fail();
    assert_eq!(first.ran().unwrap_err().kind, "usage", "the job's own error");
    stage.await_free("x");
    assert!(succeed(&b.acquire("x").every(HOUR)) > fence);
    for party in [&a, &b] {
        assert!(party.acquire("x").every(HOUR).started_or_skipped().is_none(), "it is not due");
    }
    assert_eq!(a.inspect("x").number("holders"), Ok(0));
}

fn a_periodic_job_runs_again_when_due(stage: &Stage) {
    // Kubernetes tells its time only to within a second.
    let (period, error) =
        if stage.backend == Backend::Kubernetes { (5_000, 2_000) } else { (1_000, 50) };
    let (a, b, begun) = (stage.party(0), stage.party(1), Instant::now());
    let fences = [&a, &b, &a].map(|party| succeed(&await_run(party, period)));
    assert!(fences.is_sorted_by(|earlier, later| earlier < later), "{fences:?}");
    assert!(begun.elapsed() >= millis(period * 3 / 2 - error), "the third run was too early");
    assert_eq!(b.inspect("x:every:done").number("holders"), Ok(1));
}

fn a_periodic_job_outlives_its_hosts(stage: &Stage) {
    let (dies, lives) = (stage.party(0), stage.party(1));
    let fence = dies.acquire("x").ttl(RENEWED_TTL).every(HOUR).await_start();
    dies.kill();
    assert!(succeed(&await_run(&lives, HOUR)) > fence);
    lives.kill();
    assert!(stage.party(0).acquire("x").every(HOUR).started_or_skipped().is_none());
}

fn a_periodic_skip_is_one_request(stage: &Stage) {
    let party = stage.party(0);
    succeed(&party.acquire("x").every(HOUR));
    let before = stage.script_calls();
    assert_eq!(party.acquire("x").every(HOUR).ran(), Ok(false));
    assert_eq!(stage.script_calls() - before, 1);
}

fn a_periodic_job_reports_an_outage(stage: &Stage) {
    let party = stage.party_with_response_timeout(stage.url());
    succeed(&party.acquire("x").every(HOUR));
    stage.server.kill();
    assert_error(&party.acquire("x").every(HOUR).ran().unwrap_err(), ErrorKind::Unavailable);
}

fn a_period_has_a_range(stage: &Stage) {
    let party = stage.party(0);
    for period in [0, 60, 367 * 24 * HOUR] {
        let error = party.acquire("x").every(period).ran().unwrap_err();
        assert_error(&error, ErrorKind::InvalidArgument);
        assert!(error.message().contains("period"), "{error:?}");
    }
}
