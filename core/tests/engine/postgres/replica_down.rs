//! While the synchronous replica is down, nothing that has to be durable is reported as done, and
//! short leases go on.

use std::thread;

use fencelock::blocking::{Client, Lease};
use fencelock_testserver::{Session, TestBouncer};

use super::extensions::extend;
use super::{Stage, await_waiters, connect, eventually};
use crate::common::{HANG_LIMIT, LONG_TTL, RENEWED_TTL, has_own_engine};

const WAITING: &str = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

/// Names the synchronous replica; without a name, commits wait for none.
fn set_replica(session: &mut Session, name: &str) {
    session.run(&format!("ALTER SYSTEM SET synchronous_standby_names = '{name}'"));
    session.run("SELECT pg_reload_conf()");
}

/// Makes commits wait for a replica that doesn't exist.
fn lose_replica(stage: &Stage) {
    let mut session = stage.session();
    set_replica(&mut session, "gone");
    // The checkpointer applies the setting, before it begins a checkpoint.
    eventually("the setting is read", || session.text("SHOW synchronous_standby_names") == "gone");
    session.run("CHECKPOINT");
}

/// Waits until a session waits for the replica in a statement with this text.
fn await_commit_of(stage: &Stage, text: &str) {
    let is_waiting = format!("SELECT EXISTS (SELECT {WAITING} AND strpos(query, '{text}') > 0)");
    eventually(text, || stage.session().truth(&is_waiting));
}

/// Runs a statement, and ends its wait for the replica. Its commit is visible then.
fn commit_without_replica(stage: &Stage, sql: &str) {
    thread::scope(|scope| {
        scope.spawn(|| stage.session().query(&format!("{sql} /* lost */")));
        await_commit_of(stage, "/* lost */");
        stage.session().run(&format!("SELECT pg_cancel_backend(pid) {WAITING}"));
    });
}

#[test]
fn a_waiter_gets_no_long_lease_that_the_replica_lacks() {
    let stage = Stage::new();
    let [holder, other] = [(); 2].map(|()| connect(&stage.server.url()).unwrap());
    let lease = holder.lock("a").ttl(LONG_TTL).acquire().unwrap();
    let lock = other.lock("a").ttl(LONG_TTL);
    let waiter = thread::spawn(move || lock.acquire_timeout(HANG_LIMIT).unwrap());
    await_waiters(&holder, "a", 1);
    lose_replica(&stage);
    let (token, fence) = (lease.owner_token(), lease.fence());
    commit_without_replica(&stage, &format!("SELECT fencelock.release('a', '{token}', {fence})"));
    await_commit_of(&stage, "fencelock.poll");
    assert!(!waiter.is_finished(), "[broken promise] a lease that a fail-over would lose");
    set_replica(&mut stage.session(), "");
    assert!(waiter.join().unwrap().fence() > fence);
}

#[test]
fn a_marker_that_the_replica_lacks_makes_the_next_try_wait() {
    let stage = Stage::new();
    let client = connect(&stage.server.url()).unwrap();
    client.lock("a").ttl(LONG_TTL).acquire().unwrap().release().unwrap();
    let mark = |owner: char| {
        format!(
            "SELECT fencelock.acquire('a:done', rpad('fl1-', 26, '{owner}'), 604800000, '', 0, NULL, NULL)"
        )
    };
    lose_replica(&stage);
    commit_without_replica(&stage, &mark('x'));
    commit_without_replica(&stage, &mark('y'));
}

#[test]
fn a_cancel_does_not_miss_a_new_lock_whose_commit_waits_for_the_replica() {
    let stage = Stage::new();
    let client = connect(&stage.server.url()).unwrap();
    client.lock("a").ttl(LONG_TTL).acquire().unwrap().release().unwrap();
    lose_replica(&stage);
    let claim = "'b', rpad('fl1-', 26, 'x')";
    let cancel = format!("SELECT fencelock.cancel({claim})");
    thread::scope(|scope| {
        let acquire = format!("SELECT fencelock.acquire({claim}, 600000, '', 0, NULL, NULL)");
        let stage = &stage;
        scope.spawn(move || stage.session().run(&acquire));
        await_commit_of(stage, "fencelock.acquire");
        let missed = stage.session().query(&cancel).map_err(|error| error.code);
        set_replica(&mut stage.session(), "");
        assert_eq!(missed, Err("55P03".to_owned()));
    });
    stage.session().run(&cancel);
    assert!(client.inspect("b").unwrap().holders.is_empty());
}

/// Asserts that a client keeps a short lease for longer than its TTL, while its main connection
/// waits for the replica, and `renew` makes it renew a long lease.
fn assert_keeps_short_lease(stage: &Stage, url: &str, renew: impl FnOnce(&Client, &Lease) + Send) {
    let client = connect(url).unwrap();
    let long = client.lock("long").ttl(LONG_TTL).acquire().unwrap();
    lose_replica(stage);
    let short = client.lock("short").ttl(RENEWED_TTL).acquire().unwrap();
    let mut session = stage.session();
    let mut end_ms =
        || session.number("SELECT until / 1000 FROM fencelock.lock WHERE name = 'short'");
    let is_held = thread::scope(|scope| {
        scope.spawn(|| client.lock("export").ttl(LONG_TTL).try_acquire());
        await_commit_of(stage, "fencelock.acquire");
        scope.spawn(|| renew(&client, &long));
        let goal = end_ms() + i64::try_from(RENEWED_TTL.as_millis()).unwrap();
        eventually("the short lease is renewed or lost", || !short.is_held() || end_ms() > goal);
        let is_held = short.is_held();
        set_replica(&mut stage.session(), "");
        is_held
    });
    assert!(is_held, "the short lease is lost");
    assert!(long.is_held());
}

#[test]
fn the_renewal_of_a_long_lease_costs_no_short_one() {
    let stage = Stage::new();
    assert_keeps_short_lease(&stage, &stage.server.url(), |_, long| long.renew().unwrap());
}

#[test]
fn the_renewal_of_a_long_lease_costs_no_short_one_in_a_small_pool() {
    let stage = Stage::new();
    let bouncer = TestBouncer::start_with(&stage.server, "transaction", &["default_pool_size=2"]);
    assert_keeps_short_lease(&stage, &bouncer.url(), |_, long| long.renew().unwrap());
}

#[test]
fn a_drop_ins_long_extension_costs_no_short_lease() {
    let stage = Stage::new();
    assert_keeps_short_lease(&stage, &stage.server.url(), |client, long| {
        let other = connect(&stage.server.url()).unwrap();
        let second = other.lock("other").ttl(HANG_LIMIT / 2).acquire().unwrap();
        let token = |lease: &Lease| (lease.name().to_owned(), lease.owner_token());
        assert_eq!(extend(client, &vec![token(long), token(&second)]), 2);
    });
}

#[test]
fn the_first_long_ttl_of_a_killed_client_stops_no_short_lock() {
    let stage = Stage::new();
    let bouncer = TestBouncer::start_with(&stage.server, "transaction", &[]);
    for (url, longer_ms) in [(stage.server.url(), 20_000), (bouncer.url(), 30_000)] {
        let lock = connect(&url).unwrap().lock("short").ttl(RENEWED_TTL);
        lock.acquire().unwrap().release().unwrap();
        // A minute later, the next acquire has to note again that locks are in use.
        stage.session().run("UPDATE fencelock.boot SET marked = 0");
        lose_replica(&stage);
        thread::scope(|scope| {
            scope.spawn(|| stage.session().run(&format!("SELECT fencelock.use({longer_ms})")));
            await_commit_of(&stage, "fencelock.use");
            let acquired = lock.acquire_timeout(HANG_LIMIT);
            set_replica(&mut stage.session(), "");
            acquired.unwrap().release().unwrap();
        });
    }
}

/// After a broken connection, all leases are due for renewal at once.
#[test]
fn a_short_lease_is_not_renewed_in_one_transaction_with_a_long_one() {
    let stage = Stage::new();
    assert_keeps_short_lease(&stage, &stage.server.url(), |_, _| {
        stage.session().run(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'fencelock'",
        );
    });
}

#[test]
fn the_error_for_an_unconfirmed_marker_does_not_say_that_the_job_will_be_repeated() {
    if !has_own_engine() {
        return;
    }
    let stage = Stage::new();
    let client = stage.client();
    client.lock("a").ttl(LONG_TTL).acquire().unwrap().release().unwrap();
    let job = |client: &Client| client.lock("job").ttl(RENEWED_TTL).once("1", None);
    // This comes first, as its checkpoint could outlast the short lease.
    lose_replica(&stage);
    let lease = job(&client).acquire().unwrap();
    let error = lease.mark_done_with(None).unwrap_err();
    set_replica(&mut stage.session(), "");
    drop(lease);
    assert!(job(&stage.client()).acquire_timeout(HANG_LIMIT).unwrap().is_done());
    assert!(error.to_string().contains("may skip it or repeat it"), "{error}");
}
