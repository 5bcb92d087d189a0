//! Locks behind PgBouncer.

use std::sync::Mutex;
use std::thread;

use fencelock::blocking::Client;
use fencelock_testserver::TestBouncer;

use super::{LIMIT, Stage, await_waiters};

fn is_called(client: &Client) -> bool {
    client.server_info().unwrap()[0].1.contains("push:true")
}

/// Lets callers of separate clients queue one after the other, and asserts that they are served so.
fn are_served_in_order(url: &str) {
    let (first, order) = (Client::connect(url).unwrap(), Mutex::new(Vec::new()));
    let held = first.lock("a").acquire().unwrap();
    thread::scope(|scope| {
        for number in 1..=4 {
            let (client, order) = (Client::connect(url).unwrap(), &order);
            scope.spawn(move || {
                let lease = client.lock("a").acquire_timeout(LIMIT).unwrap();
                lease.renew().unwrap();
                order.lock().unwrap().push(number);
                lease.release().unwrap();
            });
            await_waiters(&first, "a", number);
        }
        held.release().unwrap();
    });
    assert_eq!(*order.lock().unwrap(), [1, 2, 3, 4]);
}

#[test]
fn in_transaction_mode_waiters_poll_and_leave_nothing_in_the_sessions() {
    let stage = Stage::with(&["default_transaction_isolation=serializable"]);
    let bouncer = TestBouncer::start_with(&stage.server, "transaction", &["default_pool_size=1"]);
    are_served_in_order(&bouncer.url());
    assert!(!is_called(&Client::connect(&bouncer.url()).unwrap()));
    let left = "SELECT (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory')
        + (SELECT count(*) FROM pg_listening_channels()) + (SELECT count(*) FROM pg_prepared_statements)
        + (SELECT count(*) FROM pg_settings WHERE source = 'session' AND name NOT IN
            ('application_name', 'client_encoding', 'transaction_isolation'))";
    let mut session = bouncer.session("postgres");
    assert_eq!(session.number(left), 0);
    assert_eq!(session.text("SHOW transaction_isolation"), "serializable");
}

#[test]
fn in_transaction_mode_a_new_lock_has_one_holder_whatever_the_isolation() {
    let stage = Stage::with(&["default_transaction_isolation=serializable"]);
    let bouncer = TestBouncer::start(&stage.server, "transaction");
    let take_all = || {
        let client = Client::connect(&bouncer.url()).unwrap();
        let take = |number| client.lock(format!("n{number}")).try_acquire().unwrap();
        (0..100).filter_map(take).collect::<Vec<_>>()
    };
    let held = thread::scope(|scope| {
        [(); 4].map(|()| scope.spawn(take_all)).map(|each| each.join().unwrap())
    });
    assert_eq!(held.iter().map(Vec::len).sum::<usize>(), 100);
}

#[test]
fn in_session_mode_waiters_are_called() {
    let stage = Stage::new();
    let bouncer = TestBouncer::start(&stage.server, "session");
    are_served_in_order(&bouncer.url());
    assert!(is_called(&Client::connect(&bouncer.url()).unwrap()));
}
