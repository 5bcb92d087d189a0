//! A subscriber stops at the first row of a table that it lacks, so no client creates a table that
//! a publication would include.

use fencelock::{ErrorKind, postgres_schema};

use super::{Stage, connect};
use crate::common::HANG_LIMIT;

const EVERYTHING: &str = "CREATE PUBLICATION copied FOR ALL TABLES";
const EACH_NEW_TABLE: &str = "CREATE PUBLICATION copied;
    CREATE FUNCTION publish() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
    DECLARE new text;
    BEGIN
        FOR new IN SELECT object_identity FROM pg_event_trigger_ddl_commands()
            JOIN pg_class c ON c.oid = objid WHERE object_type = 'table' AND relpersistence = 'p'
        LOOP EXECUTE 'ALTER PUBLICATION copied ADD TABLE ' || new; END LOOP;
    END $$;
    CREATE EVENT TRIGGER publish ON ddl_command_end WHEN TAG IN ('CREATE TABLE')
        EXECUTE FUNCTION publish()";

fn tables(stage: &Stage) -> i64 {
    stage.session().number("SELECT count(*) FROM pg_tables WHERE schemaname = 'fencelock'")
}

/// A database in which the role `app` may install the schema.
fn stage_with(sql: &str) -> Stage {
    let stage = Stage::with(&["wal_level=logical"]);
    stage.session().run("CREATE ROLE app LOGIN; GRANT CREATE ON DATABASE postgres TO app");
    stage.session().run(sql);
    stage
}

fn take_lock(stage: &Stage) -> fencelock::Result<()> {
    connect(&stage.url_for("app"))?.lock("a").acquire_timeout(HANG_LIMIT)?.release()
}

fn assert_only_an_operator_installs(stage: &Stage) {
    let error = take_lock(stage).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
    for words in ["the publication copied", "fencelock postgres-schema"] {
        assert!(error.to_string().contains(words), "{error}");
    }
    assert_eq!(tables(stage), 0);
    stage.session().run(&format!("SET ROLE app; {}", postgres_schema()));
    assert!(stage.server.log().contains("WARNING:  the publication copied"));
    take_lock(stage).unwrap();
}

#[test]
fn no_client_installs_under_a_publication_of_all_tables() {
    assert_only_an_operator_installs(&stage_with(EVERYTHING));
}

#[test]
fn no_client_installs_if_a_trigger_publishes_new_tables() {
    assert_only_an_operator_installs(&stage_with(EACH_NEW_TABLE));
}

#[test]
fn no_client_installs_into_a_published_schema() {
    let stage = stage_with("CREATE SCHEMA fencelock AUTHORIZATION app");
    // Earlier versions can't publish a schema.
    if stage.session().number("SHOW server_version_num") >= 150_000 {
        stage.session().run("CREATE PUBLICATION copied FOR TABLES IN SCHEMA fencelock");
        assert_only_an_operator_installs(&stage);
    }
}

#[test]
fn a_client_installs_beside_a_publication_of_other_tables() {
    let sql = "CREATE TABLE lock (id int PRIMARY KEY); CREATE PUBLICATION copied FOR TABLE lock";
    take_lock(&stage_with(sql)).unwrap();
}

#[test]
fn under_a_publication_a_client_repairs_all_but_a_published_table() {
    let stage = stage_with(&format!("SET ROLE app; {}", postgres_schema()));
    let (mut session, all) = (stage.session(), tables(&stage));
    session.run(EVERYTHING);
    // No publication includes an unlogged table.
    session.run("DROP FUNCTION fencelock.waiters; DROP TABLE fencelock.shortcut CASCADE");
    take_lock(&stage).unwrap();
    assert_eq!(tables(&stage), all);
    session.run("DROP TABLE fencelock.tidying");
    connect(&stage.url_for("app")).unwrap();
    assert_eq!(tables(&stage), all - 1);
}
