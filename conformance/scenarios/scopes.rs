//! The end of a scope, with the wait for the server's answer and without it (`confirm_release`).

use fencelock_conformance::backend::Backend;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};

use crate::millis;
use crate::wire::behind;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("whoever_waits_for_the_answer_hears_of_a_loss", whoever_waits_hears_of_a_loss)
        .on(Backend::Redis),
    Scenario::solo("an_unconfirmed_release_is_not_waited_for", is_not_waited_for)
        .on(Backend::Redis),
    Scenario::solo("an_unconfirmed_release_reports_losses", reports_losses).on(Backend::Redis),
    Scenario::solo("an_unconfirmed_release_reports_a_restart", reports_a_restart)
        .on(Backend::Redis),
    Scenario::solo("an_unconfirmed_release_is_not_overtaken", is_not_overtaken).on(Backend::Redis),
    Scenario::pair("an_unconfirmed_release_frees_the_lock", frees_the_lock),
];

/// A TTL by which neither a renewal nor the end of a lease comes in between.
const LONG: u64 = 60_000;

/// Programs rely on this, so that a scope waits by default, and `release` always.
fn whoever_waits_hears_of_a_loss(stage: &Stage) {
    let party = stage.party(0);
    let lease = party.acquire("scope").ttl(LONG).lease();
    stage.redis::<()>(&["DEL", "scope"]);
    assert_eq!(lease.leave().unwrap_err().fields.get("loss"), Some("refused"));
    let lease = party.acquire("call").ttl(LONG).unconfirmed().lease();
    stage.redis::<()>(&["DEL", "call"]);
    assert_eq!(lease.release().unwrap_err().fields.get("loss"), Some("refused"));
}

fn is_not_waited_for(stage: &Stage) {
    let (proxy, party) = behind(stage);
    let lease = party.acquire("lost-release").ttl(LONG).unconfirmed().lease();
    let release = proxy.hold("lost-release");
    lease.leave().unwrap();
    release.caught();
    assert!(stage.redis::<bool>(&["EXISTS", "lost-release"]), "the scope has waited");
    assert!(!party.driver().transcript().contains("not confirmed"), "the scope has waited in vain");
    // The release is lost with its connection, and repeated on another one.
    proxy.cut_all();
    stage.await_free("lost-release");

    // The release is written when the scope ends, so it outlives its process.
    let killed = stage.party(0);
    killed.acquire("x").ttl(LONG).unconfirmed().lease().leave().unwrap();
    killed.kill();
    stage.await_free("x");
}

fn reports_losses(stage: &Stage) {
    let party = stage.party(0);
    let warnings = || party.driver().transcript().matches("lease lost").count();
    party.acquire("kept").ttl(LONG).unconfirmed().lease().leave().unwrap();
    party.acquire("kept").lease().release().unwrap();
    assert_eq!(warnings(), 0);

    let lease = party.acquire("unknown").ttl(LONG).unconfirmed().lease();
    stage.redis::<()>(&["DEL", "unknown"]);
    lease.leave().unwrap();
    eventually("the log tells of the loss", || (warnings() == 1).then_some(()));

    let lease = party.acquire("known").ttl(100).unrenewed().unconfirmed().lease();
    lease.lost();
    assert_eq!(lease.leave().unwrap_err().fields.get("loss"), Some("expired"));
    // Further warnings are summed up, at the latest when the client closes.
    party.close();
    let summary = "leases lost in the last 10 s: 1";
    eventually("the log sums up", || party.driver().transcript().contains(summary).then_some(()));
}

/// The scope ends while the server is down, which then comes back without the lease.
fn reports_a_restart(stage: &Stage) {
    let party = stage.party(0);
    let lease = party.acquire("x").ttl(LONG).unconfirmed().lease();
    stage.server.kill();
    assert!(lease.loss_within(millis(100)).is_none(), "the client can't know yet");
    lease.leave().unwrap();
    stage.server.restart_empty();
    let is_told = || party.driver().transcript().contains("lease lost").then_some(());
    eventually("the log tells of the loss", is_told);
}

/// A server that has forgotten the script of the release gets it again, behind the holder's next attempt.
fn is_not_overtaken(stage: &Stage) {
    let (proxy, party) = behind(stage);
    let other = stage.party(0);
    let lease = party.acquire("x").ttl(LONG).unconfirmed().lease();
    stage.redis::<()>(&["SCRIPT", "FLUSH"]);
    assert!(other.acquire("x").attempt().is_none(), "the server knows this script again");
    proxy.slow_down(100);
    lease.leave().unwrap();
    let next = party.acquire("x").attempt().expect("only its own lease was in the way");
    assert!(next.fence > lease.fence);
}

fn frees_the_lock(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    for _ in 0..10 {
        let lease = holder.acquire("x").ttl(LONG).unconfirmed().attempt();
        lease.expect("it was released").leave().unwrap();
    }
    let lease = holder.acquire("x").ttl(LONG).unconfirmed().lease();
    let waiting = waiter.acquire("x").ttl(LONG).unconfirmed().start();
    stage.await_queue("x", 1);
    lease.leave().unwrap();
    let next = waiting.lease();
    assert!(holder.acquire("x").attempt().is_none(), "the waiter has it");
    next.leave().unwrap();
    waiter.close();
    stage.nothing_left("x");
}
