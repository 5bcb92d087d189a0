//! The installer repairs a damaged schema, and gives the schema to the right owner.

use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{ErrorKind, postgres_schema};
use fencelock_testserver::Session;

use super::{Stage, eventually};
use crate::common::HANG_LIMIT;

/// Each table, index and function, with its owner and its grants.
const PARTS: &str = "
    SELECT concat_ws(' ', relname, relpersistence, pg_get_indexdef(oid), relowner::regrole, relacl)
    FROM pg_class WHERE relnamespace = 'fencelock'::regnamespace
    UNION ALL
    SELECT concat_ws(' ', proname, md5(prosrc), proconfig, proowner::regrole, proacl)
    FROM pg_proc WHERE pronamespace = 'fencelock'::regnamespace ORDER BY 1";

const GRANTS: &str = "
    GRANT USAGE ON SCHEMA fencelock TO worker;
    GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA fencelock TO worker;
    REVOKE ALL ON ALL FUNCTIONS IN SCHEMA fencelock FROM PUBLIC;
    GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA fencelock TO worker";

/// A database whose schema belongs to `app`, and in which `worker` may lock.
fn installed() -> (Stage, Session) {
    let stage = Stage::new();
    let mut session = stage.session();
    session.run("CREATE ROLE app LOGIN; CREATE ROLE worker LOGIN; CREATE SCHEMA fencelock AUTHORIZATION app");
    session.run(&postgres_schema());
    session.run(GRANTS);
    (stage, session)
}

#[test]
fn each_missing_part_comes_back_with_its_owner_and_its_grants() {
    let (_stage, mut session) = installed();
    let whole = session.rows(PARTS);
    let damages = session.rows(
        "SELECT format('DROP TABLE %s CASCADE', oid::regclass) FROM pg_class
             WHERE relnamespace = 'fencelock'::regnamespace AND relkind = 'r'
         UNION ALL SELECT format('ALTER TABLE %s DROP CONSTRAINT %s', conrelid::regclass, conname)
             FROM pg_constraint WHERE connamespace = 'fencelock'::regnamespace AND contype IN ('p', 'u')
         UNION ALL SELECT format('DROP FUNCTION %s', oid::regprocedure) FROM pg_proc
             WHERE pronamespace = 'fencelock'::regnamespace",
    );
    assert!(damages.len() > 50);
    for damage in damages.concat().into_iter().flatten() {
        session.run(&damage);
        session.run(&postgres_schema());
        assert_eq!(session.rows(PARTS), whole, "{damage}");
    }
}

#[test]
fn no_held_lock_is_granted_again_whichever_table_is_lost() {
    let (stage, mut session) = installed();
    let connect = || Client::connect(&stage.url_for("worker")).unwrap();
    let (holder, rival, hour) = (connect(), connect(), Duration::from_secs(3600));
    for table in ["lock", "sharer", "waiter", "client", "boot", "used", "tidying", "lock, sharer"] {
        // No renewal is due during the test, so only the repair can make the holder reclaim these.
        let alone = holder.lock("a").ttl(hour).acquire().unwrap();
        let slot = holder.lock("b").slots(2).ttl(hour).acquire().unwrap();
        session.run(&format!("SET search_path = fencelock; DROP TABLE {table} CASCADE"));
        session.run(&postgres_schema());
        let assert_taken = || {
            for name in ["a", "b"] {
                let granted = matches!(rival.lock(name).try_acquire(), Ok(Some(_)));
                assert!(!granted, "[broken promise] {name} is granted again without {table}");
            }
        };
        assert_taken();
        eventually("the leases are claimed back", || {
            ["a", "b"].iter().all(|name| rival.inspect(name).unwrap().holder.is_some())
        });
        session.run("UPDATE fencelock.boot SET opens = 0");
        assert_taken();
        for (name, lease) in [("a", alone), ("b", slot)] {
            let fence = lease.fence();
            lease.release().unwrap();
            let next = rival.lock(name).acquire_timeout(HANG_LIMIT).unwrap();
            assert!(next.fence() > fence, "[broken promise] a fence fell without {table}");
            next.release().unwrap();
        }
    }
}

#[test]
fn the_owners_client_repairs_and_another_is_advised_to_keep_the_guards() {
    let (stage, mut session) = installed();
    session.run(
        "CREATE TABLE invoice (id int);
         CREATE CONSTRAINT TRIGGER locked AFTER INSERT ON invoice FOR EACH ROW EXECUTE FUNCTION fencelock.guard('a');
         DROP TABLE fencelock.waiter;
         ALTER TABLE fencelock.used DROP CONSTRAINT used_pkey; INSERT INTO fencelock.used TABLE fencelock.used",
    );
    let take = |role| Client::connect(&stage.url_for(role))?.lock("a").slots(2).try_acquire();
    let error = take("worker").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    let advice = error.to_string();
    assert!(advice.contains("fencelock postgres-schema") && !advice.contains("DROP"), "{advice}");
    take("app").unwrap().unwrap().release().unwrap();
    take("worker").unwrap().unwrap().release().unwrap();
    assert_eq!(session.query("INSERT INTO invoice VALUES (1)").unwrap_err().code, "FL003");
}

#[test]
fn a_client_connects_although_the_statement_for_sets_is_invalid() {
    let (stage, mut session) = installed();
    session.run("DROP TABLE fencelock.tidying");
    let client = Client::connect(&stage.url_for("worker")).unwrap();
    assert!(client.inspect("a").unwrap().holders.is_empty());
}

#[test]
fn a_repair_that_has_to_wait_for_a_transaction_stops_no_client() {
    let (stage, mut session) = installed();
    session.run("ALTER TABLE fencelock.sharer DROP CONSTRAINT sharer_token_key");
    session.run("BEGIN; TABLE fencelock.sharer");
    stage.client().lock("a").acquire_timeout(HANG_LIMIT).unwrap().release().unwrap();
}

#[test]
fn the_schema_belongs_to_the_role_that_let_the_first_client_create_it() {
    for right in [
        "ALTER DATABASE postgres OWNER TO team",
        "GRANT CREATE ON DATABASE postgres TO team",
        "CREATE SCHEMA fencelock; GRANT ALL ON SCHEMA fencelock TO team",
    ] {
        let stage = Stage::new();
        let mut session = stage.session();
        session.run("CREATE ROLE team; CREATE ROLE monday LOGIN IN ROLE team; CREATE ROLE tuesday LOGIN IN ROLE team");
        session.run(right);
        for role in ["monday", "tuesday"] {
            let client = Client::connect(&stage.url_for(role)).unwrap();
            client.lock("a").acquire().unwrap().release().unwrap();
            // This fails if the role owns anything.
            session.run(&format!("DROP ROLE {role}"));
        }
    }
}

#[test]
fn the_schema_sql_has_nothing_that_looks_like_a_placeholder() {
    let sql = postgres_schema();
    for sign in ["%", "?", "${", "\\"] {
        assert!(!sql.contains(sign), "{sign}");
    }
    let is_named_parameter =
        |around: &[u8]| around[1] == b':' && around[0] != b':' && around[2].is_ascii_alphanumeric();
    assert!(!sql.as_bytes().windows(3).any(is_named_parameter));
}
