//! Sets that take too long on a distant or stalling server.

use std::time::Duration;

use crate::base::error::{ErrorKind, LossReason};
use crate::base::expiry::ExpirySupport;
use crate::base::options::LockOptions;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::machine::ONCE;
use crate::decisions::machine::test_fixture::sets::set_of;
use crate::decisions::machine::test_fixture::{
    CALL, SECOND, START, Stage, error_of, healthy, silence,
};

/// Returns a stage that has begun to acquire 100 locks, one by one.
fn acquiring(options: &LockOptions, limit: WaitLimit, is_try: bool) -> Stage {
    let mut stage = Stage::new(5 * SECOND, ExpirySupport::Stored);
    stage.round_trip = Duration::from_millis(70);
    stage.acquire(CALL, &set_of(&vec![options.clone(); 100]), limit, is_try);
    stage
}

#[test]
fn a_set_that_takes_longer_than_its_leases_last_fails_with_that_cause() {
    let plain = LockOptions::default;
    for (options, reason) in [
        (LockOptions { max_hold: Some(SECOND), ..plain() }, LossReason::MaxHold),
        (LockOptions { ttl: SECOND, renew: false, ..plain() }, LossReason::Expired),
    ] {
        let mut stage = acquiring(&options, WaitLimit::Forever, false);
        let error = error_of(stage.run(healthy));
        assert_eq!((error.loss(), error.lock()), (Some(reason), Some("0000")), "{error}");
        assert!(error.to_string().contains("longer max_hold or TTL"), "{error}");
    }
}

#[test]
fn a_set_that_takes_longer_than_its_timeout_does_not_blame_the_server() {
    for (limit, is_try, kind, count) in [
        (WaitLimit::For(2 * SECOND), false, ErrorKind::AcquireTimeout, 28),
        (ONCE, false, ErrorKind::AcquireTimeout, 71),
        (ONCE, true, ErrorKind::Unavailable, 71),
    ] {
        let mut stage = acquiring(&LockOptions::default(), limit, is_try);
        let error = error_of(stage.run(healthy));
        assert_eq!(error.kind(), kind, "{error}");
        let text = error.to_string();
        assert!(text.contains(&format!("{count} of the set's 100 locks")), "{error}");
        assert!(!text.contains("check that the server runs"), "{error}");
    }
}

#[test]
fn the_timeout_of_a_set_that_had_to_begin_again_names_that_cause() {
    let options = LockOptions { max_hold: Some(SECOND), ..LockOptions::default() };
    // The first round takes 7 s, so the time is up before, at and after the second round's first grant.
    for ms in [6_990, 7_030, 9_000] {
        let mut stage = acquiring(&options, WaitLimit::For(Duration::from_millis(ms)), false);
        let error = error_of(stage.run(healthy));
        assert_eq!(error.kind(), ErrorKind::AcquireTimeout, "{error}");
        assert_eq!(error.to_string().contains("longer max_hold"), ms > 7_000, "{error}");
    }
}

#[test]
fn an_outage_during_a_set_is_reported_as_one() {
    let mut stage = acquiring(&LockOptions::default(), WaitLimit::For(2 * SECOND), false);
    let event =
        stage.run(|sent| if sent.at < START + SECOND / 2 { healthy(sent) } else { Err(silence()) });
    assert_eq!(error_of(event).kind(), ErrorKind::Unavailable);
}
