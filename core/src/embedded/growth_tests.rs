//! A claim costs the file store the same among many claims as among few.

use std::ffi::{c_int, c_void};

use rusqlite::Connection;
use rustc_hash::FxHashSet;

use super::boot_clock::BootClock;
use super::schema;
use super::tables::SqlTables;
use crate::base::test_cost::{assert_linear, cost_of, count_steps};
use crate::base::token::Token;
use crate::protocol::Mode;
use crate::protocol::ledger::{AcquireRequest, ClaimStatus, Ledger, Requester, Tables};

/// Makes a store that counts each instruction of `SQLite` as a step.
#[expect(
    unsafe_code,
    reason = "rusqlite's progress handler needs a feature that only this would use"
)]
fn counting_store() -> Connection {
    extern "C" fn count(_: *mut c_void) -> c_int {
        count_steps(1);
        0
    }
    let store = Connection::open_in_memory().unwrap();
    store.set_prepared_statement_cache_capacity(64);
    schema::set_up(&store, "x", &BootClock::read()).unwrap();
    // SAFETY: the connection is open, and the handler uses neither it nor its argument.
    unsafe {
        rusqlite::ffi::sqlite3_progress_handler(
            store.handle(),
            1,
            Some(count),
            std::ptr::null_mut(),
        );
    }
    store
}

fn acquire(store: &Connection, mode: Mode, queue: bool) -> ClaimStatus {
    let token = Token::generate().unwrap().wanting(mode);
    let request = AcquireRequest { name: "x", token, ttl_ms: 10_000, label: "a label", ticket: 0 };
    let requester = Requester { client: "c", process: "p" };
    let (mut tables, nobody) = (SqlTables(store), FxHashSet::default());
    Ledger::new(&mut tables, 1, 1, &nobody).acquire(request, queue, requester, 1000).unwrap()
}

#[test]
fn waiters_and_readers_join() {
    for mode in [Mode::Exclusive, Mode::Shared] {
        assert_linear(|count| {
            let store = counting_store();
            (0..count).for_each(|_| _ = acquire(&store, mode, true));
        });
    }
}

#[test]
fn writers_try_and_wait_behind_readers() {
    assert_linear(|count| {
        let store = counting_store();
        (0..count).for_each(|_| _ = acquire(&store, Mode::Shared, true));
        (0..count / 2).for_each(|at| _ = acquire(&store, Mode::Exclusive, at % 2 == 0));
    });
}

#[test]
fn many_holders_get_the_lowest_free_slot_without_a_copy_of_their_leases() {
    let store = counting_store();
    let take = || match acquire(&store, Mode::Slots(500), false) {
        ClaimStatus::Held(granted) => Some(granted.slot),
        _ => None,
    };
    let bytes: Vec<_> =
        (0..500).map(|slot| cost_of(|| assert_eq!(take(), Some(slot)))[1]).collect();
    assert!(bytes[499] <= 2 * bytes[49], "{} and {}", bytes[49], bytes[499]);
    store.execute_batch("DELETE FROM sharer WHERE slot IN (7, 300)").unwrap();
    store.execute_batch("UPDATE sharer SET until = 0 WHERE slot = 400").unwrap();
    assert_eq!([take(), take(), take(), take()], [Some(7), Some(300), Some(400), None]);
}

#[test]
fn the_limit_of_readers_counts_only_those_that_are_left() {
    let store = counting_store();
    (0..40).for_each(|_| _ = acquire(&store, Mode::Shared, false));
    let has_room = |most| SqlTables(&store).reserve_reader("x", most).unwrap();
    assert_eq!([has_room(40), has_room(41), has_room(41)], [false, true, true]);
    store
        .execute_batch("DELETE FROM sharer WHERE token = (SELECT min(token) FROM sharer)")
        .unwrap();
    assert_eq!([has_room(39), has_room(40)], [false, true]);
    super::tidying::tidy(&store, 1, std::time::Duration::from_hours(500_000)).unwrap();
    assert!(
        !store.prepare("SELECT 1 FROM meta WHERE key = 'readers:x'").unwrap().exists([]).unwrap()
    );
}
