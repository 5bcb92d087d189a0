//! Releases that must reach the server, although their lease has ended for the holder.

use fencelock_sim::{Feature, Plan};

use crate::directed::{assert_no_rule_is_broken, plans};

#[test]
fn a_finished_job_frees_its_lock_after_a_loss() {
    // The server carries out the renewals that it has received during the stall.
    assert_no_rule_is_broken(plans("kubernetes", &[Feature::Once], &[("stall", 5)]).take(25));
}

#[test]
fn an_acquire_frees_a_lease_that_has_expired_in_its_wait_for_replicas() {
    let has_replicas = |plan: &Plan| plan.to_string().contains("min_replicas");
    let plans = plans("sentinel", &[Feature::Slots], &[("cut-replica", 5)]);
    assert_no_rule_is_broken(plans.filter(has_replicas).take(12));
}

#[test]
fn a_cancel_that_a_rotation_fails_is_retried_in_time() {
    let features = [Feature::Credentials, Feature::Cancel, Feature::Close];
    let plans = plans("pooler", &features, &[("rotate-password", 1); 3]);
    assert_no_rule_is_broken(plans.skip(35).take(20));
}
