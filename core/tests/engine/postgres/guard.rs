//! `fencelock.guard`: a table that refuses the commit of a transaction without `check`.

use fencelock::blocking::Client;
use fencelock_testserver::Session;

use super::Stage;
use super::check::{check, refusal};

const UPDATE: &str = "UPDATE invoice SET total = total + 1 WHERE id = 17";

/// A table with the invoices 17 and 18, and a guard with these arguments.
fn guarded(stage: &Stage, arguments: &str) -> (Client, Session) {
    let (client, mut session) = (stage.client(), stage.session());
    // The first call makes the schema.
    client.inspect("invoices").unwrap();
    session.run(&format!(
        "CREATE TABLE invoice (id integer, total integer); INSERT INTO invoice VALUES (17, 0), (18, 0);
         CREATE CONSTRAINT TRIGGER guard AFTER INSERT OR UPDATE OR DELETE ON invoice
         DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fencelock.guard({arguments})"
    ));
    (client, session)
}

/// Asserts that the statements succeed, but the commit is refused and leaves the table unchanged.
#[track_caller]
fn assert_commit_is_refused(session: &mut Session, statements: &str) {
    let table = "SELECT * FROM invoice ORDER BY id";
    let before = session.rows(table);
    session.run(&format!("BEGIN; {statements}"));
    assert_eq!(refusal(session, "COMMIT"), "FL003", "{statements}");
    assert_eq!(session.rows(table), before);
}

#[test]
fn no_write_commits_without_check() {
    let stage = Stage::new();
    let (client, mut session) = guarded(&stage, "'invoices'");
    let lease = client.lock("invoices").acquire().unwrap();
    let other = client.lock("orders").acquire().unwrap();
    for write in [UPDATE, "INSERT INTO invoice VALUES (19, 0)", "DELETE FROM invoice WHERE id = 18"]
    {
        assert_commit_is_refused(&mut session, write);
        assert_commit_is_refused(&mut session, &format!("{write}; {}", check(&other)));
        assert_eq!(refusal(&mut session, write), "FL003");
        session.run(&format!("BEGIN; {write}; {}; COMMIT", check(&lease)));
    }
    session.run(&format!("BEGIN; {}; {}; {UPDATE}; COMMIT", check(&lease), check(&other)));
    assert_eq!(
        session.text("SELECT string_agg(i::text, '' ORDER BY id) FROM invoice i"),
        "(17,2)(19,0)"
    );
}

#[test]
fn a_check_counts_only_while_it_keeps_others_out() {
    let stage = Stage::new();
    let (client, mut session) = guarded(&stage, "'invoices'");
    let lease = client.lock("invoices").acquire().unwrap();
    let check = check(&lease);
    session.run(&format!("BEGIN; {check}; COMMIT"));
    assert_commit_is_refused(&mut session, UPDATE);
    assert_commit_is_refused(
        &mut session,
        &format!("{UPDATE}; SAVEPOINT s; {check}; ROLLBACK TO s"),
    );
    session.run(&format!("BEGIN; {UPDATE}; SAVEPOINT s; {check}; RELEASE s; COMMIT"));

    lease.release().unwrap();
    let swallowed = "EXCEPTION WHEN SQLSTATE 'FL001' THEN NULL";
    assert_commit_is_refused(
        &mut session,
        &format!("{UPDATE}; DO $$ BEGIN PERFORM ({check}); {swallowed}; END $$"),
    );
}

#[test]
fn each_row_requires_its_own_lock() {
    let stage = Stage::new();
    let (client, mut session) = guarded(&stage, "'invoice-', 'id'");
    let leases = ["invoice-17", "invoice-19"].map(|name| client.lock(name).acquire().unwrap());
    let [of_17, of_19] = leases.each_ref().map(check);
    session.run(&format!("BEGIN; {UPDATE}; {of_17}; COMMIT"));
    for write in [
        "UPDATE invoice SET total = 5",
        "DELETE FROM invoice WHERE id = 18",
        "INSERT INTO invoice VALUES (19, 0)",
        "INSERT INTO invoice VALUES (NULL, 0)",
    ] {
        assert_commit_is_refused(&mut session, &format!("{write}; {of_17}"));
    }

    // A row that changes its name needs the old lock and the new one.
    let rename = "UPDATE invoice SET id = 19 WHERE id = 17";
    assert_commit_is_refused(&mut session, &format!("{rename}; {of_17}"));
    assert_commit_is_refused(&mut session, &format!("{rename}; {of_19}"));
    session.run(&format!("BEGIN; {rename}; {of_17}; {of_19}; COMMIT"));
    session.run(&format!("BEGIN; DELETE FROM invoice WHERE id = 19; {of_19}; COMMIT"));
    assert_eq!(session.number("SELECT id FROM invoice"), 18);
}

#[test]
fn a_name_is_not_taken_for_a_list_of_names() {
    let stage = Stage::new();
    let (client, mut session) = guarded(&stage, r#"'a,"b\}'"#);
    let leases = ["a", r#"a,"b\}"#].map(|name| client.lock(name).acquire().unwrap());
    let [part, whole] = leases.each_ref().map(check);
    assert_commit_is_refused(&mut session, &format!("{UPDATE}; {part}"));
    session.run(&format!("BEGIN; {UPDATE}; {whole}; {part}; COMMIT"));
}

#[test]
fn a_guard_that_names_no_lock_lets_nothing_through() {
    let stage = Stage::new();
    let (_, mut session) = guarded(&stage, "");
    assert_commit_is_refused(&mut session, UPDATE);
}

#[test]
fn a_trigger_for_the_statement_guards_truncate() {
    let stage = Stage::new();
    let (client, mut session) = guarded(&stage, "'invoices'");
    let guard = "EXECUTE FUNCTION fencelock.guard('invoices')";
    session.run(&format!("CREATE TRIGGER emptying BEFORE TRUNCATE ON invoice {guard}"));
    assert_eq!(refusal(&mut session, "TRUNCATE invoice"), "FL003");
    let lease = client.lock("invoices").acquire().unwrap();
    session.run(&format!("BEGIN; {}; TRUNCATE invoice; COMMIT", check(&lease)));
}
