//! Locks that several may hold: readers, and slots.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::kit::boot_nanos;
use fencelock_conformance::lease::Lease;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;
use fencelock_testserver::report::assert_within;

use crate::{SLACK, between, millis};

/// With a TTL by which nothing would happen for a minute.
const LONG: u64 = 60_000;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::pair("readers_hold_together", readers_hold_together),
    Scenario::pair("a_plain_lock_waits_for_readers", a_plain_lock_waits_for_readers),
    Scenario::pair("a_reader_waits_behind_a_writer", a_reader_waits_behind_a_writer),
    Scenario::pair("slots_are_so_many", slots_are_so_many),
    Scenario::pair("a_killed_sharer", a_killed_sharer),
    Scenario::pair("the_count_of_slots_may_change", the_count_of_slots_may_change),
    Scenario::pair("killed_readers_beside_one_that_lives", killed_readers).on(Backend::File),
    Scenario::pair("a_killed_one_of_many_with_slots", a_killed_one_of_many).on(Backend::File),
    Scenario::solo("readers_and_slots_do_not_mix", readers_and_slots_do_not_mix),
    Scenario::solo("bad_counts_of_slots", bad_counts_of_slots),
];

fn readers_hold_together(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let readers = [a.acquire("x").shared().lease(), b.acquire("x").shared().lease()];
    assert_ne!(readers[0].fence, readers[1].fence);
    assert!(a.acquire("x").attempt().is_none(), "one that writes has to wait");
    let writing = a.acquire("x").start();
    stage.await_queue("x", 1);
    for reader in &readers {
        assert!(!writing.is_over() && reader.is_held());
        reader.renew().unwrap();
        reader.release().unwrap();
    }
    let writer = writing.lease();
    assert!(b.acquire("x").shared().attempt().is_none());
    writer.release().unwrap();
    stage.nothing_left("x");
}

/// One of them may be of a release that knows nothing of readers.
fn a_plain_lock_waits_for_readers(stage: &Stage) {
    let (new, plain) = (stage.party(0), stage.party(1));
    let readers = [(); 2].map(|()| new.acquire("x").shared().lease());
    assert!(plain.acquire("x").attempt().is_none());
    let writing = plain.acquire("x").start();
    stage.await_queue("x", 1);
    let late = new.acquire("x").shared().start();
    stage.await_queue("x", 2);
    for reader in &readers {
        assert!(!writing.is_over());
        reader.release().unwrap();
    }
    let writer = writing.lease();
    assert!(!late.is_over() && writer.fence > readers[1].fence);
    writer.release().unwrap();
    late.lease().release().unwrap();
    stage.nothing_left("x");
}

fn a_reader_waits_behind_a_writer(stage: &Stage) {
    let (a, b) = (stage.party(0), stage.party(1));
    let reader = a.acquire("x").shared().lease();
    let writing = b.acquire("x").start();
    stage.await_queue("x", 1);
    let reading = [a.acquire("x").shared().start(), b.acquire("x").shared().start()];
    stage.await_queue("x", 3);
    assert!(a.acquire("x").shared().attempt().is_none(), "nobody overtakes");
    reader.release().unwrap();
    let writer = writing.lease();
    assert!(reading.iter().all(|reader| !reader.is_over()));
    writer.release().unwrap();
    // Those in a row are let in together.
    let readers = reading.map(|reader| reader.lease());
    assert!(readers.iter().all(Lease::is_held));
    for reader in readers {
        reader.release().unwrap();
    }
    stage.nothing_left("x");
}

fn slots_are_so_many(stage: &Stage) {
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
    assert_eq!(third.slot, 0, "the one that was given back");
    assert!(third.fence > second.fence);
    third.release().unwrap();
    assert_eq!(b.inspect("x").number("slot"), Ok(1), "the second's");
    second.release().unwrap();
    stage.nothing_left("x");
}

/// The others live on, and so does the lock; the dead one's place is free at its own end.
fn a_killed_sharer(stage: &Stage) {
    const TTL: u64 = 2_000;
    let (dies, lives) = (stage.party(0), stage.party(1));
    let lost = dies.acquire("x").ttl(TTL).slots(2).lease();
    let kept = lives.acquire("x").slots(2).lease();
    dies.kill();
    let next = lives.acquire("x").slots(2).lease();
    assert_eq!(next.slot, lost.slot);
    assert_within(between(lost.at, next.at), millis(TTL) + SLACK);
    assert!(kept.is_held());
    kept.release().unwrap();
    next.release().unwrap();
    stage.nothing_left("x");
}

/// The release finds that the other readers have ended, and is still one that counts.
fn killed_readers(stage: &Stage) {
    let (dies, lives, other) = (stage.party(0), stage.party(1), stage.party(0));
    let kept = lives.acquire("x").ttl(LONG).shared().lease();
    for _ in 0..8 {
        dies.acquire("x").ttl(LONG).shared().lease();
    }
    let writing = other.acquire("x").ttl(LONG).start();
    stage.await_queue("x", 1);
    dies.kill();
    kept.release().unwrap();
    let writer = writing.lease();
    let took = between(kept.at, writer.at);
    assert_within(took, SLACK);
    writer.release().unwrap();
    stage.nothing_left("x");
}

/// Whichever of the holders ends, those who wait know at once.
fn a_killed_one_of_many(stage: &Stage) {
    let holders = [0, 1, 0, 1].map(|role| stage.party(role));
    for holder in &holders {
        holder.acquire("x").ttl(LONG).slots(4).lease();
    }
    let waits = stage.party(1);
    for holder in &holders {
        let waiting = waits.acquire("x").ttl(LONG).slots(4).start();
        stage.await_queue("x", 1);
        let begun = boot_nanos();
        holder.kill();
        let took = between(begun, waiting.lease().at);
        assert_within(took, SLACK);
    }
}

/// As a deploy does it, host by host.
fn the_count_of_slots_may_change(stage: &Stage) {
    let (old, new) = (stage.party(0), stage.party(1));
    let first = old.acquire("x").slots(1).lease();
    assert!(old.acquire("x").slots(1).attempt().is_none());
    let second = new.acquire("x").slots(2).attempt().expect("only one is in");
    assert_eq!(second.slot, 1);
    first.release().unwrap();
    assert!(old.acquire("x").slots(1).attempt().is_none(), "one is in");
    second.release().unwrap();
    stage.nothing_left("x");
}

fn readers_and_slots_do_not_mix(stage: &Stage) {
    let party = stage.party(0);
    let reader = party.acquire("x").shared().lease();
    let fault = party.acquire("x").slots(2).timeout(5_000).fault();
    assert_eq!(fault.kind, "invalid_argument");
    let message = fault.fields.get("message").unwrap();
    assert!(message.contains("slots") && message.contains("shared"), "{message}");
    reader.release().unwrap();
    stage.nothing_left("x");
}

fn bad_counts_of_slots(stage: &Stage) {
    let party = stage.party(0);
    for count in [0, 1025] {
        assert_eq!(party.acquire("x").slots(count).fault().kind, "invalid_argument");
    }
    assert_eq!(party.acquire("x").slots(2).shared().fault().kind, "invalid_argument");
}
