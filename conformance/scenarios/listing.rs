//! Listing locks. Only the Rust client and the command-line tool can list, but holders may be in
//! any language.

use fencelock::ClientOptions;
use fencelock::blocking::Client;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;
use fencelock_testserver::report::HANG_LIMIT;

pub(crate) const ALL: &[Scenario] = &[Scenario::pair("locks_are_listed", locks_are_listed)];

fn locks_are_listed(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let first = a.acquire("order-1").label("host-7").lease();
    let second = b.acquire("order-2").lease();
    let other = b.acquire("other").lease();
    let waiting = b.acquire("order-1").start();
    stage.await_queue("order-1", 1);
    a.acquire("order-3").lease().release().unwrap();

    let client =
        Client::connect_with(&stage.url, ClientOptions::new().response_timeout(HANG_LIMIT))
            .unwrap();
    let list = |pattern, limit| {
        let found = client.list(pattern, limit).unwrap();
        found.into_iter().map(|lock| (lock.name, lock.waiters)).collect::<Vec<_>>()
    };
    let one = ("order-1".to_owned(), 1);
    assert_eq!(list("order-*", 10), [one.clone(), ("order-2".to_owned(), 0)]);
    assert_eq!(list("order-*", 1), [one]);
    assert_eq!(client.list("*", 10).unwrap()[0].holders[0].label, "host-7");
    assert_eq!(list("*", 10).len(), 3);
    client.close();

    for lease in [first, second, other] {
        lease.release().unwrap();
    }
    waiting.lease().release().unwrap();
}
