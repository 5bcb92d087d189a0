//! Installing the schema, its versions, and permissions.

use std::thread;

use fencelock::blocking::Client;
use fencelock::{ErrorKind, postgres_schema};

use super::{Stage, connect};
use crate::common::HANG_LIMIT;

impl Stage {
    fn pretend_version(&self, version: u32, oldest: u32) {
        self.session().run(&format!(
            "CREATE OR REPLACE FUNCTION fencelock.version(OUT version integer, OUT oldest integer)
             LANGUAGE sql AS 'SELECT {version}, {oldest}'"
        ));
    }

    fn version(&self) -> i64 {
        self.session().number("SELECT version FROM fencelock.version()")
    }
}

#[test]
fn concurrent_clients_install_the_schema_once_whatever_the_roles_settings() {
    let stage = Stage::new();
    stage.session().run(
        "CREATE ROLE app LOGIN; GRANT CREATE ON DATABASE postgres TO app;
         ALTER ROLE app SET default_transaction_isolation = 'serializable';
         ALTER ROLE app SET statement_timeout = '10ms'; ALTER ROLE app SET lock_timeout = '1ms';
         ALTER ROLE app SET idle_in_transaction_session_timeout = '1ms'; ALTER ROLE app SET search_path = ''",
    );
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                let client = connect(&stage.url_for("app")).unwrap();
                client.lock("a").acquire_timeout(HANG_LIMIT).unwrap().release().unwrap();
            });
        }
    });
    assert_eq!(stage.session().number("SELECT count(*) FROM fencelock.lock"), 1);
}

#[test]
fn the_error_for_missing_permissions_says_what_to_run() {
    let stage = Stage::new();
    let mut owner = stage.session();
    owner.run("CREATE ROLE app LOGIN");
    let take = || connect(&stage.url_for("app"))?.lock("a").acquire_timeout(HANG_LIMIT);
    let missing = take().unwrap_err();
    assert_eq!(missing.kind(), ErrorKind::Denied);
    assert!(missing.to_string().contains("fencelock postgres-schema"), "{missing}");
    owner.run(&postgres_schema());
    let forbidden = take().unwrap_err().to_string();
    owner.run("GRANT USAGE ON SCHEMA fencelock TO app");
    assert_eq!(take().unwrap_err().kind(), ErrorKind::Denied);
    assert!(forbidden.contains("--grant ROLE"), "{forbidden}");
    owner.run("GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA fencelock TO app");
    take().unwrap().release().unwrap();
}

#[test]
fn a_role_installs_into_an_empty_schema_that_it_was_given() {
    let stage = Stage::new();
    stage.session().run("CREATE ROLE app LOGIN; CREATE SCHEMA fencelock AUTHORIZATION app");
    connect(&stage.url_for("app")).unwrap().lock("a").acquire().unwrap().release().unwrap();
}

#[test]
fn an_older_schema_is_migrated_under_its_holders_and_a_newer_one_is_left_alone() {
    let stage = Stage::new();
    let held = stage.client().lock("a").acquire().unwrap();
    stage.pretend_version(1, 1);
    stage.session().run("DROP FUNCTION fencelock.waiters");
    assert!(stage.client().lock("a").try_acquire().unwrap().is_none());
    assert_eq!(stage.version(), 7);
    assert_eq!(stage.client().waiters("a").unwrap(), []);
    held.renew().unwrap();
    stage.pretend_version(8, 7);
    stage.session().run(&postgres_schema());
    assert!(stage.client().lock("a").try_acquire().unwrap().is_none());
    assert_eq!(stage.version(), 8);
    stage.pretend_version(9, 8);
    let refused = Client::connect(&stage.server.url()).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Unsupported);
    assert!(refused.to_string().contains("version 9"), "{refused}");
}

#[test]
fn a_client_goes_on_when_a_test_suite_has_emptied_or_dropped_the_schema() {
    let stage = Stage::new();
    let client = stage.client();
    let mut fence = client.lock("a").acquire().unwrap().fence();
    for sql in [
        "TRUNCATE fencelock.lock, fencelock.boot, fencelock.used, fencelock.tidying",
        "DROP SCHEMA fencelock CASCADE",
    ] {
        stage.session().run(sql);
        let lease = client.lock("a").acquire_timeout(HANG_LIMIT).unwrap();
        assert!(std::mem::replace(&mut fence, lease.fence()) < lease.fence());
        lease.release().unwrap();
    }
}

#[test]
fn the_schema_installs_in_a_database_of_any_encoding() {
    let stage = Stage::new();
    stage.session().run("CREATE DATABASE old ENCODING 'EUC_JP' LOCALE 'C' TEMPLATE template0");
    let client = Client::connect(&stage.server.url_of("old")).unwrap();
    client.lock("錠").acquire().unwrap().release().unwrap();
    assert_eq!(client.lock("😀").try_acquire().unwrap_err().kind(), ErrorKind::InvalidArgument);
    assert!(postgres_schema().is_ascii());
}
