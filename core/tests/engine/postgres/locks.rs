//! Locks on a healthy PostgreSQL server.

use std::thread;
use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{ClientOptions, ErrorKind};

use super::{CLIENT_PLANNER, Stage, await_waiters, eventually, repeat};
use crate::common::{
    FAILING_WAIT, HANG_LIMIT, LONG_TTL, assert_holds_for, assert_needs_no_heartbeat,
};

const CONNECTIONS: &str =
    "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'fencelock'";

#[test]
fn a_waiter_is_notified_long_before_it_would_poll() {
    let stage = Stage::new();
    let (first, second) = (stage.client(), stage.client());
    assert_needs_no_heartbeat(|| {
        let held = first.lock("a").ttl(LONG_TTL).acquire().unwrap();
        let lock = second.lock("a").ttl(LONG_TTL);
        assert!(lock.try_acquire().unwrap().is_none());
        let waiter = thread::spawn(move || lock.acquire_timeout(HANG_LIMIT).unwrap().fence());
        await_waiters(&first, "a", 1);
        let fence = held.fence();
        held.release().unwrap();
        assert!(waiter.join().unwrap() > fence);
    });
}

#[test]
fn many_callers_of_a_client_share_one_connection() {
    let stage = Stage::new();
    let client = stage.client();
    let held = client.lock("a").acquire().unwrap();
    thread::scope(|scope| {
        for _ in 0..50 {
            scope
                .spawn(|| client.lock("a").acquire_timeout(HANG_LIMIT).unwrap().release().unwrap());
        }
        await_waiters(&client, "a", 50);
        assert_eq!(stage.session().number(CONNECTIONS), 1);
        held.release().unwrap();
    });
    client.close();
    eventually("the connection is closed", || stage.session().number(CONNECTIONS) == 0);
    assert!(!stage.server.log().contains("unexpected EOF"), "{}", stage.server.log());
}

#[test]
fn names_and_labels_stay_text_in_every_call() {
    let stage = Stage::new();
    let connect =
        || Client::connect_with(&stage.server.url(), ClientOptions::new().prefix("p\0 ")).unwrap();
    let (first, second) = (connect(), connect());
    let mut names =
        ["a\0b", "a\u{1}0b", "'); DROP SCHEMA fencelock; --", "{\"\\,}", "NULL", " ü 😀\n"];
    let mut leases = Vec::new();
    for name in names {
        let held = first.lock(name).label(name).acquire().unwrap();
        let lock = second.lock(name).label(name);
        let waiter = thread::spawn(move || lock.acquire_timeout(HANG_LIMIT).unwrap());
        await_waiters(&first, name, 1);
        held.release().unwrap();
        let lease = waiter.join().unwrap();
        lease.renew().unwrap();
        leases.push(lease);
    }
    names.sort_unstable();
    let listed = first.list("*", 100).unwrap();
    assert_eq!(listed.iter().map(|lock| &lock.name).collect::<Vec<_>>(), names);
    assert!(listed.iter().all(|lock| lock.holders[0].label == lock.name));
}

#[test]
fn a_list_has_the_locks_of_every_page() {
    let stage = Stage::new();
    let client = stage.client();
    stage.session().run("INSERT INTO fencelock.lock (name, fence) SELECT 'm' || i, 1 FROM generate_series(1, 5000) i");
    let _held = ["a", "m2500", "z"].map(|name| client.lock(name).acquire().unwrap());
    let listed: Vec<_> = client.list("*", 10).unwrap().into_iter().map(|lock| lock.name).collect();
    assert_eq!(listed, ["a", "m2500", "z"]);
}

#[test]
fn unsupported_options_are_refused_by_name() {
    let stage = Stage::new();
    let lock = stage.client().lock("a");
    let lingering = lock.clone().linger(Duration::from_millis(10));
    for (name, lock) in [("linger", lingering), ("min_replicas", lock.min_replicas(1))] {
        let refused = lock.try_acquire().unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Unsupported);
        assert!(refused.to_string().contains(name), "{refused}");
    }
}

#[test]
fn old_locks_are_deleted_and_their_fences_still_grow() {
    let stage = Stage::new();
    let (client, mut session) = (stage.client(), stage.session());
    let long_held = client.lock("held").acquire().unwrap();
    session.run(
        "INSERT INTO fencelock.lock (name, fence) SELECT 'old' || i, i FROM generate_series(1, 1200) i;
         INSERT INTO fencelock.lock (name, fence, token, until, waiting, sharing)
             VALUES ('mark', 1, 'fl1-done------------------', fencelock.clock() + 1e9, 0, 0), ('dead', 1, NULL, 0, 1, 1);
         INSERT INTO fencelock.waiter VALUES ('dead', 1, 'w', 1000, 'gone', '');
         INSERT INTO fencelock.sharer VALUES ('dead', 1, 's', 0, 1, 1000, '');
         INSERT INTO fencelock.client VALUES ('gone', 1, false, 1);
         UPDATE fencelock.tidying SET due = 0; UPDATE fencelock.boot SET marked = 0",
    );
    long_held.renew().unwrap();
    eventually("the round is over", || session.truth("SELECT due > 0 FROM fencelock.tidying"));
    assert_eq!(
        session.text("SELECT string_agg(name, ' ' ORDER BY name) FROM fencelock.lock"),
        "held mark"
    );
    let others =
        "SELECT (SELECT count(*) FROM fencelock.waiter) + (SELECT count(*) FROM fencelock.sharer)
        + (SELECT count(*) FROM fencelock.client)";
    assert_eq!(session.number(others), 0);
    assert_eq!(session.number("SELECT floor FROM fencelock.tidying"), 1200);
    // Imitate a clock that was set back since the deletion.
    let floor = session
        .number("UPDATE fencelock.tidying SET floor = fencelock.clock() + 1e12 RETURNING floor");
    assert!(client.lock("old1").acquire().unwrap().fence() > floor.unsigned_abs());
}

#[test]
fn calls_go_on_while_old_locks_are_deleted() {
    let stage = Stage::new();
    let (client, mut session) = (stage.client(), stage.session());
    let held = client.lock("held").acquire().unwrap();
    // The trigger blocks the deletion while this session holds the advisory lock.
    session.run(
        "SELECT pg_advisory_lock(1);
         CREATE FUNCTION stand_still() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$
             BEGIN PERFORM pg_advisory_xact_lock(1); RETURN OLD; END $$;
         CREATE TRIGGER stand_still BEFORE DELETE ON fencelock.lock FOR EACH ROW EXECUTE FUNCTION stand_still();
         INSERT INTO fencelock.lock (name, fence) VALUES ('old', 1);
         UPDATE fencelock.tidying SET due = 0; UPDATE fencelock.boot SET marked = 0",
    );
    held.renew().unwrap();
    let deleting = "SELECT pid FROM pg_locks WHERE NOT granted";
    eventually("the deletion has begun", || !session.rows(deleting).is_empty());
    let before = session.rows(deleting);
    client.lock("a").try_acquire().unwrap().unwrap().release().unwrap();
    assert_eq!(session.rows(deleting), before, "the calls waited until the deletion was ended");
    session.run("SELECT pg_advisory_unlock(1)");
    eventually("the round is over", || session.truth("SELECT due > 0 FROM fencelock.tidying"));
}

#[test]
fn old_locks_are_deleted_by_a_client_that_closes_at_once_or_has_one_connection() {
    let stage = Stage::new();
    drop(stage.client().lock("a").acquire().unwrap());
    let mut session = stage.session();
    session.run(
        "CREATE ROLE app LOGIN CONNECTION LIMIT 1;
         GRANT USAGE ON SCHEMA fencelock TO app; GRANT ALL ON ALL TABLES IN SCHEMA fencelock TO app",
    );
    for url in [stage.server.url(), stage.url_for("app")] {
        session.run(
            "INSERT INTO fencelock.lock (name, fence) VALUES ('old', 1);
             UPDATE fencelock.tidying SET due = 0; UPDATE fencelock.boot SET marked = 0",
        );
        let client = Client::connect(&url).unwrap();
        client.lock("b").acquire().unwrap().release().unwrap();
        client.close();
        assert_eq!(session.number("SELECT count(*) FROM fencelock.lock WHERE name = 'old'"), 0);
    }
}

/// Only one client in a minute has to call `use()`, which is too few to keep up with the others.
#[test]
fn every_short_lived_client_deletes_old_locks() {
    let stage = Stage::new();
    stage.client().lock("a").acquire().unwrap().release().unwrap();
    let mut session = stage.session();
    session.run(
        "INSERT INTO fencelock.lock (name, fence) SELECT 'old' || i, i FROM generate_series(1, 1200) i;
         UPDATE fencelock.tidying SET due = 0",
    );
    for _ in 0..3 {
        let client = stage.client();
        client.lock("a").acquire().unwrap().release().unwrap();
        client.close();
        // A second call may still be running, and would make the next client skip its own.
        eventually("the connections are closed", || session.number(CONNECTIONS) == 0);
    }
    assert_eq!(session.text("SELECT string_agg(name, ' ') FROM fencelock.lock"), "a");
}

/// Makes `count` calls of each kind, and returns how many rows and index entries the server read.
fn reads_for(count: u32) -> i64 {
    let stage = Stage::with(&["autovacuum=off"]);
    stage.client().lock("a").acquire().unwrap().release().unwrap();
    let mut session = stage.session();
    // The clock advances only when it is read, so nothing expires on a slow machine.
    session.run(
        "CREATE SEQUENCE public.time; SELECT setval('public.time', fencelock.clock());
         CREATE OR REPLACE FUNCTION fencelock.clock() RETURNS bigint RETURN nextval('public.time')",
    );
    // Statistics of empty tables make the planner prefer sequential scans.
    session.run("VACUUM ANALYZE");
    session.run(CLIENT_PLANNER);
    let token = |kind: char| format!("'fl1-{kind}' || lpad(i::text, 21, '0')");
    let (reader, waiter, holder) = (format!("{} || ':r'", token('r')), token('w'), token('h'));
    for call in [
        format!("acquire('n' || i, {holder}, 10000, '', 0, NULL, NULL)"),
        format!("acquire('a', {reader}, 10000, '', 0, NULL, NULL)"),
        format!("acquire('a', {waiter}, 10000, '', 0, 'c', true)"),
        format!("poll('a', ARRAY[{waiter}], '{{10000}}', 'c', true)"),
        format!("extend('{{a}}', ARRAY[{reader}], '{{0}}', '{{10000}}', false)"),
        format!("release('a', {reader}, 0)"),
        format!("cancel('a', {waiter})"),
        format!("release('n' || i, {holder}, 0)"),
    ] {
        repeat(&mut session, 0..count, &format!("fencelock.{call}"));
    }
    session.run("SELECT pg_stat_force_next_flush()");
    session.number("SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_user_tables")
}

#[test]
fn ten_times_the_locks_readers_and_waiters_are_ten_times_the_work() {
    let (few, many) = (reads_for(100), reads_for(1000));
    assert!(few > 1000 && many < 13 * few, "{few} and {many}");
}

#[test]
#[ignore = "it waits for more than a minute: make test-all runs it"]
fn an_idle_client_closes_its_connection_and_a_holder_keeps_its_own() {
    let stage = Stage::new();
    let (holder, idle, mut session) = (stage.client(), stage.client(), stage.session());
    let held = holder.lock("a").ttl(Duration::from_secs(3600)).acquire().unwrap();
    idle.lock("b").acquire().unwrap().release().unwrap();
    // The connection is closed after a minute.
    assert_holds_for(Duration::from_secs(50), || session.number(CONNECTIONS) == 2);
    eventually("the idle connection is closed", || session.number(CONNECTIONS) == 1);
    assert!(idle.force_release("a").unwrap());
    eventually("the holder is told", || !held.is_held());
}

#[test]
fn a_wait_that_ends_without_a_holder_names_the_transaction_or_the_pause() {
    let stage = Stage::new();
    let (client, mut session) = (stage.client(), stage.session());
    let lease = client.lock("a").acquire().unwrap();
    session.run(&format!("BEGIN; SELECT fencelock.check('a', {})", lease.fence()));
    lease.release().unwrap();
    let wait = || client.lock("a").acquire_timeout(FAILING_WAIT).unwrap_err();
    let error = wait();
    assert!(
        error.kind() == ErrorKind::AcquireTimeout && error.to_string().contains("transaction"),
        "{error}"
    );
    // An empty `boot` table is how the schema detects a crash.
    session.run("COMMIT; DELETE FROM fencelock.boot");
    let error = wait();
    assert!(
        error.kind() == ErrorKind::Unavailable && error.to_string().contains("crash"),
        "{error}"
    );
}

#[test]
fn a_clock_that_was_set_back_brings_no_long_pause() {
    let stage = Stage::new();
    let lock = stage.client().lock("a").ttl(Duration::from_millis(500));
    drop(lock.acquire().unwrap());
    // Imitate a clock that was set back by 5 minutes after a pause had ended.
    stage.session().run("UPDATE fencelock.boot SET opens = fencelock.clock() + 300e6");
    drop(lock.acquire_timeout(HANG_LIMIT).unwrap());
}
