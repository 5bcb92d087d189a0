//! Tests of the private `PostgreSQL` server.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use fencelock_testserver::report::HANG_LIMIT;
use fencelock_testserver::{Authority, TestBouncer, TestPostgres};

/// Returns a process's state letter from proc(5), or `None` if it has exited.
fn state(pid: u32) -> Option<char> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next().filter(|state| *state != 'Z')
}

fn count(server: &TestPostgres) -> i64 {
    server.session("postgres").number("SELECT count(*) FROM t")
}

#[test]
fn sessions_have_rows_errors_and_transactions_and_a_drop_leaves_nothing() {
    let server = TestPostgres::start();
    let database = server.create_database();
    let (mut one, mut other) = (server.session(&database), server.session(&database));
    assert_eq!(one.rows("SELECT 'ä', NULL"), [[Some("ä".to_owned()), None]]);
    assert_eq!(one.query("SELECT 1 / 0").unwrap_err().code, "22012");
    one.run("BEGIN; CREATE TABLE t ()");
    assert_eq!(other.query("TABLE t").unwrap_err().code, "42P01");
    one.run("COMMIT");
    other.run("TABLE t");

    let (pid, dir) = (one.pid(), server.socket_dir().to_owned());
    server.pause();
    assert_eq!(state(pid), Some('T'));
    server.resume();
    one.run("TABLE t");
    drop(server);
    assert_eq!((state(pid), dir.exists()), (None, false));
}

#[test]
fn a_crash_loses_asynchronous_commits_and_a_restart_does_not() {
    let server = TestPostgres::start_with(&["wal_writer_delay=10s", "bgwriter_delay=10s"]);
    server.session("postgres").run("CREATE TABLE t (); CREATE UNLOGGED TABLE u ()");
    let insert = "SET synchronous_commit = off; INSERT INTO t SELECT; INSERT INTO u SELECT";
    server.session("postgres").run(insert);
    server.restart();
    assert_eq!(count(&server), 1);
    server.crash_in_place();
    assert_eq!(server.session("postgres").number("SELECT count(*) FROM u"), 0);

    // Try several times, as the WAL writer may wake between the commit and the crash.
    let loses = |_| {
        let before = count(&server);
        server.session("postgres").run(insert);
        server.crash();
        server.start_again();
        count(&server) == before
    };
    assert!((0..5).any(loses));
}

#[test]
fn a_disconnected_replica_is_promoted_without_later_writes() {
    let primary = TestPostgres::start();
    primary.session("postgres").run("CREATE TABLE t ()");
    let replica = primary.replica();
    primary.session("postgres").run("INSERT INTO t SELECT");
    replica.catch_up_with(&primary);
    assert_eq!(replica.session("postgres").query("DELETE FROM t").unwrap_err().code, "25006");
    replica.cut_off();
    primary.session("postgres").run("INSERT INTO t SELECT");
    replica.promote();
    assert_eq!(count(&replica), 1);
    replica.session("postgres").run("DELETE FROM t");
    primary.crash();
    primary.start_as_replica_of(&replica);
    assert_eq!(count(&primary), 0);
}

#[test]
fn hba_rules_decide_which_roles_connect() {
    let authority = Authority::new();
    let shown = authority.issue(&["127.0.0.1"]);
    let server = TestPostgres::start_tls_with(&shown, Some(&authority), &[]);
    server.session("postgres").run("CREATE ROLE app LOGIN");
    assert_eq!(server.session_as("app", "postgres").text("SELECT current_user"), "app");
    server.set_hba(&["hostssl all all 127.0.0.1/32 cert", "local all all reject"]);
    assert_eq!(server.try_session_as("app", "postgres").unwrap_err().code, "28000");
    assert_eq!(server.session("postgres").text("SHOW ssl"), "on");
}

#[test]
fn a_pooler_shares_a_session_between_transactions() {
    let server = TestPostgres::start();
    let bouncer = TestBouncer::start_with(&server, "transaction", &["default_pool_size=1"]);
    let (mut one, mut other) = (bouncer.session("postgres"), bouncer.session("postgres"));
    assert_eq!(one.pid(), other.pid());
}

#[test]
fn a_killed_program_leaves_no_server_and_no_files() {
    let mut program = Command::new(env!("CARGO_BIN_EXE_fencelock-testserver"))
        .arg("postgres")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut url = String::new();
    BufReader::new(program.stdout.take().unwrap()).read_line(&mut url).unwrap();
    assert!(url.starts_with("postgres://postgres@127.0.0.1:"), "{url}");
    let dir = std::env::temp_dir().join(format!("fencelock-testserver-{}-0", program.id()));
    let pids = std::fs::read_to_string(dir.join("data/postmaster.pid")).unwrap();
    let postmaster = pids.lines().next().unwrap().parse().unwrap();
    program.kill().unwrap();
    program.wait().unwrap();
    let give_up = Instant::now() + HANG_LIMIT;
    while state(postmaster).is_some() || Path::exists(&dir) {
        assert!(Instant::now() < give_up, "the server or its directory is still there");
        std::thread::sleep(Duration::from_millis(5));
    }
}
