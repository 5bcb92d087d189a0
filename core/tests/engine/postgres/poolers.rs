//! Locks behind PgBouncer, and what the application finds in the sessions that it shares with them.

use std::io::{Read, Write, copy};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{ClientOptions, ErrorKind};
use fencelock_testserver::{Session, TestBouncer};

use super::{Stage, await_waiters, connect, eventually};
use crate::common::{FAILING_WAIT, HANG_LIMIT, LONG_TTL};

/// The application's defaults. Each differs from what fencelock needs for its calls.
const DEFAULTS: [&str; 3] =
    ["default_transaction_isolation=serializable", "statement_timeout=30s", "lock_timeout=20s"];

/// Lists all settings, channels, prepared statements and advisory locks of a session. The settings of
/// PL/pgSQL appear when any function loads it.
const SESSION_STATE: &str = "SELECT name || '=' || setting FROM pg_settings WHERE name !~ '^plpgsql'
    UNION ALL SELECT 'listens on ' || pg_listening_channels()
    UNION ALL SELECT 'has prepared ' || statement FROM pg_prepared_statements
    UNION ALL SELECT 'has an advisory lock' FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()";

/// An application that shares the pool, with the state that its sessions had before fencelock connected.
struct Application<'a> {
    bouncer: &'a TestBouncer,
    initial: Vec<Option<String>>,
}

impl<'a> Application<'a> {
    fn new(bouncer: &'a TestBouncer) -> Self {
        Self { bouncer, initial: bouncer.session("postgres").rows(SESSION_STATE).concat() }
    }

    fn assert_unchanged(&self, session: &mut Session) {
        let mut changes = session.rows(SESSION_STATE).concat();
        changes.retain(|line| !self.initial.contains(line));
        assert_eq!(changes, []);
    }

    /// Checks every session of a pool of this size.
    fn assert_pool_unchanged(&self, size: usize) {
        let mut sessions: Vec<_> = (0..size).map(|_| self.bouncer.session("postgres")).collect();
        for session in &mut sessions {
            session.run("BEGIN");
            self.assert_unchanged(session);
        }
        for session in &mut sessions {
            session.run("COMMIT");
        }
    }
}

fn is_notified(client: &Client) -> bool {
    client.server_info().unwrap()[0].1.contains("push:true")
}

/// The number of connections that wait for a session.
fn waiting_clients(bouncer: &TestBouncer) -> usize {
    let clients = bouncer.session("pgbouncer").rows("SHOW CLIENTS");
    clients.iter().filter(|row| row.contains(&Some("waiting".to_owned()))).count()
}

/// Queues callers of separate clients one by one, and asserts that they get the lock in that order.
fn assert_served_in_order(url: &str) {
    let (first, order) = (connect(url).unwrap(), Mutex::new(Vec::new()));
    let held = first.lock("a").acquire().unwrap();
    thread::scope(|scope| {
        for number in 1..=4 {
            let (client, order) = (connect(url).unwrap(), &order);
            scope.spawn(move || {
                let lease = client.lock("a").acquire_timeout(HANG_LIMIT).unwrap();
                lease.renew().unwrap();
                order.lock().unwrap().push(number);
                lease.release().unwrap();
            });
            await_waiters(&first, "a", number);
        }
        held.release().unwrap();
    });
    assert_eq!(*order.lock().unwrap(), [1, 2, 3, 4]);
}

#[test]
fn every_mode_installs_the_schema_serves_waiters_and_leaves_the_session_unchanged() {
    let stage = Stage::with(&DEFAULTS);
    for (mode, setting) in [
        ("transaction", "server_reset_query_always=0"),
        ("transaction", "server_reset_query_always=1"),
        ("statement", "server_reset_query_always=0"),
    ] {
        stage.session().run("DROP SCHEMA IF EXISTS fencelock CASCADE");
        let bouncer =
            TestBouncer::start_with(&stage.server, mode, &["default_pool_size=1", setting]);
        let application = Application::new(&bouncer);
        assert_served_in_order(&bouncer.url());
        assert!(!is_notified(&connect(&bouncer.url()).unwrap()));
        application.assert_unchanged(&mut bouncer.session("postgres"));
    }
}

#[test]
fn in_session_mode_without_a_reset_the_next_user_finds_the_session_unchanged() {
    let stage = Stage::with(&DEFAULTS);
    // While responses are slow, each of the five clients opens up to three more connections.
    let settings = ["default_pool_size=20", "server_reset_query="];
    let bouncer = TestBouncer::start_with(&stage.server, "session", &settings);
    let application = Application::new(&bouncer);
    assert_served_in_order(&bouncer.url());
    application.assert_pool_unchanged(20);
}

#[test]
fn clients_that_connect_at_once_never_change_a_session_of_the_application() {
    let stage = Stage::with(&DEFAULTS);
    let bouncer = TestBouncer::start_with(&stage.server, "transaction", &["default_pool_size=5"]);
    let application = Application::new(&bouncer);
    thread::scope(|scope| {
        let workers = [(); 8].map(|()| {
            scope.spawn(|| {
                for number in 0..8 {
                    let client = connect(&bouncer.url()).unwrap();
                    let lease =
                        client.lock(format!("n{number}")).acquire_timeout(HANG_LIMIT).unwrap();
                    lease.renew().unwrap();
                    lease.release().unwrap();
                }
            })
        });
        let mut session = bouncer.session("postgres");
        while !workers.iter().all(thread::ScopedJoinHandle::is_finished) {
            application.assert_unchanged(&mut session);
        }
    });
    application.assert_pool_unchanged(5);
}

#[test]
fn the_application_keeps_the_encoding_of_its_database() {
    let stage = Stage::new();
    stage.session().run("CREATE DATABASE latin TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'");
    let bouncer = TestBouncer::start_with(&stage.server, "transaction", &["default_pool_size=1"]);
    let client = connect(&bouncer.url_of("latin")).unwrap();
    let _held = client.lock("ü").acquire().unwrap();
    assert_eq!(bouncer.session("latin").text("SHOW client_encoding"), "LATIN1");
    assert_eq!(client.list("*", 1).unwrap()[0].name, "ü");
}

#[test]
fn a_pooler_that_reports_the_real_process_id_is_not_mistaken_for_the_server() {
    let stage = Stage::with(&DEFAULTS);
    let bouncer = TestBouncer::start_with(&stage.server, "transaction", &["default_pool_size=1"]);
    let application = Application::new(&bouncer);
    let mut session = bouncer.session("postgres");
    // Make the session older than the client's login, which would otherwise look like its start.
    session.run("SELECT pg_sleep(0.3)");
    let (process, port) = (session.pid(), bouncer.port());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url =
        format!("postgres://postgres@{}/postgres?sslmode=disable", listener.local_addr().unwrap());
    thread::spawn(move || {
        let (mut client, _) = listener.accept().unwrap();
        let mut pooler = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let (mut from, mut to) = (client.try_clone().unwrap(), pooler.try_clone().unwrap());
        thread::spawn(move || (copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
        // The pooler sends its whole greeting at once.
        let mut greeting = [0; 4096];
        let length = pooler.read(&mut greeting).unwrap();
        let key = greeting.windows(5).position(|bytes| bytes == b"K\0\0\0\x0c").unwrap() + 5;
        greeting[key..key + 4].copy_from_slice(&process.to_be_bytes());
        client.write_all(&greeting[..length]).and_then(|()| copy(&mut pooler, &mut client))
    });
    let _held = connect(&url).unwrap().lock("a").acquire().unwrap();
    application.assert_unchanged(&mut session);
}

#[test]
fn a_direct_session_replaces_the_servers_isolation_and_timeout() {
    let stage = Stage::with(&DEFAULTS);
    let client = stage.client();
    let mut session = stage.session();
    session.run(
        "CREATE TABLE seen (isolation text);
         CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             INSERT INTO seen VALUES (concat_ws(', ', current_setting('default_transaction_isolation'),
                 current_setting('transaction_isolation'), current_setting('statement_timeout')));
             RETURN NEW; END $$;
         CREATE TRIGGER note BEFORE INSERT ON fencelock.lock FOR EACH ROW EXECUTE FUNCTION note()",
    );
    let _held = client.lock("a").acquire().unwrap();
    assert_eq!(session.text("SELECT DISTINCT * FROM seen"), "read committed, read committed, 0");
}

#[test]
fn in_transaction_mode_a_new_lock_has_one_holder_whatever_the_isolation() {
    let stage = Stage::with(&["default_transaction_isolation=serializable"]);
    let bouncer = TestBouncer::start(&stage.server, "transaction");
    let take_all = || {
        let client = connect(&bouncer.url()).unwrap();
        let take = |number| client.lock(format!("n{number}")).try_acquire().unwrap();
        (0..100).filter_map(take).collect::<Vec<_>>()
    };
    let held = thread::scope(|scope| {
        [(); 4].map(|()| scope.spawn(take_all)).map(|each| each.join().unwrap())
    });
    assert_eq!(held.iter().map(Vec::len).sum::<usize>(), 100);
}

#[test]
fn connections_add_no_entries_to_pg_stat_statements() {
    let stage = Stage::with(&["shared_preload_libraries=pg_stat_statements"]);
    let bouncer = TestBouncer::start(&stage.server, "transaction");
    let mut session = stage.session();
    session.run("CREATE EXTENSION pg_stat_statements");
    let mut entries_after = |connections| {
        for url in [stage.server.url(), bouncer.url()].iter().cycle().take(connections) {
            connect(url).unwrap().lock("a").acquire().unwrap().release().unwrap();
        }
        session
            .number("SELECT count(*) FROM pg_stat_statements WHERE query !~ 'pg_stat_statements'")
    };
    assert_eq!(entries_after(4), entries_after(6));
}

#[test]
fn a_role_that_may_not_use_plpgsql_is_still_notified() {
    let stage = Stage::new();
    drop(stage.client());
    let mut session = stage.session();
    session.run(
        "CREATE ROLE app LOGIN; REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC;
         GRANT USAGE ON SCHEMA fencelock TO app; GRANT ALL ON ALL TABLES IN SCHEMA fencelock TO app",
    );
    let client = connect(&stage.url_for("app")).unwrap();
    let lock = client.lock("a").ttl(Duration::from_secs(3600));
    let held = lock.acquire().unwrap();
    assert!(session.truth("SELECT fencelock.force_release('a')"));
    eventually("the holder is notified", || !held.is_held());
}

#[test]
fn a_call_keeps_its_place_in_a_full_pool_for_the_response_timeout() {
    let stage = Stage::new();
    let bouncer = TestBouncer::start_with(&stage.server, "transaction", &["default_pool_size=1"]);
    let options = ClientOptions::new().connect_timeout(FAILING_WAIT).response_timeout(HANG_LIMIT);
    drop(stage.client());
    let open = Client::connect_with(&bouncer.url(), options.clone()).unwrap();
    let lazy = Client::lazy(&bouncer.url(), options).unwrap();
    let mut application = bouncer.session("postgres");
    application.run("BEGIN");
    thread::scope(|scope| {
        // A forced release is sent only once, so it fails if its connection is given up.
        let calls = [&open, &lazy].map(|client| scope.spawn(|| client.force_release("a")));
        eventually("both clients wait", || waiting_clients(&bouncer) == 2);
        application.run("SELECT pg_sleep(4.5); COMMIT");
        for call in calls {
            assert!(!call.join().unwrap().unwrap());
        }
    });
}

#[test]
fn a_call_in_a_full_pool_ends_by_its_deadline_and_the_next_one_works() {
    let stage = Stage::new();
    let bouncer = TestBouncer::start_with(&stage.server, "transaction", &["default_pool_size=1"]);
    let options = ClientOptions::new().response_timeout(Duration::from_millis(300));
    let client = Client::connect_with(&bouncer.url(), options).unwrap();
    let mut application = bouncer.session("postgres");
    application.run("BEGIN");
    assert_eq!(client.lock("a").try_acquire().unwrap_err().kind(), ErrorKind::Unavailable);
    application.run("COMMIT");
    // An awaited release could miss the short timeout, so the second acquire proves the release.
    for _ in 0..2 {
        drop(client.lock("a").ttl(LONG_TTL).acquire_timeout(HANG_LIMIT).unwrap());
    }
}

#[test]
fn the_callers_of_a_client_share_their_waits_in_a_crowded_pool() {
    let stage = Stage::new();
    let bouncer = TestBouncer::start_with(&stage.server, "transaction", &["default_pool_size=1"]);
    let client = Client::connect(&bouncer.url()).unwrap();
    client.lock("first").acquire().unwrap().release().unwrap();
    let is_over = AtomicBool::new(false);
    let outcomes = thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let mut application = bouncer.session("postgres");
                while !is_over.load(SeqCst) {
                    application.run("SELECT pg_sleep(0.15)");
                }
            });
        }
        // Queuing for the pool once per caller would take longer than the response timeout.
        let callers: Vec<_> = (0..40)
            .map(|number| client.lock(format!("n{number}")))
            .map(|lock| scope.spawn(move || lock.try_acquire()?.unwrap().release()))
            .collect();
        let outcomes: Vec<_> = callers.into_iter().map(thread::ScopedJoinHandle::join).collect();
        is_over.store(true, SeqCst);
        outcomes
    });
    for outcome in outcomes {
        outcome.unwrap().unwrap();
    }
}

#[test]
fn a_call_that_fails_in_a_batch_neither_undoes_nor_drops_the_others() {
    let stage = Stage::with(&DEFAULTS);
    let bouncer = TestBouncer::start_with(&stage.server, "statement", &["default_pool_size=1"]);
    let client = Client::connect(&bouncer.url()).unwrap();
    client.lock("first").acquire().unwrap().release().unwrap();
    let mut session = stage.session();
    session.run("ALTER TABLE fencelock.lock ADD CHECK (name !~ '[05]$')");
    // The calls collect behind the first one, which waits for the table.
    session.run("BEGIN; LOCK fencelock.lock");
    let outcomes: Vec<_> = thread::scope(|scope| {
        let callers: Vec<_> = (1..=20)
            .map(|number| client.lock(format!("n{number}")))
            .map(|lock| scope.spawn(move || lock.try_acquire()))
            .collect();
        session.run("SELECT pg_sleep(0.2); COMMIT");
        callers.into_iter().map(|caller| caller.join().unwrap()).collect()
    });
    for (number, outcome) in (1..).zip(&outcomes) {
        if number % 5 == 0 {
            assert_eq!(outcome.as_ref().unwrap_err().kind(), ErrorKind::Backend);
        } else {
            let fence = outcome.as_ref().unwrap().as_ref().unwrap().fence();
            session.run(&format!("SELECT fencelock.check('n{number}', {fence})"));
        }
    }
    assert!(!stage.server.log().contains("WARNING"), "{}", stage.server.log());
}
