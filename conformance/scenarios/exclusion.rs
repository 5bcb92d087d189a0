//! Mutual exclusion between clients, and growing fencing tokens.

use fencelock_conformance::backend::UNUSED_TOKEN;
use fencelock_conformance::party::SectionLoop;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;

use crate::scaled;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("a_holder_excludes_others", a_holder_excludes_others).also_in_memory(),
    Scenario::solo("a_lock_is_not_reentrant", a_lock_is_not_reentrant).also_in_memory(),
    Scenario::pair("fences_grow_with_each_handover", fences_grow_with_each_handover)
        .also_in_memory(),
    Scenario::pair("many_sections_never_overlap", many_sections_never_overlap).also_in_memory(),
    Scenario::pair(
        "locks_with_different_names_are_independent",
        locks_with_different_names_are_independent,
    )
    .also_in_memory(),
    Scenario::pair(
        "a_name_and_its_hash_tag_are_independent",
        a_name_and_its_hash_tag_are_independent,
    )
    .also_in_memory(),
    Scenario::pair(
        "locks_with_different_prefixes_are_independent",
        locks_with_different_prefixes_are_independent,
    ),
    Scenario::pair(
        "spellings_of_a_url_reach_the_same_locks",
        spellings_of_a_url_reach_the_same_locks,
    ),
    Scenario::pair("nobody_overtakes_the_queue", nobody_overtakes_the_queue),
];

/// The one scenario in which different languages meet.
pub(crate) const JOINT: Scenario =
    Scenario::solo("all_languages_share_one_lock", all_languages_share_one_lock);

fn all_languages_share_one_lock(stage: &Stage) {
    let parties: Vec<_> = (0..stage.roles()).map(|role| stage.party(role)).collect();
    let mut lease = parties[parties.len() - 1].acquire("x").lease();
    let mut waiters = Vec::new();
    for (place, party) in (1..).zip(&parties) {
        waiters.push(party.acquire("x").start());
        stage.await_queue("x", place);
    }
    while !waiters.is_empty() {
        lease.release().unwrap();
        let next = waiters.remove(0).lease();
        assert!(next.fence > lease.fence);
        assert!(parties.iter().all(|party| party.acquire("x").attempt().is_none()));
        assert!(waiters.iter().all(|waiter| !waiter.is_finished()), "a waiter was served early");
        lease = next;
    }
    // The runner checks these sections for overlaps and falling tokens.
    let running: Vec<_> = parties.iter().map(|party| party.acquire("x").sections(20)).collect();
    lease.release().unwrap();
    running.into_iter().for_each(SectionLoop::finish);
    stage.await_free("x");
}

fn a_holder_excludes_others(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let first = a.acquire("x").lease();
    assert!(b.acquire("x").attempt().is_none());
    b.acquire("x").timeout(0).expect_error().assert_timed_out();
    assert!(first.is_held());
    first.release().unwrap();

    let second = b.acquire("x").attempt().expect("the lock should be free");
    assert!(a.acquire("x").attempt().is_none());
    assert!(second.fence > first.fence);
    second.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_lock_is_not_reentrant(stage: &Stage) {
    let a = stage.party(0);
    let lease = a.acquire("x").lease();
    assert!(a.acquire("x").attempt().is_none());
    a.acquire("x").error_with_timeout(500).assert_timed_out();
    lease.release().unwrap();
    stage.await_free("x");
}

fn fences_grow_with_each_handover(stage: &Stage) {
    let parties = [stage.party(0), stage.party(1)];
    let mut last = 0;
    for round in 0..10 {
        let lease = parties[round % 2].acquire("x").lease();
        assert!(lease.fence > last, "{} after {last}", lease.fence);
        last = lease.fence;
        lease.release().unwrap();
    }
}

/// Produces many claims for the overlap check that runs after every scenario.
fn many_sections_never_overlap(stage: &Stage) {
    let parties = [stage.party(0), stage.party(1), stage.party(0)];
    let running: Vec<_> =
        parties.iter().map(|party| party.acquire("x").sections(scaled(20, 60))).collect();
    for sections in running {
        sections.finish();
    }
    stage.assert_nothing_left("x");
}

fn locks_with_different_names_are_independent(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let (longest, json) = ("n".repeat(stage.max_name_len()), r#"job:{"month": 1}"#);
    let names =
        ["x", "{x}", "x y", "x%\n\u{0}é", "x:fl", "{user}:7", "job:{}", json, "a}b{", &longest];
    let leases: Vec<_> = names.iter().map(|name| a.acquire(name).lease()).collect();
    for (name, lease) in names.iter().zip(leases) {
        assert!(b.acquire(name).attempt().is_none(), "{name:?}");
        lease.release().unwrap();
        let next = b.acquire(name).attempt().expect("the released lock should be free");
        assert!(next.fence > lease.fence, "{name:?}");
        next.release().unwrap();
    }
}

/// With a naive key scheme, `x` and `{x}` would share a queue.
fn a_name_and_its_hash_tag_are_independent(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let plain = a.acquire("x").lease();
    let tagged = a.acquire("{x}").lease();
    let waiting = b.acquire("x").start();
    stage.await_queue("x", 1);
    tagged.release().unwrap();
    assert!(a.acquire("{x}").attempt().is_some());
    assert!(!waiting.is_finished());
    plain.release().unwrap();
    waiting.lease().release().unwrap();
}

fn locks_with_different_prefixes_are_independent(stage: &Stage) {
    // The two parties mean different locks by "x".
    stage.history.ignore("x");
    let a = stage.connect(stage.driver(0), &stage.with_prefix("app:")).unwrap();
    let b = stage.party(1);
    let lease = a.acquire("x").lease();
    let other = b.acquire("x").attempt().expect("another key");
    assert!(b.acquire("app:x").attempt().is_none(), "the same key");
    other.release().unwrap();
    lease.release().unwrap();
    let waiting = b.acquire("app:x").start();
    waiting.lease().release().unwrap();
}

/// URLs from secret stores and `.env` files may have stray whitespace, quotes or a byte order mark.
fn spellings_of_a_url_reach_the_same_locks(stage: &Stage) {
    let (a, url) = (stage.party(0), stage.url());
    let lease = a.acquire("x").lease();
    let (scheme, rest) = url.split_once(':').unwrap();
    let loud = format!("{}:{rest}", scheme.to_uppercase());
    for url in [format!("{url} "), format!("\u{feff}{url}\r\n"), format!(" \"{url}\""), loud] {
        let b = stage.party_at(1, &url);
        assert!(b.acquire("x").attempt().is_none(), "{url:?}");
        b.close();
    }
    lease.release().unwrap();
}

fn nobody_overtakes_the_queue(stage: &Stage) {
    let (waiter, newcomer) = (stage.party(0), stage.party(1));
    // Simulates a holder that has just crashed.
    stage.plant_holder("x", UNUSED_TOKEN);
    let waiting = waiter.acquire("x").start();
    stage.await_queue("x", 1);
    stage.delete("x");
    assert!(newcomer.acquire("x").attempt().is_none(), "a newcomer should not overtake a waiter");
    waiting.lease().release().unwrap();
    stage.assert_nothing_left("x");
}
