//! Servers that can't serve locks, now or ever: the error names the cause within the caller's timeout.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{Error, ErrorKind};
use fencelock_testserver::TestBouncer;

use super::{Stage, eventually};
use crate::common::{FAILING_WAIT, HANG_LIMIT, await_return, has_own_engine, patient};

fn assert_error(error: &Error, kind: ErrorKind, words: &str) {
    assert!(error.kind() == kind && error.to_string().contains(words), "{error:?}");
}

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[kind][..], &u32::try_from(body.len() + 4).unwrap().to_be_bytes(), body].concat()
}

/// Starts a fake server that sends one of `answers` for each packet, and then stays silent.
fn start_fake_server(answers: Vec<Vec<u8>>) -> (String, thread::JoinHandle<TcpStream>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://app:canary@{}/d?sslmode=disable", listener.local_addr().unwrap());
    let server = thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        for answer in answers {
            assert!(socket.read(&mut [0; 4096]).unwrap() > 0);
            socket.write_all(&answer).unwrap();
        }
        socket
    });
    (url, server)
}

fn refusal_of(answers: Vec<Vec<u8>>) -> Error {
    let (url, _server) = start_fake_server(answers);
    Client::connect(&url).unwrap_err()
}

#[test]
fn other_databases_are_refused_by_name_even_if_the_first_query_fails() {
    let ready = message(b'Z', b"I");
    let logged_in = [message(b'R', &[0; 4]), ready.clone()].concat();
    let unknown = [message(b'E', b"C42883\0Munknown function\0\0"), ready.clone()].concat();
    for (version, name) in [
        ("CockroachDB CCL v25.1.0", "CockroachDB"),
        ("PostgreSQL 15.12-YB-2025.1.0.0-b0 on x86_64", "YugabyteDB"),
    ] {
        let length = u32::try_from(version.len()).unwrap().to_be_bytes();
        let row =
            [message(b'D', &[&[0, 1], &length[..], version.as_bytes()].concat()), ready.clone()]
                .concat();
        assert_error(
            &refusal_of(vec![logged_in.clone(), row.clone()]),
            ErrorKind::Unsupported,
            name,
        );
        assert_error(
            &refusal_of(vec![logged_in.clone(), unknown.clone(), row]),
            ErrorKind::Unsupported,
            name,
        );
    }
}

#[test]
fn errors_explain_a_starting_silent_or_unsupported_server() {
    let starting = message(b'E', b"C57P03\0Mthe database system is starting up\0\0");
    assert_error(&refusal_of(vec![starting]), ErrorKind::Unavailable, "starting up");
    let redis = b"-ERR unknown command\r\n".to_vec();
    assert_error(&refusal_of(vec![redis]), ErrorKind::Backend, "does not answer like a PostgreSQL");
    let kerberos = message(b'R', &[0, 0, 0, 7]);
    assert_error(&refusal_of(vec![kerberos]), ErrorKind::Unsupported, "Kerberos");
    let (url, _server) = start_fake_server(Vec::new());
    let options = patient().connect_timeout(Duration::from_millis(200));
    assert_error(
        &await_return(move || Client::connect_with(&url, options)).unwrap_err(),
        ErrorKind::Unavailable,
        "in time",
    );
}

#[test]
fn a_server_that_skips_the_scram_proof_is_rejected() {
    let offer = message(b'R', b"\0\0\0\x0aSCRAM-SHA-256\0\0");
    let logged_in = [message(b'R', &[0; 4]), message(b'Z', b"I")].concat();
    assert_error(&refusal_of(vec![offer, logged_in]), ErrorKind::Denied, "has not proved");
}

#[test]
fn the_primary_is_found_behind_a_silent_host_and_a_replica() {
    let stage = Stage::new();
    let replica = stage.server.replica();
    assert_error(
        &Client::connect(&replica.url()).unwrap_err(),
        ErrorKind::Unavailable,
        "read-only",
    );
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let hosts = [silent.local_addr().unwrap().port(), replica.port(), stage.server.port()];
    let hosts = hosts.map(|port| format!("127.0.0.1:{port}")).join(",");
    let client = Client::connect(&format!("postgres://postgres@{hosts}/postgres")).unwrap();
    let _held = client.lock("a").acquire().unwrap();
    assert!(stage.client().lock("a").try_acquire().unwrap().is_none());
}

#[test]
fn errors_name_an_exhausted_resource_and_a_waiter_outlasts_the_shortage() {
    let stage = Stage::new();
    let (client, mut session) = (stage.client(), stage.session());
    session.run("CREATE ROLE app LOGIN CONNECTION LIMIT 0");
    assert_error(
        &Client::connect(&stage.url_for("app")).unwrap_err(),
        ErrorKind::Unavailable,
        "max_connections",
    );
    session.run(
        "CREATE SEQUENCE refusals;
         CREATE FUNCTION is_full() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             IF nextval('refusals') < 4 THEN RAISE disk_full USING MESSAGE = 'No space left on device'; END IF;
             RETURN NEW; END $$;
         CREATE TRIGGER is_full BEFORE INSERT ON fencelock.lock FOR EACH ROW EXECUTE FUNCTION is_full()",
    );
    assert_error(&client.lock("a").try_acquire().unwrap_err(), ErrorKind::Unavailable, "disk");
    client.lock("a").acquire_timeout(HANG_LIMIT).unwrap().release().unwrap();
}

#[test]
fn a_short_statement_timeout_behind_a_pooler_does_not_stop_locks() {
    if !has_own_engine() {
        return;
    }
    let stage = Stage::new();
    let held = stage.client().lock("a").acquire().unwrap();
    let mut session = stage.session();
    session.run("ALTER DATABASE postgres SET statement_timeout = '10ms'");
    let bouncer = TestBouncer::start(&stage.server, "transaction");
    let client = Client::connect(&bouncer.url()).unwrap();
    client.lock("b").try_acquire().unwrap().unwrap().release().unwrap();
    // A row that stays locked is named as the cause.
    session.run("BEGIN; SELECT FROM fencelock.lock FOR UPDATE");
    let error = client.lock("a").acquire_timeout(FAILING_WAIT).unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, "end the transaction");
    session.run("ROLLBACK");
    drop(held);
}

#[test]
fn a_locked_table_is_named_and_costs_no_further_connection() {
    if !has_own_engine() {
        return;
    }
    let stage = Stage::new();
    let bouncer = TestBouncer::start(&stage.server, "transaction");
    let clients = [stage.client(), Client::connect(&bouncer.url()).unwrap()];
    let mut session = stage.session();
    session.run("BEGIN; LOCK fencelock.lock");
    for client in clients {
        let error = client.lock("a").acquire_timeout(FAILING_WAIT).unwrap_err();
        assert_error(&error, ErrorKind::Unavailable, "locked a row or table");
    }
}

#[test]
fn short_leases_go_on_without_the_synchronous_replica_and_long_ones_leave_no_session_behind() {
    let stage = Stage::new();
    let (client, mut session) = (stage.client(), stage.session());
    let held = client.lock("a").ttl(Duration::from_secs(30)).acquire().unwrap();
    session.run("UPDATE fencelock.boot SET marked = 0");
    session.run("ALTER SYSTEM SET synchronous_standby_names = 'gone'");
    stage.server.restart();
    eventually("the mark is renewed", || held.renew().is_ok());
    let mut session = stage.session();
    let waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    let long = client.lock("b").ttl(Duration::from_secs(60));
    let trying = thread::spawn(move || long.try_acquire());
    let mut first = Vec::new();
    eventually("a session waits for the replica", || {
        first = session.rows(waiting);
        !first.is_empty()
    });
    eventually("it is ended", || !session.rows(waiting).contains(&first[0]));
    assert_eq!(trying.join().unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
}
