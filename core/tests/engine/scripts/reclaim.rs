//! The `reclaim` script, which serves holders in a recovery pause.

use super::lua;
use super::stage::{DAY, Stage, TTL, non_waiting, request};

/// Calls the script for the lease of `client`, in a pause with `left` ms.
fn reclaim(stage: &Stage, client: &str, fence: i64, left: i64, action: &str) -> i64 {
    reclaim_token(stage, &request(client).token, fence, left, action)
}

fn reclaim_token(stage: &Stage, token: &str, fence: i64, left: i64, action: &str) -> i64 {
    let mut command = stage.command(lua::reclaim(), 6);
    command.arg(token).arg(DAY).arg(fence).arg(0).arg("");
    command.arg(stage.now_ms() + left).arg(action);
    redis::from_redis_value(stage.call(&command).unwrap()).unwrap()
}

#[test]
fn a_lease_is_restored_only_in_the_pause_and_also_without_memory() {
    let stage = Stage::new();
    stage.out_of_memory();
    let replies = [-TTL, DAY, -TTL].map(|left| reclaim(&stage, "a", 7, left, "extend"));
    assert_eq!((replies, stage.holder()), ([0, 2, 1], Some(request("a").token)));
    assert_eq!((reclaim(&stage, "a", 7, DAY, "release"), stage.holder()), (1, None));
}

#[test]
fn a_later_grant_wins_and_an_earlier_one_gives_way() {
    let stage = Stage::new();
    let fence = stage.acquire(&non_waiting("other")).fence();
    assert_eq!([-1, 1].map(|step| reclaim(&stage, "a", fence + step, DAY, "extend")), [0, 2]);
}

#[test]
fn a_release_in_the_pause_hands_nothing_on() {
    let stage = Stage::new();
    let fence = stage.acquire(&non_waiting("stale")).fence();
    let _waiter = stage.queued(&request("waiter"));
    assert_eq!((reclaim(&stage, "stale", fence, DAY, "release"), stage.holder()), (1, None));
    assert_eq!(reclaim(&stage, "a", fence + 1, DAY, "extend"), 2);
}

#[test]
fn a_late_renewal_does_not_restore_a_released_reader_or_slot() {
    for (token, was_restored) in
        [("fl1-a:r", false), ("fl1-a:r", true), ("fl1-a:3", false), ("fl1-a:3", true)]
    {
        let stage = Stage::new();
        stage.out_of_memory();
        if was_restored {
            assert_eq!(reclaim_token(&stage, token, 7, DAY, "extend"), 2);
        }
        let replies =
            ["release", "extend"].map(|action| reclaim_token(&stage, token, 7, DAY, action));
        assert_eq!((replies, stage.holder()), ([1, 0], None), "{token}");
        let other = token.replace('a', "b");
        assert_eq!(reclaim_token(&stage, &other, 6, DAY, "extend"), 2, "{other}");
        assert_eq!(reclaim_token(&stage, token, 7, DAY, "extend"), 0, "{token}");
    }
}

#[test]
fn a_shorter_renewal_does_not_shorten_the_lease_of_a_sole_reader_or_slot() {
    for token in ["fl1-a:r", "fl1-a:3"] {
        let stage = Stage::new();
        stage.call(stage.command(lua::acquire_shared(), 6).arg(token).arg(2 * DAY)).unwrap();
        let ends = stage.now_ms() + stage.send::<i64>("PTTL L");
        for _ in 0..2 {
            assert_eq!(reclaim_token(&stage, token, 7, DAY, "extend"), 1);
        }
        let score = stage.call(redis::cmd("ZSCORE").arg(&stage.keys()[4]).arg(token)).unwrap();
        let own_end = redis::from_redis_value::<i64>(score).unwrap() / 1024;
        let key_end = stage.now_ms() + stage.send::<i64>("PTTL L");
        assert!(own_end.min(key_end) >= ends - 2, "[broken promise] {own_end} {key_end} {ends}");
    }
}
