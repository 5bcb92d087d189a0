//! A drop-in's extension of a set by owner tokens.

use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use fencelock::blocking::{Client, Locks};
use fencelock::{EventLoop, Expiry, HeldLocks, TokenAction};
use fencelock_testserver::TestBouncer;

use super::{Stage, connect, eventually, writers};
use crate::common::{HANG_LIMIT, LONG_TTL, has_own_engine};
use crate::several::{numbered, set};

const LONGER: Duration = LONG_TTL.saturating_mul(2);
const EXTEND: TokenAction = TokenAction::Set(Expiry::After(LONGER));

/// The name and the owner token of each lock.
pub(super) type Tokens = Vec<(String, String)>;

/// Acquires locks, and leaves them to the server.
pub(super) fn abandoned(locks: &Locks) -> Tokens {
    let leases = locks.acquire_timeout(HANG_LIMIT).unwrap();
    leases.iter().for_each(fencelock::blocking::Lease::abandon);
    leases.iter().map(|lease| (lease.name().to_owned(), lease.owner_token())).collect()
}

fn begin(
    client: &Client,
    event_loop: &EventLoop,
    tokens: &Tokens,
    action: TokenAction,
) -> Receiver<fencelock::Result<HeldLocks>> {
    let locks: Vec<_> = tokens.iter().map(|(name, token)| (&**name, token.as_bytes())).collect();
    let (send, outcome) = mpsc::channel();
    let done = move |held| drop(send.send(held));
    drop(
        client.begin_token_set_action(event_loop, &locks, action, Some(HANG_LIMIT), done).unwrap(),
    );
    outcome
}

fn count(outcome: &Receiver<fencelock::Result<HeldLocks>>) -> u32 {
    outcome.recv_timeout(HANG_LIMIT).unwrap().unwrap().count
}

/// Doubles the TTL of a set, and returns how many of its locks are held.
pub(super) fn extend(client: &Client, tokens: &Tokens) -> u32 {
    count(&begin(client, &EventLoop::new().unwrap(), tokens, EXTEND))
}

/// Counts the leases whose TTL was doubled.
fn extended(stage: &Stage) -> i64 {
    stage.session().number(
        "SELECT count(*) FROM (SELECT until, ttl FROM fencelock.lock UNION ALL SELECT until, ttl FROM fencelock.sharer) l
         WHERE ttl = 600000 AND until > fencelock.clock() + 300e6",
    )
}

#[test]
fn another_client_extends_the_largest_set_in_one_transaction() {
    if !has_own_engine() {
        return;
    }
    let stage = Stage::new();
    let bouncer = TestBouncer::start(&stage.server, "transaction");
    let tokens = abandoned(&numbered(&connect(&stage.server.url()).unwrap(), 10_000));
    for url in [stage.server.url(), bouncer.url()] {
        assert_eq!(extend(&connect(&url).unwrap(), &tokens), 10_000);
        assert_eq!((extended(&stage), writers(&stage)), (10_000, 1));
    }
}

#[test]
fn no_lease_is_extended_if_one_is_lost() {
    let stage = Stage::new();
    let client = connect(&stage.server.url()).unwrap();
    let mut tokens = abandoned(&set(&client, "a b c"));
    tokens.extend(abandoned(&client.lock_all([client.lock("d").slots(2).ttl(LONG_TTL)])));
    let mut session = stage.session();
    for (table, name) in [("lock", "c"), ("sharer", "d")] {
        let shift =
            |by| format!("UPDATE fencelock.{table} SET until = until {by} WHERE name = '{name}'");
        session.run(&shift("- 3600000000"));
        assert_eq!((extend(&client, &tokens), extended(&stage)), (0, 0));
        session.run(&shift("+ 3600000000"));
    }
    let mut swapped = tokens.clone();
    swapped[0].1.clone_from(&tokens[1].1);
    assert_eq!((extend(&client, &swapped), extended(&stage)), (0, 0));
    assert_eq!((extend(&client, &tokens), extended(&stage)), (4, 4));
}

#[test]
fn an_extension_waits_for_a_row_that_changes_meanwhile() {
    let stage = Stage::new();
    let client = connect(&stage.server.url()).unwrap();
    let tokens = abandoned(&set(&client, "a b c"));
    let mut rival = stage.session();
    rival.run("BEGIN; UPDATE fencelock.lock SET last = 1 WHERE name = 'b'");
    let event_loop = EventLoop::new().unwrap();
    let outcome = begin(&client, &event_loop, &tokens, EXTEND);
    let waits = "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted)";
    eventually("the statement waits", || stage.session().truth(waits));
    assert_eq!(extended(&stage), 0);
    rival.run("COMMIT");
    assert_eq!((count(&outcome), extended(&stage)), (3, 3));
}

#[test]
fn an_extension_in_the_pause_confirms_the_leases() {
    let stage = Stage::new();
    let client = connect(&stage.server.url()).unwrap();
    let tokens = abandoned(&set(&client, "a b"));
    stage.server.crash();
    stage.server.start_again();
    assert_eq!(extend(&client, &tokens), 2);
    let checks =
        "SELECT count(fencelock.check(name, fence)) FROM fencelock.lock WHERE confirmed > 0";
    assert_eq!(stage.session().number(checks), 2);
}

#[test]
fn an_extension_passes_a_busy_connection_but_not_an_earlier_release() {
    let stage = Stage::new();
    let client = connect(&stage.server.url()).unwrap();
    let [released, kept] = ["a b", "c d"].map(|names| abandoned(&set(&client, names)));
    let mut session = stage.session();
    session.run(
        "CREATE OR REPLACE FUNCTION fencelock.force_release(l text) RETURNS boolean LANGUAGE sql
         AS $$ SELECT set_config('lock_timeout', '0', true); SELECT true FROM pg_advisory_xact_lock(1) $$;
         SELECT pg_advisory_lock(1)",
    );
    let event_loop = EventLoop::new().unwrap();
    thread::scope(|scope| {
        scope.spawn(|| client.force_release("busy").unwrap());
        let waits = "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted)";
        eventually("the connection is busy", || session.truth(waits));
        let release = begin(&client, &event_loop, &released, TokenAction::Release);
        let too_late = begin(&client, &event_loop, &released, EXTEND);
        assert_eq!(count(&begin(&client, &event_loop, &kept, EXTEND)), 2);
        session.run("SELECT pg_advisory_unlock(1)");
        assert_eq!((count(&release), count(&too_late)), (2, 0));
    });
}

/// A waiting drop-in renews its offers. Such a renewal may arrive at any step of their claim.
#[test]
fn a_late_renewal_of_an_offer_does_not_shorten_the_claimed_lease() {
    let stage = Stage::new();
    drop(stage.client());
    let mut session = stage.session();
    session.run("SELECT fencelock.use(30000)");
    for late_at in 0..3 {
        let lease = format!("'n{late_at}', rpad('fl1-{late_at}', 26, 'x')");
        let acquire = |ttl| format!("SELECT fencelock.acquire({lease}, {ttl}, '', 0, NULL, NULL)");
        let renew = |ttl| {
            format!(
                "SELECT fencelock.extend(ARRAY[name], ARRAY[token], ARRAY[fence], '{{{ttl}}}', false)
                 FROM fencelock.lock WHERE (name, token) = ({lease})"
            )
        };
        let mut steps = vec![acquire(600_000), renew(600_000)];
        steps.insert(late_at, renew(120_000));
        session.run(&acquire(120_000));
        for step in steps {
            session.run(&step);
            // Any other client's call cuts a lease that outlasts its recorded TTL.
            session.run(&format!("SELECT fencelock.row('n{late_at}', false)"));
        }
    }
    assert_eq!(extended(&stage), 3);
}
