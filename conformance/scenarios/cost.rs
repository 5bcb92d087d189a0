//! The documented number of script calls per critical section. The commands inside the scripts are
//! counted in `core/tests/engine/scripts/cost.rs`.

use fencelock_conformance::backend::Backend;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::Stage;
use fencelock_conformance::support::boot_nanos;

use crate::{elapsed_between, millis};

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo(
        "an_uncontended_section_costs_two_calls",
        an_uncontended_section_costs_two_calls,
    )
    .on(Backend::Redis),
    Scenario::pair("a_contended_section_costs_two_calls", a_contended_section_costs_two_calls)
        .on(Backend::Redis),
    Scenario::pair("many_contenders_cost_two_calls_each", many_contenders_cost_two_calls_each)
        .on(Backend::Redis),
    Scenario::pair("a_wait_costs_nothing", a_wait_costs_nothing).on(Backend::Redis),
    Scenario::solo("a_renewal_costs_one_call", a_renewal_costs_one_call).on(Backend::Redis),
];

/// A TTL so long that no renewal or heartbeat falls due during a scenario.
const LONG_TTL: u64 = 30_000;

/// Checks the exact number of script calls, and that they name their script by its hash. Only a
/// connection's first acquire and first release carry the source, and a warm-up can't make sure
/// that each of the `callers` has used a connection of its own.
#[track_caller]
fn assert_script_calls(stage: &Stage, expected: u64, callers: u64) {
    assert_eq!(stage.script_calls(), expected);
    let with_source = stage.command_count("eval");
    assert!(with_source <= 2 * callers, "{with_source} calls carried their script's source");
}

fn an_uncontended_section_costs_two_calls(stage: &Stage) {
    let party = stage.party(0);
    party.acquire("x").ttl(LONG_TTL).sections(5).finish();
    stage.redis::<()>(&["CONFIG", "RESETSTAT"]);
    party.acquire("x").ttl(LONG_TTL).sections(100).finish();
    assert_script_calls(stage, 200, 1);
}

fn a_contended_section_costs_two_calls(stage: &Stage) {
    let parties = [stage.party(0), stage.party(1)];
    let both = |n| {
        let running = parties.each_ref().map(|party| party.acquire("x").ttl(LONG_TTL).sections(n));
        running.into_iter().for_each(fencelock_conformance::party::SectionLoop::finish);
    };
    both(5);
    stage.redis::<()>(&["CONFIG", "RESETSTAT"]);
    both(100);
    assert!(stage.command_count("publish") > 0, "the clients never contended for the lock");
    assert_script_calls(stage, 400, 2);
}

/// With sixteen contenders in two processes, each handover still takes one message.
fn many_contenders_cost_two_calls_each(stage: &Stage) {
    let parties = [stage.party(0), stage.party(1)];
    let all = |n| {
        let crowd = parties.iter().flat_map(|party| std::iter::repeat_n(party, 8));
        let running: Vec<_> =
            crowd.map(|party| party.acquire("x").ttl(LONG_TTL).sections(n)).collect();
        running.into_iter().for_each(fencelock_conformance::party::SectionLoop::finish);
    };
    all(2);
    stage.redis::<()>(&["CONFIG", "RESETSTAT"]);
    all(20);
    assert_script_calls(stage, 640, 16);
    let messages = stage.command_count("publish");
    assert!((160..=320).contains(&messages), "{messages} messages for 320 sections");
}

fn a_wait_costs_nothing(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").ttl(LONG_TTL).lease();
    let waiting = waiter.acquire("x").ttl(LONG_TTL).start();
    stage.await_queue("x", 1);
    let before = stage.script_calls();
    let begun = boot_nanos();
    while elapsed_between(begun, boot_nanos()) < millis(700) {
        assert!(lease.is_held() && !waiting.is_finished());
    }
    assert_eq!(stage.script_calls(), before, "no waiter should poll");
    lease.release().unwrap();
    waiting.lease().release().unwrap();
}

fn a_renewal_costs_one_call(stage: &Stage) {
    const TTL: u64 = 3_000;
    let lease = stage.party(0).acquire("x").ttl(TTL).lease();
    // Loads the renewal script into the server.
    lease.renew().unwrap();
    stage.redis::<()>(&["CONFIG", "RESETSTAT"]);
    let begun = boot_nanos();
    while elapsed_between(begun, boot_nanos()) < 2 * millis(TTL) {
        assert!(lease.is_held());
    }
    let calls = stage.script_calls();
    assert!((4..=7).contains(&calls), "{calls} renewals in two TTLs");
}
