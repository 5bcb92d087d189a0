//! What `ZooKeeper` alone has: Curator and kazoo in the same line, sessions, servers that are cut off,
//! and its own ways to refuse.

use std::time::{SystemTime, UNIX_EPOCH};

use fencelock::ErrorKind;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::driver::Language;
use fencelock_conformance::kit::boot_nanos;
use fencelock_conformance::line::Fields;
use fencelock_conformance::nodes::Nodes;
use fencelock_conformance::party::{Party, Wish};
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_testserver::report::assert_within;

use crate::bad_input::{assert_fault, refused};
use crate::cast::{CURATOR, KAZOO};
use crate::{SLACK, between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("curator_stands_in_the_same_line", |stage| in_one_line(stage, &CURATOR, ""))
        .beside(&CURATOR)
        .on(Backend::ZooKeeper),
    Scenario::solo("kazoo_stands_in_the_same_line", |stage| {
        in_one_line(stage, &KAZOO, "?layout=kazoo");
        kazoos_lock_sees_readers(stage);
        a_stranger_is_waited_for(stage);
    })
    .beside(&KAZOO)
    .on(Backend::ZooKeeper),
    Scenario::solo("curators_readers_and_writers", curators_readers_and_writers)
        .beside(&CURATOR)
        .on(Backend::ZooKeeper),
    Scenario::solo("a_client_with_many_locks", a_client_with_many_locks).on(Backend::ZooKeeper),
    Scenario::solo("a_node_without_numbers", a_node_without_numbers).on(Backend::ZooKeeper),
    Scenario::solo("an_ensemble_that_has_lost_its_memory", an_ensemble_without_memory)
        .on(Backend::ZooKeeper),
    Scenario::pair("a_server_that_is_cut_off_proves_nothing", a_server_that_is_cut_off)
        .on(Backend::ZooKeeper),
    Scenario::solo("a_fence_is_ahead_of_those_of_other_backends", a_fence_is_ahead)
        .on(Backend::ZooKeeper),
    Scenario::solo("a_ttl_that_the_server_does_not_allow", a_ttl_that_is_not_allowed)
        .on(Backend::ZooKeeper),
    Scenario::solo("refusals_of_an_ensemble", refusals_of_an_ensemble).on(Backend::ZooKeeper),
    Scenario::solo("nodes_of_a_user", nodes_of_a_user).on(Backend::ZooKeeper),
];

fn nodes(stage: &Stage) -> &Nodes {
    stage.nodes().unwrap()
}

/// Each waits for the other, first come, first served.
fn in_one_line(stage: &Stage, language: &'static Language, query: &str) {
    let ours = stage.party_at(0, &format!("{}{query}", stage.url));
    let options = Fields::default().with("url", &stage.url);
    let foreign = stage.connect(stage.start(language), &options).unwrap();

    let theirs = foreign.acquire("x").lease();
    assert!(ours.acquire("x").attempt().is_none());
    let seen = ours.inspect("x");
    assert_eq!([seen.get("holders"), seen.get("foreign")], [Some("1"), Some("1")]);
    let second = ours.acquire("x").start();
    stage.await_queue("x", 1);
    let third = foreign.acquire("x").start();
    stage.await_queue("x", 2);
    let fourth = ours.acquire("x").start();
    stage.await_queue("x", 3);

    theirs.release().unwrap();
    let second = second.lease();
    assert!(!third.is_over() && !fourth.is_over());
    assert!(foreign.acquire("x").attempt().is_none());
    second.release().unwrap();
    let third = third.lease();
    assert!(!fourth.is_over());
    third.release().unwrap();
    fourth.lease().release().unwrap();
    stage.nothing_left("x");

    // Whoever has the other layout would not be respected, and is told so.
    let other = if query.is_empty() { "?layout=kazoo" } else { "" };
    let other = stage.party_at(0, &format!("{}{other}", stage.url));
    let theirs = foreign.acquire("x").lease();
    assert_fault(&other.acquire("x").timeout(2_000).fault(), ErrorKind::Backend);
    assert_fault(&other.acquire("x").attempt_fault(), ErrorKind::Backend);
    theirs.release().unwrap();
    stage.nothing_left("x");

    let running = [&foreign, &ours].map(|party| party.acquire("x").timeout(15_000).sections(20));
    for sections in running {
        sections.finish();
    }
    stage.nothing_left("x");
}

fn kazoos_lock_sees_readers(stage: &Stage) {
    let ours = stage.party_at(0, &format!("{}?layout=kazoo", stage.url));
    let options = Fields::default().with("url", &stage.url);
    let theirs = stage.connect(stage.start(&KAZOO), &options).unwrap();
    for name in ["shared", "slots"] {
        let wish = || match name {
            "shared" => ours.acquire(name).shared(),
            _ => ours.acquire(name).slots(2),
        };
        let two = [wish().lease(), wish().lease()];
        assert!(theirs.acquire(name).attempt().is_none(), "{name}");
        let waiting = theirs.acquire(name).start();
        for lease in two {
            assert!(!waiting.is_over(), "{name}");
            lease.release().unwrap();
        }
        let lease = waiting.lease();
        assert!(wish().attempt().is_none(), "{name}");
        lease.release().unwrap();
    }
}

/// Kazoo does not look for those who stand where Curator does. Whoever waits among them does not get in beside it.
fn a_stranger_is_waited_for(stage: &Stage) {
    let ours = stage.party(0);
    let options = Fields::default().with("url", &stage.url);
    let theirs = stage.connect(stage.start(&KAZOO), &options).unwrap();
    let first = ours.acquire("y").lease();
    let waiting = ours.acquire("y").start();
    stage.await_queue("y", 1);
    // He gets in beside the first one.
    stage.history.forgive("y");
    let stranger = theirs.acquire("y").lease();
    first.release().unwrap();
    assert!(ours.acquire("y").timeout(500).fault().kind == "backend" && !waiting.is_over());
    stranger.release().unwrap();
    waiting.lease().release().unwrap();
}

/// The end of a session is one transaction with the paths of its nodes. No server can read one that is longer
/// than 1 MB, and as much again, by default.
fn a_client_with_many_locks(stage: &Stage) {
    let party = stage.party(0);
    // As long as names can be: a percent sign takes three letters of a node's.
    let rest = "%".repeat(stage.longest_name() - 3);
    let leases: Vec<_> =
        (100..270).map(|number| party.acquire(&format!("{number}{rest}")).lease()).collect();
    let sessions = nodes(stage).sessions();
    assert!(sessions.len() > 1 && sessions.iter().all(|&bytes| bytes < 256_000), "{sessions:?}");
    for lease in &leases {
        lease.release().unwrap();
    }
}

/// A node numbers no more than 2^31 claims, and then the order says nothing.
fn a_node_without_numbers(stage: &Stage) {
    let party = stage.party(0);
    for (lock, number) in [("last", "2147483647"), ("over", "-2147483648")] {
        nodes(stage).stand_at(lock, number);
        let wishes: [&dyn Fn() -> Wish; 3] =
            [&|| party.acquire(lock), &|| party.acquire(lock).shared(), &|| {
                party.acquire(lock).slots(2)
            }];
        for wish in wishes {
            for fault in [wish().timeout(2_000).fault(), wish().attempt_fault()] {
                assert_fault(&fault, ErrorKind::Backend);
                assert!(fault.message().contains("deleteall"), "{fault:?}");
            }
        }
        assert_eq!(nodes(stage).line(lock).len(), 1, "nobody else is left");
    }
}

/// With Curator's `InterProcessReadWriteLock`.
fn curators_readers_and_writers(stage: &Stage) {
    let url = format!("{}?layout=curator-rw", stage.url);
    let ours = stage.party_at(0, &url);
    let options = Fields::default().with("url", &url);
    let theirs = stage.connect(stage.start(&CURATOR), &options).unwrap();
    let reading = [ours.acquire("x").shared().lease(), theirs.acquire("x").shared().lease()];
    assert!(ours.acquire("x").attempt().is_none() && theirs.acquire("x").attempt().is_none());
    let first = ours.acquire("x").start();
    stage.await_queue("x", 1);
    let second = theirs.acquire("x").start();
    stage.await_queue("x", 2);
    let third = theirs.acquire("x").shared().start();
    stage.await_queue("x", 3);
    let fourth = ours.acquire("x").shared().start();
    stage.await_queue("x", 4);
    for reader in reading {
        assert!(!first.is_over());
        reader.release().unwrap();
    }
    let writer = first.lease();
    assert!(!second.is_over() && !third.is_over());
    writer.release().unwrap();
    let writer = second.lease();
    assert!(!third.is_over() && !fourth.is_over());
    writer.release().unwrap();
    for reader in [third.lease(), fourth.lease()] {
        reader.release().unwrap();
    }
    stage.nothing_left("x");
}

/// It refuses the old session's client for having seen more than it knows, and must not do so for ever.
fn an_ensemble_without_memory(stage: &Stage) {
    let own = Nodes::in_ensemble_of(1);
    let party = stage.party_at(0, &own.url());
    let lease = party.acquire("x").ttl(2_000).lease();
    own.ensemble.restart_empty(0);
    own.make_root();
    let loss = lease.lost();
    assert!(["expired", "session"].contains(&&*loss.reason), "{loss:?}");
    party.acquire("x").ttl(2_000).timeout(15_000).lease().release().unwrap();
}

/// A follower goes on answering for a second after it was cut off from the leader. Whoever took that
/// for a proof would still hold when the next one gets in.
fn a_server_that_is_cut_off(stage: &Stage) {
    const TTL: u64 = 1_500;
    let own = Nodes::in_ensemble_of(3);
    let followers: Vec<usize> =
        (0..3).filter(|&server| own.ensemble.role(server).as_deref() == Some("follower")).collect();
    let at = |server: usize| own.url_by(own.ensemble.port(server));
    let (holder, waiter) =
        (stage.party_at(0, &at(followers[0])), stage.party_at(1, &at(followers[1])));
    let lease = holder.acquire("x").ttl(TTL).lease();
    let waiting = waiter.acquire("x").ttl(60_000).start();
    eventually("one waits", || (own.line("x").len() == 2).then_some(()));
    own.without(followers[0], || {
        let (lost, next) = (lease.lost(), waiting.lease());
        assert!(lost.at <= next.at, "told {} ns too late", lost.at - next.at);
        next.release().unwrap();
    });
}

fn a_fence_is_ahead(stage: &Stage) {
    let now = || {
        let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        u64::try_from(time.as_micros()).unwrap()
    };
    let take = |party: &Party| {
        let lease = party.acquire("x").lease();
        lease.release().unwrap();
        lease.fence
    };
    // The first one tried it out a year ago.
    let old = now() - 365 * 24 * 3_600_000_000;
    nodes(stage).write("fencelock%", &old.to_string());
    let other = stage.party(0);
    take(&other);
    // The next one comes from another backend, with a fence of this moment.
    let begun = now();
    let party = stage.party(0);
    let first = take(&party);
    assert!(first > begun, "{first} at {begun}");
    assert!(take(&other) > first, "it has not connected anew");
    let seen = party.acquire("x").lease();
    assert_eq!(party.inspect("x").get("fence"), Some(&*seen.fence.to_string()));
    seen.release().unwrap();
    // Raised while a client is at work: its fences go on to grow.
    nodes(stage).write("fencelock%", &(now() + 3_600_000_000).to_string());
    assert!(take(&party) > now() + 3_000_000_000);
}

fn a_ttl_that_is_not_allowed(stage: &Stage) {
    let own = Nodes::in_ensemble_with(1, 1_000);
    let party = stage.party_at(0, &own.url());
    // Two ticks are the least: half of that is what a lease lasts without a renewal.
    let short = party.acquire("x").ttl(300).lease();
    let begun = boot_nanos();
    while between(begun, boot_nanos()) < millis(1_500) {
        assert!(short.is_held(), "it is renewed by what the server allows");
    }
    // The server may take longer to write than such a lease lasts: then it is given back in the background.
    if let Err(fault) = short.release() {
        assert_eq!(fault.kind, "unavailable", "{fault:?}");
    }
    // Not renewed, it still ends by its own TTL.
    let lease = party.acquire("x").ttl(1_000).unrenewed().lease();
    let loss = lease.lost();
    let took = between(lease.at, loss.at);
    assert!(took > millis(700), "{took:?}");
    assert_within(took, millis(1_000) + SLACK);
    assert_eq!(loss.reason, "expired");
    party.acquire("x").timeout(15_000).lease().release().unwrap();
    assert!(own.line("x").is_empty(), "nothing is left");
}

fn refusals_of_an_ensemble(stage: &Stage) {
    let missing = refused(stage, &format!("{}/missing", stage.url));
    assert_fault(&missing, ErrorKind::InvalidArgument);
    assert!(missing.message().contains("/missing"), "{missing:?}");

    let own = Nodes::in_ensemble_of(3);
    let url = own.url();
    let party = stage.party_at(0, &url);
    party.acquire("x").lease().release().unwrap();
    own.ensemble.kill(0);
    own.ensemble.kill(1);
    // One of three serves nobody.
    let begun = boot_nanos();
    assert_fault(&refused(stage, &url), ErrorKind::Unavailable);
    assert_fault(&party.acquire("x").timeout(1_000).fault(), ErrorKind::Unavailable);
    assert_fault(&party.acquire("x").attempt_fault(), ErrorKind::Unavailable);
    // Each call ends within its own timeout.
    assert_within(between(begun, boot_nanos()), millis(11_000) + SLACK);
    own.ensemble.kill(2);
    assert_fault(&refused(stage, &url), ErrorKind::Unavailable);
    for server in 0..3 {
        own.ensemble.launch(server);
    }
    party.acquire("x").timeout(60_000).lease().release().unwrap();
    assert!(own.line("x").is_empty(), "nothing was left behind");

    // No ZooKeeper at all.
    let redis = fencelock_testserver::TestServer::start();
    let fault = refused(stage, &format!("zookeeper://127.0.0.1:{}", redis.port()));
    assert!(["backend", "unavailable"].contains(&&*fault.kind), "{fault:?}");
}

fn nodes_of_a_user(stage: &Stage) {
    const PASSWORD: &str = "canary-zk-3b1f";
    stage.keep_secret(PASSWORD);
    let as_user = |login: &str| stage.url.replace("://", &format!("://{login}@"));
    let party = stage.party_at(0, &as_user(&format!("app:{PASSWORD}")));
    party.acquire("x").lease().release().unwrap();
    // What a user has made is its own.
    for url in [as_user("app:wrong"), stage.url.clone()] {
        let other = stage.connect(stage.driver(0), &Fields::default().with("url", &url));
        let fault = match other {
            Ok(other) => other.acquire("x").timeout(2_000).fault(),
            Err(fault) => fault,
        };
        assert_fault(&fault, ErrorKind::Denied);
    }
    party.acquire("x").attempt().expect("nobody took it").release().unwrap();
}
