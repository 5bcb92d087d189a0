//! Followers watch an election's leader, and candidates wait through outages.

use fencelock::ErrorKind;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::runner::{self, Scenario};
use fencelock_conformance::stage::{Stage, eventually};

use crate::bad_input::assert_error;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("a_watch_reports_each_leader", a_watch_reports_each_leader).also_in_memory(),
    Scenario::solo(
        "a_watch_and_a_campaign_outlast_an_outage",
        a_watch_and_a_campaign_outlast_an_outage,
    )
    .on(Backend::Redis),
];

fn a_watch_reports_each_leader(stage: &Stage) {
    let (follower, candidates) = (stage.party(0), stage.party(1));
    let (watch, driver) = (follower.watch("x"), follower.driver());
    assert_eq!(driver.call_ok("changed", &watch).get("leads"), Some("0"));
    // On ZooKeeper and between two polls, a hand-over may look like a moment without a leader.
    let next_leader = || loop {
        let seen = driver.call_ok("changed", &watch);
        if seen.get("leads") == Some("1") {
            return (seen.get("label").unwrap().to_owned(), seen.number("fence").unwrap());
        }
    };

    let first = candidates.acquire("x").label("10.0.0.1:80").campaign(false).lease();
    assert_eq!(next_leader(), ("10.0.0.1:80".to_owned(), first.fence));
    // A new term is a change, even with the same label.
    let second = candidates.acquire("x").label("10.0.0.1:80").campaign(true);
    stage.await_queue("x", 1);
    first.release().unwrap();
    let second = second.lease();
    assert_eq!(next_leader(), ("10.0.0.1:80".to_owned(), second.fence));
    second.release().unwrap();
    assert_eq!(driver.call_ok("changed", &watch).get("leads"), Some("0"));

    let pending = driver.send("changed", &watch);
    follower.inspect("x");
    assert!(!driver.has_response(pending), "nothing has changed");
    follower.close();
    assert_error(&driver.response(pending).unwrap_err(), ErrorKind::Closed);
}

/// Only `make test-all` lets the outage last beyond the 30 s after which a plain campaign fails.
fn a_watch_and_a_campaign_outlast_an_outage(stage: &Stage) {
    let party = stage.party(0);
    stage.plant_holder("x", "old-leader");
    let (watch, driver) = (party.watch("x"), party.driver());
    assert_eq!(driver.call_ok("changed", &watch).get("leads"), Some("1"));
    let campaign = party.acquire("x").label("new").campaign(true);
    stage.await_queue("x", 1);
    let change = driver.send("changed", &watch);

    stage.server.kill();
    let is_noticed = || driver.transcript().contains("the leader is unknown").then_some(());
    eventually("the watch notices the outage", is_noticed);
    if runner::is_long() {
        let plain = party.acquire("y").campaign(false);
        assert_error(&plain.expect_error(), ErrorKind::Unavailable);
    }
    assert!(!campaign.is_finished() && !driver.has_response(change));

    stage.server.restart();
    let lead = campaign.lease();
    let mut seen = driver.response(change).unwrap();
    if seen.get("leads") == Some("0") {
        seen = driver.call_ok("changed", &watch);
    }
    assert_eq!(seen.get("label"), Some("new"));
    lead.release().unwrap();
}
