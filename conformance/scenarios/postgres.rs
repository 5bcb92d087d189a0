//! Scenarios for `PostgreSQL`, such as a transaction that checks its fencing token.

use std::fs;
use std::process::Command;

use fencelock::ErrorKind;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::lease::Lease;
use fencelock_conformance::line::Fields;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;
use fencelock_conformance::support::boot_nanos;
use fencelock_testserver::{Authority, TestPostgres};

use crate::bad_input::{assert_error, connect_error};
use crate::time::{EXPIRING_TTL, assert_needs_no_heartbeat, elapsed_between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair(
        "a_checked_write_commits_under_the_lock",
        a_checked_write_commits_under_the_lock,
    )
    .on(Backend::Postgres),
    Scenario::solo(
        "a_roles_password_is_checked_and_never_shown",
        a_roles_password_is_checked_and_never_shown,
    )
    .on(Backend::Postgres),
    Scenario::solo("tls_follows_the_settings_of_libpq", tls_follows_the_settings_of_libpq)
        .on(Backend::Postgres),
    Scenario::solo("variables_and_files_of_libpq_are_read", variables_and_files_of_libpq_are_read)
        .on(Backend::Postgres),
    Scenario::solo("linger_is_unsupported_on_postgres", linger_is_unsupported_on_postgres)
        .on(Backend::Postgres),
];

fn check(lease: &Lease) -> String {
    format!("SELECT fencelock.check('x', {})", lease.fence)
}

/// The holder makes the commonest mistake: it releases the lock before its transaction commits.
fn a_checked_write_commits_under_the_lock(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let postgres = stage.postgres().unwrap();
    let mut writer = postgres.session();
    writer.run("CREATE TABLE invoice AS SELECT 100 AS total");
    assert_needs_no_heartbeat(|_| {
        let first = holder.acquire("x").lease();
        let waiting = waiter.acquire("x").start();
        stage.await_queue("x", 1);

        writer.run(&format!("BEGIN; UPDATE invoice SET total = 90; {}", check(&first)));
        first.renew().unwrap();
        first.release().unwrap();
        // The waiter keeps retrying during this loop.
        let released = boot_nanos();
        while elapsed_between(released, boot_nanos()) < millis(300) {
            assert!(holder.acquire("x").attempt().is_none() && !waiting.is_finished());
            assert_eq!(stage.holder_token("x"), None, "the lock was granted before the commit");
        }
        writer.run("COMMIT");
        let second = waiting.lease();

        let late = format!("BEGIN; UPDATE invoice SET total = 80; {}", check(&first));
        assert_eq!(writer.query(&late).unwrap_err().code, "FL001");
        writer.run("COMMIT");
        assert_eq!(writer.number("SELECT total FROM invoice"), 90);
        writer.run(&check(&second));
        second.release().unwrap();
    });
    stage.assert_nothing_left("x");
}

fn a_roles_password_is_checked_and_never_shown(stage: &Stage) {
    const RIGHT: &str = "canary-right-9f2c";
    const WRONG: &str = "canary-wrong-51ab";
    stage.add_secret(RIGHT);
    stage.add_secret(WRONG);
    let server = TestPostgres::start();
    let mut admin = server.session("postgres");
    admin.run(&format!("CREATE ROLE app LOGIN PASSWORD '{RIGHT}'"));
    admin.run("CREATE DATABASE shop OWNER app");
    server.set_hba(&["host shop app 127.0.0.1/32 scram-sha-256"]);
    let url = |password| format!("postgresql://app:{password}@127.0.0.1:{}/shop", server.port());

    assert_error(&connect_error(stage, &url(WRONG)), ErrorKind::Denied);
    let party = stage.party_at(0, &url(RIGHT));
    let lease = party.acquire("x").ttl(EXPIRING_TTL).lease();
    // Broken connections and failed renewals are logged, too.
    server.stop();
    assert_eq!(lease.lost().reason, "expired");
    assert_error(&party.acquire("x").attempt_error(), ErrorKind::Unavailable);
}

/// A WebAssembly host has TLS of its own, which must accept and refuse what the native client does.
fn tls_follows_the_settings_of_libpq(stage: &Stage) {
    const PASSWORD: &str = "canary-tls-7d1e";
    stage.add_secret(PASSWORD);
    let (authority, other) = (Authority::new(), Authority::new());
    let shown = authority.issue(&["db.example"]);
    let server = TestPostgres::start_tls_with(&shown, Some(&authority), &[]);
    let mut admin = server.session("postgres");
    admin.run(&format!("CREATE ROLE app LOGIN SUPERUSER PASSWORD '{PASSWORD}'"));
    admin.run("CREATE ROLE certified LOGIN SUPERUSER");
    server.set_hba(&[
        "hostssl all app 127.0.0.1/32 scram-sha-256",
        "hostssl all certified 127.0.0.1/32 cert",
    ]);
    let driver = stage.driver(0);
    let connect = |user: &str, host: &str, query: &str| {
        let url = format!("postgres://{user}:{PASSWORD}@{host}:{}/postgres", server.port());
        let options = Fields::default().with("url", format!("{url}?hostaddr=127.0.0.1&{query}"));
        stage.connect(driver.clone(), &options)
    };
    let [ours, theirs] =
        [&authority, &other].map(|of| format!("sslrootcert={}", of.ca().display()));
    let own = authority.issue_to_role("certified");
    let identity = format!("sslcert={}&sslkey={}", own.cert.display(), own.key.display());

    for (user, host, query) in [
        ("app", "wrong.example", "sslmode=prefer".to_owned()),
        ("app", "wrong.example", "sslmode=require&channel_binding=require".to_owned()),
        ("app", "wrong.example", format!("sslmode=verify-ca&{ours}")),
        ("app", "db.example", format!("sslmode=verify-full&{ours}")),
        ("app", "db.example", format!("sslmode=verify-full&sslsni=0&{ours}")),
        ("certified", "db.example", format!("sslmode=verify-full&{ours}&{identity}")),
    ] {
        let party =
            connect(user, host, &query).unwrap_or_else(|error| panic!("{query}: {error:?}"));
        party.acquire("x").lease().release().unwrap();
        party.close();
    }
    for (host, query) in [
        ("db.example", format!("sslmode=verify-ca&{theirs}")),
        ("db.example", format!("sslmode=verify-full&{theirs}")),
        ("wrong.example", format!("sslmode=verify-full&{ours}")),
        ("wrong.example", format!("sslmode=verify-full&sslsni=0&{ours}")),
    ] {
        let Err(error) = connect("app", host, &query) else { panic!("{query} was accepted") };
        assert!(error.message().contains("certificate"), "{query}: {error:?}");
    }

    let query = "sslmode=require&ssl_max_protocol_version=TLSv1.2&application_name=old";
    let _connected = connect("app", "db.example", query).unwrap();
    let version = "SELECT DISTINCT version FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) \
        WHERE application_name = 'old'";
    assert_eq!(admin.text(version), "TLSv1.2");
}

fn variables_and_files_of_libpq_are_read(stage: &Stage) {
    const PASSWORD: &str = "canary-file-3b8a";
    stage.add_secret(PASSWORD);
    let server = TestPostgres::start();
    server
        .session("postgres")
        .run(&format!("CREATE ROLE app LOGIN SUPERUSER PASSWORD '{PASSWORD}'"));
    server.set_hba(&["host all app 127.0.0.1/32 scram-sha-256"]);
    let [service, passwords] = ["service", "passwords"].map(|name| server.socket_dir().join(name));
    fs::write(&service, format!("[shop]\nport={}\ndbname=postgres\n", server.port())).unwrap();
    fs::write(&passwords, format!("*:*:*:app:{PASSWORD}\n")).unwrap();
    assert!(Command::new("chmod").arg("600").arg(&passwords).status().unwrap().success());

    let mut env = Command::new("env");
    env.args(["PGUSER=app", "PGSERVICE=shop"]);
    env.arg(format!("PGSERVICEFILE={}", service.display()));
    env.arg(format!("PGPASSFILE={}", passwords.display()));
    let party = stage.connect_driver(stage.driver_under(env, 0), "postgres://127.0.0.1");
    party.acquire("x").lease().release().unwrap();
}

/// With `linger`, a client's callers would share a fencing token, so `check` could not tell them
/// apart.
fn linger_is_unsupported_on_postgres(stage: &Stage) {
    let party = stage.party(0);
    let acquire = || party.acquire("x").linger(20);
    for error in [acquire().expect_error(), acquire().attempt_error()] {
        assert_error(&error, ErrorKind::Unsupported);
        assert!(error.message().contains("linger"), "{error:?}");
    }
    stage.assert_untouched();
}
