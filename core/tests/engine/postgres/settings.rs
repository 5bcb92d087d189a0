//! The settings that an application gives its role or its database don't reach the client's
//! statements.

use std::thread;

use fencelock_testserver::TestBouncer;

use super::extensions::{abandoned, extend};
use super::releases::release_together;
use super::{Stage, await_waiters, connect};
use crate::common::HANG_LIMIT;
use crate::several::set;

/// Logs the plan of each statement, also inside functions.
const EXPLAINED: [&str; 2] =
    ["shared_preload_libraries=auto_explain", "auto_explain.log_nested_statements=on"];

/// Acquires, waits, renews, inspects and releases, alone and in sets.
fn use_locks(url: &str) {
    let client = connect(url).unwrap();
    for is_shared in [false, false, true] {
        let lease = client.lock("a").shared(is_shared).acquire().unwrap();
        lease.renew().unwrap();
        let locks = set(&client, "a b c");
        let waiter = thread::spawn(move || locks.acquire_timeout(HANG_LIMIT).unwrap());
        await_waiters(&client, "a", 1);
        lease.release().unwrap();
        release_together(&waiter.join().unwrap()).unwrap();
    }
    let tokens = abandoned(&set(&client, "d e"));
    assert_eq!(extend(&client, &tokens), 2);
    for (name, _) in tokens {
        assert!(client.force_release(&name).unwrap());
    }
    client.lock("a").acquire().unwrap().release().unwrap();
}

#[test]
fn planner_settings_cause_no_compilation_no_worker_and_no_scan_of_a_table() {
    let stage = Stage::with(&EXPLAINED);
    drop(stage.client());
    stage.session().run(
        "DO $$ DECLARE method text; BEGIN
            FOR method IN SELECT name FROM pg_settings WHERE name ^@ 'enable_' LOOP
                EXECUTE format('ALTER DATABASE postgres SET %I = off', method);
            END LOOP;
        END $$;
        ALTER DATABASE postgres SET parallel_setup_cost = 0;
        ALTER DATABASE postgres SET parallel_tuple_cost = 0;
        ALTER DATABASE postgres SET min_parallel_table_scan_size = 0;
        ALTER DATABASE postgres SET min_parallel_index_scan_size = 0;
        ALTER DATABASE postgres SET auto_explain.log_min_duration = 0",
    );
    use_locks(&stage.server.url());
    use_locks(&TestBouncer::start(&stage.server, "transaction").url());
    let log = stage.server.log();
    assert!(log.contains("Tid Scan on lock"), "no plan has the fast path of an acquire");
    for slow in ["JIT:", "Seq Scan on lock", "Seq Scan on waiter", "Gather"] {
        assert_eq!(log.matches(slow).count(), 0, "{slow}");
    }
}

#[test]
fn settings_of_the_language_change_no_statement() {
    let stage = Stage::new();
    stage.session().run(
        "LOAD 'plpgsql';
        ALTER DATABASE postgres SET plpgsql.extra_errors = 'too_many_rows, strict_multi_assignment';
        ALTER DATABASE postgres SET array_nulls = off;
        ALTER DATABASE postgres SET backslash_quote = off;
        ALTER DATABASE postgres SET transform_null_equals = on;
        ALTER DATABASE postgres SET quote_all_identifiers = on;
        ALTER DATABASE postgres SET search_path = ''",
    );
    // Later versions have only standard strings.
    if stage.session().number("SHOW server_version_num") < 190_000 {
        stage.session().run("ALTER DATABASE postgres SET standard_conforming_strings = off");
    }
    use_locks(&stage.server.url());
    let client = connect(&stage.server.url()).unwrap();
    let _leases = set(&client, r"x\1 x\2 x\3").acquire().unwrap();
    let sql = "SELECT count(DISTINCT xmin::text) FROM fencelock.lock WHERE name ^@ 'x'";
    assert_eq!(stage.session().number(sql), 1);
    let log = stage.server.log();
    assert!(!log.contains("WARNING") && !log.contains("ERROR"), "{log}");
}

#[test]
fn a_poolers_session_keeps_its_planner_settings() {
    let stage = Stage::new();
    let bouncer = TestBouncer::start_with(&stage.server, "transaction", &["default_pool_size=1"]);
    use_locks(&bouncer.url());
    assert_eq!(bouncer.session("postgres").text("SHOW enable_seqscan"), "on");
}
