//! Leaving a lease's scope, with and without waiting for the release's response
//! (`confirm_release`).

use fencelock_conformance::backend::Backend;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;

use crate::time::{EXPIRING_TTL, elapsed_between, millis};
use crate::wire::connect_through_proxy;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("a_confirmed_release_reports_a_loss", a_confirmed_release_reports_a_loss)
        .quick()
        .on(Backend::Redis),
    Scenario::solo(
        "an_unconfirmed_release_is_not_waited_for",
        an_unconfirmed_release_is_not_waited_for,
    )
    .on(Backend::Redis),
    Scenario::solo("an_unconfirmed_release_reports_losses", an_unconfirmed_release_reports_losses)
        .on(Backend::Redis),
    Scenario::solo(
        "an_unconfirmed_release_reports_a_restart",
        an_unconfirmed_release_reports_a_restart,
    )
    .on(Backend::Redis),
    Scenario::solo(
        "an_unconfirmed_release_is_not_overtaken",
        an_unconfirmed_release_is_not_overtaken,
    )
    .on(Backend::Redis),
    Scenario::pair("an_unconfirmed_release_frees_the_lock", an_unconfirmed_release_frees_the_lock)
        .quick(),
    Scenario::solo("only_a_loss_fails_finished_work", only_a_loss_fails_finished_work)
        .on(Backend::Redis)
        .not_for(WITHOUT_SCOPE_RESULT),
];

/// No call of these APIs runs work under a plain lock, and returns the result of both. C has no scopes,
/// and a scope of blocking Rust ends by a drop, which can't fail. Their `leave` reports on the release alone.
const WITHOUT_SCOPE_RESULT: &[&str] = &["c", "rust-blocking"];

/// An error at the end of a scope would make the program repeat its work.
fn only_a_loss_fails_finished_work(stage: &Stage) {
    stage.redis::<()>(&["ACL", "SETUSER", "app", "on", ">pw", "~*", "&*", "+@all"]);
    let party = stage.party_at(0, &format!("redis://app:pw@127.0.0.1:{}/0", stage.server.port()));
    // The body of Rust's `with` only borrows its lease, so it can't release it.
    if stage.has_capability(0, "release_twice") {
        let released = party.acquire("released").scoped().lease();
        released.release().unwrap();
        released.leave().unwrap();
    }

    let lost = party.acquire("lost").scoped().lease();
    stage.redis::<()>(&["DEL", "lost"]);
    assert_eq!(lost.leave().unwrap_err().loss(), Some("refused"));

    let refused = party.acquire("refused").scoped().lease();
    stage.redis::<()>(&["ACL", "SETUSER", "app", "-evalsha", "-eval"]);
    refused.leave().unwrap();
    assert!(stage.redis::<bool>(&["EXISTS", "refused"]), "the server should refuse the release");
    let is_logged = || party.driver().transcript().contains("+eval").then_some(());
    eventually("the missing permission is logged", is_logged);
    stage.redis::<()>(&["ACL", "SETUSER", "app", "+@all"]);
}

/// Programs rely on learning of a loss, so a scope waits by default, and `release` always waits.
fn a_confirmed_release_reports_a_loss(stage: &Stage) {
    let party = stage.party(0);
    let lease = party.acquire("scope").lease();
    stage.redis::<()>(&["DEL", "scope"]);
    assert_eq!(lease.leave().unwrap_err().fields.get("loss"), Some("refused"));
    let lease = party.acquire("call").unconfirmed().lease();
    stage.redis::<()>(&["DEL", "call"]);
    assert_eq!(lease.release().unwrap_err().fields.get("loss"), Some("refused"));
}

fn an_unconfirmed_release_is_not_waited_for(stage: &Stage) {
    let (proxy, party) = connect_through_proxy(stage);
    let lease = party.acquire("lost-release").unconfirmed().lease();
    proxy.start_black_hole();
    lease.leave().unwrap();
    eventually("the release is sent", || (proxy.dropped_chunks() > 0).then_some(()));
    // The release is lost with its connection, and repeated on another one.
    proxy.end_black_hole();
    stage.await_free("lost-release");

    // The release is written when the scope ends, so it outlives its process.
    let killed = stage.party(0);
    killed.acquire("x").unconfirmed().lease().leave().unwrap();
    killed.kill();
    stage.await_free("x");
}

fn an_unconfirmed_release_reports_losses(stage: &Stage) {
    let party = stage.party(0);
    let warnings = || party.driver().transcript().matches("lease lost").count();
    party.acquire("kept").unconfirmed().lease().leave().unwrap();
    party.acquire("kept").lease().release().unwrap();
    assert_eq!(warnings(), 0);

    let begun = boot_nanos();
    let lease = party.acquire("unknown").unconfirmed().lease();
    stage.redis::<()>(&["DEL", "unknown"]);
    lease.leave().unwrap();
    eventually("the loss is logged", || (warnings() == 1).then_some(()));

    let lease = party.acquire("known").ttl(EXPIRING_TTL).unrenewed().unconfirmed().lease();
    lease.lost();
    assert_eq!(lease.leave().unwrap_err().fields.get("loss"), Some("expired"));
    // Further warnings are summed up, at the latest when the client closes.
    party.close();
    let is_within_interval = elapsed_between(begun, boot_nanos()) < millis(10_000);
    let summary = "leases lost in the last 10 s: 1";
    eventually("the summary of losses is logged", || {
        let is_logged_alone = !is_within_interval && warnings() > 1;
        (is_logged_alone || party.driver().transcript().contains(summary)).then_some(())
    });
}

/// The scope ends while the server is down, which then comes back without the lease.
fn an_unconfirmed_release_reports_a_restart(stage: &Stage) {
    let party = stage.party_at(0, &stage.server.url_without_pause());
    let lease = party.acquire("x").unconfirmed().lease();
    stage.server.kill();
    assert!(
        lease.loss_within(millis(100)).is_none(),
        "the client should not have noticed the loss yet"
    );
    lease.leave().unwrap();
    stage.server.restart_empty();
    let is_logged = || party.driver().transcript().contains("lease lost").then_some(());
    eventually("the loss is logged", is_logged);
}

/// After `SCRIPT FLUSH`, the release is resent with its script, and arrives behind the holder's
/// next attempt. That attempt must still succeed.
fn an_unconfirmed_release_is_not_overtaken(stage: &Stage) {
    let (proxy, party) = connect_through_proxy(stage);
    let other = stage.party(0);
    let lease = party.acquire("x").unconfirmed().lease();
    stage.redis::<()>(&["SCRIPT", "FLUSH"]);
    assert!(other.acquire("x").attempt().is_none(), "the server knows this script again");
    proxy.set_latency(100);
    lease.leave().unwrap();
    let next =
        party.acquire("x").attempt().expect("the client's own released lease should not block it");
    assert!(next.fence > lease.fence);
}

fn an_unconfirmed_release_frees_the_lock(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    for _ in 0..10 {
        let lease = holder.acquire("x").unconfirmed().attempt();
        lease.expect("the lock should have been released").leave().unwrap();
    }
    let lease = holder.acquire("x").unconfirmed().lease();
    let waiting = waiter.acquire("x").unconfirmed().start();
    stage.await_queue("x", 1);
    lease.leave().unwrap();
    let next = waiting.lease();
    assert!(holder.acquire("x").attempt().is_none(), "the waiter should hold the lock");
    next.leave().unwrap();
    waiter.close();
    stage.await_free("x");
}
