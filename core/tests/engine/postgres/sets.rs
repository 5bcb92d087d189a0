//! The statement that takes several locks.

use fencelock_testserver::{Session, TestBouncer};

use super::{Stage, connect};
use crate::several::{self, held, release, set};
use crate::shared_sets;

#[test]
fn a_set_waits_in_name_order() {
    let stage = Stage::new();
    several::assert_waits_in_name_order(&stage.server.url());
    several::assert_waits_in_name_order(&TestBouncer::start(&stage.server, "transaction").url());
}

#[test]
fn sets_of_readers_and_slots_keep_the_rules_of_sets() {
    let stage = Stage::new();
    for assert in [
        shared_sets::assert_mixed_set_waits_in_name_order,
        shared_sets::assert_readers_pass_no_waiting_writer,
        shared_sets::assert_permits_are_taken_together_or_not_at_all,
        shared_sets::assert_error_names_the_lock_in_another_mode,
    ] {
        assert(&stage.server.url());
        stage.session().run("TRUNCATE fencelock.lock, fencelock.sharer, fencelock.waiter");
    }
}

#[test]
fn attempts_are_atomic_and_log_no_error() {
    let stage = Stage::new();
    several::assert_one_of_two_attempts_wins(&stage.server.url());
    several::assert_failing_attempts_block_no_free_lock(&stage.server.url());
    assert!(!stage.server.log().contains("ERROR"), "{}", stage.server.log());
}

#[test]
fn a_cancel_frees_all_locks_of_the_request() {
    let Stage { server } = Stage::new();
    several::assert_cancel_frees_all(&server.url(), || server.pause(), || server.resume());
}

#[test]
fn free_locks_are_taken_in_one_transaction() {
    let stage = Stage::new();
    let client = connect(&stage.server.url()).unwrap();
    let _leases = set(&client, r#"a "b" {c,d} e\ NULL"#).acquire().unwrap();
    let sql = "SELECT concat(count(*), ' ', count(DISTINCT xmin::text)) FROM fencelock.lock";
    assert_eq!(stage.session().text(sql), "5 1");
}

#[test]
fn a_direct_connection_prepares_the_statement() {
    let stage = Stage::new();
    stage.session().run("ALTER DATABASE postgres SET log_statement = 'all'");
    let client = connect(&stage.server.url()).unwrap();
    release(&set(&client, "a b").acquire().unwrap());
    assert!(stage.server.log().contains("execute acquire_set:"), "{}", stage.server.log());
}

#[test]
fn the_first_acquire_on_an_idle_server_is_sent_once() {
    let stage = Stage::new();
    drop(stage.client());
    stage.session().run("ALTER DATABASE postgres SET log_statement = 'all'");
    let client = connect(&stage.server.url()).unwrap();
    release(&set(&client, "a b").acquire().unwrap());
    assert_eq!(stage.server.log().matches("execute acquire_set:").count(), 1);
}

/// Makes a single attempt at the locks `a` and `b`, always with the same tokens.
fn attempt(session: &mut Session, ttls: &str) -> String {
    let tokens = format!("{{fl1-{},fl1-{}}}", "A".repeat(22), "B".repeat(22));
    session.text(&format!(
        "SELECT fencelock.acquire_set('{{a,b}}', '{tokens}', '{ttls}', '{{x,x}}', 0, NULL, NULL)"
    ))
}

#[test]
fn a_late_copy_of_an_attempt_releases_nothing() {
    let stage = Stage::new();
    let client = connect(&stage.server.url()).unwrap();
    release(&set(&client, "a").acquire().unwrap());
    let mut session = stage.session();
    let granted = attempt(&mut session, "{300000,300000}");
    assert_eq!(attempt(&mut session, "{300000,300000}"), granted);
    assert!(client.force_release("b").unwrap());
    let _next = set(&client, "b").acquire().unwrap();
    assert!(attempt(&mut session, "{300000,300000}").ends_with(",busy"));
    assert_eq!(held(&client, "a b"), "a b");
}

#[test]
fn one_long_lease_makes_the_commit_wait_for_the_disk() {
    let stage = Stage::new();
    drop(stage.client());
    let mut session = stage.session();
    session.run("SELECT fencelock.use(1000), fencelock.use(300000)");
    for (ttls, setting) in [("{1000,1000}", "off"), ("{300000,1000}", "on")] {
        session.run("BEGIN");
        assert_eq!(attempt(&mut session, ttls).matches(" 0").count(), 2);
        assert_eq!(session.text("SHOW synchronous_commit"), setting);
        session.run("ROLLBACK");
    }
}
