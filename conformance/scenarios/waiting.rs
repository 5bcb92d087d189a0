//! Waiting in the queue, and leaving it.

use std::thread;

use fencelock_conformance::party::{MINUTES, Party, PendingAcquire};
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_conformance::support::boot_nanos;

use crate::scaled;
use crate::time::{EXPIRING_TTL, elapsed_between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("fifo", fifo).also_in_memory(),
    Scenario::pair("a_wait_ends_at_its_timeout", a_wait_ends_at_its_timeout)
        .quick()
        .also_in_memory(),
    Scenario::solo("a_timeout_names_the_holder", a_timeout_names_the_holder)
        .quick()
        .also_in_memory(),
    Scenario::pair("the_queue_advances_after_a_timeout", the_queue_advances_after_a_timeout)
        .also_in_memory(),
    Scenario::pair("a_cancelled_wait_leaves_nothing", a_cancelled_wait_leaves_nothing)
        .quick()
        .also_in_memory()
        .needs("cancel"),
    Scenario::pair("cancel_races_a_grant", cancel_races_a_grant)
        .quick()
        .also_in_memory()
        .needs("cancel"),
    Scenario::pair("timeout_races_a_grant", timeout_races_a_grant).also_in_memory(),
    Scenario::pair("close_ends_waits", close_ends_waits).also_in_memory(),
    Scenario::solo("close_right_after_cancels", close_right_after_cancels)
        .also_in_memory()
        .needs("exact_cancel"),
];

fn fifo(stage: &Stage) {
    let holder = stage.party(0).acquire("x").lease();
    let parties = [stage.party(0), stage.party(1)];
    let mut waiters = Vec::new();
    for place in 0..6 {
        waiters.push(parties[place % 2].acquire("x").start());
        stage.await_queue("x", place as u64 + 1);
    }
    holder.release().unwrap();
    while !waiters.is_empty() {
        let lease = waiters.remove(0).lease();
        assert!(
            waiters.iter().all(|waiter| !waiter.is_finished()),
            "only one waiter should get the lock"
        );
        lease.release().unwrap();
    }
    stage.assert_nothing_left("x");
}

/// Adds a first waiter. An entry that is wrongly left behind it neither expires nor is cleared.
fn keep_queue_alive(stage: &Stage, party: &Party) -> PendingAcquire {
    let waiting = party.acquire("x").start();
    stage.await_queue("x", 1);
    waiting
}

fn a_wait_ends_at_its_timeout(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").lease();
    let first = keep_queue_alive(stage, &waiter);
    let begun = boot_nanos();
    let error = waiter.acquire("x").error_with_timeout(300);
    let took = elapsed_between(begun, boot_nanos());
    error.assert_timed_out();
    assert!(took >= millis(300), "{took:?}");
    stage.await_queue("x", 1);
    lease.release().unwrap();
    first.lease().release().unwrap();
    stage.await_free("x");
}

fn a_timeout_names_the_holder(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(0));
    let label = "web-1 %s%n {0} #{é} \"$&\" '\\'\0\nend";
    let printed = label.replace('\0', "\\u{0}").replace('\n', "\\n");
    let lease = holder.acquire("x").label(label).lease();
    for timeout in [0, 50] {
        // The error does not wait long for the name, so a busy machine may need several acquires.
        let error = eventually("a timeout has a holder", || {
            let error = waiter.acquire("x").error_with_timeout(timeout);
            error.assert_timed_out();
            error.fields.get("label").is_some().then_some(error)
        });
        assert_eq!(error.fields.get("label"), Some(label));
        assert_eq!(error.fields.number("fence"), Ok(lease.fence));
        assert!(error.message().contains(&format!(" s; held by {printed}")), "{error:?}");
    }
    lease.release().unwrap();
}

fn the_queue_advances_after_a_timeout(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let lease = a.acquire("x").lease();
    let short = b.acquire("x").timeout(1_000).start();
    eventually("the first waiter has joined", || {
        (stage.queue_len("x") == 1 || short.is_finished()).then_some(())
    });
    let long = a.acquire("x").start();
    let error = short.expect_error();
    assert!(error.kind == "acquire_timeout" || error.is_unanswered(), "{error:?}");
    stage.await_queue("x", 1);
    lease.release().unwrap();
    long.lease().release().unwrap();
    stage.await_free("x");
}

fn a_cancelled_wait_leaves_nothing(stage: &Stage) {
    let (waiter, holder) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").lease();
    let first = keep_queue_alive(stage, &waiter);
    let waiting = waiter.acquire("x").cancellable().start();
    stage.await_queue("x", 2);
    waiting.cancel();
    assert_eq!(waiting.expect_error().kind, "cancelled");
    stage.await_queue("x", 1);
    assert!(lease.is_held());
    lease.release().unwrap();
    first.lease().release().unwrap();
    stage.await_free("x");
    // The client whose acquire was cancelled still works.
    waiter.acquire("x").lease().release().unwrap();
}

fn cancel_races_a_grant(stage: &Stage) {
    let (waiter, holder) = (stage.party(0), stage.party(1));
    // Without `exact_cancel`, an interrupt may come between the grant and the assignment of its
    // lease, which then has to expire.
    let ttl = if stage.has_capability(0, "exact_cancel") { MINUTES } else { EXPIRING_TTL };
    for round in 0..scaled(30, 1_200) {
        let lease = holder.acquire("x").lease();
        let waiting = waiter.acquire("x").ttl(ttl).unrenewed().cancellable().start();
        stage.await_queue("x", 1);
        let releasing = lease.start_release();
        // Vary the cancel from well before the grant arrives to well after.
        thread::sleep(std::time::Duration::from_micros(round % 30 * 30));
        waiting.cancel();
        releasing.outcome().unwrap();
        match waiting.outcome() {
            Ok(lease) => lease.release_unless_expired(),
            Err(error) => assert_eq!(error.kind, "cancelled"),
        }
    }
    holder.acquire("x").lease().release().unwrap();
    stage.await_free("x");
}

fn timeout_races_a_grant(stage: &Stage) {
    let (waiter, holder) = (stage.party(0), stage.party(1));
    for round in 0..15 {
        let lease = holder.acquire("x").lease();
        let waiting = waiter.acquire("x").timeout(20).start();
        thread::sleep(millis(13 + round));
        lease.release().unwrap();
        match waiting.outcome() {
            Ok(lease) => lease.release().unwrap(),
            // The timeout is so short that the first attempt may not have its response yet.
            Err(error) => assert!(["acquire_timeout", "unavailable"].contains(&&*error.kind)),
        }
    }
    holder.acquire("x").lease().release().unwrap();
    stage.await_free("x");
}

fn close_ends_waits(stage: &Stage) {
    let (waiter, holder) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").lease();
    let first = keep_queue_alive(stage, &holder);
    let waiting = waiter.acquire("x").start();
    stage.await_queue("x", 2);
    waiter.close();
    assert_eq!(waiting.expect_error().kind, "closed");
    stage.await_queue("x", 1);
    lease.release().unwrap();
    first.lease().release().unwrap();
    stage.await_free("x");
}

fn close_right_after_cancels(stage: &Stage) {
    // A close gives up after 1 s, and then owes nothing. In that case, another client takes a new lock.
    let mut names = (100..).map(|number| format!("x{number}"));
    let name = eventually("a client closes before its limit", || {
        let (party, name) = (stage.party(0), names.next()?);
        let lease = party.acquire(&name).lease();
        let waiting: Vec<_> =
            (0..scaled(12, 40)).map(|_| party.acquire(&name).cancellable().start()).collect();
        // Some of these acquires have no response from the server yet.
        waiting.iter().for_each(PendingAcquire::cancel);
        lease.release().unwrap();
        let begun = boot_nanos();
        party.close();
        let is_in_time = elapsed_between(begun, boot_nanos()) < millis(1_000);
        (is_in_time || stage.leftovers(&name).is_empty()).then_some(name)
    });
    stage.assert_nothing_left(&name);
}
