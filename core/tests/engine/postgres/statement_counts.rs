//! How many statements the server runs for a call, also inside functions, and how many rows it sends.

use fencelock::blocking::Client;
use fencelock_testserver::TestBouncer;

use super::releases::release_together;
use super::{Stage, connect};
use crate::common::LONG_TTL;
use crate::several::set;

fn counting_stage() -> Stage {
    let stage = Stage::with(&[
        "shared_preload_libraries=pg_stat_statements",
        "pg_stat_statements.track=all",
    ]);
    stage.session().run("CREATE EXTENSION pg_stat_statements");
    stage
}

/// Sums a column of `pg_stat_statements` over what `work` runs. The least of three runs counts, as
/// the client calls `use()` now and then.
fn least(stage: &Stage, column: &str, mut work: impl FnMut()) -> i64 {
    let mut session = stage.session();
    let sum = format!("SELECT sum({column}) FROM pg_stat_statements WHERE query !~ 'pg_stat_'");
    let run = |_| {
        session.run("SELECT pg_stat_statements_reset()");
        work();
        session.number(&sum)
    };
    (0..3).map(run).min().unwrap()
}

#[test]
fn a_direct_connection_makes_no_setting_for_a_pair() {
    let stage = counting_stage();
    let client = connect(&stage.server.url()).unwrap();
    let lock = client.lock("a").ttl(LONG_TTL);
    assert_eq!(least(&stage, "calls", || lock.acquire().unwrap().release().unwrap()), 5);
}

#[test]
fn a_free_set_takes_as_many_statements_whatever_its_size() {
    let stage = counting_stage();
    let bouncer = TestBouncer::start(&stage.server, "transaction");
    let mut stems = 0..;
    for url in [stage.server.url(), bouncer.url()] {
        let client = connect(&url).unwrap();
        for has_new_names in [false, true] {
            let [few, many] = [3, 200].map(|size| {
                least(&stage, "calls", || {
                    let stem = if has_new_names { stems.next() } else { None };
                    let locks = (0..size).map(|number| {
                        let lock = client.lock(format!("{stem:?}-{number}")).ttl(LONG_TTL);
                        [lock.clone(), lock.clone().shared(true), lock.slots(2)][number % 3].clone()
                    });
                    release_together(&client.lock_all(locks).acquire().unwrap()).unwrap();
                })
            });
            assert_eq!(few, many, "new names: {has_new_names}");
        }
    }
}

#[test]
fn a_failed_attempt_at_a_set_takes_as_many_statements_whatever_its_size() {
    let stage = counting_stage();
    let client = connect(&stage.server.url()).unwrap();
    let _taken = set(&client, "z").acquire().unwrap();
    let [few, many] = [2, 199].map(|size| {
        let names = (0..size).map(|number| format!("n{number}")).chain(["z".to_owned()]);
        let locks = set(&client, &names.collect::<Vec<_>>().join(" "));
        least(&stage, "calls", || assert!(locks.try_acquire().unwrap().is_none()))
    });
    assert_eq!(few, many);
}

fn listed(client: &Client, pattern: &str) -> Vec<String> {
    client.list(pattern, usize::MAX).unwrap().into_iter().map(|lock| lock.name).collect()
}

#[test]
fn a_listing_gets_only_the_names_that_it_wants() {
    let stage = counting_stage();
    let client = connect(&stage.server.url()).unwrap();
    let _leases = set(&client, "a order-5x z").acquire().unwrap();
    // More released names than one call examines, done markers, and other holders.
    stage.session().run(
        "INSERT INTO fencelock.lock (name, fence) SELECT 'order-' || n, 1 FROM generate_series(1, 110000) n;
         INSERT INTO fencelock.lock (name, fence, token, until)
            SELECT format(name, n), 1, 'x', fencelock.clock() + 3600e6
            FROM generate_series(1, 2500) n, unnest('{order-%s:done,order-%s-y}'::text[]) name",
    );
    let rows = least(&stage, "CASE WHEN toplevel THEN rows END", || {
        assert_eq!(listed(&client, "*-5x"), ["order-5x"]);
    });
    assert!(rows < 10, "{rows} rows");
    assert_eq!(listed(&client, "*").len(), 2503);
    assert_eq!(listed(&client, "order-25?:done").len(), 10);
}

#[test]
fn a_listing_takes_the_letters_of_like_as_they_are() {
    let stage = Stage::new();
    let url = stage.server.url();
    let names = ["%", "_", "\\", "\0", "\u{1}", "\u{7f}", "ü"].map(|odd| format!("a{odd}b"));
    for prefix in ["", "p%_\\*?", "ü\u{7f}"] {
        let options = crate::common::patient().prefix(prefix);
        let client = Client::connect_with(&url, options).unwrap();
        let leases = set(&client, &names.join(" ")).acquire().unwrap();
        for name in &names {
            assert_eq!(listed(&client, name), [name.as_str()]);
        }
        assert_eq!(listed(&client, "a?b").len(), names.len());
        assert_eq!(listed(&client, "*").len(), names.len());
        release_together(&leases).unwrap();
    }
}
