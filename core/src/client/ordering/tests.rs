//! The rules for order beside flow control, without a client.

use super::{CountedIn, Order};
use crate::base::clock::Moment;
use crate::base::ids::CallId;
use crate::client::flow::Flow;
use crate::client::flow::tests::{SERVER, at, claim, enqueue, flow};
use crate::client::send::Sender;
use crate::decisions::priority::Priority;
use crate::protocol::{Request, RequestId};

fn attempt(lock: &str, queue: bool) -> Request {
    Request::Attempt { claim: claim(lock), queue }
}

fn enqueue_attempt(flow: &mut Flow, id: RequestId, lock: &str) {
    enqueue(flow, id, attempt(lock, false), Priority::Attempt, at(0));
}

fn enqueue_release(flow: &mut Flow, id: RequestId, lock: &str) {
    enqueue(flow, id, Request::Release { claim: claim(lock) }, Priority::Release, at(0));
}

/// Returns the order in which requests leave the backlog, if each is answered before the next leaves.
fn drain(order: &Order, flow: &mut Flow, now: Moment) -> Vec<RequestId> {
    let next = || order.next_from_backlog(flow, now).inspect(|id| _ = flow.remove(*id));
    std::iter::from_fn(next).collect()
}

fn order_for_drop_in() -> Order {
    let mut order = Order::default();
    order.note_drop_in();
    order
}

#[test]
fn a_caller_takes_no_lane_while_an_unawaited_release_is_off_the_lanes() {
    let caller = Sender::Caller(CallId(1));
    let mut order = Order::default();
    let mut counted_in = CountedIn::default();
    order.note_off_lanes(&mut counted_in, Sender::Unawaited);
    assert!(!order.may_use_lane(caller));
    assert!(order.may_use_lane(Sender::Unawaited));
    order.note_ended(2, counted_in, None);
    assert!(order.may_use_lane(caller));
}

#[test]
fn later_requests_follow_a_waiter_that_has_left_a_backlog() {
    for mut order in [Order::default(), order_for_drop_in()] {
        let mut flow = flow(16);
        enqueue(&mut flow, 2, attempt("a", true), Priority::Attempt, at(0));
        let mut counted_in = CountedIn::default();
        order.note_left_backlog(2, &mut counted_in, &flow.remove(2).unwrap());
        assert!(!order.may_skip_backlog(&attempt("a", true)));
        assert!(order.may_skip_backlog(&attempt("b", true)));
        assert_eq!(order.may_use_lane(Sender::Unawaited), !order.serves_drop_in());
        order.note_ended(2, counted_in, Some(&"a".into()));
        assert!(order.may_skip_backlog(&attempt("a", true)));
        assert!(order.may_use_lane(Sender::Unawaited));
    }
}

#[test]
fn attempts_stay_in_a_backlog_while_a_waiter_joins_on_a_lane() {
    let mut order = Order::default();
    let mut flow = flow(16);
    let mut counted_in = CountedIn::default();
    order.note_join_on_lane(&mut counted_in, SERVER);
    enqueue_attempt(&mut flow, 2, "a");
    enqueue_release(&mut flow, 3, "b");
    assert_eq!(drain(&order, &mut flow, at(0)), [3]);
    order.note_ended(1, counted_in, Some(&"a".into()));
    assert_eq!(drain(&order, &mut flow, at(0)), [2]);
}

#[test]
fn an_attempt_stays_behind_an_older_release_that_has_no_room() {
    let mut flow = flow(1);
    enqueue_release(&mut flow, 1, "a");
    let release = flow.remove(1).unwrap();
    flow.take_credit(release.description, None, at(0));
    enqueue_attempt(&mut flow, 2, "a");
    enqueue_release(&mut flow, 3, "b");
    enqueue_attempt(&mut flow, 4, "b");
    assert_eq!(drain(&Order::default(), &mut flow, at(0)), [2]);
}

#[test]
fn the_attempts_at_one_lock_keep_their_order_under_lifo() {
    let mut flow = flow(16);
    for (id, lock) in (1..).zip(["z", "a", "b", "c", "b"]) {
        enqueue_attempt(&mut flow, id, lock);
    }
    flow.give_up(1, at(100)).unwrap();
    assert_eq!(drain(&Order::default(), &mut flow, at(100)), [3, 5, 4, 2]);
}

#[test]
fn a_drop_ins_release_follows_earlier_attempts_at_its_lock() {
    for (order, expected) in [(Order::default(), [3, 1, 2]), (order_for_drop_in(), [2, 3, 1])] {
        let mut flow = flow(16);
        enqueue_attempt(&mut flow, 1, "a");
        enqueue_attempt(&mut flow, 2, "b");
        enqueue_release(&mut flow, 3, "b");
        assert_eq!(drain(&order, &mut flow, at(0)), expected);
    }
}

#[test]
fn a_drop_ins_release_passes_many_attempts_after_a_long_wait() {
    for (attempts, waited_ms, place) in [(17, 249, 17), (16, 250, 16), (17, 250, 0)] {
        let mut flow = flow(16);
        (1..=attempts).for_each(|id| enqueue_attempt(&mut flow, id, "a"));
        enqueue_release(&mut flow, 99, "a");
        assert_eq!(drain(&order_for_drop_in(), &mut flow, at(waited_ms))[place], 99);
    }
}
