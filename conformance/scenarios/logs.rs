//! What a client logs about trouble that its callers may not see.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};

use crate::wire::connect_through_proxy;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("an_outage_is_logged_once", an_outage_is_logged_once).on(Backend::Redis),
    Scenario::solo(
        "a_release_that_may_hide_a_loss_is_logged",
        a_release_that_may_hide_a_loss_is_logged,
    )
    .on(Backend::Redis),
];

/// Waits until a driver has logged this text, and returns all lines that have it.
fn await_lines(stage: &Stage, text: &str) -> Vec<String> {
    eventually(&format!("the log says {text:?}"), || {
        let log = stage.transcripts();
        let lines: Vec<_> =
            log.lines().filter(|line| line.contains(text)).map(str::to_owned).collect();
        (!lines.is_empty()).then_some(lines)
    })
}

fn an_outage_is_logged_once(stage: &Stage) {
    let party = stage.party_at(0, &stage.server.url_without_pause());
    stage.server.kill();
    for _ in 0..5 {
        assert_eq!(party.acquire("x").attempt_error().kind, "unavailable");
    }
    stage.server.restart();
    party.acquire("x").lease().release().unwrap();
    let back = await_lines(stage, " is available again");
    let down = await_lines(stage, " is unavailable: ");
    assert_eq!((down.len(), back.len()), (1, 1), "{down:?} {back:?}");
    assert!(down[0].contains("check that the server runs"), "{down:?}");
}

fn a_release_that_may_hide_a_loss_is_logged(stage: &Stage) {
    let (proxy, party) = connect_through_proxy(stage);
    let lease = party.acquire("doubtful").lease();
    let cut = proxy.cut_reply("doubtful");
    lease.release().unwrap();
    cut.await_caught();
    await_lines(stage, "may have been lost before its release");
}
