//! Locks with several holders: shared locks and semaphores.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::lease::Lease;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;

use crate::time::{ROUNDS, assert_needs_no_heartbeat, renewed_ttl};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("readers_hold_together", readers_hold_together).also_in_memory(),
    Scenario::pair("a_plain_lock_waits_for_readers", a_plain_lock_waits_for_readers)
        .also_in_memory(),
    Scenario::pair("a_reader_waits_behind_a_writer", a_reader_waits_behind_a_writer)
        .also_in_memory(),
    Scenario::pair(
        "a_semaphore_admits_one_holder_per_slot",
        a_semaphore_admits_one_holder_per_slot,
    )
    .also_in_memory(),
    Scenario::pair("a_killed_holders_slot_expires", a_killed_holders_slot_expires),
    Scenario::pair("the_count_of_slots_may_change", the_count_of_slots_may_change).also_in_memory(),
    Scenario::pair(
        "the_last_live_reader_hands_over_to_a_writer",
        the_last_live_reader_hands_over_to_a_writer,
    )
    .on(Backend::File),
    Scenario::pair(
        "any_killed_slot_holder_is_noticed_at_once",
        any_killed_slot_holder_is_noticed_at_once,
    )
    .on(Backend::File),
    Scenario::solo("readers_and_slots_do_not_mix", readers_and_slots_do_not_mix).also_in_memory(),
    Scenario::solo("invalid_slot_counts_are_rejected", invalid_slot_counts_are_rejected)
        .also_in_memory(),
];

fn readers_hold_together(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let readers = [a.acquire("x").shared().lease(), b.acquire("x").shared().lease()];
    assert_ne!(readers[0].fence, readers[1].fence);
    assert!(a.acquire("x").attempt().is_none(), "a writer should wait for the readers");
    let writing = a.acquire("x").start();
    stage.await_queue("x", 1);
    for reader in &readers {
        assert!(!writing.is_finished() && reader.is_held());
        reader.renew().unwrap();
        reader.release().unwrap();
    }
    let writer = writing.lease();
    assert!(b.acquire("x").shared().attempt().is_none());
    writer.release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_plain_lock_waits_for_readers(stage: &Stage) {
    let (new, plain) = (stage.party(0), stage.party(1));
    let readers = [(); 2].map(|()| new.acquire("x").shared().lease());
    assert!(plain.acquire("x").attempt().is_none());
    let writing = plain.acquire("x").start();
    stage.await_queue("x", 1);
    let late = new.acquire("x").shared().start();
    stage.await_queue("x", 2);
    for reader in &readers {
        assert!(!writing.is_finished());
        reader.release().unwrap();
    }
    let writer = writing.lease();
    assert!(!late.is_finished() && writer.fence > readers[1].fence);
    writer.release().unwrap();
    late.lease().release().unwrap();
    stage.assert_nothing_left("x");
}

fn a_reader_waits_behind_a_writer(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let reader = a.acquire("x").shared().lease();
    let writing = b.acquire("x").start();
    stage.await_queue("x", 1);
    let reading = [a.acquire("x").shared().start(), b.acquire("x").shared().start()];
    stage.await_queue("x", 3);
    assert!(a.acquire("x").shared().attempt().is_none(), "a reader should not overtake a waiter");
    reader.release().unwrap();
    let writer = writing.lease();
    assert!(reading.iter().all(|reader| !reader.is_finished()));
    writer.release().unwrap();
    // Consecutive readers in the queue are granted the lock together.
    let readers = reading.map(|reader| reader.lease());
    assert!(readers.iter().all(Lease::is_held));
    for reader in readers {
        reader.release().unwrap();
    }
    stage.assert_nothing_left("x");
}

fn a_semaphore_admits_one_holder_per_slot(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let first = a.acquire("x").slots(2).lease();
    let second = b.acquire("x").slots(2).lease();
    assert_eq!((first.slot, second.slot), (0, 1));
    assert!(a.acquire("x").slots(2).attempt().is_none());
    let waiting = b.acquire("x").slots(2).start();
    stage.await_queue("x", 1);
    first.release().unwrap();
    let third = waiting.lease();
    assert_eq!(a.inspect("x").number("holders"), Ok(2));
    assert_eq!(third.slot, 0, "the released slot should be reused");
    assert!(third.fence > second.fence);
    third.release().unwrap();
    assert_eq!(b.inspect("x").number("slot"), Ok(1), "the second holder's slot should remain");
    second.release().unwrap();
    stage.assert_nothing_left("x");
}

/// The surviving holder keeps its slot, and the dead holder's slot is freed after its own TTL.
fn a_killed_holders_slot_expires(stage: &Stage) {
    let (dies, lives) = (stage.party(0), stage.party(1));
    let lost = dies.acquire("x").ttl(renewed_ttl(stage)).slots(2).lease();
    let kept = lives.acquire("x").slots(2).lease();
    dies.kill();
    let next = lives.acquire("x").slots(2).lease();
    assert_eq!(next.slot, lost.slot);
    assert!(kept.is_held());
    kept.release().unwrap();
    next.release().unwrap();
    stage.assert_nothing_left("x");
}

/// The release finds that the other readers have died. It must still succeed, and hand the lock
/// over.
fn the_last_live_reader_hands_over_to_a_writer(stage: &Stage) {
    let (dies, lives, other) = (stage.party(0), stage.party(1), stage.party(0));
    let kept = lives.acquire("x").shared().lease();
    for _ in 0..8 {
        dies.acquire("x").shared().lease();
    }
    let writing = other.acquire("x").start();
    stage.await_queue("x", 1);
    // A running waiter notices the death too. A release that finds the store busy with that waiter's
    // transaction leaves the hand-over to it.
    stage.freeze(&other);
    dies.kill();
    kept.release().unwrap();
    assert_eq!(stage.queue_len("x"), 0, "the release should hand the lock over");
    other.driver().resume();
    let writer = writing.lease();
    writer.release().unwrap();
    stage.assert_nothing_left("x");
}

/// Waiters notice the death of any of the holders at once.
fn any_killed_slot_holder_is_noticed_at_once(stage: &Stage) {
    let waiter = stage.party(1);
    for slot in 0..4 {
        let name = format!("x{slot}");
        let victims = [(); ROUNDS].map(|()| stage.party(0));
        assert_needs_no_heartbeat(|round| {
            let holder = |of| if of == slot { &victims[round] } else { &waiter };
            let mut leases = [0, 1, 2, 3].map(|of| holder(of).acquire(&name).slots(4).lease());
            let waiting = waiter.acquire(&name).slots(4).start();
            stage.await_queue(&name, 1);
            victims[round].kill();
            leases[slot] = waiting.lease();
            for lease in leases {
                lease.release().unwrap();
            }
        });
    }
}

/// A rolling deployment changes the number of slots host by host.
fn the_count_of_slots_may_change(stage: &Stage) {
    let (old, new) = (stage.party(0), stage.party(1));
    let first = old.acquire("x").slots(1).lease();
    assert!(old.acquire("x").slots(1).attempt().is_none());
    let second = new.acquire("x").slots(2).attempt().expect("one of two slots should be free");
    assert_eq!(second.slot, 1);
    first.release().unwrap();
    assert!(
        old.acquire("x").slots(1).attempt().is_none(),
        "the remaining holder should fill a limit of one slot"
    );
    second.release().unwrap();
    stage.assert_nothing_left("x");
}

fn readers_and_slots_do_not_mix(stage: &Stage) {
    let party = stage.party(0);
    let reader = party.acquire("x").shared().lease();
    let error = party.acquire("x").slots(2).expect_error();
    assert_eq!(error.kind, "invalid_argument");
    let message = error.fields.get("message").unwrap();
    assert!(message.contains("slots") && message.contains("shared"), "{message}");
    reader.release().unwrap();
    stage.assert_nothing_left("x");
}

fn invalid_slot_counts_are_rejected(stage: &Stage) {
    let party = stage.party(0);
    for count in [0, 1025] {
        assert_eq!(party.acquire("x").slots(count).expect_error().kind, "invalid_argument");
    }
    assert_eq!(party.acquire("x").slots(2).shared().expect_error().kind, "invalid_argument");
}
