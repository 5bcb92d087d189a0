//! Releases that must reach the server, although their lease has ended for the holder.

use fencelock_sim::Feature;

use crate::directed::{assert_no_rule_is_broken, plans};

#[test]
fn a_finished_job_frees_its_lock_after_a_loss() {
    // The server carries out the renewals that it has received during the stall.
    assert_no_rule_is_broken(plans("kubernetes", &[Feature::Once], &[("stall", 5)]).take(12));
}
