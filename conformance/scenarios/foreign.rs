//! Clients of other libraries on the same key: redis-py's own lock.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::line::Fields;
use fencelock_conformance::party::{MINUTES, Party};
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;

use crate::cast::REDIS_PY;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("a_foreign_holder_excludes_us", a_foreign_holder_excludes_us)
        .with_foreign(&REDIS_PY)
        .on(Backend::Redis),
    Scenario::solo("we_exclude_a_foreign_client", we_exclude_a_foreign_client)
        .with_foreign(&REDIS_PY)
        .on(Backend::Redis),
    Scenario::solo(
        "our_sections_never_overlap_foreign_ones",
        our_sections_never_overlap_foreign_ones,
    )
    .with_foreign(&REDIS_PY)
    .on(Backend::Redis),
    Scenario::solo(
        "a_timeout_reports_a_key_without_expiry",
        a_timeout_reports_a_key_without_expiry,
    )
    .on(Backend::Redis),
];

fn redis_py(stage: &Stage) -> Party {
    let options = Fields::default().with("url", stage.server.url());
    stage.connect(stage.start(&REDIS_PY), &options).unwrap()
}

fn a_foreign_holder_excludes_us(stage: &Stage) {
    let (ours, foreign) = (stage.party(0), redis_py(stage));
    // The server remembers this shorter TTL, which must not be applied to the foreign holder.
    ours.acquire("x").ttl(120_000).lease().release().unwrap();
    let lease = foreign.acquire("x").lease();
    assert!(ours.acquire("x").attempt().is_none());
    let seen = ours.inspect("x");
    assert_eq!([seen.get("holders"), seen.get("foreign")], [Some("1"), Some("1")]);
    let waiting = ours.acquire("x").start();
    stage.await_queue("x", 1);
    assert!(stage.remaining_ms("x") > 120_000, "the foreign lock should keep its TTL");
    lease.release().unwrap();
    let next = waiting.lease();
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

fn we_exclude_a_foreign_client(stage: &Stage) {
    let (ours, foreign) = (stage.party(0), redis_py(stage));
    let lease = ours.acquire("x").lease();
    assert!(foreign.acquire("x").attempt().is_none());
    let waiting = foreign.acquire("x").start();
    assert!(lease.is_held());
    lease.release().unwrap();
    waiting.lease().release().unwrap();
    let next = ours.acquire("x").lease();
    assert!(next.fence > lease.fence);
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

fn our_sections_never_overlap_foreign_ones(stage: &Stage) {
    let (ours, foreign) = (stage.party(0), redis_py(stage));
    let running = [
        foreign.acquire("x").timeout(MINUTES).sections(30),
        ours.acquire("x").timeout(MINUTES).sections(30),
    ];
    for sections in running {
        sections.finish();
    }
    stage.assert_nothing_left("x");
}

fn a_timeout_reports_a_key_without_expiry(stage: &Stage) {
    stage.redis::<()>(&["SET", "x", "data, or redis-py's lock without a time-out"]);
    let error = stage.party(0).acquire("x").error_with_timeout(500);
    error.assert_timed_out();
    assert!(error.message().contains("no expiry"), "waiting longer does not help: {error:?}");
    stage.redis::<()>(&["DEL", "x"]);
}
