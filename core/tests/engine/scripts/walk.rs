//! The walk through the queue: which waiter gets a released lock, and which waiters are skipped.

use super::stage::{
    AcquireReply, Listener, Request, Stage, State, WINDOW, non_waiting, polling, request,
};

/// A lock that "a" holds.
fn held() -> Stage {
    let stage = Stage::new();
    stage.acquire(&non_waiting("a")).fence();
    stage
}

#[test]
fn the_lock_is_handed_on_in_order_by_one_message() {
    let stage = held();
    let names = ["d", "b", "c"];
    let label = b"host 7".to_vec();
    let mut listeners =
        names.map(|name| stage.queued(&Request { label: label.clone(), ..request(name) }));
    let mut holder = request("a");
    let _: () = stage.send("CONFIG RESETSTAT");
    for (i, name) in names.into_iter().enumerate() {
        let (last, _) = stage.last_grant();
        assert_eq!(stage.release(&holder), 2);
        holder = request(name);
        let (fence, record) = stage.last_grant();
        assert!(fence > last);
        assert_eq!(record, format!("{fence} 10000 {} host 7", holder.token));
        assert_eq!(stage.holder(), Some(holder.token.clone()));
        assert!((9000..=10_000).contains(&stage.send("PTTL L")));
        let message = format!("G {} {fence} 10000 lock", holder.token);
        assert_eq!(String::from_utf8(listeners[i].next()).unwrap(), message);
        assert_eq!(stage.queue().len(), 2 - i);
        assert_eq!(stage.client(name), None);
    }
    assert_eq!(stage.calls("publish"), 3);
    listeners.iter_mut().for_each(Listener::assert_no_message);
    assert_eq!(stage.release(&holder), 1);
    assert_eq!(stage.send::<i64>("EXISTS L Q W"), 0);
}

#[test]
fn a_forced_release_passes_the_lock_on_and_notifies_the_holder() {
    let stage = held();
    let force = || -> i64 {
        redis::from_redis_value(stage.call(&stage.force_release_command()).unwrap()).unwrap()
    };
    let mut forced = Listener::on(&stage, "SUBSCRIBE", "fl:c:forced");
    let mut b = stage.queued(&request("b"));
    assert_eq!(force(), 2);
    assert_eq!(forced.next(), format!("E {}", request("a").token).into_bytes());
    assert!(b.next().starts_with(b"G "));
    assert_eq!(stage.holder(), Some(request("b").token));
    assert_eq!(force(), 1);
    assert_eq!(forced.next(), format!("E {}", request("b").token).into_bytes());
    assert_eq!(force(), 0);
    let _: () = stage.send("SET L foreign");
    assert_eq!(force(), 1);
    // Another library's token is not published.
    forced.assert_no_message();
    let _: () = stage.send("SET L {\"user\":18}");
    let refused = stage.call(&stage.force_release_command()).unwrap_err().to_string();
    assert!(refused.contains("WRONGTYPE"), "data is left alone: {refused}");
    let _: () = stage.send("DEL L");
    assert_eq!(stage.send::<i64>("EXISTS L Q W"), 0);
}

#[test]
fn nobody_barges_past_a_living_waiter() {
    for newcomer in [non_waiting("c"), polling("c")] {
        let stage = held();
        let mut b = stage.queued(&request("b"));
        let _: () = stage.send("DEL L");
        let taken = stage.acquire(&newcomer);
        let remaining = match taken {
            AcquireReply::Busy { remaining, foreign: 0 }
            | AcquireReply::Queued { rank: 0, remaining, foreign: 0, .. } => remaining,
            other => panic!("{other:?}"),
        };
        assert!((9000..=10_000).contains(&remaining));
        assert_eq!(stage.holder(), Some(request("b").token));
        assert!(b.next().starts_with(b"G "));
    }
}

#[test]
fn dead_waiters_do_not_block_an_acquire() {
    let stage = held();
    stage.acquire(&request("deaf"));
    let _: () = stage.send("DEL L");
    assert!(matches!(stage.acquire(&non_waiting("c")), AcquireReply::Held { .. }));
    assert_eq!(stage.send::<i64>("EXISTS Q W"), 0);
}

/// Whether a release skips the subscribed waiter "b" after `kill` has changed its entries.
fn is_skipped(kill: impl FnOnce(&Stage)) -> bool {
    let stage = held();
    let mut b = stage.queued(&request("b"));
    let mut c = stage.queued(&request("c"));
    kill(&stage);
    assert_eq!(stage.release(&request("a")), 2);
    if stage.holder() == Some(request("b").token) {
        assert!(b.next().starts_with(b"G "));
        return false;
    }
    assert_eq!(stage.holder(), Some(request("c").token));
    assert!(c.next().starts_with(b"G "));
    b.assert_no_message();
    assert_eq!(stage.send::<i64>("EXISTS Q W"), 0);
    true
}

#[test]
fn a_waiter_whose_clients_deadline_has_passed_is_dead() {
    assert!(!is_skipped(|_| {}));
    assert!(!is_skipped(|stage| stage.set_client("b", stage.now_ms() + 500, 1)));
    assert!(is_skipped(|stage| stage.set_client("b", stage.now_ms() - 1, 1)));
    assert!(is_skipped(|stage| stage.send("HDEL W @b")));
    assert!(is_skipped(|stage| stage.send("HSET W @b garbage")));
}

#[test]
fn a_waiter_without_meta_is_dead() {
    let token = request("b").token;
    assert!(is_skipped(|stage| stage.send(&format!("HDEL W {token} @b"))));
    assert!(is_skipped(|stage| {
        let _: i64 = stage.send("HDEL W @b");
        let _: i64 = stage.send(&format!("HSET W {token} garbage"));
    }));
}

#[test]
fn a_waiter_without_a_subscriber_is_dead() {
    let stage = held();
    stage.acquire(&request("b"));
    assert_eq!(stage.release(&request("a")), 1);
    assert_eq!(stage.send::<i64>("EXISTS L Q W"), 0);
    assert_eq!(stage.poll(&request("b")).states, [State::Gone]);
}

#[test]
fn a_pattern_subscriber_does_not_keep_dead_waiters_alive() {
    let stage = held();
    let _everything = Listener::on(&stage, "PSUBSCRIBE", "*");
    stage.acquire(&request("b"));
    let mut c = stage.queued(&request("c"));
    assert_eq!(stage.release(&request("a")), 2);
    assert_eq!(stage.holder(), Some(request("c").token));
    assert!(c.next().starts_with(b"G "));
}

#[test]
fn a_walk_checks_each_clients_subscription_once() {
    let stage = held();
    stage.fill_queue("deaf", 'P', 150);
    let _: () = stage.send("CONFIG RESETSTAT");
    assert_eq!(stage.release(&request("a")), 1);
    // Once by the release's quick look at the head, once by the walk past all of them.
    assert_eq!(stage.calls("pubsub") + stage.calls("pubsub|numsub"), 2);
    assert_eq!(stage.send::<i64>("EXISTS Q W"), 0);
}

#[test]
fn the_walk_skips_a_thousand_dead_waiters() {
    let stage = held();
    stage.fill_queue("deaf", 'P', 1000);
    let listener = stage.listen("b");
    // Add the waiter directly, as an acquire would already drop some of the dead waiters.
    let _: i64 = stage.send(&format!("ZADD Q 5000 {}", request("b").token));
    let mut meta = redis::cmd("HSET");
    meta.arg(&stage.keys()[3]).arg(request("b").token).arg("b 10000 P ");
    stage.call(&meta).unwrap();
    stage.set_client("b", stage.now_ms() + WINDOW, 1);
    assert_eq!(stage.release(&request("a")), 2);
    assert_eq!(stage.holder(), Some(request("b").token));
    assert_eq!(stage.send::<i64>("EXISTS Q W"), 0);
    drop(listener);
}

#[test]
fn nobody_barges_where_the_walk_ends_early() {
    let stage = held();
    stage.fill_queue("deaf", 'P', 2500);
    assert_eq!(stage.release(&request("a")), 1);
    assert_eq!((stage.holder(), stage.queue().len()), (None, 1500));
    assert_eq!(stage.client("deaf").unwrap().1, 1500);
    let busy = AcquireReply::Busy { remaining: -2, foreign: 0 };
    assert_eq!(stage.acquire(&non_waiting("c")), busy);
    assert_eq!((stage.holder(), stage.queue().len()), (None, 500));
    assert!(matches!(stage.acquire(&non_waiting("c")), AcquireReply::Held { .. }));
}

#[test]
fn a_free_lock_is_reserved_for_a_polling_head() {
    let stage = held();
    stage.acquire(&polling("b"));
    let mut c = stage.queued(&request("c"));
    assert_eq!(stage.release(&request("a")), 1);
    assert_eq!(stage.holder(), None);
    let free = stage.acquire(&polling("d"));
    assert!(
        matches!(free, AcquireReply::Queued { rank: 2, remaining: -2, foreign: 0, .. }),
        "{free:?}"
    );
    assert_eq!(stage.acquire(&non_waiting("e")), AcquireReply::Busy { remaining: -2, foreign: 0 });
    let polled = stage.poll(&request("c"));
    assert_eq!((polled.remaining, &polled.states[..]), (-2, &[State::Queued(1)][..]));
    assert!(matches!(stage.poll(&polling("b")).states[..], [State::Held(_)]));
    assert_eq!(stage.release(&request("b")), 2);
    assert!(c.next().starts_with(format!("G {} ", request("c").token).as_bytes()));
}

#[test]
fn a_polling_head_is_skipped_after_its_deadline() {
    let stage = held();
    // A mode that only a later version knows is treated as polling.
    stage.acquire(&Request { mode: 'X', ..request("b") });
    let mut c = stage.queued(&request("c"));
    assert_eq!(stage.release(&request("a")), 1);
    c.assert_no_message();
    stage.set_client("b", stage.now_ms() - 1, 1);
    stage.poll(&request("c"));
    assert_eq!(stage.holder(), Some(request("c").token));
}

#[test]
fn deadlines_from_before_a_step_back_of_the_clock_are_cut() {
    let stage = held();
    stage.acquire(&polling("b"));
    stage.set_client("b", stage.now_ms() + 59_000, 1);
    let (deadline, _) = stage.client("b").unwrap();
    assert_eq!(stage.release(&request("a")), 1);
    assert_eq!(stage.client("b").unwrap().0, deadline);
    stage.set_client("b", stage.now_ms() + 3_600_000, 1);
    assert_eq!(stage.acquire(&non_waiting("c")), AcquireReply::Busy { remaining: -2, foreign: 0 });
    let (deadline, count) = stage.client("b").unwrap();
    let now = stage.now_ms();
    assert!((now + 29_000..=now + 30_000).contains(&deadline));
    assert_eq!(count, 1);
}

#[test]
fn a_hand_off_cuts_deadlines_from_before_a_step_back_of_the_clock() {
    let stage = held();
    let _b = stage.queued(&request("b"));
    stage.set_client("b", stage.now_ms() + 3_600_000, 2);
    assert_eq!(stage.release(&request("a")), 2);
    let (deadline, count) = stage.client("b").unwrap();
    assert!(deadline <= stage.now_ms() + 30_000);
    assert_eq!(count, 1);
}

#[test]
fn a_waiter_in_a_cluster_is_notified_on_a_shard_channel() {
    let stage = Stage::new();
    if stage.server.is_redis_6() {
        return;
    }
    stage.acquire(&non_waiting("a"));
    // Cover both code paths: the fast one for a live head, and the walk past a dead one.
    for (holder, before) in [("a", None), ("b", Some("deaf"))] {
        if let Some(dead) = before {
            stage.acquire(&Request { mode: 'S', ..request(dead) });
        }
        let next = if holder == "a" { "b" } else { "c" };
        let mut listener = Listener::on(&stage, "SSUBSCRIBE", &format!("fl:c:{next}"));
        stage.acquire(&Request { mode: 'S', ..request(next) });
        assert_eq!(stage.release(&request(holder)), 2);
        let (fence, _) = stage.last_grant();
        let message = format!("G {} {fence} 10000 lock", request(next).token);
        assert_eq!(String::from_utf8(listener.next()).unwrap(), message);
    }
}
