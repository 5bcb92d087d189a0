//! Waits that must go on through an outage.

use fencelock_sim::Feature;
use fencelock_sim::extras::{LONG_OUTAGE, LONG_OUTAGE_TIME};

use crate::directed::{assert_no_rule_is_broken, plans};

#[test]
fn the_callers_of_a_lingering_lock_each_wait_out_an_outage() {
    let outage = [(LONG_OUTAGE, LONG_OUTAGE_TIME.as_secs())];
    assert_no_rule_is_broken(plans("redis", &[Feature::Linger], &outage).take(12));
}
