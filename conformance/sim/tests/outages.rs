//! Outages of Redis after which every call must end, every free lock can be taken, and what the clients
//! wrote goes away.

use fencelock_sim::Feature::{
    Abandon, BriefClients, Credentials, Election, Eviction, FixedExpiry, Lanes, LongHolds,
    NoChannels, NoInfo, Once, Periodic, Readers, RecoveryPause, RefusedClient, Sets, SilentHost,
    Slots,
};
use fencelock_sim::{Fault, Feature, Plan, Rule, ms};

use crate::directed::{assert_no_rule_is_broken, plans};
use crate::planted::{Bug, assert_finds};

const BACKENDS: [&str; 4] = ["redis", "sentinel", "cluster", "proxy"];

/// Returns `count` plans in which the `inner` fault begins just after the `outer` one, and has the same victim.
fn nested(
    backend: &str,
    features: &[Feature],
    outer: (&'static str, u64),
    inner: &'static str,
    count: usize,
) -> impl Iterator<Item = Plan> {
    let round = [("snapshot", 2), outer, (inner, 0)];
    let mut plans: Vec<_> = plans(backend, features, &round).take(count).collect();
    for plan in &mut plans {
        for [snapshot, outer, inner] in plan.faults.as_chunks_mut().0 {
            snapshot.seed = outer.seed;
            inner.seed = outer.seed;
            inner.at = outer.at + ms(10);
        }
    }
    plans.into_iter()
}

#[test]
fn calls_end_in_time_while_writes_are_refused() {
    for backend in BACKENDS {
        let plans = plans(backend, &[Once, Periodic, FixedExpiry], &[("refuse-writes", 45)]);
        assert_no_rule_is_broken(plans.take(1));
    }
}

#[test]
fn calls_end_in_time_if_a_restarted_server_refuses_writes() {
    for restart in ["restart", "restart-empty", "restart-stale"] {
        for backend in &BACKENDS[..3] {
            let plans = nested(backend, &[Once, Periodic], ("refuse-writes", 20), restart, 1);
            assert_no_rule_is_broken(plans);
        }
    }
}

#[test]
fn the_pause_begins_when_a_restarted_server_accepts_writes() {
    for features in [&[Election, Once][..], &[Election, NoInfo], &[Election, RecoveryPause]] {
        let plans = nested("redis", features, ("refuse-writes", 3), "restart-stale", 3);
        assert_no_rule_is_broken(plans);
    }
}

#[test]
fn passing_errors_of_a_server_that_refuses_writes_do_not_skip_its_pause() {
    let with_errors = |mut plan: Plan| {
        let restarts = plan.faults.iter().filter(|fault| fault.name == "restart-empty");
        let errors: Vec<_> = restarts
            .map(|fault| Fault {
                name: "late-errors",
                at: fault.at + ms(200),
                length: ms(2_000),
                ..*fault
            })
            .collect();
        plan.faults.extend(errors);
        plan.faults.sort_by_key(|fault| fault.at);
        plan
    };
    let plans = nested("redis", &[Election, Once], ("refuse-writes", 4), "restart-empty", 4);
    assert_no_rule_is_broken(plans.map(with_errors));
}

#[test]
fn an_eviction_costs_no_lease_while_writes_are_refused() {
    assert_no_rule_is_broken(nested(
        "redis",
        &[Eviction, LongHolds],
        ("refuse-writes", 2),
        "evict",
        4,
    ));
}

#[test]
fn a_server_that_leases_have_filled_works_after_their_end() {
    for backend in BACKENDS {
        for features in [&[Eviction, LongHolds][..], &[]] {
            assert_no_rule_is_broken(plans(backend, features, &[("fill-with-leases", 6)]).take(1));
        }
    }
}

#[test]
fn finds_a_full_server_whose_next_sweep_ignores_the_end_of_its_leases() {
    let bug = Bug::Script("sweep", "math.max(0, next_end + 1 - now)", "WEEK");
    assert_finds(bug, Rule::Progress, plans("redis", &[Eviction], &[("fill-with-leases", 6)]));
}

#[test]
fn ended_leases_go_away_in_slots_that_no_later_lock_uses() {
    for backend in ["cluster", "proxy"] {
        let plans = plans(backend, &[Eviction, Once, Abandon], &[("kill-client", 1)]);
        assert_no_rule_is_broken(plans.take(2));
    }
}

#[test]
fn a_user_without_channels_gets_locks() {
    for backend in &BACKENDS[..3] {
        let plans = plans(backend, &[NoChannels, Readers, Slots, Sets], &[("restart-empty", 1)]);
        assert_no_rule_is_broken(plans.take(2));
    }
}

#[test]
fn calls_end_in_time_beside_a_client_that_is_frozen_through_a_restart() {
    for restart in ["restart", "restart-empty", "restart-stale"] {
        for features in [&[Once, Sets][..], &[Once, NoInfo]] {
            assert_no_rule_is_broken(nested("redis", features, ("pause-client", 3), restart, 2));
        }
    }
}

#[test]
fn a_pause_ends_although_no_client_waits_for_its_end() {
    for backend in BACKENDS {
        for features in [&[BriefClients][..], &[BriefClients, NoInfo]] {
            let plans = plans(backend, features, &[]).map(|plan| Plan { clients: 1, ..plan });
            assert_no_rule_is_broken(plans.take(3));
        }
    }
}

#[test]
fn a_host_that_vanishes_gives_no_second_holder() {
    for backend in &BACKENDS[..3] {
        for seconds in [0, 1, 4] {
            let round = [("vanish", seconds)];
            assert_no_rule_is_broken(plans(backend, &[Election, Lanes], &round).take(2));
        }
    }
}

#[test]
fn an_idle_holder_notices_a_new_host_within_its_pause() {
    for backend in &BACKENDS[..3] {
        let plans = plans(backend, &[SilentHost], &[]).map(|plan| Plan { clients: 2, ..plan });
        assert_no_rule_is_broken(plans.take(6));
    }
}

#[test]
fn a_holder_without_channels_that_waits_for_replicas_notices_a_new_host() {
    let plans =
        plans("cluster", &[SilentHost, NoChannels], &[]).map(|plan| Plan { clients: 2, ..plan });
    assert_no_rule_is_broken(plans.filter(|plan| plan.to_string().contains("min_")).take(8));
}

#[test]
fn a_client_with_an_old_slot_map_awaits_no_pause_of_a_replica() {
    // The clients' last locks are their first on some nodes.
    let plans = plans("cluster", &[RecoveryPause], &[]).map(|plan| {
        let fault =
            Fault { name: "fail-over-crashed", at: ms(58_000), length: ms(1_000), seed: plan.seed };
        Plan { faults: vec![fault], ..plan }
    });
    assert_no_rule_is_broken(plans.take(8));
}

#[test]
fn an_idle_client_that_is_refused_backs_off() {
    for backend in BACKENDS {
        // With a `credentials` function, a refused login is retried.
        let plans = plans(backend, &[RefusedClient, Credentials], &[]);
        assert_no_rule_is_broken(plans.map(|plan| Plan { clients: 2, ..plan }).take(6));
    }
}
