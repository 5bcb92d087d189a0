//! What calls cost while a long transaction keeps dead rows, and while the queue of notifications is
//! full.

use std::thread;
use std::time::Duration;

use fencelock_testserver::Session;

use super::{CLIENT_PLANNER, Stage, await_waiters, eventually, repeat};
use crate::common::HANG_LIMIT;

/// Short forms of the calls, for the lock `a`. A token is a number, and a suffix for its kind.
const CALLS: &str = "
    CREATE FUNCTION token(i int, kind text) RETURNS text RETURN 'fl1-' || left(md5(i::text), 22) || kind;
    CREATE FUNCTION take(i int, kind text) RETURNS text
        RETURN fencelock.acquire('a', token(i, kind), 600000, '', 0, 'c', true);
    CREATE FUNCTION free(i int, kind text) RETURNS text RETURN fencelock.release('a', token(i, kind), 0);
    CREATE FUNCTION leave(i int) RETURNS void RETURN fencelock.cancel('a', token(i, ''));
    CREATE FUNCTION renew(i int, kind text) RETURNS text
        RETURN fencelock.extend('{a}', ARRAY[token(i, kind)], '{0}', '{600000}', false);";

fn prepared() -> (Stage, Session) {
    let stage = Stage::with(&["autovacuum=off"]);
    drop(stage.client());
    let mut session = stage.session();
    session.run(CLIENT_PLANNER);
    session.run(CALLS);
    session.run("SELECT fencelock.use(30000)");
    (stage, session)
}

/// Runs these calls for each `i`, and returns the buffers that they have touched in the schema.
fn buffers(session: &mut Session, calls: &[&str], from: u32, count: u32) -> i64 {
    let touched = |session: &mut Session| {
        session.run("SELECT pg_stat_force_next_flush()");
        session.number(
            "SELECT sum(heap_blks_hit + heap_blks_read + idx_blks_hit + idx_blks_read)
             FROM pg_statio_user_tables",
        )
    };
    let (before, calls) = (touched(session), calls.join("; COMMIT; PERFORM "));
    repeat(session, from..from + count, &format!("fencelock.use(30000); COMMIT; PERFORM {calls}"));
    touched(session) - before
}

fn assert_cost_stays(first: &str, calls: &[&str]) {
    let (stage, mut session) = prepared();
    session.run(&format!("SELECT {first}"));
    buffers(&mut session, calls, 1, 400);
    let normal = buffers(&mut session, calls, 401, 200);
    let mut long = stage.session();
    long.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT");
    buffers(&mut session, calls, 601, 3000);
    let late = buffers(&mut session, calls, 3601, 200);
    // The promise is twice the cost, for a transaction that stays open much longer.
    assert!(normal > 1000 && late < normal * 3 / 2, "{normal} buffers, and {late} in the end");
}

#[test]
fn a_long_transaction_does_not_slow_a_plain_lock() {
    assert_cost_stays("", &["take(i, '')", "free(i, '')"]);
}

#[test]
fn a_long_transaction_does_not_slow_hand_overs() {
    assert_cost_stays("take(0, '')", &["take(i, '')", "free(i - 1, '')"]);
}

#[test]
fn a_long_transaction_does_not_slow_readers_beside_an_old_one() {
    let renew = "renew(0, ':r') WHERE i % 4 = 0";
    assert_cost_stays("take(0, ':r')", &["take(i, ':r')", "free(i, ':r')", renew]);
}

#[test]
fn a_long_transaction_does_not_slow_a_semaphore_with_an_old_holder() {
    assert_cost_stays("take(-1, ':2'), take(0, ':2')", &["take(i, ':2')", "free(i - 1, ':2')"]);
}

#[test]
fn a_long_transaction_does_not_slow_waiters_that_give_up_behind_a_patient_one() {
    assert_cost_stays("take(-1, ''), take(0, '')", &["take(i, '')", "leave(i)"]);
}

fn shortcuts(session: &mut Session) -> i64 {
    session.number("SELECT count(*) FROM fencelock.shortcut")
}

#[test]
fn a_shortcut_hides_no_sharer() {
    let (stage, mut session) = prepared();
    let mut long = stage.session();
    long.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT");
    session.run("SELECT take(-2, ':3')");
    let forgotten = session.text("SELECT take(-1, ':3')").replace(" 1", "");
    // The server forgets the second holder, as in a crash.
    session.run("SELECT free(-1, ':3')");
    buffers(&mut session, &["take(i, ':3')", "free(i, ':3')"], 1, 100);
    assert_eq!(shortcuts(&mut session), 1);
    session.run("UPDATE fencelock.boot SET opens = fencelock.clock() + 20e6");
    let reclaim =
        format!("SELECT fencelock.reclaim('a', token(-1, ':3'), {forgotten}, 30000, '', 1)");
    assert_eq!(session.text(&reclaim), "1");
    session.run("UPDATE fencelock.boot SET opens = 0");
    assert!(
        session.text("SELECT take(101, ':3')").ends_with(" 2"),
        "[broken promise] a slot twice"
    );
    let fourth = session.text("SELECT take(102, ':3')");
    assert!(fourth.starts_with("queued"), "[broken promise] a fourth holder: {fourth}");
}

#[test]
fn a_shortcut_hides_no_waiter() {
    let (stage, mut session) = prepared();
    let mut long = stage.session();
    long.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT");
    session.run("SELECT take(-2, ''), take(-1, '')");
    let ticket = session.number("SELECT split_part(take(0, ''), ' ', 4)");
    session.run("SELECT leave(0)");
    buffers(&mut session, &["take(i, '')", "leave(i)"], 1, 100);
    assert_eq!(shortcuts(&mut session), 1);
    let back =
        format!("SELECT fencelock.acquire('a', token(0, ''), 9000, '', {ticket}, 'c', true)");
    assert!(session.text(&back).starts_with("queued 1 "));
    assert!(session.text("SELECT take(101, '')").starts_with("queued 2 "));
}

#[test]
fn a_full_queue_of_notifications_breaks_no_call() {
    let stage = Stage::new();
    let mut session = stage.session();
    // Before version 17 the queue has 8 GB, so two functions stand in for a full one.
    let is_real = session.number("SHOW server_version_num") >= 170_000;
    if is_real {
        session.run("ALTER SYSTEM SET max_notify_queue_pages = 64");
    } else {
        session.run(
            "ALTER FUNCTION pg_notification_queue_usage RENAME TO real_usage;
             ALTER FUNCTION pg_notify RENAME TO real_notify;
             CREATE FUNCTION pg_catalog.pg_notification_queue_usage() RETURNS float8
                 LANGUAGE sql AS 'SELECT 1::float8';
             CREATE FUNCTION pg_catalog.pg_notify(text, text) RETURNS void LANGUAGE plpgsql
                 AS 'BEGIN RAISE program_limit_exceeded; END'",
        );
    }
    stage.server.restart();
    let (mut session, mut stuck) = (stage.session(), stage.session());
    stuck.run("LISTEN jobs");
    stuck.run("BEGIN; SELECT");
    for size in [7000, 100, 1] {
        let notify = format!("SELECT pg_notify('jobs', repeat('x', {size}))");
        assert!((0..1000).any(|_| session.query(&notify).is_err()), "the queue has room");
    }

    let (holder, other) = (stage.client(), stage.client());
    let wait = || {
        let lock = other.lock("a").ttl(Duration::from_secs(3600));
        let waiter = thread::spawn(move || lock.acquire_timeout(HANG_LIMIT).unwrap());
        await_waiters(&holder, "a", 1);
        waiter
    };
    let (first, waiter) =
        (holder.lock("a").ttl(Duration::from_secs(3600)).acquire().unwrap(), wait());
    let standing = "SELECT fencelock.acquire('a', rpad('fl1-', 26, 'x'), 9000, '', 0, 'c', false)";
    assert!(session.text(standing).starts_with("queued 1 100 "), "a waiter has to poll");
    session.run("SELECT fencelock.cancel('a', rpad('fl1-', 26, 'x'))");
    first.release().unwrap();
    let second = waiter.join().unwrap();

    // A release during a writer's transaction sends a different notification.
    session.run(&format!("BEGIN; SELECT fencelock.check('a', {})", second.fence()));
    let lock = holder.lock("a");
    let waiter = thread::spawn(move || lock.acquire_timeout(HANG_LIMIT).unwrap());
    await_waiters(&holder, "a", 1);
    second.release().unwrap();
    session.run("COMMIT");
    let third = waiter.join().unwrap();
    assert!(other.force_release("a").unwrap());
    eventually("the holder notices", || third.renew().is_err());
}
