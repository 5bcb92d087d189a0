//! The documented number of script calls per critical section. The commands inside the scripts are
//! counted in `core/tests/engine/scripts/cost.rs`.

use std::ops::RangeInclusive;

use fencelock_conformance::backend::Backend;
use fencelock_conformance::party::{Party, SectionLoop};
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};

use crate::time::{RENEWED_TTL, assert_throughout};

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
    Scenario::solo("a_failed_try_costs_one_call", a_failed_try_costs_one_call).on(Backend::Redis),
    Scenario::solo("a_renewal_costs_one_call", a_renewal_costs_one_call).on(Backend::Redis),
];

/// Waits for a run of `work` that costs exactly `calls` script calls, and that `work` accepts.
/// Warming up, heartbeats and retries after a stall only add calls, so the cheapest run counts.
#[track_caller]
fn assert_costs(stage: &Stage, calls: u64, work: impl Fn() -> bool) {
    eventually(&format!("a run costs {calls} script calls"), || {
        stage.redis::<()>(&["CONFIG", "RESETSTAT"]);
        (work() && stage.script_calls() == calls).then_some(())
    });
}

/// Checks the cost of `each` sections by each caller, and the number of messages about grants.
#[track_caller]
fn assert_two_calls_per_section(
    stage: &Stage,
    callers: &[&Party],
    each: u64,
    messages: &RangeInclusive<u64>,
) {
    let run = |sections| {
        let running: Vec<_> =
            callers.iter().map(|party| party.acquire("x").sections(sections)).collect();
        running.into_iter().for_each(SectionLoop::finish);
    };
    run(2);
    let count = callers.len() as u64;
    assert_costs(stage, 2 * count * each, || {
        run(each);
        // Only a connection's first acquire and first release may carry the script's source.
        stage.command_count("eval") <= 2 * count
            && messages.contains(&stage.command_count("publish"))
    });
}

fn an_uncontended_section_costs_two_calls(stage: &Stage) {
    assert_two_calls_per_section(stage, &[&stage.party(0)], 40, &(0..=0));
}

fn a_contended_section_costs_two_calls(stage: &Stage) {
    assert_two_calls_per_section(stage, &[&stage.party(0), &stage.party(1)], 40, &(1..=80));
}

/// With sixteen contenders in two processes, each handover still takes one message.
fn many_contenders_cost_two_calls_each(stage: &Stage) {
    let parties = [stage.party(0), stage.party(1)];
    assert_two_calls_per_section(stage, &parties.each_ref().repeat(8), 10, &(80..=160));
}

fn a_wait_costs_nothing(stage: &Stage) {
    let (holder, waiter) = (stage.party(0), stage.party(1));
    let lease = holder.acquire("x").lease();
    let waiting = waiter.acquire("x").start();
    stage.await_queue("x", 1);
    assert_costs(stage, 0, || {
        assert_throughout(700, || lease.is_held() && !waiting.is_finished());
        true
    });
    lease.release().unwrap();
    waiting.lease().release().unwrap();
}

fn a_failed_try_costs_one_call(stage: &Stage) {
    let (holder, other) = (stage.party(0), stage.party(0));
    let lease = holder.acquire("x").lease();
    assert_costs(stage, 5, || (0..5).all(|_| other.acquire("x").attempt().is_none()));
    lease.release().unwrap();
}

fn a_renewal_costs_one_call(stage: &Stage) {
    let lease = stage.party(0).acquire("x").ttl(RENEWED_TTL).lease();
    // Loads the renewal script into the server.
    lease.renew().unwrap();
    assert_costs(stage, 1, || {
        lease.await_renewal();
        true
    });
}
