//! Durable calls that share a wait for the disk are as durable as single ones.

use fencelock_testserver::{TestBouncer, TestPostgres};

use super::LONG;
use super::site::{CrashServer, TTL};

const BURST: usize = 60;

fn logging_site() -> CrashServer {
    CrashServer::of(TestPostgres::start_with(&[
        "autovacuum=off",
        "bgwriter_lru_maxpages=0",
        "log_statement=all",
        "log_parameter_max_length=0",
    ]))
}

/// Acquires a writer's, a reader's or a slot's lease, or a set of two, by its number.
fn acquire(
    client: &fencelock::Client,
    number: usize,
) -> impl Future<Output = Vec<fencelock::Lease>> {
    let lock = client.lock(format!("n{number}")).ttl(LONG);
    let locks = client.lock_all(match number % 4 {
        0 => vec![lock],
        1 => vec![lock.shared(true)],
        2 => vec![lock.slots(2)],
        _ => vec![lock, client.lock(format!("n{number}b")).ttl(TTL)],
    });
    async move { locks.acquire().await.unwrap().into_vec() }
}

/// Starts all futures while the server stands still, and returns their results.
async fn at_once<T>(site: &CrashServer, calls: impl Iterator<Item: Future<Output = T>>) -> Vec<T> {
    site.server.pause();
    let resume = async { site.server.resume() };
    futures_util::future::join(futures_util::future::join_all(calls), resume).await.0
}

fn leases_on(site: &CrashServer) -> usize {
    let count = "SELECT count(token) + sum(sharing) FROM fencelock.lock";
    site.sql().number(count).try_into().unwrap()
}

/// The client reaches the server through the gate, so that it can't restore a lost lease.
async fn gated_client(site: &CrashServer, bouncer: Option<&TestBouncer>) -> fencelock::Client {
    let port = bouncer.map_or(site.gate().port, TestBouncer::port);
    let url = format!("postgres://postgres@127.0.0.1:{port}/postgres");
    fencelock::Client::connect_with(&url, crate::common::patient()).await.unwrap()
}

#[tokio::test]
async fn a_burst_of_long_acquires_shares_flushes_and_survives_a_crash() {
    for is_pooled in [false, true] {
        let site = logging_site();
        let bouncer = is_pooled.then(|| TestBouncer::start(&site.server, "transaction"));
        let client = gated_client(&site, bouncer.as_ref()).await;
        site.lose_later_commits(LONG);
        let leases = at_once(&site, (0..BURST).map(|number| acquire(&client, number))).await;
        drop(bouncer);
        site.crash();
        assert_eq!(leases_on(&site), leases.iter().flatten().count(), "pooled: {is_pooled}");
        let log = site.server.log();
        let [deferred, flushes] = ["defer()", "flush()"].map(|call| {
            let statement = if call == "defer()" { "SELECT WHERE" } else { "SELECT" };
            log.matches(&format!(": {statement} fencelock.{call}")).count()
        });
        assert!(deferred > flushes && flushes > 0, "{deferred} deferred calls, {flushes} flushes");
    }
}

#[tokio::test]
async fn a_burst_of_long_releases_survives_a_crash() {
    let site = logging_site();
    let client = gated_client(&site, None).await;
    let leases = at_once(&site, (0..BURST).map(|number| acquire(&client, number))).await;
    site.lose_later_commits(LONG);
    let leases = leases.into_iter().flatten();
    let (_short, long): (Vec<_>, Vec<_>) = leases.partition(|lease| lease.name().ends_with('b'));
    let results = at_once(&site, long.into_iter().map(fencelock::Lease::release)).await;
    results.into_iter().collect::<fencelock::Result<()>>().unwrap();
    site.crash();
    assert_eq!(leases_on(&site), BURST / 4, "only the sets' short leases are left");
    assert!(site.server.log().contains("execute flush:"));
}

#[tokio::test]
async fn behind_a_pooler_a_locked_row_fails_no_other_call_of_its_batch() {
    let site = CrashServer::new();
    let bouncer = TestBouncer::start(&site.server, "transaction");
    let client = gated_client(&site, Some(&bouncer)).await;
    let leases = at_once(&site, (0..20).map(|number| acquire(&client, number * 4))).await;
    // In the middle of the batch, this lease's renewal comes between others and their flush.
    let mut rival = site.sql();
    rival.run("BEGIN; SELECT FROM fencelock.lock WHERE name = 'n40' FOR UPDATE");
    let mut results = at_once(&site, leases.iter().flatten().map(fencelock::Lease::renew)).await;
    assert!(results.remove(10).is_err());
    results.into_iter().collect::<fencelock::Result<()>>().unwrap();
}
