//! `fencelock.done` in a job's transaction: the tick is recorded if and only if the job's effects are committed.

use std::time::Duration;

use fencelock::blocking::{Client, Lease};
use fencelock::{Error, Result};

use super::check::refusal;
use super::{Stage, await_waiters, eventually};
use crate::common::{RENEWED_TTL, has_own_engine};

fn invoice_database() -> Stage {
    let stage = Stage::new();
    stage.session().run("CREATE TABLE invoice ()");
    stage
}

fn invoices(stage: &Stage) -> i64 {
    stage.session().number("SELECT count(*) FROM invoice")
}

/// Returns the SQL of the job's transaction, without its `COMMIT`.
fn billing_sql(lease: &Lease) -> String {
    let done = format!("SELECT fencelock.done('{}', {})", lease.name(), lease.fence());
    format!("BEGIN; INSERT INTO invoice DEFAULT VALUES; {done}")
}

/// Acquires the job's lock. The client won't record completion, as if its host had died.
fn begin_job(client: &Client) -> Lease {
    let lease = client.lock("billing").once("monday", None).acquire().unwrap();
    assert!(!lease.is_done());
    lease
}

/// Whether another client runs the job of this tick.
fn does_job_run(stage: &Stage, tick: &str) -> bool {
    stage.client().once("billing", tick).run(|_| Ok::<_, Error>(())).unwrap().is_some()
}

#[test]
fn a_job_that_calls_done_finishes_and_others_skip_it() {
    let stage = invoice_database();
    let job = |lease: &Lease| -> Result<()> {
        stage.session().run(&format!("{}; COMMIT", billing_sql(lease)));
        Ok(())
    };
    let client = stage.client();
    assert_eq!(client.once("billing", "monday").run(job).unwrap(), Some(()));
    assert_eq!(client.once("billing", "monday").run(job).unwrap(), None);
    assert!(!does_job_run(&stage, "monday"));
    assert!(does_job_run(&stage, "tuesday"));
    assert_eq!(invoices(&stage), 1);
}

#[test]
fn a_job_is_recorded_if_and_only_if_it_commits() {
    for (end, committed) in [("COMMIT", true), ("ROLLBACK", false)] {
        let stage = invoice_database();
        let lease = begin_job(&stage.client());
        stage.session().run(&format!("{}; {end}", billing_sql(&lease)));
        lease.release().unwrap();
        assert_eq!(does_job_run(&stage, "monday"), !committed, "{end}");
        assert_eq!(invoices(&stage), i64::from(committed));
    }
}

#[test]
fn the_next_host_waits_for_the_commit_and_skips_the_job() {
    let stage = invoice_database();
    let client = stage.client();
    let lease = begin_job(&client);
    let mut session = stage.session();
    session.run(&billing_sql(&lease));
    lease.release().unwrap();
    std::thread::scope(|scope| {
        let next = scope.spawn(|| does_job_run(&stage, "monday"));
        await_waiters(&client, lease.name(), 1);
        session.run("COMMIT");
        assert!(!next.join().unwrap());
    });
}

#[test]
fn a_second_transaction_for_the_tick_is_refused() {
    let stage = invoice_database();
    let lease = begin_job(&stage.client());
    let mut old_snapshot = stage.session();
    old_snapshot.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM invoice");
    stage.session().run(&format!("{}; COMMIT", billing_sql(&lease)));
    assert_eq!(refusal(&mut stage.session(), &billing_sql(&lease)), "FL004");
    assert_eq!(refusal(&mut old_snapshot, &billing_sql(&lease)), "40001");
    old_snapshot.run("ROLLBACK");

    lease.release().unwrap();
    let later = stage.client().lock(lease.name()).acquire().unwrap();
    assert_eq!(refusal(&mut stage.session(), &billing_sql(&later)), "FL004");
    assert_eq!(invoices(&stage), 1);
}

#[test]
fn of_two_open_transactions_for_the_tick_one_commits() {
    let stage = invoice_database();
    let lease = begin_job(&stage.client());
    let (mut first, mut second) = (stage.session(), stage.session());
    let blocked = format!("SELECT pg_blocking_pids({}) <> '{{}}'", second.pid());
    first.run(&billing_sql(&lease));
    std::thread::scope(|scope| {
        let second = scope.spawn(|| refusal(&mut second, &billing_sql(&lease)));
        eventually("the second waits for the first", || first.truth(&blocked));
        first.run("COMMIT");
        assert_eq!(second.join().unwrap(), "FL004");
    });
}

#[test]
fn done_is_refused_after_the_client_has_marked_the_job() {
    let stage = invoice_database();
    let lease = begin_job(&stage.client());
    lease.mark_done_with(None).unwrap();
    assert_eq!(refusal(&mut stage.session(), &billing_sql(&lease)), "FL004");
}

#[test]
fn a_job_that_has_lost_its_lock_records_nothing() {
    let stage = invoice_database();
    let client = stage.client();
    let lease = begin_job(&client);
    assert!(client.force_release(lease.name()).unwrap());
    assert_eq!(refusal(&mut stage.session(), &billing_sql(&lease)), "FL001");
    assert!(does_job_run(&stage, "monday"));
}

#[test]
fn a_job_is_remembered_for_the_time_given_to_done() {
    let stage = invoice_database();
    let client = stage.client();
    let lease = begin_job(&client);
    let done =
        |keep| format!("SELECT fencelock.done('{}', {}, {keep})", lease.name(), lease.fence());
    for keep in ["NULL", "'0'", "'-1 day'"] {
        assert_eq!(refusal(&mut stage.session(), &done(keep)), "22023");
    }
    stage.session().run(&done("'1 ms'"));
    let mark = format!("{}:done", lease.name());
    eventually("the mark has lapsed", || client.inspect(&mark).unwrap().holder.is_none());
    lease.release().unwrap();
    assert!(does_job_run(&stage, "monday"));
    assert!(!does_job_run(&stage, "monday"));
}

/// The client records completion as a lock, and the server refuses new locks after a crash.
#[test]
fn a_job_that_ends_in_the_pause_is_recorded() {
    if !has_own_engine() {
        return;
    }
    let stage = invoice_database();
    let job = |_: &Lease| -> Result<()> {
        // An empty `boot` table is how the schema detects a crash.
        stage.session().run("DELETE FROM fencelock.boot");
        Ok(())
    };
    let client = stage.client();
    let once = client.once("billing", "monday").ttl(RENEWED_TTL);
    assert_eq!(once.run(job).unwrap(), Some(()));
    assert!(stage.session().truth("SELECT opens > 0 FROM fencelock.boot"), "there was no pause");
    assert!(client.inspect("billing@monday:done").unwrap().holder.is_some());
}

#[test]
fn a_job_is_remembered_for_the_clients_time_if_that_is_longer() {
    let stage = invoice_database();
    let job = |lease: &Lease| -> Result<()> {
        stage.session().run(&format!("{}; COMMIT", billing_sql(lease)));
        Ok(())
    };
    let (client, day) = (stage.client(), Duration::from_hours(24));
    client.once("billing", "monday").keep(40 * day).run(job).unwrap();
    let mark = client.inspect("billing@monday:done").unwrap().holder.unwrap();
    assert!(mark.remaining.unwrap() > 39 * day);
}
