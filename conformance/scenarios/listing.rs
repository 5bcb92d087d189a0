//! Listing locks by a pattern.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::line::encode;
use fencelock_conformance::party::Party;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("locks_are_listed", locks_are_listed).also_in_memory(),
    Scenario::solo("odd_names_are_listed", odd_names_are_listed).also_in_memory(),
    Scenario::solo("nothing_is_listed_without_scan", nothing_is_listed_without_scan)
        .on(Backend::Redis),
];

fn names(party: &Party, pattern: &str) -> Vec<String> {
    let locks = party.list(Some((pattern, 100))).unwrap();
    locks.iter().map(|lock| lock.split_once(',').unwrap().0.to_owned()).collect()
}

fn locks_are_listed(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    assert_eq!(a.list(None).unwrap(), [""; 0]);
    let other = b.acquire("other").label("ben").lease();
    let second = b.acquire("order-22").label("ben").lease();
    let first = a.acquire("order-1").label("ann").lease();
    let marker = a.acquire("order-4:done").lease();
    let waiting = b.acquire("order-1").start();
    stage.await_queue("order-1", 1);
    a.acquire("order-0").lease().release().unwrap();

    let all = ["order-1,1,ann", "order-22,0,ben", "other,0,ben"];
    assert_eq!(a.list(None).unwrap(), all);
    assert_eq!(a.list(Some(("order-*", 10))).unwrap(), all[..2]);
    assert_eq!(a.list(Some(("order-*", 1))).unwrap(), all[..1]);
    assert_eq!(names(&a, "order-?"), ["order-1"]);
    assert_eq!(names(&a, "order"), [""; 0]);
    assert_eq!(names(&a, "*:done"), ["order-4:done"]);

    for lease in [first, second, other, marker] {
        lease.release().unwrap();
    }
    waiting.lease().release().unwrap();
}

/// What is special to Redis, SQL, JSON or a path is plain text in a name, a pattern and a prefix.
fn odd_names_are_listed(stage: &Stage) {
    let connect = |prefix: &str| {
        // A prefix that is appended to the URL needs the URL's encoding.
        let options = match stage.with_prefix(prefix) {
            options if options.get("prefix").is_some() => options,
            _ => stage.with_prefix(&encode(prefix)),
        };
        stage.connect(stage.driver(0), &options).unwrap()
    };
    let (party, neighbour) = (connect("[p]*%:"), connect("px%:"));
    let odd = ["\"a/b\"", "%", "[a]", "\\a", "_", "a", "a{}", "{tag}a", "}{", "ü"];
    let leases = odd.map(|name| party.acquire(name).lease());
    let other = neighbour.acquire("other").lease();

    assert_eq!(names(&party, "*"), odd);
    assert_eq!(names(&party, "?"), ["%", "_", "a", "ü"]);
    assert_eq!(names(&party, "\\*"), ["\\a"]);
    for name in odd {
        assert_eq!(names(&party, name), [name]);
    }
    assert_eq!(names(&neighbour, "*"), ["other"]);
    for lease in leases.into_iter().chain([other]) {
        lease.release().unwrap();
    }
}

fn nothing_is_listed_without_scan(stage: &Stage) {
    stage.redis::<()>(&["ACL", "SETUSER", "poor", "on", ">pw", "~*", "&*", "+@all", "-scan"]);
    let url = format!("redis://poor:pw@127.0.0.1:{}/0", stage.server.port());
    let error = stage.party_at(0, &url).list(None).unwrap_err();
    assert!(error.kind == "denied" && error.message().contains("+scan"), "{error:?}");
}
