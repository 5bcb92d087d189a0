//! Behaviour specific to PostgreSQL, which the scenarios for all backends don't cover.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod adoption;
mod check;
mod cost;
mod crashes;
mod done;
mod extensions;
mod guard;
mod libpq;
mod locks;
mod logins;
mod names;
mod networks;
mod new_names;
mod older_schema;
mod poolers;
mod publications;
mod releases;
mod repair;
mod replica_down;
mod schema;
mod sets;
mod settings;
mod statement_counts;
mod unfit;

use std::ops::Range;

use fencelock::ClientOptions;
use fencelock::blocking::Client;
use fencelock_testserver::{Session, TestPostgres};

use crate::common::{HANG_LIMIT, eventually};

/// The planner's settings of a client's session, on which `acquire()` and `release()` rely.
const CLIENT_PLANNER: &str = "SET enable_seqscan = off; SET plan_cache_mode = force_generic_plan";

/// A PostgreSQL server for one test.
struct Stage {
    server: TestPostgres,
}

impl Stage {
    fn new() -> Self {
        Self::with(&[])
    }

    fn with(settings: &[&str]) -> Self {
        Self { server: TestPostgres::start_with(settings) }
    }

    /// A new client of the superuser.
    fn client(&self) -> Client {
        Client::connect_with(&self.server.url(), ClientOptions::new().connect_timeout(HANG_LIMIT))
            .unwrap()
    }

    /// A new session of the superuser.
    fn session(&self) -> Session {
        self.server.session("postgres")
    }
}

/// Performs a call for each `i`, in a transaction of its own. A statement has only 100 of them, as
/// the limit for hangs applies to it.
fn repeat(session: &mut Session, range: Range<u32>, call: &str) {
    for first in range.clone().step_by(100) {
        let last = range.end.min(first + 100) - 1;
        session.run(&format!(
            "DO $$ BEGIN FOR i IN {first} .. {last} LOOP PERFORM {call}; COMMIT; END LOOP; END $$"
        ));
    }
}

/// Counts the transactions that have last written the rows of the locks.
fn writers(stage: &Stage) -> i64 {
    stage.session().number("SELECT count(DISTINCT xmin::text) FROM fencelock.lock")
}

/// Waits until a lock has `count` waiters.
fn await_waiters(client: &Client, lock: &str, count: u64) {
    eventually("waiters in the queue", || client.inspect(lock).unwrap().waiters == count);
}

/// Connects with timeouts that a login and the schema's installation meet on a busy machine.
fn connect(url: &str) -> fencelock::Result<Client> {
    let options = ClientOptions::new().connect_timeout(HANG_LIMIT).response_timeout(HANG_LIMIT);
    Client::connect_with(url, options)
}
