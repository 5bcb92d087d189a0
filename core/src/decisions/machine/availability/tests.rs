//! The log of an outage.

use crate::base::expiry::ExpirySupport;
use crate::base::options::LockOptions;
use crate::decisions::machine::ONCE;
use crate::decisions::machine::test_fixture::{CALL, SECOND, Stage, healthy, lock};

#[test]
fn a_periodic_job_logs_an_outage_and_its_end() {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Lease);
    let job = lock("job", LockOptions { every: Some(12 * SECOND), ..LockOptions::default() });
    stage.acquire(CALL, &job, ONCE, true);
    stage.run_failing(|_| true);
    assert!(stage.log()[0].contains("is unavailable"));
    stage.acquire(CALL, &job, ONCE, true);
    stage.run(healthy);
    assert!(stage.log()[0].contains("is available again"));
}
