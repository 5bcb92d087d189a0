//! `fencelock.check` in a writer's transaction: which writes pass, and which acquires it blocks.

use std::sync::Barrier;
use std::thread;
use std::time::Duration;

use fencelock::blocking::{Lease, Lock};
use fencelock_testserver::Session;

use super::{Stage, await_waiters, eventually};
use crate::common::{HANG_LIMIT, RENEWED_TTL, assert_needs_no_heartbeat};

/// No lease of this TTL is renewed or ends while a test runs.
const TTL: Duration = Duration::from_secs(300);
const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];

/// Runs SQL that must fail, and returns its SQLSTATE.
#[track_caller]
pub(super) fn refusal(session: &mut Session, sql: &str) -> String {
    session.query(sql).map(|rows| (sql, rows)).unwrap_err().code
}

pub(super) fn check(lease: &Lease) -> String {
    format!("SELECT fencelock.check('{}', {})", lease.name(), lease.fence())
}

/// Starts a database whose table `stock` holds one counter.
fn stock_database() -> Stage {
    let stage = Stage::new();
    stage.session().run("CREATE TABLE stock AS SELECT 0 AS count");
    stage
}

fn count(stage: &Stage) -> i64 {
    stage.session().number("SELECT count FROM stock")
}

/// The lock `a`, for a new client.
fn lock(stage: &Stage) -> Lock {
    stage.client().lock("a").ttl(TTL)
}

fn is_refused(lock: &Lock) -> bool {
    lock.try_acquire().unwrap().is_none()
}

/// Begins a transaction, and takes its snapshot.
fn begin(stage: &Stage, level: &str) -> Session {
    let mut session = stage.session();
    session.run(&format!("BEGIN ISOLATION LEVEL {level}; SELECT FROM stock"));
    session
}

/// Returns an open transaction that has updated the counter and called `check`.
fn writer(stage: &Stage, lease: &Lease) -> Session {
    let mut session = stage.session();
    session.run(&format!("BEGIN; UPDATE stock SET count = count + 1; {}", check(lease)));
    session
}

/// Expires a lease on the server, as if its holder had stalled for its TTL.
fn lapse(stage: &Stage, lease: &Lease) {
    lease.abandon();
    for table in ["lock", "sharer"] {
        let (past, fence) = ("fencelock.clock() - 1", lease.fence());
        stage
            .session()
            .run(&format!("UPDATE fencelock.{table} SET until = {past} WHERE fence = {fence}"));
    }
}

#[test]
fn a_late_writer_can_only_roll_back() {
    let stage = stock_database();
    let late = lock(&stage).acquire().unwrap();
    let mut session = begin(&stage, "READ COMMITTED");
    session.run("UPDATE stock SET count = 1");
    lapse(&stage, &late);
    let _next = lock(&stage).acquire().unwrap();
    assert_eq!(refusal(&mut session, &check(&late)), "FL001");
    assert_eq!(refusal(&mut session, "UPDATE stock SET count = 2"), "25P02");
    session.run("COMMIT");
    assert_eq!(count(&stage), 0);
}

#[test]
fn check_refuses_a_fence_that_was_never_granted_or_is_released() {
    let stage = stock_database();
    let lease = lock(&stage).acquire().unwrap();
    let (mut session, fence) = (stage.session(), lease.fence());
    let wrong = [format!("'b', {fence}"), format!("'a', {fence} + 1"), format!("NULL, {fence}")];
    for arguments in wrong.iter().map(String::as_str).chain(["'a', 0", "'a', NULL"]) {
        assert_eq!(refusal(&mut session, &format!("SELECT fencelock.check({arguments})")), "FL001");
    }
    assert_eq!(session.text(&check(&lease)), fence.to_string());
    lease.release().unwrap();
    assert_eq!(refusal(&mut session, &check(&lease)), "FL001");
}

#[test]
fn a_lapsed_lease_passes_if_nobody_has_had_the_lock_and_keeps_others_out() {
    let stage = stock_database();
    let lease = lock(&stage).acquire().unwrap();
    lapse(&stage, &lease);
    let mut session = writer(&stage, &lease);
    let other = lock(&stage);
    assert!(is_refused(&other));
    session.run("COMMIT");
    assert!(!is_refused(&other));
    assert_eq!(count(&stage), 1);
}

#[test]
fn after_a_release_before_the_commit_the_next_holder_reads_what_was_written() {
    let stage = stock_database();
    let (next, observer, mut writes) = (lock(&stage), stage.client(), 0);
    for first in [lock(&stage), lock(&stage).shared(true)] {
        assert_needs_no_heartbeat(|| {
            let lease = first.acquire().unwrap();
            let mut session = writer(&stage, &lease);
            writes += 1;
            thread::scope(|scope| {
                let reading = scope.spawn(|| {
                    let _lease = next.acquire_timeout(HANG_LIMIT).unwrap();
                    count(&stage)
                });
                await_waiters(&observer, "a", 1);
                lease.release().unwrap();
                let seen = observer.inspect("a").unwrap();
                assert_eq!((seen.holders.len(), seen.waiters), (0, 1));
                session.run("COMMIT");
                assert_eq!(reading.join().unwrap(), writes);
            });
        });
    }
}

#[test]
fn a_forced_release_lets_nobody_in_before_the_commit() {
    let stage = stock_database();
    for shared in [false, true] {
        let lease = lock(&stage).shared(shared).acquire().unwrap();
        let mut session = writer(&stage, &lease);
        assert!(stage.client().force_release("a").unwrap());
        assert_eq!(refusal(&mut stage.session(), &check(&lease)), "FL001");
        let other = lock(&stage);
        assert!(is_refused(&other));
        session.run("COMMIT");
        other.try_acquire().unwrap().unwrap().release().unwrap();
    }
    assert_eq!(count(&stage), 2);
}

#[test]
fn renewals_and_waiters_neither_refuse_a_writer_nor_wait_for_it() {
    let stage = stock_database();
    let (holder, other) = (lock(&stage), lock(&stage));
    for level in LEVELS {
        let lease = holder.acquire().unwrap();
        let mut session = begin(&stage, level);
        for _ in 0..2 {
            lease.renew().unwrap();
            assert!(is_refused(&other));
            assert!(other.acquire_timeout(Duration::from_millis(100)).is_err());
            session.run(&check(&lease));
        }
        lease.release().unwrap();
        assert!(is_refused(&other), "{level}");
        session.run("COMMIT");
    }
}

#[test]
fn a_snapshot_does_not_hide_that_another_has_had_the_lock() {
    let stage = stock_database();
    let next = lock(&stage);
    for (level, shared) in LEVELS.into_iter().flat_map(|level| [(level, false), (level, true)]) {
        let late = lock(&stage).shared(shared).acquire().unwrap();
        let (mut while_held, mut when_free) = (begin(&stage, level), begin(&stage, level));
        late.release().unwrap();
        let code = if level == "READ COMMITTED" { "FL001" } else { "40001" };
        let lease = next.acquire().unwrap();
        assert_eq!(refusal(&mut while_held, &check(&late)), code, "{level}");
        lease.release().unwrap();
        assert_eq!(refusal(&mut when_free, &check(&late)), code, "{level}");
    }
}

#[test]
fn a_snapshot_from_before_the_grant_is_refused() {
    let stage = stock_database();
    let holder = lock(&stage);
    holder.acquire().unwrap().release().unwrap();
    let mut session = begin(&stage, "REPEATABLE READ");
    let lease = holder.acquire().unwrap();
    assert_eq!(refusal(&mut session, &check(&lease)), "FL001");
}

#[test]
fn only_a_rollback_to_a_savepoint_undoes_a_check() {
    let stage = stock_database();
    let holder = lock(&stage);
    for (end, keeps_out) in [("ROLLBACK TO", false), ("RELEASE", true)] {
        let lease = holder.acquire().unwrap();
        let mut session = stage.session();
        session.run(&format!("BEGIN; SAVEPOINT s; {}; {end} s", check(&lease)));
        lease.release().unwrap();
        assert_eq!(is_refused(&holder), keeps_out, "{end}");
    }
}

#[test]
fn without_a_transaction_check_guards_its_own_statement() {
    let stage = stock_database();
    let lease = lock(&stage).acquire().unwrap();
    let update = format!("UPDATE stock SET count = count + 1 WHERE ({}) > 0", check(&lease));
    stage.session().run(&update);
    lease.release().unwrap();
    assert_eq!(refusal(&mut stage.session(), &update), "FL001");
    assert_eq!(count(&stage), 1);
}

#[test]
fn a_readers_transaction_keeps_writers_out_but_no_readers() {
    let stage = stock_database();
    let lease = lock(&stage).shared(true).acquire().unwrap();
    let mut session = writer(&stage, &lease);
    lapse(&stage, &lease);
    let other = lock(&stage);
    assert!(is_refused(&other));
    lock(&stage).shared(true).try_acquire().unwrap().unwrap().release().unwrap();
    session.run("COMMIT");
    assert!(!is_refused(&other));
    assert_eq!(refusal(&mut session, &check(&lease)), "FL001");
}

/// A reader retries its acquire if the reply is lost. Its expired row must not cause an error.
#[test]
fn a_readers_retry_after_its_lease_expired_gets_no_second_lease() {
    let stage = stock_database();
    let _other = lock(&stage).shared(true).acquire().unwrap();
    let (mut session, token) = (stage.session(), "fl1-aaaaaaaaaaaaaaaaaaaaaa:r");
    let acquire = format!("SELECT fencelock.acquire('a', '{token}', 20000, '', 0, NULL, false)");
    session.run(&acquire);
    session.run(&format!("UPDATE fencelock.sharer SET until = 1 WHERE token = '{token}'"));
    assert_eq!(session.text(&acquire), "gone");
}

#[test]
fn a_transaction_keeps_its_slot() {
    let stage = stock_database();
    let slots = lock(&stage).slots(2);
    let (_first, second) = (slots.acquire().unwrap(), slots.acquire().unwrap());
    let mut session = writer(&stage, &second);
    lapse(&stage, &second);
    assert!(is_refused(&slots));
    session.run("COMMIT");
    let third = slots.try_acquire().unwrap().unwrap();
    assert_eq!(third.slot(), second.slot());
    assert_eq!(refusal(&mut session, &check(&second)), "FL001");
}

#[test]
fn the_server_ends_a_stalled_writer() {
    let stage = stock_database();
    let lease = lock(&stage).acquire().unwrap();
    let (mut session, limit) = (writer(&stage, &lease), "idle_in_transaction_session_timeout");
    assert_eq!(session.text(&format!("SHOW {limit}")), "1min");
    assert_eq!(session.text(&format!("COMMIT; SHOW {limit}")), "0");

    // `check` keeps a timeout that the session has set itself.
    let write = format!("BEGIN; UPDATE stock SET count = 2; {}", check(&lease));
    session.run(&format!("SET {limit} = 100; {write}"));
    lease.release().unwrap();
    let _next = lock(&stage).acquire_timeout(HANG_LIMIT).unwrap();
    assert!(session.query("COMMIT").is_err());
    assert_eq!(count(&stage), 1);
}

#[test]
fn a_new_name_has_one_holder_whatever_the_default_isolation() {
    let stage = Stage::new();
    for level in LEVELS {
        let default = format!("SET default_transaction_isolation = '{level}'");
        stage.session().run(&format!("ALTER DATABASE postgres {default}"));
        let clients = [(); 4].map(|()| stage.client());
        for round in 0..15 {
            let (name, start) = (format!("{level} {round}"), Barrier::new(clients.len()));
            let leases = thread::scope(|scope| {
                let tries = clients.each_ref().map(|client| {
                    scope.spawn(|| {
                        start.wait();
                        client.lock(&name).try_acquire().unwrap()
                    })
                });
                tries.map(|one| one.join().unwrap())
            });
            assert_eq!(leases.iter().flatten().count(), 1, "{name}");
        }
    }
}

#[test]
fn a_row_that_is_locked_by_hand_costs_only_its_own_lease() {
    let stage = Stage::new();
    let client = stage.client();
    let take = |name: String| client.lock(name).ttl(RENEWED_TTL).acquire().unwrap();
    let others: Vec<_> = (0..20).map(|number| take(format!("{number}"))).collect();
    // This lease is granted last, so the others outlive it only if they are renewed.
    let stuck = take("10 stuck".to_owned());
    let mut session = stage.session();
    session.run("BEGIN; SELECT FROM fencelock.lock WHERE name = '10 stuck' FOR UPDATE");
    eventually("the lease is lost", || !stuck.is_held());
    assert!(others.iter().all(Lease::is_held));
}

#[test]
fn a_role_that_may_only_check_can_neither_read_nor_release_a_lock() {
    let stage = stock_database();
    let lease = lock(&stage).acquire().unwrap();
    let mut session = stage.session();
    session.run(
        "CREATE ROLE writer; GRANT USAGE ON SCHEMA fencelock TO writer;
         REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA fencelock FROM public;
         GRANT EXECUTE ON FUNCTION fencelock.check, fencelock.done TO writer; SET ROLE writer",
    );
    for sql in ["SELECT FROM fencelock.lock", "SELECT fencelock.force_release('a')"] {
        assert_eq!(refusal(&mut session, sql), "42501");
    }
    session.run(&format!(
        "BEGIN; {}; SELECT fencelock.done('a', {})",
        check(&lease),
        lease.fence()
    ));
    lease.release().unwrap();
    assert!(is_refused(&lock(&stage)));
}
