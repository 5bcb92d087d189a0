use super::*;
use crate::backend::Claim;
use crate::backend::redis::protocol::{PushMode, Speaker};
use crate::backend::redis::wire::{Event, Times, Undo};
use crate::base::error::Result;
use crate::base::token::Token;

const START: Moment = Moment::from_nanos(1_000_000_000);
const OWNER: &str = "fl1-AAAAAAAAAAAAAAAAAAAAAA";

fn times() -> Times {
    Times { sent: START, deadline: START + Duration::from_secs(5) }
}

fn claim(lock: usize, ttl_ms: u64) -> Claim {
    let token = Token::parse(OWNER.as_bytes()).unwrap();
    Claim::new(format!("x{lock}").into(), token, ttl_ms, "".into())
}

fn acquire(lock: usize, ttl_ms: u64) -> Call {
    Speaker::new("c", "").acquire(&claim(lock, ttl_ms), false, PushMode::Channel)
}

fn release(lock: usize) -> Call {
    Speaker::new("c", "").release(&claim(lock, 1000))
}

/// A connection that may bundle everything. One request is outstanding, so the next ones gather.
fn busy_wire() -> Wire<usize> {
    let mut wire = Wire::new(&[], Duration::from_millis(1), times());
    wire.begin_bundling(([127, 0, 0, 1], 1).into());
    let bundles = wire.bundles().unwrap();
    (bundles.allowed, bundles.has_text) = (Allowed::All, [true; 2]);
    wire.call(release(999), times(), 999);
    written(&mut wire);
    wire
}

/// The locks of each call that is written.
fn written(wire: &mut Wire<usize>) -> Vec<String> {
    wire.bundle();
    let text = String::from_utf8_lossy(wire.to_write()).into_owned();
    wire.written(text.len());
    let locks = |call: &str| call.lines().filter(|word| word.starts_with('x')).collect::<String>();
    text.split("\r\nEVALSHA\r\n").skip(1).map(locks).collect()
}

fn told(wire: &mut Wire<usize>, text: &str) -> Vec<(usize, Result<Reply>)> {
    wire.receive(&mut text.as_bytes()).unwrap();
    let answer = |event| match event {
        Event::Answer(purpose, answer) => (purpose, answer),
        other => panic!("no answer: {other:?}"),
    };
    std::iter::from_fn(|| wire.next_event()).map(answer).collect()
}

/// A connection on which a bundle of four releases is the oldest request; that bundle's mark.
fn with_a_bundle() -> (Wire<usize>, u64) {
    let mut wire = busy_wire();
    let ids: Vec<_> = (0..4).map(|lock| wire.call(release(lock), times(), lock)).collect();
    assert_eq!(written(&mut wire), ["x0x1x2x3"]);
    told(&mut wire, &format!("${}\r\n{OWNER}\r\n", OWNER.len()));
    (wire, Mark::number(ids[0].0, START))
}

#[test]
fn requests_with_the_same_terms_go_together() {
    let mut wire = busy_wire();
    for lock in 0..4 {
        wire.call(acquire(lock, 1000), times(), lock);
        wire.call(release(lock + 4), times(), lock + 4);
    }
    wire.call(acquire(8, 2000), times(), 8);
    assert_eq!(written(&mut wire), ["x0x1x2x3", "x4x5x6x7", "x8"]);
}

#[test]
fn requests_about_one_lock_keep_their_order() {
    let mut wire = busy_wire();
    wire.call(acquire(0, 1000), times(), 0);
    wire.call(release(1), times(), 1);
    for lock in 1..5 {
        wire.call(acquire(lock, 1000), times(), lock);
    }
    assert_eq!(written(&mut wire), ["x0", "x1", "x1x2x3x4"]);
}

#[test]
fn a_bundle_has_a_limit() {
    let mut wire = busy_wire();
    for lock in 0..2 * MOST + 5 {
        wire.call(release(lock), times(), lock);
    }
    let sizes = written(&mut wire).iter().map(|call| call.matches('x').count()).collect::<Vec<_>>();
    assert_eq!(sizes, [MOST, MOST, 5]);
}

#[test]
fn a_withdrawal_goes_behind_the_bundle_of_its_attempt() {
    let mut wire = busy_wire();
    let ids: Vec<_> = (0..4).map(|lock| wire.call(acquire(lock, 1000), times(), lock)).collect();
    let call = Speaker::new("c", "").cancel(&claim(2, 1000));
    let mut undo = Some(Undo { call, deadline: times().deadline, purpose: 7 });
    assert!(wire.abandon(Some(ids[2]), START, |_| undo.take()));
    assert_eq!(written(&mut wire), ["x0x1x2x3", "x2"]);
}

#[test]
fn each_member_gets_its_own_answer_or_is_sent_alone() {
    let (mut wire, mark) = with_a_bundle();
    let answers = told(&mut wire, &format!("*5\r\n:1\r\n$-1\r\n:2\r\n:1\r\n$19\r\n{mark}\r\n"));
    assert_eq!(answers, [(0, Ok(Reply::Int(1))), (2, Ok(Reply::Int(2))), (3, Ok(Reply::Int(1)))]);
    assert_eq!(written(&mut wire), ["x1"]);
}

#[test]
fn after_a_release_has_missed_its_lock_acquires_go_alone() {
    let (mut wire, mark) = with_a_bundle();
    told(&mut wire, &format!("*5\r\n:1\r\n$-1\r\n:1\r\n:1\r\n$19\r\n{mark}\r\n"));
    written(&mut wire);
    for lock in 4..8 {
        wire.call(acquire(lock, 1000), times(), lock);
    }
    assert_eq!(written(&mut wire), ["x4", "x5", "x6", "x7"]);
}

#[test]
fn after_a_bundle_has_failed_requests_go_alone_for_a_while() {
    let (mut wire, _) = with_a_bundle();
    assert!(told(&mut wire, "-NOPERM no permissions\r\n").is_empty());
    assert_eq!(written(&mut wire), ["x0", "x1", "x2", "x3"]);
    for (sent, calls) in [(START + PAUSE / 2, 4), (START + PAUSE, 1)] {
        for lock in 4..8 {
            wire.call(release(lock), Times { sent, deadline: Moment::NEVER }, lock);
        }
        assert_eq!(written(&mut wire).len(), calls);
    }
}

#[test]
fn an_answer_with_another_mark_or_size_ends_the_connection() {
    for (parts, off) in [(4, 1), (3, 0)] {
        let (mut wire, mark) = with_a_bundle();
        let answer =
            format!("*{}\r\n{}$19\r\n{}\r\n", parts + 1, ":1\r\n".repeat(parts), mark + off);
        let answers = told(&mut wire, &answer);
        assert_eq!(answers.len(), 4);
        assert!(answers.iter().all(|(_, answer)| answer.as_ref().unwrap_err().is_ambiguous()));
    }
}

#[test]
fn a_server_that_is_silent_after_a_bundle_counts_as_dead() {
    let (mut wire, _) = with_a_bundle();
    wire.expire(START);
    let dead_at = wire.next_deadline();
    assert!(dead_at < times().deadline);
    assert_eq!(wire.expire(dead_at), [0, 1, 2, 3]);
    assert_eq!(wire.next_deadline(), Moment::NEVER);
    assert!(!wire.is_awaited());
}
