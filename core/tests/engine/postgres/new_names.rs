//! The fast path for a name that has no row.

use std::thread;

use fencelock_testserver::Session;

use super::{Stage, eventually};

/// The server's clock stands still, so the record of `use()` stays current on a slow machine.
fn prepared() -> (Stage, Session) {
    let stage = Stage::with(&["track_functions=pl"]);
    drop(stage.client());
    let mut session = stage.session();
    let now = session.number("SELECT fencelock.clock()");
    session.run(&format!(
        "CREATE OR REPLACE FUNCTION fencelock.clock() RETURNS bigint RETURN {now};
         SELECT fencelock.use(10000)"
    ));
    (stage, session)
}

/// The statement by which this owner tries the lock `a`.
fn take(owner: char, ttl: u32) -> String {
    format!("SELECT fencelock.acquire('a', rpad('fl1-', 26, '{owner}'), {ttl}, 'l', 0, NULL, NULL)")
}

fn fence(reply: &str) -> i64 {
    assert!(reply.ends_with(" 0"), "no grant: {reply}");
    reply.split_once(' ').unwrap().0.parse().unwrap()
}

/// Counts the calls of the general case in the session's open transaction.
const SLOW_CALLS: &str =
    "SELECT coalesce(pg_stat_get_xact_function_calls('fencelock.contend'::regproc), 0)";

#[test]
fn a_new_name_gets_the_same_row_as_in_the_general_case_without_calling_it() {
    let (_stage, mut session) = prepared();
    let row = "SELECT k::text FROM fencelock.lock k";
    session.run("BEGIN");
    let reply = session.text(&take('x', 10_000));
    let fast = (reply, session.text(row), session.text("SHOW synchronous_commit"));
    assert_eq!(session.number(SLOW_CALLS), 0);
    session.run("ROLLBACK; BEGIN");
    let reply = session.text(&take('x', 10_000).replace("acquire", "contend"));
    assert_eq!(fast, (reply, session.text(row), session.text("SHOW synchronous_commit")));
    assert_eq!(session.number(SLOW_CALLS), 1);
}

#[test]
fn a_new_name_is_not_granted_while_the_server_is_unready_or_pauses() {
    let (_stage, mut session) = prepared();
    for (change, ttl, reply) in [
        ("SELECT", 20_000, "unready"),
        ("DELETE FROM fencelock.boot", 10_000, "unready"),
        ("UPDATE fencelock.boot SET marked = 0", 10_000, "unready"),
        ("UPDATE fencelock.boot SET opens = fencelock.clock() + 5e6", 10_000, "paused 5000"),
    ] {
        session.run(&format!("BEGIN; {change}"));
        assert_eq!(session.text(&take('x', ttl)), reply, "{change}");
        session.run("ROLLBACK");
    }
}

#[test]
fn a_new_name_is_refused_with_an_old_snapshot() {
    let (_stage, mut session) = prepared();
    session.run("BEGIN ISOLATION LEVEL REPEATABLE READ");
    assert_eq!(session.query(&take('x', 10_000)).unwrap_err().code, "FL002");
}

#[test]
fn a_name_that_was_deleted_gets_a_greater_fence_and_no_old_shortcut() {
    let (_stage, mut session) = prepared();
    let first = fence(&session.text(&take('x', 10_000)));
    let set_clock = |session: &mut Session, now: i64| {
        session.run(&format!(
            "CREATE OR REPLACE FUNCTION fencelock.clock() RETURNS bigint RETURN {now};
             SELECT fencelock.use(10000)"
        ));
    };
    set_clock(&mut session, first + 7_200_000_000);
    session.run("SELECT fencelock.tidy()");
    assert_eq!(session.number("SELECT count(*) FROM fencelock.lock"), 0);
    set_clock(&mut session, first - 1_000_000);
    session.run(&format!("INSERT INTO fencelock.shortcut VALUES ('a', true, {first}, '{{}}')"));
    session.run("BEGIN");
    assert_eq!(fence(&session.text(&take('y', 10_000))), first + 1);
    assert_eq!(session.number(SLOW_CALLS), 0);
    assert_eq!(session.number("SELECT count(*) FROM fencelock.shortcut"), 0);
}

/// The rival takes the fast path, or the general one as under an older schema.
#[test]
fn a_rival_waits_for_the_row_that_is_being_made() {
    for function in ["acquire", "contend"] {
        let (stage, mut first) = prepared();
        let (mut rival, mut observer) = (stage.session(), stage.session());
        first.run("BEGIN");
        fence(&first.text(&take('x', 10_000)));
        // A rival with the same fence would be stopped by the table's key.
        observer.run("UPDATE fencelock.tidying SET floor = fencelock.clock() + 1");
        let attempt = take('y', 10_000).replace("acquire", function);
        assert_eq!(rival.query(&attempt).unwrap_err().code, "55P03", "{function}");
        first.run("COMMIT");
        assert_eq!(rival.text(&attempt), "busy", "{function}");
    }
}

#[test]
fn a_row_that_is_made_after_the_first_look_is_not_made_again() {
    let (stage, mut rival) = prepared();
    // The late call stops between its look for the row and the name's advisory lock.
    rival.run(
        "SELECT pg_advisory_lock(1);
         ALTER FUNCTION pg_try_advisory_xact_lock(bigint) RENAME TO real_try;
         CREATE FUNCTION pg_catalog.pg_try_advisory_xact_lock(key bigint) RETURNS boolean LANGUAGE plpgsql AS $$
             BEGIN PERFORM pg_advisory_xact_lock(1); RETURN real_try(key); END $$",
    );
    let mut late = stage.session();
    let late = thread::spawn(move || late.text(&take('y', 10_000)));
    eventually("the late call has stopped", || {
        rival.truth("SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted)")
    });
    fence(&rival.text(&take('x', 10_000)));
    rival.run("UPDATE fencelock.tidying SET floor = fencelock.clock() + 1");
    rival.run("SELECT pg_advisory_unlock(1)");
    assert_eq!(late.join().unwrap(), "busy", "[broken promise] two holders");
}
