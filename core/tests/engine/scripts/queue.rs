//! The queue: joining, polling, leaving, and the entries that track each client.

use super::stage::{
    AcquireReply, PollReply, Request, Stage, State, WINDOW, non_waiting, polling, request,
};

/// A lock that "a" holds.
fn held() -> Stage {
    let stage = Stage::new();
    stage.acquire(&non_waiting("a")).fence();
    stage
}

#[test]
fn waiters_are_queued_in_order_of_arrival() {
    let stage = held();
    for (place, name) in (0..).zip(["d", "b", "c"]) {
        let before = stage.now_ms();
        let (rank, ticket) = stage.acquire(&polling(name)).place();
        assert_eq!(rank, place);
        assert!((before..=stage.now_ms()).contains(&(ticket / 1000)), "a ticket is the time");
    }
    assert_eq!(stage.queue(), ["d", "b", "c"].map(|name| request(name).token));
    let polled = stage.poll(&polling("c"));
    assert_eq!((polled.foreign, &polled.states[..]), (0, &[State::Queued(2)][..]));
    assert!((1..=10_000).contains(&polled.remaining));
}

#[test]
fn a_repeated_acquire_keeps_its_place_and_is_counted_once() {
    let stage = held();
    let place = stage.acquire(&polling("b")).place();
    stage.acquire(&polling("c"));
    assert_eq!(stage.acquire(&polling("b")).place(), place);
    assert_eq!(stage.queue().len(), 2);
    assert_eq!(stage.client("b").unwrap().1, 1);
}

#[test]
fn a_ticket_brings_back_the_old_place() {
    let stage = held();
    for name in ["b", "c", "d"] {
        stage.acquire(&polling(name));
    }
    let (_, ticket) = stage.acquire(&polling("c")).place();
    assert_eq!(stage.cancel(&request("c")), 1);
    let again = Request { ticket, ..polling("c2") };
    assert_eq!(stage.acquire(&again).place(), (1, ticket));
    // Tickets also restore the order after the queue is lost, and a new waiter goes last.
    let _: () = stage.send("DEL Q W");
    assert_eq!(stage.acquire(&Request { ticket: 3, ..polling("d2") }).place(), (0, 3));
    assert_eq!(stage.acquire(&Request { ticket: 2, ..polling("c3") }).place(), (0, 2));
    assert_eq!(stage.acquire(&polling("e")).place().0, 2);
    // A new waiter also goes last after the clock was set back.
    let ahead = (stage.now_ms() + 3_600_000) * 1000 + 7;
    assert_eq!(stage.acquire(&Request { ticket: ahead, ..polling("f") }).place(), (3, ahead));
    assert_eq!(stage.acquire(&polling("g")).place(), (4, ahead + 1));
}

#[test]
fn joining_and_polling_keep_the_queue_for_two_minutes() {
    let stage = held();
    stage.acquire(&polling("b"));
    for poll in [false, true] {
        for key in ["Q", "W"] {
            let life: i64 = stage.send(&format!("PTTL {key}"));
            assert!((119_000..=120_000).contains(&life), "{key} {poll} {life}");
            let _: () = stage.send(&format!("PEXPIRE {key} 5000"));
        }
        stage.poll(&polling("b"));
    }
}

#[test]
fn an_empty_queue_leaves_nothing() {
    let stage = held();
    stage.acquire(&Request { client: "x".into(), ..polling("b") });
    stage.acquire(&Request { client: "x".into(), ..polling("c") });
    assert_eq!(stage.client("x").unwrap().1, 2);
    assert_eq!(stage.cancel(&request("b")), 1);
    assert_eq!(stage.client("x").unwrap().1, 1);
    // The last one leaves by a grant.
    let _: () = stage.send("DEL L");
    assert!(matches!(
        stage.poll(&Request { client: "x".into(), ..polling("c") }).states[..],
        [State::Held(_)]
    ));
    assert_eq!(stage.send::<i64>("EXISTS Q W"), 0);
}

#[test]
fn entries_left_by_an_evicted_queue_are_not_counted() {
    let stage = held();
    stage.acquire(&polling("b"));
    let _: () = stage.send("DEL Q");
    stage.acquire(&Request { client: "b".into(), ..polling("c") });
    assert_eq!(stage.client("b").unwrap().1, 1);
    assert_eq!(stage.send::<i64>("HLEN W"), 2);
}

#[test]
fn a_shorter_window_never_shortens_a_clients_deadline() {
    let stage = held();
    let client = |name: &str, window| Request { window, client: "x".into(), ..polling(name) };
    stage.acquire(&client("b", 20_000));
    let (deadline, _) = stage.client("x").unwrap();
    assert!((stage.now_ms() + 19_000..=stage.now_ms() + 20_000).contains(&deadline));
    stage.acquire(&client("c", 50));
    assert_eq!(stage.client("x"), Some((deadline, 2)));
    stage.poll(&client("c", 50));
    assert_eq!(stage.client("x"), Some((deadline, 2)));
    // A longer window extends the deadline.
    stage.poll(&client("c", 25_000));
    assert!(stage.client("x").unwrap().0 > deadline);
}

#[test]
fn one_poll_covers_all_waiters_of_a_client() {
    let stage = held();
    let of_x = |name: &str| Request { client: "x".into(), ..polling(name) };
    let requests: Vec<Request> = (0..200).map(|i| of_x(&format!("w{i}"))).collect();
    for request in &requests {
        stage.acquire(request);
    }
    stage.set_client("x", stage.now_ms() + 5, 200);
    let poll = stage.poll_command("x", WINDOW, &requests.iter().collect::<Vec<_>>());
    let polled = super::stage::parse_poll_reply(stage.call(&poll).unwrap());
    assert_eq!(polled.states, (0..200).map(State::Queued).collect::<Vec<_>>());
    assert!(stage.client("x").unwrap().0 > stage.now_ms() + 9000);
}

#[test]
fn a_poll_reports_a_missing_waiter_as_gone_and_cleans_up() {
    let stage = held();
    stage.acquire(&polling("z"));
    let gone = |name: &str| {
        assert_eq!(stage.poll(&polling(name)).states, [State::Gone]);
        assert_eq!(stage.queue(), [request("z").token]);
        assert_eq!(stage.send::<i64>("HLEN W"), 2);
    };
    gone("never");
    stage.acquire(&polling("b"));
    let _: i64 = stage.send(&format!("ZREM Q {}", request("b").token));
    gone("b");
    stage.acquire(&polling("c"));
    let _: i64 = stage.send(&format!("HDEL W {} @c", request("c").token));
    gone("c");
    // A poll never adds a waiter to the queue.
    let _: () = stage.send("DEL Q W");
    assert_eq!(stage.poll(&polling("z")).states, [State::Gone]);
    assert_eq!(stage.send::<i64>("EXISTS Q W"), 0);
}

#[test]
fn a_poll_finds_the_free_lock_and_takes_it_unpublished() {
    let stage = held();
    let mut b = stage.queued(&request("b"));
    let _: () = stage.send("DEL L");
    let polled = stage.poll(&request("b"));
    let fence = stage.last_grant().0;
    let want =
        PollReply { remaining: polled.remaining, foreign: 0, states: vec![State::Held(fence)] };
    assert_eq!(polled, want);
    assert!((9000..=10_000).contains(&polled.remaining));
    assert_eq!(stage.holder(), Some(request("b").token));
    b.assert_no_message();
}

#[test]
fn a_repeated_acquire_finds_the_free_lock_and_takes_it_unpublished() {
    let stage = held();
    let mut b = stage.queued(&request("b"));
    let _c = stage.queued(&request("c"));
    let _: () = stage.send("DEL L");
    // The request proves that the client is alive, although its deadline has passed.
    stage.set_client("b", 1, 1);
    stage.acquire(&request("b")).fence();
    assert_eq!(stage.queue(), [request("c").token]);
    b.assert_no_message();
}

#[test]
fn a_poll_that_finds_the_free_lock_hands_it_to_the_head() {
    let stage = held();
    let mut b = stage.queued(&request("b"));
    let mut c = stage.queued(&request("c"));
    let _: () = stage.send("DEL L");
    let polled = stage.poll(&request("c"));
    assert_eq!(polled.states, [State::Queued(0)]);
    assert!((9000..=10_000).contains(&polled.remaining));
    assert_eq!(stage.holder(), Some(request("b").token));
    assert!(b.next().starts_with(format!("G {} ", request("b").token).as_bytes()));
    c.assert_no_message();
}

#[test]
fn joining_and_polling_drop_eight_dead_waiters_at_the_head() {
    let stage = held();
    stage.fill_queue("dead", '-', 20);
    stage.set_client("dead", 1, 20);
    assert_eq!(stage.acquire(&polling("b")).place().0, 12);
    assert_eq!(stage.client("dead"), Some((1, 12)));
    assert_eq!(stage.poll(&polling("b")).states, [State::Queued(4)]);
    assert_eq!(stage.poll(&polling("b")).states, [State::Queued(0)]);
    assert_eq!(stage.client("dead"), None);
    // Live waiters stay in the queue.
    assert_eq!(stage.poll(&polling("b")).states, [State::Queued(0)]);
}

#[test]
fn cancel_undoes_an_acquire_in_each_state() {
    let stage = Stage::new();
    assert_eq!(stage.cancel(&request("a")), 0);
    stage.acquire(&request("a"));
    assert_eq!(stage.cancel(&request("b")), 0);
    assert_eq!(stage.holder(), Some(request("a").token));
    let mut b = stage.queued(&request("b"));
    stage.acquire(&polling("c"));
    assert_eq!(stage.cancel(&request("c")), 1);
    assert_eq!(stage.client("c"), None);
    assert_eq!(stage.cancel(&request("c")), 0);
    // Cancelling a granted acquire passes the lock on, and notifies the next waiter.
    assert_eq!(stage.cancel(&request("a")), 2);
    assert_eq!(stage.holder(), Some(request("b").token));
    assert!(b.next().starts_with(b"G "));
    assert_eq!(stage.cancel(&request("b")), 2);
    assert_eq!(stage.send::<i64>("EXISTS L Q W"), 0);
}

#[test]
fn cancelling_the_first_waiter_passes_a_free_lock_on() {
    let stage = held();
    stage.acquire(&polling("b"));
    let mut c = stage.queued(&request("c"));
    // The lock is free, but reserved for the first waiter, which polls.
    assert_eq!(stage.release(&request("a")), 1);
    c.assert_no_message();
    assert_eq!(stage.cancel(&request("b")), 1);
    assert_eq!(stage.holder(), Some(request("c").token));
    assert!(c.next().starts_with(b"G "));
}

#[test]
fn a_full_queue_takes_no_more() {
    let stage = held();
    stage.fill_queue("x", '-', 9999);
    assert_eq!(stage.acquire(&polling("b")).place().0, 9999);
    let _: () = stage.send("CONFIG RESETSTAT");
    assert_eq!(stage.acquire(&polling("c")), AcquireReply::Full);
    assert_eq!(stage.queue().len(), 10_000);
    assert_eq!(stage.client("c"), None);
    // A waiter that is already queued keeps its place.
    let (rank, ticket) = stage.acquire(&polling("b")).place();
    assert_eq!(rank, 9999);
    // So does one that returns with a new token, while its old one is still in the queue.
    assert_eq!(stage.acquire(&Request { ticket, ..polling("d") }).place().1, ticket);
    // An acquire that doesn't wait gets "busy", and not "full".
    assert!(matches!(stage.acquire(&non_waiting("c")), AcquireReply::Busy { .. }));
}
