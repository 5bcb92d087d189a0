//! Roles that may not migrate: before the owner has migrated the schema, and after.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::thread;

use fencelock::blocking::Client;
use fencelock::{ErrorKind, postgres_schema};

use super::extensions::{abandoned, extend};
use super::releases::release_together;
use super::{Stage, await_waiters, connect, eventually};
use crate::common::{HANG_LIMIT, has_own_engine};
use crate::several::set;

/// A database with a schema of this version, in which the role `app` may lock. `PUBLIC` may call no function.
fn with_schema(version: u32) -> Stage {
    let stage = Stage::new();
    let mut owner = stage.session();
    owner
        .run("CREATE ROLE app LOGIN; ALTER DEFAULT PRIVILEGES REVOKE ALL ON FUNCTIONS FROM PUBLIC");
    owner.run(&postgres_schema());
    owner.run("DROP FUNCTION fencelock.adopt");
    owner.run(&format!(
        "CREATE OR REPLACE FUNCTION fencelock.version(OUT version integer, OUT oldest integer)
         LANGUAGE sql AS 'SELECT {version}, 1';
         GRANT USAGE ON SCHEMA fencelock TO app;
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA fencelock TO app;
         GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA fencelock TO app"
    ));
    stage
}

fn version(stage: &Stage) -> i64 {
    stage.session().number("SELECT version FROM fencelock.version()")
}

/// Has the role `app` hold a lock, wait for it, and list the waiter.
fn assert_app_can_work(stage: &Stage) {
    let client = Client::connect(&stage.url_for("app")).unwrap();
    let lease = client.lock("a").acquire().unwrap();
    let lock = client.lock("a").label("next");
    let waiter = thread::spawn(move || lock.acquire_timeout(HANG_LIMIT).unwrap());
    await_waiters(&client, "a", 1);
    assert_eq!(client.waiters("a").unwrap()[0].label, "next");
    lease.renew().unwrap();
    lease.release().unwrap();
    waiter.join().unwrap().release().unwrap();
    crate::several::assert_waits_in_name_order(&stage.url_for("app"));
}

#[test]
fn a_role_that_may_not_migrate_goes_on_with_the_older_schema() {
    let stage = with_schema(2);
    assert_app_can_work(&stage);
    assert_eq!(version(&stage), 2);
    assert!(!stage.server.log().contains("ERROR"), "{}", stage.server.log());
}

#[test]
fn a_role_that_owns_only_a_part_goes_on_with_the_older_schema() {
    let stage = with_schema(2);
    stage.session().run(
        "GRANT CREATE ON SCHEMA fencelock TO app; ALTER FUNCTION fencelock.version OWNER TO app",
    );
    assert_app_can_work(&stage);
    assert_eq!(version(&stage), 2);
}

#[test]
fn a_migration_passes_grants_on_to_new_functions_and_restores_no_revoked_one() {
    let stage = with_schema(2);
    let mut owner = stage.session();
    // The migration must create a function that the checks below call.
    owner.run("DROP FUNCTION fencelock.waiters");
    owner.run("CREATE ROLE other; REVOKE ALL ON FUNCTION fencelock.force_release FROM app");
    drop(stage.client());
    assert!(version(&stage) > 2);
    assert_app_can_work(&stage);
    for (role, function) in [("app", "force_release(text)"), ("other", "waiters(text, integer)")] {
        let may =
            format!("SELECT has_function_privilege('{role}', 'fencelock.{function}', 'EXECUTE')");
        assert!(!owner.truth(&may), "{may}");
    }
}

#[test]
fn schema_2_is_migrated_under_busy_clients_and_an_open_transaction() {
    assert_migrates_under_busy_clients("ef130c7e", 2);
}

#[test]
fn schema_5_is_migrated_under_busy_clients_and_an_open_transaction() {
    assert_migrates_under_busy_clients("d5c6ccda", 5);
}

#[test]
fn schema_6_is_migrated_under_busy_clients_and_an_open_transaction() {
    assert_migrates_under_busy_clients("e043aae4", 6);
}

/// A database as a release has left it, in which the role `app` may lock.
fn with_dump_of(release: &str) -> Stage {
    let stage = Stage::new();
    let dumps = concat!(env!("CARGO_MANIFEST_DIR"), "/../conformance/released/stores");
    let dump = std::fs::read_to_string(format!("{dumps}/{release}/postgres.sql")).unwrap();
    stage.session().run(&dump);
    stage.session().run(
        "CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA fencelock TO app;
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA fencelock TO app;
         REVOKE ALL ON ALL FUNCTIONS IN SCHEMA fencelock FROM PUBLIC;
         GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA fencelock TO app",
    );
    stage
}

#[test]
fn sets_are_extended_restored_and_released_on_each_released_schema() {
    for release in ["ef130c7e", "d5c6ccda", "e043aae4", "0d297839"] {
        let stage = with_dump_of(release);
        let mut session = stage.session();
        session.run("SELECT fencelock.use(30000); UPDATE fencelock.boot SET opens = 0");
        let client = connect(&stage.url_for("app")).unwrap();
        assert_eq!(extend(&client, &abandoned(&set(&client, "set1 set2"))), 2);

        let leases = set(&client, "set3 set4").acquire().unwrap();
        let own = "FROM fencelock.lock WHERE name IN ('set3', 'set4')";
        session.run(&format!(
            "DELETE {own}; UPDATE fencelock.boot SET opens = fencelock.clock() + 30000000;
             NOTIFY fl_forced, 'R'"
        ));
        let held = format!("SELECT count(token) {own}");
        eventually("the leases are claimed back", || session.number(&held) == 2);
        release_together(&leases).unwrap();
        assert_eq!(session.number(&held), 0);
        assert!(!stage.server.log().contains("ERROR"), "{}", stage.server.log());
    }
}

fn assert_migrates_under_busy_clients(release: &str, released_version: i64) {
    // The clients of one such test take all the processor time that they can get.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _guard = ONE_AT_A_TIME.lock();
    if !has_own_engine() {
        return;
    }
    let stage = with_dump_of(release);
    let (mut owner, mut backup) = (stage.session(), stage.session());
    backup.run(
        "BEGIN ISOLATION LEVEL REPEATABLE READ;
         SELECT FROM fencelock.lock, fencelock.sharer, fencelock.waiter, fencelock.client, fencelock.boot",
    );
    let (is_over, inside) = (AtomicBool::new(false), [0, 0].map(AtomicU32::new));
    let rounds = [0; 7].map(AtomicU32::new);
    let await_rounds = || {
        let before: Vec<_> = rounds.iter().map(|count| count.load(SeqCst)).collect();
        eventually("each client goes on", || {
            rounds.iter().zip(&before).all(|(count, before)| count.load(SeqCst) > before + 30)
        });
    };
    let url = stage.url_for("app");
    thread::scope(|scope| {
        for (slots, rounds) in [1_u32, 1, 2, 2, 2].into_iter().zip(&rounds) {
            let (url, is_over, inside) = (&url, &is_over, &inside[usize::from(slots > 1)]);
            scope.spawn(move || {
                let lock = Client::connect(url).unwrap().lock(format!("busy{slots}"));
                let lock = if slots > 1 { lock.slots(slots) } else { lock };
                let begun = std::time::Instant::now();
                while !is_over.load(SeqCst) && begun.elapsed() < 2 * HANG_LIMIT {
                    let lease = lock.acquire_timeout(HANG_LIMIT).unwrap();
                    let others = inside.fetch_add(1, SeqCst);
                    assert!(others < slots, "[broken promise] too many holders");
                    eventually("a renewal", || is_served(lease.renew()));
                    inside.fetch_sub(1, SeqCst);
                    is_served(lease.release());
                    rounds.fetch_add(1, SeqCst);
                }
            });
        }
        for rounds in &rounds[5..] {
            let (url, is_over) = (&url, &is_over);
            scope.spawn(move || take_new_names(url, rounds, is_over));
        }
        await_rounds();
        assert_eq!(version(&stage), released_version);
        // The migration keeps its locks until the commit, and none of them may stop a client.
        owner.run(&format!("BEGIN; {}", postgres_schema()));
        await_rounds();
        owner.run("COMMIT");
        await_rounds();
        is_over.store(true, SeqCst);
    });
    assert_eq!(version(&stage), 7);
    let twice = "SELECT count(*) - count(DISTINCT name) FROM fencelock.lock WHERE name ^@ 'new'";
    assert_eq!(owner.number(twice), 0, "[broken promise] a name has two rows");
    let log = stage.server.log();
    let mut errors = log.lines().filter(|line| line.contains("ERROR"));
    assert!(errors.all(|line| line.ends_with("due to lock timeout")), "{log}");
}

/// Whether a call has succeeded. It may only fail because a rival has kept the lock's row for longer
/// than the schema waits for it, as on a busy machine.
fn is_served(result: fencelock::Result<()>) -> bool {
    result.inspect_err(|error| assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}")).is_ok()
}

/// Takes the names `new0`, `new1` and so on.
fn take_new_names(url: &str, rounds: &AtomicU32, is_over: &AtomicBool) {
    let (client, begun) = (Client::connect(url).unwrap(), std::time::Instant::now());
    while !is_over.load(SeqCst) && begun.elapsed() < 2 * HANG_LIMIT {
        let lock = client.lock(format!("new{}", rounds.fetch_add(1, SeqCst)));
        is_served(lock.acquire_timeout(HANG_LIMIT).unwrap().release());
    }
}

#[test]
fn a_lease_can_be_adopted_once_the_owner_has_migrated() {
    let stage = with_schema(2);
    let client = Client::connect(&stage.url_for("app")).unwrap();
    let text = client.lock("a").acquire().unwrap().detach(Some(HANG_LIMIT * 10)).unwrap();
    let error = client.adopt(&text).unwrap_err();
    assert!(error.to_string().contains("fencelock postgres-schema"), "{error}");
    stage.session().run(&postgres_schema());
    client.adopt(&text).unwrap().release().unwrap();
}
