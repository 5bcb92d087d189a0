//! Releases that share a transaction.

use std::thread;
use std::time::Duration;

use fencelock::blocking::Lease;
use fencelock::{ErrorKind, LeaseSet, SetEnd};
use fencelock_testserver::{Session, TestBouncer};

use super::{Stage, await_waiters, connect, eventually, writers};
use crate::common::{HANG_LIMIT, LONG_TTL};
use crate::several::{held, numbered, set};

pub(super) fn release_together(leases: &[Lease]) -> fencelock::Result<()> {
    LeaseSet::new(leases).release_with(SetEnd::Release, None)
}

fn taken(stage: &Stage) -> i64 {
    stage.session().number("SELECT count(token) FROM fencelock.lock")
}

#[test]
fn each_part_of_a_set_or_a_close_takes_one_statement_and_one_commit() {
    for (is_pooled, closes) in [(false, false), (true, false), (false, true)] {
        let stage = Stage::with(&["log_statement=all", "log_parameter_max_length=0"]);
        let bouncer = TestBouncer::start(&stage.server, "transaction");
        let client = connect(&if is_pooled { bouncer.url() } else { stage.server.url() }).unwrap();
        let leases = numbered(&client, 600).acquire().unwrap();
        if closes {
            client.close();
        } else {
            release_together(&leases).unwrap();
        }
        eventually("all locks are free", || taken(&stage) == 0);
        assert_eq!(writers(&stage), 3);
        let log = stage.server.log();
        assert_eq!(log.matches(": SELECT fencelock.release_set(").count(), 3);
        assert_eq!(log.matches("execute release_set:").count(), if is_pooled { 0 } else { 3 });
    }
}

#[test]
fn each_lease_has_its_own_result_and_waiters_keep_their_order() {
    let stage = Stage::new();
    let [client, other] = [(); 2].map(|()| connect(&stage.server.url()).unwrap());
    let reader = || client.lock("a").shared(true);
    let locks = [reader(), client.lock("b").slots(2), reader(), client.lock("c"), client.lock("d")];
    let leases = locks.map(|lock| lock.ttl(LONG_TTL).acquire().unwrap());
    let waiters = [1, 2].map(|count| {
        let lock = other.lock("a");
        let waiter = thread::spawn(move || lock.acquire_timeout(HANG_LIMIT).unwrap().fence());
        await_waiters(&other, "a", count);
        waiter
    });
    stage.session().run("UPDATE fencelock.lock SET token = NULL WHERE name = 'c'");
    let error = release_together(&leases).unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::Lost, Some("c")), "{error}");
    assert_eq!(held(&other, "b c d"), "");
    let [first, second] = waiters.map(|waiter| waiter.join().unwrap());
    assert!(first < second);
}

#[test]
fn a_locked_row_delays_only_its_own_release() {
    let stage = Stage::new();
    let bouncer = TestBouncer::start(&stage.server, "transaction");
    for url in [stage.server.url(), bouncer.url()] {
        let client = connect(&url).unwrap();
        let leases = set(&client, "a b c d").acquire().unwrap();
        let mut session = stage.session();
        let fence = leases[2].fence();
        session.run(&format!("BEGIN; SELECT fencelock.check('c', {fence})"));
        session.run("SELECT FROM fencelock.lock WHERE name = 'b' FOR UPDATE");
        thread::scope(|scope| {
            let releasing = scope.spawn(|| release_together(&leases));
            eventually("the other locks are free", || held(&client, "a b c d") == "b");
            client.lock("a").try_acquire().unwrap().unwrap().release().unwrap();
            session.run("COMMIT");
            releasing.join().unwrap().unwrap();
        });
        assert_eq!(taken(&stage), 0);
    }
    assert!(!stage.server.log().contains("ERROR"), "{}", stage.server.log());
}

#[test]
fn a_role_that_may_not_sleep_releases_each_lock_alone() {
    let stage = Stage::new();
    drop(stage.client());
    stage.session().run(
        "CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA fencelock TO app;
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA fencelock TO app;
         REVOKE ALL ON FUNCTION pg_sleep FROM PUBLIC",
    );
    let client = connect(&stage.url_for("app")).unwrap();
    let leases = set(&client, "a b c").acquire().unwrap();
    // Only the release of a lock with waiters may have to poll.
    stage.session().run("UPDATE fencelock.lock SET waiting = 1 WHERE name = 'b'");
    release_together(&leases).unwrap();
    assert_eq!((taken(&stage), writers(&stage)), (0, 3));
}

/// Releases the locks `a` and `b`, and returns the digits.
fn execute(session: &mut Session, leases: &[Lease; 2]) -> String {
    let [(a, fence_a), (b, fence_b)] = leases.each_ref().map(|it| (it.owner_token(), it.fence()));
    session.text(&format!(
        "SELECT fencelock.release_set('{{a,b}}', '{{{a},{b}}}', '{{{fence_a},{fence_b}}}')"
    ))
}

#[test]
fn one_long_lease_makes_the_commit_wait_for_the_disk() {
    let stage = Stage::new();
    let client = connect(&stage.server.url()).unwrap();
    let short = Duration::from_secs(30);
    let mut session = stage.session();
    for (ttls, setting) in [([short, short], "off"), ([LONG_TTL, short], "on")] {
        let leases = [("a", ttls[0]), ("b", ttls[1])]
            .map(|(name, ttl)| client.lock(name).ttl(ttl).acquire().unwrap());
        session.run("BEGIN");
        assert_eq!(execute(&mut session, &leases), "11");
        assert_eq!(session.text("SHOW synchronous_commit"), setting);
        session.run("ROLLBACK");
    }
}

#[test]
fn a_row_that_is_locked_for_a_moment_is_not_skipped() {
    let stage = Stage::new();
    // On a busy machine, the moment may last longer than the statement polls.
    stage.session().run(&fencelock::postgres_schema().replace("polls < 50 ", "polls < 50000 "));
    let client = connect(&stage.server.url()).unwrap();
    let leases = ["a", "b"].map(|name| client.lock(name).ttl(LONG_TTL).acquire().unwrap());
    let mut rival = stage.session();
    rival.run("BEGIN; SELECT FROM fencelock.lock WHERE name = 'a' FOR NO KEY UPDATE");
    thread::scope(|scope| {
        let releasing = scope.spawn(|| execute(&mut stage.session(), &leases));
        let polls = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep')";
        eventually("the statement polls", || stage.session().truth(polls));
        rival.run("COMMIT");
        assert_eq!(releasing.join().unwrap(), "11");
    });
}

#[test]
fn a_burst_of_single_releases_shares_flushes_and_is_not_overtaken() {
    let stage = Stage::with(&["log_statement=all", "log_parameter_max_length=0"]);
    let client = connect(&stage.server.url()).unwrap();
    let leases = numbered(&client, 800).acquire().unwrap().into_vec();
    stage.server.pause();
    drop(leases);
    stage.server.resume();
    let last = client.lock("n799").try_acquire().unwrap().unwrap();
    last.release().unwrap();
    eventually("all locks are free", || taken(&stage) == 0);
    let log = stage.server.log();
    let count = |statement: &str| log.matches(&format!("execute {statement}:")).count();
    let durable = count("release") + count("release_set") + count("flush");
    assert!(durable < count("defer") + 200, "{durable} calls, {} deferred", count("defer"));
}
