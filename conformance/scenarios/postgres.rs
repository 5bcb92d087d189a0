//! What `PostgreSQL` alone has: a writer's transaction that checks its fence, and a crash that
//! forgets a grant but lets nobody else in.

use fencelock::ErrorKind;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::kit::boot_nanos;
use fencelock_conformance::lease::Lease;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_testserver::TestPostgres;
use fencelock_testserver::report::assert_within;

use crate::bad_input::{assert_fault, refused};
use crate::{SLACK, between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("a_checked_write_commits_under_the_lock", a_checked_write).on(Backend::Postgres),
    Scenario::pair("a_holder_outlives_a_crash", a_holder_outlives_a_crash).on(Backend::Postgres),
    Scenario::solo("a_role_with_a_password", a_role_with_a_password).on(Backend::Postgres),
    Scenario::solo("no_linger_where_fences_are_checked", no_linger).on(Backend::Postgres),
];

/// A TTL by which nothing would happen for a minute.
const LONG: u64 = 60_000;

fn check(lease: &Lease) -> String {
    format!("SELECT fencelock.check('x', {})", lease.fence)
}

/// The holder makes the commonest mistake: it releases the lock before its transaction commits.
fn a_checked_write(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let tables = stage.tables().unwrap();
    let mut writer = tables.session();
    writer.run("CREATE TABLE invoice AS SELECT 100 AS total");
    let first = holder.acquire("x").ttl(LONG).lease();
    let waiting = waiter.acquire("x").ttl(LONG).start();
    stage.await_queue("x", 1);

    writer.run(&format!("BEGIN; UPDATE invoice SET total = 90; {}", check(&first)));
    first.renew().unwrap();
    first.release().unwrap();
    // The waiter asks again and again meanwhile.
    let released = boot_nanos();
    while between(released, boot_nanos()) < millis(300) {
        assert!(holder.acquire("x").attempt().is_none() && !waiting.is_over());
        assert_eq!(stage.value("x"), None, "it was granted before the commit");
    }
    let committed = boot_nanos();
    writer.run("COMMIT");
    let second = waiting.lease();
    assert_within(between(committed, second.at), SLACK);

    let late = format!("BEGIN; UPDATE invoice SET total = 80; {}", check(&first));
    assert_eq!(writer.query(&late).unwrap_err().code, "FL001");
    writer.run("COMMIT");
    assert_eq!(writer.number("SELECT total FROM invoice"), 90);
    writer.run(&check(&second));
    second.release().unwrap();
    stage.nothing_left("x");
}

fn a_holder_outlives_a_crash(stage: &Stage) {
    const TTL: u64 = 4_000;
    // The grant stays in memory, as the log is written only every 10 s.
    let server = TestPostgres::start_with(&["wal_writer_delay=10s", "bgwriter_delay=10s"]);
    let (holder, other) = (stage.party_at(0, &server.url()), stage.party_at(1, &server.url()));
    other.acquire("warm").ttl(TTL).lease().release().unwrap();
    let lease = holder.acquire("x").ttl(TTL).lease();
    server.crash();
    server.start_again();
    let waiting = other.acquire("x").ttl(TTL).start();
    eventually("the first grant's time is over", || {
        assert!(lease.is_held() && !waiting.is_over());
        (between(lease.at, boot_nanos()) > millis(TTL)).then_some(())
    });
    server.session("postgres").run(&check(&lease));
    lease.release().unwrap();
    let next = waiting.lease();
    assert!(next.fence > lease.fence);
    next.release().unwrap();
}

fn a_role_with_a_password(stage: &Stage) {
    const RIGHT: &str = "canary-right-9f2c";
    const WRONG: &str = "canary-wrong-51ab";
    stage.keep_secret(RIGHT);
    stage.keep_secret(WRONG);
    let server = TestPostgres::start();
    let mut admin = server.session("postgres");
    admin.run(&format!("CREATE ROLE app LOGIN PASSWORD '{RIGHT}'"));
    admin.run("CREATE DATABASE shop OWNER app");
    server.set_hba(&["host shop app 127.0.0.1/32 scram-sha-256"]);
    let url = |password| format!("postgresql://app:{password}@127.0.0.1:{}/shop", server.port());

    assert_fault(&refused(stage, &url(WRONG)), ErrorKind::Denied);
    let party = stage.party_at(0, &url(RIGHT));
    let lease = party.acquire("x").ttl(600).lease();
    // Broken connections and failed renewals are logged, too.
    server.stop();
    assert_eq!(lease.lost().reason, "expired");
    assert_fault(&party.acquire("x").attempt_fault(), ErrorKind::Unavailable);
}

/// The callers of a client would share a fence, which `check` could not tell apart.
fn no_linger(stage: &Stage) {
    let party = stage.party(0);
    let wish = || party.acquire("x").linger(20);
    for fault in [wish().fault(), wish().attempt_fault()] {
        assert_fault(&fault, ErrorKind::Unsupported);
        assert!(fault.message().contains("linger"), "{fault:?}");
    }
    stage.is_untouched();
}
