//! The order of the work that is due.

use crate::decisions::machine::test_fixture::waiters::TICK;
use crate::decisions::machine::test_fixture::{HOUR, Stage};
use crate::protocol::{Request, Scope, Signal};

#[test]
fn a_due_renewal_is_sent_before_a_due_poll() {
    let mut stage = Stage::with_queue(1);
    stage.hold("b");
    stage.now = stage.now + HOUR / 2;
    stage.signal(Signal::Poll(Scope::All));
    stage.advance(TICK);
    let sent: Vec<_> = stage.in_flight.iter().map(|sent| &sent.request).collect();
    assert!(matches!(sent[..], [Request::Extend { .. }, Request::Poll { .. }]), "{sent:?}");
}
