//! How an acquire of several locks ends without them.

use std::time::Duration;

use fencelock::ErrorKind;
use fencelock::blocking::Client;

use crate::common::{FAILING_WAIT, Stage};
use crate::proxy::{self, Action};

#[test]
fn earlier_locks_are_free_when_the_timeout_is_reported() {
    let stage = Stage::new();
    let holder = Client::connect(&stage.url()).unwrap();
    let _held = holder.lock("b").acquire().unwrap();
    let port = proxy::start(vec![stage.server.port()], |words| {
        if words[0].starts_with(b"EVAL") && words[3] == b"a" {
            // The latency of a distant server.
            std::thread::sleep(Duration::from_millis(50));
        }
        Action::Pass(0)
    });
    let client = Client::connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    let both = client.lock_all([client.lock("a"), client.lock("b")]);

    let error = both.acquire_timeout(FAILING_WAIT).unwrap_err();
    assert!(stage.is_clean("a"), "the first lock is still taken");
    assert_eq!((error.kind(), error.lock()), (ErrorKind::AcquireTimeout, Some("b")), "{error}");
}

#[test]
fn an_interrupted_wait_names_a_lock_only_if_there_is_one() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let _held = client.lock("b").acquire().unwrap();
    let both = client.lock("a").and([client.lock("b")]);
    for (lock, name) in [(client.lock("b"), Some("b")), (both, None)] {
        let error = lock.acquire_with(None, Some(&mut || stage.waiters("b") > 0)).unwrap_err();
        assert_eq!((error.kind(), error.lock()), (ErrorKind::Cancelled, name), "{error}");
    }
}
