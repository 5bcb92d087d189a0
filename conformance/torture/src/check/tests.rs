//! Tests the checker with synthetic logs: a clean one, and a violation of each invariant.

use super::*;
use crate::kind::FaultKind;
use fencelock_conformance::history::HoldMode;

const MS: u64 = 1_000_000;
const BOUNDS: Bounds = Bounds { lease: 100 * MS, heartbeat: 50 * MS, slack: 50 * MS, pause: 0 };

/// A builder for a synthetic log. Times are ms.
#[derive(Default)]
struct LogBuilder(Vec<Event>, HoldMode);

impl LogBuilder {
    /// Sets the mode of the following grants.
    fn sharing(self, sharing: HoldMode) -> Self {
        Self(self.0, sharing)
    }

    fn at(mut self, ms: u64, kind: EventKind) -> Self {
        self.0.push(Event { at: ms * MS, kind });
        self
    }

    fn request(self, ms: u64, worker: &str) -> Self {
        let (worker, lock) = (worker.to_owned(), "x".to_owned());
        self.at(ms, EventKind::Request { worker, lock, waits: true })
    }

    fn queued(self, ms: u64, lease: &str) -> Self {
        self.at(ms, EventKind::Queued { lease: lease.to_owned() })
    }

    fn refused(self, ms: u64, worker: &str) -> Self {
        self.at(
            ms,
            EventKind::Refused { worker: worker.to_owned(), kind: "acquire_timeout".to_owned() },
        )
    }

    /// Adds a grant with a TTL of 100 ms and `remaining` ms left. The lease is named after the
    /// worker.
    fn grant_for(self, ms: u64, worker: &str, fence: u64, remaining: u64) -> Self {
        let event = EventKind::Grant {
            worker: worker.to_owned(),
            lock: "x".to_owned(),
            lease: worker.to_owned(),
            driver: format!("driver of {worker}"),
            fence,
            remaining: remaining * MS,
            ttl: 100 * MS,
            renew: false,
            sharing: self.1,
        };
        self.at(ms, event)
    }

    fn grant(self, ms: u64, worker: &str, fence: u64) -> Self {
        self.grant_for(ms, worker, fence, 90)
    }

    fn held(self, ms: u64, lease: &str, remaining: u64) -> Self {
        self.at(ms, EventKind::Held { lease: lease.to_owned(), remaining: remaining * MS })
    }

    fn unheld(self, ms: u64, lease: &str) -> Self {
        self.at(ms, EventKind::NotHeld { lease: lease.to_owned() })
    }

    fn lost(self, ms: u64, lease: &str) -> Self {
        self.at(ms, EventKind::Lost { lease: lease.to_owned(), reason: "expired".to_owned() })
    }

    fn end(self, ms: u64, lease: &str) -> Self {
        self.at(ms, EventKind::End { lease: lease.to_owned(), how: "release".to_owned() })
    }

    fn fault(self, begin: u64, end: u64, kind: FaultKind, lock: Option<&str>) -> Self {
        let fault = begin;
        let lock = lock.map(str::to_owned);
        self.at(begin, EventKind::FaultStart { fault, kind, lock, driver: None })
            .at(end, EventKind::FaultEnd { fault, had_effect: true, extra: 0 })
    }

    fn read(self, ms: u64, fence: u64, accepted: bool) -> Self {
        self.at(ms, EventKind::Read { lock: "x".to_owned(), fence, accepted })
    }

    fn write(self, ms: u64, fence: u64, accepted: bool, seen: u64, version: u64) -> Self {
        let lock = "x".to_owned();
        self.at(ms, EventKind::Write { lock, fence, accepted, seen, version, lost: !accepted })
    }

    fn verdict(self) -> Verdict {
        check(self.0, &BOUNDS)
    }

    /// Asserts that there is exactly one violation, and returns it.
    fn only_violation(self) -> String {
        let verdict = self.verdict();
        assert_eq!(verdict.violations.len(), 1, "{:?}", verdict.violations);
        verdict.violations.concat()
    }

    fn assert_clean(self) -> Verdict {
        let verdict = self.verdict();
        assert!(verdict.violations.is_empty(), "{:?}", verdict.violations);
        verdict
    }

    /// A requests the lock at 5, and B at 20.
    fn a_and_b_request() -> Self {
        Self::default().request(5, "a").request(20, "b")
    }

    /// A holds the lock from 10, and B requests it at 20.
    fn a_holds() -> Self {
        Self::default().request(5, "a").grant(10, "a", 1).request(20, "b")
    }
}

#[test]
fn a_clean_run_has_no_violations() {
    let verdict = LogBuilder::a_holds()
        .read(11, 1, true)
        .held(12, "a", 80)
        .write(13, 1, true, 0, 0)
        .end(30, "a")
        .grant(31, "b", 2)
        .read(32, 2, true)
        .write(33, 2, true, 1, 1)
        .end(40, "b")
        .assert_clean();
    assert_eq!((verdict.requests, verdict.grants, verdict.writes), (2, 2, 2));
    assert_eq!((verdict.held_checks, verdict.operations), (1, 9));
}

#[test]
fn i1_overlapping_claims_are_found() {
    let violation =
        LogBuilder::a_holds().grant(50, "b", 2).end(60, "a").end(61, "b").only_violation();
    assert!(violation.starts_with("I1"), "{violation}");
}

#[test]
fn i1_a_renewal_extends_a_claim() {
    let log = || LogBuilder::a_holds().held(60, "a", 49).end(109, "a");
    log().grant(109, "b", 2).end(131, "b").assert_clean();
    let found = log().grant(108, "b", 2).end(131, "b").verdict().violations;
    assert!(found.iter().any(|violation| violation.starts_with("I1")), "{found:?}");
}

#[test]
fn i1_a_kill_or_a_reported_loss_ends_a_claim() {
    let killed = EventKind::Killed { driver: "driver of a".to_owned() };
    LogBuilder::a_holds().at(40, killed).grant(41, "b", 2).end(60, "b").assert_clean();
    LogBuilder::a_holds().lost(40, "a").grant(41, "b", 2).end(60, "b").assert_clean();
    LogBuilder::a_holds().unheld(40, "a").grant(41, "b", 2).end(60, "b").assert_clean();
}

#[test]
fn i1_a_killed_holder_claims_until_its_process_dies() {
    let killed = EventKind::Killed { driver: "driver of a".to_owned() };
    let looked = || LogBuilder::a_holds().at(40, killed.clone()).held(42, "a", 50);
    looked().grant(42, "b", 2).end(60, "b").assert_clean();
    let violation = looked().grant(41, "b", 2).end(60, "b").only_violation();
    assert!(violation.starts_with("I1"), "{violation}");
    let violation = LogBuilder::a_holds()
        .at(40, killed.clone())
        .lost(41, "a")
        .held(42, "a", 50)
        .only_violation();
    assert!(violation.starts_with("I7"), "{violation}");
    let granted = || LogBuilder::default().request(5, "a").request(6, "b").at(9, killed.clone());
    granted().grant(10, "a", 1).grant(11, "b", 2).end(60, "b").assert_clean();
    let violation = granted().grant(10, "a", 1).held(12, "a", 50).grant(11, "b", 2).end(60, "b");
    assert!(violation.only_violation().starts_with("I1"));
}

#[test]
fn i1_a_lease_that_expired_before_delivery_claims_nothing() {
    // A was suspended from its grant until long after B got the lock.
    LogBuilder::default()
        .request(5, "a")
        .request(20, "b")
        .grant(120, "b", 2)
        .grant_for(130, "a", 1, 0)
        .unheld(131, "a")
        .end(140, "b")
        .assert_clean();
}

#[test]
fn i1_only_a_fault_outside_the_promise_explains_an_overlap() {
    let overlap = |kind, lock| {
        let log = LogBuilder::a_holds().fault(30, 35, kind, lock);
        log.grant(50, "b", 2).end(60, "a").end(61, "b").verdict()
    };
    for kind in FaultKind::ALL {
        let verdict = overlap(kind, None);
        let is_excuse = kind.voids_exclusion() && !kind.is_covered_by_pause();
        assert_eq!(verdict.overlaps_outside, u64::from(is_excuse), "{kind:?}");
        assert_eq!(verdict.overlaps_inside, u64::from(!is_excuse), "{kind:?}");
    }
    assert_eq!(overlap(FaultKind::Delete, Some("x")).overlaps_outside, 1);
    assert_eq!(overlap(FaultKind::Delete, Some("y")).overlaps_inside, 1);
}

#[test]
fn i1_an_empty_restart_explains_an_overlap_only_if_the_holder_was_delayed() {
    let is_excused = |kind, driver: Option<&str>, (begin, end)| {
        let driver = driver.map(str::to_owned);
        let log = LogBuilder::a_holds()
            .fault(30, 35, FaultKind::ServerRestartEmpty, None)
            .at(begin, EventKind::FaultStart { fault: 0, kind, lock: None, driver })
            .at(end, EventKind::FaultEnd { fault: 0, had_effect: true, extra: 0 });
        log.grant(50, "b", 2).end(60, "a").verdict().overlaps_inside == 0
    };
    assert!(is_excused(FaultKind::ClientStop, Some("driver of a"), (25, 45)));
    assert!(is_excused(FaultKind::BlackHole, None, (36, 45)));
    assert!(!is_excused(FaultKind::ClientStop, Some("driver of b"), (25, 45)));
    assert!(!is_excused(FaultKind::ClientStop, Some("driver of a"), (15, 25)));
    assert!(!is_excused(FaultKind::BlackHole, None, (52, 55)));
    assert!(!is_excused(FaultKind::Evict, None, (36, 45)));
}

#[test]
fn i1_a_fault_does_not_explain_claims_entirely_before_or_after_it() {
    let fault = |begin, end| LogBuilder::default().fault(begin, end, FaultKind::Flush, None);
    // Both were requested after the fault.
    let after = fault(1, 3).request(5, "a").grant(10, "a", 1).request(20, "b").grant(50, "b", 2);
    assert_eq!(after.end(60, "a").verdict().overlaps_inside, 1);
    // Both were acquired before the fault.
    let before = LogBuilder::a_holds().grant(50, "b", 2).fault(55, 56, FaultKind::Flush, None);
    assert_eq!(before.end(60, "a").verdict().overlaps_inside, 1);
}

#[test]
fn i1_a_fault_does_not_explain_claims_that_were_only_waiting_during_it() {
    // Both were requested before the fault, but their remaining times show that they were granted
    // later.
    let log = LogBuilder::a_and_b_request().fault(30, 35, FaultKind::Flush, None);
    assert_eq!(log.grant(47, "a", 1).grant(50, "b", 2).end(60, "a").verdict().overlaps_inside, 1);
    let log = LogBuilder::a_and_b_request().fault(30, 35, FaultKind::Flush, None);
    assert_eq!(log.grant(45, "a", 1).grant(50, "b", 2).end(60, "a").verdict().overlaps_outside, 1);
}

#[test]
fn i2_a_repeated_or_falling_fence_is_found() {
    let next = |fence| LogBuilder::a_holds().end(15, "a").grant(31, "b", fence).end(40, "b");
    next(2).assert_clean();
    let twice = next(1).verdict().violations;
    assert!(twice.iter().any(|violation| violation.contains("was granted twice")), "{twice:?}");
    let fell = next(0).verdict().violations;
    assert!(fell.iter().any(|violation| violation.starts_with("I2")), "{fell:?}");
}

#[test]
fn i2_a_fall_is_seen_in_the_order_of_holding_too() {
    // B's request precedes A's grant, so only the order of holding shows that B's fence must be
    // greater.
    let log = LogBuilder::default().request(5, "a").request(6, "b").grant(10, "a", 2).end(20, "a");
    let violation = log.grant(30, "b", 1).end(40, "b").only_violation();
    assert!(violation.starts_with("I2"), "{violation}");
}

#[test]
fn i1_a_slot_beyond_the_count_is_found() {
    let slot = |slot| {
        LogBuilder::default().at(1, EventKind::Slot { lease: "a".to_owned(), slot, count: 2 })
    };
    slot(1).assert_clean();
    assert!(slot(2).only_violation().starts_with("I1"));
}

#[test]
fn i2_an_overtaken_waiter_may_have_a_smaller_fence_only_on_another_slot() {
    let overtaken = |slot| {
        let log = LogBuilder::default().request(5, "a").request(6, "b").sharing(HoldMode::Slot(0));
        let log = log.grant(10, "b", 2).end(20, "b").sharing(HoldMode::Slot(slot));
        log.grant(30, "a", 1).end(40, "a")
    };
    overtaken(1).assert_clean();
    assert!(overtaken(0).only_violation().starts_with("I2"));
}

#[test]
fn i2_no_fault_excuses_a_smaller_fence_for_a_later_request() {
    let log = LogBuilder::default().request(5, "a").grant(10, "a", 2).end(15, "a");
    let log = log.fault(16, 17, FaultKind::ServerRestartEmpty, None);
    let found = log.request(20, "b").grant(30, "b", 1).end(40, "b").verdict().violations;
    assert!(found.iter().any(|violation| violation.starts_with("I2")), "{found:?}");
}

#[test]
fn i3_an_accepted_stale_fence_is_found() {
    let violation = LogBuilder::default().read(1, 2, true).write(2, 1, true, 0, 0).only_violation();
    assert!(violation.starts_with("I3"), "{violation}");
    let verdict = LogBuilder::default().read(1, 2, true).write(2, 1, false, 0, 0).assert_clean();
    assert_eq!((verdict.refused_stale, verdict.lost_updates), (1, 1));
}

#[test]
fn i3_a_lost_update_is_found() {
    let log = LogBuilder::default().read(1, 1, true).write(2, 1, true, 0, 0);
    let violation = log.read(3, 2, true).write(4, 2, true, 0, 1).only_violation();
    assert!(violation.starts_with("I3"), "{violation}");
}

#[test]
fn i3_the_store_must_refuse_the_older_of_two_holders() {
    let log = |accepted| {
        LogBuilder::a_holds()
            .read(11, 1, true)
            .fault(30, 35, FaultKind::Delete, Some("x"))
            .grant(50, "b", 2)
            .read(51, 2, true)
            .write(52, 1, accepted, 0, 0)
            .end(60, "a")
            .end(61, "b")
    };
    let verdict = log(false).assert_clean();
    assert_eq!((verdict.overlaps_outside, verdict.overlaps_refused), (1, 1));
    let verdict = log(true).verdict();
    assert_eq!((verdict.overlaps_outside, verdict.overlaps_accepted), (1, 1));
    assert!(verdict.violations.iter().any(|violation| violation.contains("did not reject")));
}

#[test]
fn i4_a_late_grant_after_a_fault_is_found() {
    // 200 ms are allowed.
    let log = |granted_at, until| {
        let log = LogBuilder::default().request(5, "a").fault(10, 20, FaultKind::ServerStop, None);
        log.grant(granted_at, "a", 1).end(until, "a").verdict()
    };
    let verdict = log(219, 225);
    assert!(verdict.violations.is_empty(), "{:?}", verdict.violations);
    let after = verdict.worst_recovery.map(|worst| (worst.took, worst.bound, worst.after));
    assert_eq!(after, Some((199 * MS, 200 * MS, "server-stop")));
    let found = log(221, 225).violations;
    assert!(found.concat().starts_with("I4"), "{found:?}");
}

#[test]
fn i4_a_lock_that_is_never_granted_is_found() {
    let log = LogBuilder::default().request(5, "a").fault(10, 20, FaultKind::ServerStop, None);
    let violation = log.at(230, EventKind::Stall { took: 1 }).only_violation();
    assert!(violation.starts_with("I4"), "{violation}");
    // No client waited long enough to exceed the bound.
    let log = LogBuilder::default().request(5, "a").fault(10, 20, FaultKind::ServerStop, None);
    let log = log.refused(40, "a").request(500, "a");
    let verdict = log.grant(550, "a", 1).end(560, "a").assert_clean();
    assert_eq!(verdict.worst_recovery.map(|worst| worst.took), Some(70 * MS));
    // The next fault came too early to judge.
    let log = LogBuilder::default().request(5, "a").fault(10, 20, FaultKind::ServerStop, None);
    let verdict = log.fault(200, 230, FaultKind::ServerStop, None).assert_clean();
    assert_eq!(verdict.recoveries, 0);
}

#[test]
fn i5_leftovers_and_leaks_are_found() {
    let violation = LogBuilder::default()
        .at(1, EventKind::Leftover { what: "a key".to_owned() })
        .only_violation();
    assert!(violation.starts_with("I5"), "{violation}");
    let uses = |end, descriptors, memory_kib| EventKind::Usage {
        driver: "d".to_owned(),
        end,
        descriptors,
        memory_kib,
    };
    let grown = |descriptors, memory| {
        LogBuilder::default().at(1, uses(false, 10, 1000)).at(2, uses(true, descriptors, memory))
    };
    assert_eq!(
        grown(22, 2000).assert_clean().growth.map(|growth| growth.memory_kib),
        Some((1000, 2000))
    );
    assert!(grown(23, 1000).only_violation().starts_with("I5"));
    assert!(grown(10, 67_000).only_violation().starts_with("I5"));
}

/// A requests the lock at 110, and another client holds it until 150. There has been no fault.
fn a_requests_behind_a_holder() -> LogBuilder {
    LogBuilder::default()
        .request(1, "0")
        .grant(2, "0", 1)
        .end(150, "0")
        .unheld(92, "0")
        .request(110, "a")
}

/// A is seen in the queue at `queued`. B sends its request at `requested`, and is served first, at
/// `served`.
fn b_passes_a(queued: u64, requested: u64, served: u64) -> LogBuilder {
    let log = a_requests_behind_a_holder().queued(queued, "a").request(requested, "b");
    log.grant(served, "b", 2).end(served + 1, "b").grant(served + 2, "a", 3).end(served + 3, "a")
}

#[test]
fn i6_a_later_request_is_served_first() {
    let clean = a_requests_behind_a_holder().queued(115, "a").request(130, "b");
    let clean = clean.grant(151, "a", 2).end(152, "a").grant(153, "b", 3).end(154, "b");
    assert_eq!(clean.assert_clean().order_checks, 1);
    assert!(b_passes_a(115, 116, 151).only_violation().starts_with("I6"));
    // A fault may have cost A its place.
    b_passes_a(115, 130, 151).fault(140, 141, FaultKind::Disconnect, None).assert_clean();
}

#[test]
fn i6_a_request_that_is_slow_to_reach_the_server_is_not_passed_over() {
    b_passes_a(145, 130, 151).assert_clean();
}

#[test]
fn i7_a_late_loss_notification_is_found() {
    let end = |ms| LogBuilder::default().request(1, "a").grant(2, "a", 1).lost(ms, "a");
    let verdict = end(142).assert_clean();
    assert_eq!((verdict.expiry_checks, verdict.worst_loss_delay), (1, 50 * MS));
    assert!(end(143).only_violation().starts_with("I7"));
    // A stall of the machine excuses the delay.
    end(143).at(120, EventKind::Stall { took: 30 * MS }).assert_clean();
}

#[test]
fn i7_a_lease_that_returns_or_lasts_too_long_is_found() {
    let back = LogBuilder::a_holds().lost(30, "a").held(31, "a", 10);
    let found = back.verdict().violations;
    assert!(found.iter().any(|violation| violation.starts_with("I7")), "{found:?}");
    let beyond =
        LogBuilder::default().request(1, "a").grant(2, "a", 1).held(50, "a", 90).end(51, "a");
    assert_eq!(beyond.assert_clean().grants, 1, "a remaining time within the TTL is no violation");
    let longer =
        LogBuilder::default().request(1, "a").grant(2, "a", 1).held(50, "a", 101).end(51, "a");
    assert!(longer.only_violation().starts_with("I7"));
    let renewed =
        LogBuilder::default().request(1, "a").grant(2, "a", 1).held(50, "a", 90).lost(139, "a");
    assert!(renewed.only_violation().starts_with("I7"));
}

#[test]
fn i8_a_missing_response_is_found() {
    let (worker, op) = ("w".to_owned(), "held".to_owned());
    let violation = LogBuilder::default().at(1, EventKind::Hung { worker, op }).only_violation();
    assert!(violation.starts_with("I8"), "{violation}");
}

#[test]
fn only_violations_of_safety_are_broken_promises() {
    let is_broken = |log: LogBuilder| {
        let verdict = log.verdict();
        assert!(!verdict.violations.is_empty());
        verdict.broken_promise.is_some()
    };
    let overlap = |log: LogBuilder| log.grant(10, "a", 1).grant(40, "b", 2);
    let left = |log: LogBuilder| log.at(1, EventKind::Leftover { what: "a key".to_owned() });
    assert!(is_broken(overlap(LogBuilder::default())));
    assert!(is_broken(LogBuilder::default().at(1, EventKind::Broken { what: String::new() })));
    assert!(!is_broken(left(LogBuilder::default())));
    assert!(!is_broken(LogBuilder::default().request(1, "a").grant(2, "a", 1).lost(200, "a")));
    // The list of violations is full before the overlap is found.
    let crowded = (0..100).fold(LogBuilder::default(), |log, _| {
        log.at(1, EventKind::Hung { worker: String::new(), op: String::new() })
    });
    assert!(is_broken(overlap(crowded)));
}

#[test]
fn i9_a_lost_update_in_a_checked_transaction_is_found() {
    let log = |committed, seen, version| {
        LogBuilder::default()
            .at(1, EventKind::Checked { lock: "x".to_owned(), fence: 1, committed, seen, version })
    };
    assert_eq!(log(true, 4, 4).assert_clean().checked, 1);
    assert_eq!(log(false, 4, 5).assert_clean().checked_refused, 1);
    assert!(log(true, 4, 5).only_violation().starts_with("I9"));
}

#[test]
fn no_crash_of_a_postgres_excuses_two_holders() {
    for kind in [FaultKind::Crash, FaultKind::CrashInPlace, FaultKind::Promotion] {
        let log =
            LogBuilder::default().grant(10, "a", 1).fault(20, 30, kind, None).grant(40, "b", 2);
        assert_eq!(log.verdict().overlaps_inside, 1, "{kind:?}");
    }
}

#[test]
fn only_faults_with_an_effect_are_counted() {
    let (fault, kind) = (7, FaultKind::DropMessages);
    let log = LogBuilder::default().fault(1, 2, FaultKind::Pause, None);
    let log = log.at(3, EventKind::FaultStart { fault, kind, lock: None, driver: None });
    let verdict =
        log.at(4, EventKind::FaultEnd { fault, had_effect: false, extra: 0 }).assert_clean();
    assert_eq!(verdict.faults.into_iter().collect::<Vec<_>>(), [("pause", 1)]);
}

#[test]
fn i1_only_compatible_modes_may_overlap() {
    let two = |one, other| {
        let log = LogBuilder::default().sharing(one).grant(45, "a", 1);
        log.sharing(other).grant(50, "b", 2).end(60, "a").verdict().overlaps_inside
    };
    assert_eq!(two(HoldMode::Shared, HoldMode::Shared), 0);
    assert_eq!(two(HoldMode::Slot(0), HoldMode::Slot(1)), 0);
    assert_eq!(two(HoldMode::Slot(1), HoldMode::Slot(1)), 1);
    assert_eq!(two(HoldMode::Shared, HoldMode::Exclusive), 1);
}
