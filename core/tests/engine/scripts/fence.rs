//! The fence: greater at every grant, whatever is lost or found in its key.

use super::stage::{DAY, Stage, TTL, non_waiting, polling, request};

const LIMIT: i64 = 1 << 53;

#[test]
fn fences_grow_even_when_every_key_is_lost() {
    let stage = Stage::new();
    let mut last = 0;
    for lost in ["L", "L F", "L F Q W", "F"] {
        let fence = stage.acquire(&non_waiting("a")).fence();
        assert!(fence > last, "after losing {lost}");
        last = fence;
        let _: i64 = stage.send(&format!("DEL {lost}"));
    }
    assert!(stage.acquire(&non_waiting("a")).fence() > last);
}

#[test]
fn a_fence_is_the_clock_or_one_more_than_the_last() {
    let stage = Stage::new();
    let times: Vec<(i64, i64)> = (0..100).map(|_| stage.send("TIME")).collect();
    assert!(times.iter().all(|time| time.1 % 100 == 0), "the clock runs by itself: {times:?}");
    let before = stage.now_ms() * 1000;
    let fence = stage.acquire(&non_waiting("a")).fence();
    assert!((before..=(stage.now_ms() + 1) * 1000).contains(&fence));
    stage.release(&request("a"));
    // The clock has stepped back: the last fence lies a day ahead.
    let ahead = fence + DAY * 1000;
    stage.set_record(&format!("{ahead} 10000 token "));
    assert_eq!(stage.acquire(&non_waiting("a")).fence(), ahead + 1);
    // The same holds for a grant to a waiter.
    stage.acquire(&polling("b"));
    let _: i64 = stage.send("DEL L");
    assert_eq!(stage.poll(&polling("b")).states, [super::stage::State::Held(ahead + 2)]);
}

#[test]
fn an_unreadable_record_counts_as_absent() {
    let stage = Stage::new();
    // This number is a valid fence, but none of the texts around it is a valid record.
    let number = 9_000_000_000_000_000_i64;
    for end in ["", " ", " x y", " 10", ".5 10 fl1-x", "x 10 fl1-x", "\u{0}"] {
        for garbage in [format!("{number}{end}"), format!("x{number} 10 fl1-x"), String::new()] {
            let fence_is_the_clock = |what: &str| {
                stage.set_record(&garbage);
                let clock = stage.now_ms() * 1000;
                let fence = stage.acquire(&non_waiting("a")).fence();
                assert!((clock..clock + 60_000_000).contains(&fence), "{garbage}: {what}");
                assert!(
                    stage.record().unwrap().ends_with(&format!("{TTL} {} ", request("a").token))
                );
            };
            fence_is_the_clock("first");
            fence_is_the_clock("on a retry");
            stage.release(&request("a"));
        }
    }
    let make_it_a_list = || {
        let _: i64 = stage.send("DEL F");
        let _: i64 = stage.send("RPUSH F x");
    };
    make_it_a_list();
    let fence = stage.acquire(&non_waiting("a")).fence();
    make_it_a_list();
    assert!(stage.acquire(&non_waiting("a")).fence() > fence);
    make_it_a_list();
    assert_eq!(stage.extend(&request("a"), 2 * TTL), 1);
}

#[test]
fn at_the_limit_nothing_is_granted() {
    let stage = Stage::new();
    let last = |fence: i64| format!("{fence} 10000 token ");
    stage.set_record(&last(LIMIT - 2));
    assert_eq!(stage.acquire(&non_waiting("a")).fence(), LIMIT - 1);
    assert_eq!(stage.release(&request("a")), 1);
    // 10^16 is above the limit, but sorts before the clock's value when compared as text.
    for fence in [LIMIT - 1, LIMIT, 10_i64.pow(16), 10 * LIMIT + 1] {
        stage.set_record(&last(fence));
        let error = stage.refused(&non_waiting("a"));
        assert_eq!(error.code(), Some("FENCELIMIT"));
        assert_eq!((stage.holder(), stage.record()), (None, Some(last(fence))));
        assert!(stage.send::<i64>("PTTL F") > 30 * DAY, "kept while it is ahead of the clock");
    }
}

#[test]
fn at_the_limit_a_waiter_gets_an_error_and_a_release_still_frees() {
    let stage = Stage::new();
    stage.acquire(&request("a"));
    let mut b = stage.queued(&request("b"));
    stage.set_record(&format!("{LIMIT} 10000 token "));
    assert_eq!(stage.release(&request("a")), 1);
    assert_eq!(stage.holder(), None);
    b.assert_no_message();
    let poll = stage.poll_command("b", 10_000, &[&request("b")]);
    assert_eq!(stage.call(&poll).unwrap_err().code(), Some("FENCELIMIT"));
    assert_eq!(stage.refused(&non_waiting("c")).code(), Some("FENCELIMIT"));
    assert_eq!(stage.holder(), None);
    assert_eq!(stage.queue(), [request("b").token]);
}

#[test]
fn a_fence_ahead_of_the_clock_is_remembered_until_the_clock_has_caught_up() {
    let stage = Stage::new();
    let ahead = (stage.now_ms() + 30 * DAY) * 1000;
    stage.set_record(&format!("{ahead} 10000 token "));
    assert_eq!(stage.acquire(&non_waiting("a")).fence(), ahead + 1);
    let lives: i64 = stage.send("PTTL F");
    assert!((37 * DAY - 5000..=37 * DAY + TTL + 5000).contains(&lives), "{lives}");
    // Recording an extension doesn't shorten the key's life.
    assert_eq!(stage.extend(&request("a"), 2 * TTL), 1);
    let lives: i64 = stage.send("PTTL F");
    assert!((37 * DAY - 5000..=37 * DAY + TTL + 5000).contains(&lives), "{lives}");
}
